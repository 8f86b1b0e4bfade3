//! The help pages of all commands.

use std::collections::BTreeSet;
use std::process::Command;

use trialog_tests::broker::binary;

#[test]
fn every_help_page_fits_120_columns() {
    let mut pending = vec![String::new()];
    let mut checked = BTreeSet::new();
    while let Some(command) = pending.pop() {
        let short = help_page(&command, "-h", None);
        let long = help_page(&command, "--help", None);
        let on_wide_terminal = help_page(&command, "--help", Some("300"));
        for page in [&short, &long, &on_wide_terminal] {
            let too_long = page.lines().find(|line| line.chars().count() > 120);
            assert_eq!(too_long, None, "trialog{command}");
        }
        pending.extend(subcommands(&short).map(|name| format!("{command} {name}")));
        checked.insert(command);
    }
    for nested in [" cluster features upgrade", " sim storage"] {
        assert!(checked.contains(nested), "found only {checked:?}");
    }
}

/// The help that `command` writes to a pipe, with `columns` as the variable `COLUMNS`.
fn help_page(command: &str, flag: &str, columns: Option<&str>) -> String {
    let output = Command::new(binary())
        .args(command.split_whitespace())
        .arg(flag)
        .env_remove("COLUMNS")
        .envs(columns.map(|columns| ("COLUMNS", columns)))
        .output()
        .expect("trialog runs");
    assert!(output.status.success(), "{command} {flag}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// The commands that a help page lists, without `help`.
fn subcommands(page: &str) -> impl Iterator<Item = &str> {
    let section = page.lines().skip_while(|line| *line != "Commands:").skip(1);
    let rows = section.map_while(|line| line.strip_prefix("  "));
    // The later lines of a description are indented further, so their first word is empty.
    rows.filter_map(|row| row.split(' ').next())
        .filter(|name| !name.is_empty() && *name != "help")
}

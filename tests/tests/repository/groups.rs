//! No integration test is left out of CI, which runs each folder of `tests/tests` as a group.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{root, run};

use super::files::{read, tree};

const TIMEOUT: Duration = Duration::from_secs(60);

fn suite(arguments: &[&str]) -> String {
    let mut suite = Command::new(std::env::current_exe().expect("the suite"));
    run(suite.args(arguments), TIMEOUT)
}

/// `tests/run` reads the needs from the source, so that it can install tools during the build.
#[test]
fn the_runner_can_install_what_each_ignored_test_needs() {
    let script = ". tests/runner/tools.sh; declared_needs | while read -r test tool; do
        declare -F install_$tool >/dev/null || { echo $test: no install_$tool >&2; exit 1; }
        echo $test: test
    done";
    let mut bash = Command::new("bash");
    let declared = run(bash.args(["-c", script]).current_dir(root()), TIMEOUT);
    let ignored = suite(&["--list", "--format=terse", "--ignored"]);
    assert!(ignored.contains("clients::"), "{ignored}");
    let declared = BTreeSet::from_iter(declared.lines());
    let ignored = BTreeSet::from_iter(ignored.lines());
    let differences = Vec::from_iter(declared.symmetric_difference(&ignored));
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn every_test_is_in_a_documented_group() {
    let help = run(
        Command::new(root().join("tests/run")).arg("--help"),
        TIMEOUT,
    );
    let tests = suite(&["--list", "--format=terse"]);
    assert!(tests.contains("repository::groups::"), "{tests}");
    for test in tests.lines() {
        let folder = test.split(':').next().expect("a name");
        let module = root().join(format!("tests/tests/{folder}/mod.rs"));
        assert!(module.exists(), "move {test} into the folder of a group");
        let group = match test.trim_end_matches(": test").strip_prefix("external::") {
            Some("format") => "build",
            Some(name) => name,
            None => folder,
        };
        assert!(
            help.contains(&format!("\n  {group} ")),
            "describe {group} in tests/run"
        );
    }
}

#[test]
fn every_test_file_is_compiled() {
    let files = tree();
    let modules = files
        .iter()
        .filter(|path| path.starts_with("tests/tests/") || path.starts_with("tests/madsim/"))
        .filter_map(|path| path.strip_suffix("/mod.rs").or(path.strip_suffix(".rs")))
        .filter(|module| !["tests/tests/suite", "tests/madsim/shell/main"].contains(module));
    for module in modules {
        let (parent, name) = module.rsplit_once('/').expect("a folder");
        let is_declared = [".rs", "/mod.rs", "/main.rs", "/suite.rs"]
            .map(|end| format!("{parent}{end}"))
            .iter()
            .any(|path| files.contains(path) && read(path).contains(&format!("mod {name};")));
        assert!(is_declared, "no `mod {name};` declares {module}");
    }
}

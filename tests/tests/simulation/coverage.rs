//! The simulator's report of the APIs and error codes that a run never exercised.

use std::collections::BTreeSet;
use std::path::Path;

use trialog_sim::coverage::Coverage;

/// Collects the names after `ErrorCode::` in the sources under `path`, without their tests.
fn collect_error_codes(path: &Path, codes: &mut BTreeSet<String>) {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    if path.is_dir() {
        for entry in path.read_dir().expect("a readable directory") {
            collect_error_codes(&entry.expect("an entry").path(), codes);
        }
        return;
    }
    let source = std::fs::read_to_string(path).expect("a text file");
    let code = source
        .split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap_or_default();
    for rest in code.split("ErrorCode::").skip(1) {
        codes.insert(
            rest.chars()
                .take_while(|c| c.is_ascii_uppercase() || *c == '_')
                .collect(),
        );
    }
}

#[test]
fn the_report_knows_every_error_code_of_the_node() {
    let mut codes = BTreeSet::new();
    let core = trialog_tests::broker::root().join("core");
    for entry in core.read_dir().expect("a readable directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() && !path.ends_with("wire") && !path.ends_with("sasl") {
            collect_error_codes(&path, &mut codes);
        }
    }
    assert!(codes.contains("NOT_CONTROLLER"), "no sources were read");
    for known in Coverage::default()
        .unexercised_errors()
        .into_iter()
        .chain(["", "NONE"])
    {
        codes.remove(known);
    }
    assert!(
        codes.is_empty(),
        "add {codes:?} to sim/model/src/error_codes.txt"
    );
}

//! Only `core/extension` spells a private encoding. Tests and checkers may, to stay independent.

use super::code::without_tests;
use super::{Complaint, complaint};

/// Parts of the string literals that encode an extension.
const LITERALS: &[&str] = &[
    "\"trialog.file.",
    "\"trialog.import.",
    "\"trialog.limit.",
    "\"trialog.mirror.",
    "\"trialog.replication.state",
    "\"trialog.suspended.",
    ".report\"",
    "-fetcher\"",
    "-txn\"",
];

/// The node and the commands use the types of `trialog-extension` instead of such a literal.
pub fn extensions_in_one_package(path: &str, source: &str) -> Vec<Complaint> {
    let exempt = ["core/extension/", "sim/", "tests/"];
    if exempt.iter().any(|folder| path.starts_with(folder)) || path.contains("/tests") {
        return Vec::new();
    }
    let lines = (1..).zip(without_tests(source).lines());
    let found = lines.filter(|(_, line)| LITERALS.iter().any(|literal| line.contains(literal)));
    let message = "a private encoding belongs in core/extension";
    Vec::from_iter(found.map(|(number, _)| complaint(format!("{path}:{number}"), message)))
}

#[test]
fn a_prefix_is_rejected_outside_the_package() {
    let count = |path| extensions_in_one_package(path, r#"a.starts_with("trialog.import.")"#).len();
    assert_eq!(
        ["net/src/a.rs", "core/extension/src/a.rs"].map(count),
        [1, 0]
    );
}

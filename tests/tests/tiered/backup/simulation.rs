//! `trialog sim backup` passes, and finds an early expiry and a split transaction.

use trialog_tests::cli::trialog;

#[test]
fn seeds_pass_and_planted_bugs_are_found() {
    let outcome = trialog(&["sim", "backup", "--seeds", "1..10"]);
    assert_eq!(outcome.code, 0, "{}", outcome.stdout);
    let mutants = "ExpireNeededObject,EndPointAtCopiedOffset,KeepSplitCommit";
    let outcome = trialog(&["sim", "mutants", "--starts", "1", "--only", mutants]);
    assert_eq!(outcome.code, 0, "{}", outcome.stdout);
}

//! `trialog sim backup` passes, and finds an early expiry, a split transaction and a stopped backup.

use trialog_tests::cli::trialog;

#[test]
fn seeds_pass_and_planted_bugs_are_found() {
    let outcome = trialog(&["sim", "backup", "--seeds", "1..10"]);
    assert_eq!(outcome.code, 0, "{}", outcome.stdout);
    let mutants = "ExpireNeededObject,EndPointAtCopiedOffset,KeepSplitCommit,StopAtCorruptPoint";
    let outcome = trialog(&["sim", "mutants", "--starts", "1", "--only", mutants]);
    assert_eq!(outcome.code, 0, "{}", outcome.stdout);
    // A search would run all seeds below this one.
    let outcome = trialog(&[
        "sim",
        "backup",
        "--seed",
        "143",
        "--mutant",
        "ExpireByWallClock",
    ]);
    assert!(
        outcome.stdout.contains("VIOLATED lost"),
        "{}",
        outcome.stdout
    );
}

/// A topic has a commit in one cut, loses it in the next, and then lags.
#[test]
fn a_revoked_commit_takes_back_the_offsets_of_an_earlier_cut() {
    let actions = "1,4..6,31..32,35,37..40,51,58";
    let run = ["sim", "backup", "--seed", "3302705", "--actions", actions];
    let outcome = trialog(&run);
    assert_eq!(outcome.code, 0, "{}", outcome.stdout);
    let outcome = trialog(&[&run[..], &["--mutant", "IgnoreRevokedCommit"]].concat());
    assert_eq!(outcome.code, 1, "{}", outcome.stdout);
}

/// The group keeps its offset when its input is created again, and an output then lags.
#[test]
fn an_offset_beyond_the_end_is_lowered_when_it_is_read() {
    let actions = "1,4,11..14,16..17,19,43,49..50,52,58..59,62..63";
    let run = [
        "sim",
        "backup",
        "--seed",
        "900616238347",
        "--actions",
        actions,
    ];
    let outcome = trialog(&run);
    assert_eq!(outcome.code, 0, "{}", outcome.stdout);
    let outcome = trialog(&[&run[..], &["--mutant", "KeepOffsetBeyondEnd"]].concat());
    assert_eq!(outcome.code, 1, "{}", outcome.stdout);
}

//! A short production day (`tests/chore bench day`) on nodes with 512 MiB. It checks counts only:
//! lost records, client errors, disconnections, replicas that leave an ISR, crashes and memory.

use std::process::Command;
use std::time::Duration;

use trialog_tests::broker::{at_full_size, binary, full_or_smoke, root, run};

const TIMEOUT: Duration = Duration::from_secs(1200);

#[test]
#[ignore = "needs go, kafka, kcat"]
fn no_client_hurts_another() {
    let mut day = Command::new(root().join("tests/chores/bench-day"));
    day.env("TRIALOG_BINARY", binary())
        .args(["--memory=512", "--load=0.5", "--seconds=2", "--warm-up=0"])
        // Other tests share the machine. They must not starve a client or time out a replica.
        .args(["--nice=0", "--replica-lag=30"])
        .arg(full_or_smoke("--scale=1", "--scale=0.5"))
        .args(["lagging-consumers", "huge-record", "together", "restart"]);
    if at_full_size() {
        day.args(["-X", "trialog.balance.moves.per.broker=50", "dead-broker"]);
    }
    let report = run(&mut day, TIMEOUT);
    println!("{report}");
    assert!(report.contains("The day passed."));
    assert!(!report.contains("skipped:"));
    // Otherwise the benchmark could not see a dropped replica either.
    assert_ne!(cell(&report, "restart", "ISR changes"), "0");
}

#[test]
#[ignore = "needs go"]
fn the_relays_count_disconnections() {
    let mut go = Command::new("go");
    go.args(["test", "-vet=off", "./cluster"])
        .current_dir(root().join("tests/day"));
    run(&mut go, TIMEOUT);
}

fn cell<'a>(report: &'a str, phase: &str, column: &str) -> &'a str {
    let row = |name: &str| {
        let start = format!("| {name} |");
        let line = report.lines().find(|line| line.starts_with(&start));
        line.expect("a row").split('|').map(str::trim)
    };
    let index = row("Phase").position(|title| title == column);
    row(phase).nth(index.expect("a column")).expect("a cell")
}

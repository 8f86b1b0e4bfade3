//! The cleaner of a node with little memory.

use std::fs;

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::compaction::{EAGER_CLEANER, closed_segments, enable, wait_until_clean};

/// More than the budget of the key maps holds at the smallest memory.
const KEYS: usize = 60_000;

#[test]
fn one_pass_removes_the_old_values_and_writes_no_copy_of_the_new_ones() {
    let setup = Setup::temporary(Kind::Trialog)
        .with("trialog.memory.bytes", "67108864")
        .with_all(&EAGER_CLEANER);
    let node = setup.format_and_start();
    let configs = [("segment.bytes", "1048576")];
    node.client().create_topic("t", 1, &configs).unwrap();
    let round = String::from_iter((0..KEYS).map(|key| format!("{key}:{key:040}\n")));
    node.cli()
        .pipe("produce t --key-separator :", round.repeat(2));

    // The pass would fail if it created the copy of this segment, which has only new values.
    let (segments, _) = closed_segments(node.data(), "t");
    let (base, newest) = segments.last_key_value().unwrap();
    assert!(*base >= KEYS as i64);
    fs::create_dir(newest.with_extension("log.cleaned")).unwrap();
    enable(&mut node.client(), "t");
    let end = wait_until_clean(node.data(), "t");

    assert_eq!(node.log().matches("log_cleaned").count(), 1);
    let removed = end as usize - KEYS;
    let records = node.client().read_all("t", 0).unwrap();
    assert_eq!(records.len(), 2 * KEYS - removed);
}

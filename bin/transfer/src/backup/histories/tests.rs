//! When a history continues, starts again, or is replaced by its successor.

use std::collections::BTreeMap;

use trialog_cursor::Stop;

use super::Role::{Current, Successor};
use crate::backup::format::HistoryId;
use crate::backup::tests::{
    Fixture, HIGH_WATERMARK, TOMBSTONE_WINDOW_MS, TOPIC, partition, records, topic,
};
use crate::now_ms;
use crate::topics::Topic;

/// The first history of the first partition, and the first one that starts later.
const ORIGINAL: HistoryId = HistoryId(0);
const NEXT: HistoryId = HistoryId(2);

/// Its point 1 has the offsets 0 to 4, and is `age_ms` old.
fn with_point(policy: &str, age_ms: i64) -> Fixture {
    let mut backup = Fixture::new(policy);
    let time_ms = now_ms() - age_ms;
    backup.saved().history.started_ms = time_ms;
    backup.copy(Current, &records(0..5));
    backup.histories.complete_point(time_ms);
    backup.point().number += 1;
    backup
}

/// Its current history ends at offset 50.
fn with_successor() -> Fixture {
    let mut backup = with_point("compact", 0);
    backup.copy(Current, &records(5..50));
    backup.histories.start_successors(0);
    assert!(backup.saved().successor.is_some());
    backup
}

fn ids(backup: &Fixture) -> Vec<u64> {
    backup
        .histories
        .point
        .partitions()
        .map(|(_, _, saved)| saved.history.id.0)
        .collect()
}

fn assert_ended(backup: &Fixture, cause: &str) {
    assert_eq!(backup.histories.replaced, [TOPIC]);
    let ended = backup.histories.point.ended.iter();
    let ended =
        Vec::from_iter(ended.map(|end| (end.topic.as_str(), end.cause.as_str(), end.last_point)));
    assert_eq!(ended, [(TOPIC, cause, 1)]);
    assert!(backup.warnings().contains(cause));
}

#[test]
fn an_added_partition_leaves_the_other_histories() {
    let mut backup = with_point("delete", 0);
    backup.follow(Topic {
        partitions: 3,
        ..topic("delete")
    });
    assert_eq!(ids(&backup), [0, 1, 2]);
    assert_eq!(backup.saved().offsets(), 0..5);
    assert!(backup.histories.replaced.is_empty());
}

#[test]
fn another_id_or_fewer_partitions_mean_a_recreated_topic() {
    for (id, partitions, expected) in [("second", 2, vec![2, 3]), ("first", 1, vec![2])] {
        let mut backup = with_point("delete", 0);
        backup.follow(Topic {
            id: id.to_owned(),
            partitions,
            ..topic("delete")
        });
        assert_eq!(ids(&backup), expected);
        assert_ended(&backup, "deleted and created again");
    }
}

#[test]
fn a_deleted_topic_names_the_last_point_that_has_it() {
    let mut backup = with_point("delete", 0);
    backup.histories.follow(BTreeMap::new());
    assert!(backup.point().topics.is_empty());
    assert_ended(&backup, "deleted, hidden or excluded");
}

#[test]
fn a_truncation_starts_only_that_partition_again() {
    let mut backup = with_successor();
    backup.saved().start = 3;
    assert_eq!(backup.copy(Current, &records(48..52)), None);
    assert_eq!(ids(&backup), [3, 1]);
    assert_eq!(backup.saved().history.first_point, 2);
    assert_eq!(backup.saved().successor, None);
    assert_ended(&backup, "truncated");
    backup.copy(Current, &records(0..4));
    assert_eq!(backup.saved().offsets(), 0..4);
}

#[test]
fn deleted_offsets_are_a_hole_unless_the_history_is_new() {
    let mut backup = Fixture::new("delete");
    backup
        .histories
        .on_stop(&partition(), Current, Stop::Overtaken { from: 0, to: 10 });
    backup.copy(Current, &records(10..15));
    assert_eq!(backup.saved().hole, None);
    assert_eq!(backup.warnings(), "");

    backup
        .histories
        .on_stop(&partition(), Current, Stop::Overtaken { from: 15, to: 18 });
    assert_eq!(backup.copy(Current, &records(18..20)), Some(ORIGINAL));
    assert_eq!(backup.saved().hole, Some(15..18));
    assert_eq!(backup.saved().offsets(), 18..20);
    assert_eq!(backup.histories.skipped_offsets, 3);
    assert!(backup.warnings().contains("offsets 15 to 17"));
}

#[test]
fn a_corrupt_partition_is_not_read_until_the_next_survey() {
    let mut backup = with_point("delete", 0);
    backup
        .histories
        .on_stop(&partition(), Current, Stop::Corrupt { offset: 5 });
    let read = Vec::from_iter(
        backup
            .histories
            .readings(Current)
            .keys()
            .map(|partition| partition.index),
    );
    assert_eq!(read, [1]);
    backup.follow(topic("delete"));
    assert_eq!(backup.copy(Current, &records(5..6)), Some(ORIGINAL));
}

#[test]
fn a_gap_after_the_tombstone_window_starts_a_new_copy() {
    let mut backup = with_point("compact", 2 * TOMBSTONE_WINDOW_MS);
    assert_eq!(backup.copy(Current, &records(5..6)), Some(ORIGINAL));
    assert_eq!(backup.copy(Current, &records(8..9)), None);
    assert!(backup.warnings().contains("may lack tombstones"));
    assert_eq!(backup.copy(Current, &records(8..9)), Some(NEXT));
    assert!(!backup.histories.have_every_key());
    // The offsets keep their meaning, so no group is rewound.
    assert!(backup.histories.replaced.is_empty());
    assert!(backup.point().ended.is_empty());
}

#[test]
fn a_gap_is_harmless_within_the_window_or_without_compaction() {
    for (policy, age_ms) in [
        ("compact", TOMBSTONE_WINDOW_MS / 2),
        ("delete", 2 * TOMBSTONE_WINDOW_MS),
    ] {
        let mut backup = with_point(policy, age_ms);
        assert_eq!(
            backup.copy(Current, &records(8..9)),
            Some(ORIGINAL),
            "{policy}"
        );
    }
}

#[test]
fn a_slow_first_copy_starts_again_only_in_another_process() {
    let mut backup = Fixture::new("compact");
    backup.saved().history.started_ms -= 2 * TOMBSTONE_WINDOW_MS;
    backup.copy(Current, &records(0..5));

    let mut restarted = Fixture::continuing(backup.point().clone());
    assert_eq!(restarted.copy(Current, &records(8..9)), None);
    assert_eq!(restarted.saved().history.id, NEXT);

    assert_eq!(backup.copy(Current, &records(8..9)), Some(ORIGINAL));
    backup.histories.complete_point(now_ms());
    assert!(backup.warnings().contains("took longer than"));
}

#[test]
fn only_a_compacted_history_that_is_old_and_has_doubled_gets_a_successor() {
    for (policy, end, age_ms, is_due) in [
        ("compact", 50, 1000, true),
        ("compact", 50, 999, false),
        ("compact", 9, 1000, false),
        ("delete", 50, 1000, false),
    ] {
        let mut backup = with_point(policy, 0);
        backup.copy(Current, &records(5..end));
        let covers_ms = backup.saved().history.started_ms + age_ms;
        backup.histories.complete_point(covers_ms);
        backup.histories.start_successors(1000);
        assert_eq!(
            backup.saved().successor.is_some(),
            is_due,
            "{policy}, {end}, {age_ms}"
        );
    }
}

#[test]
fn a_successor_replaces_the_history_when_it_has_caught_up() {
    let mut backup = with_successor();
    assert_eq!(backup.copy(Successor, &records(0..49)), Some(NEXT));
    backup.histories.start_successors(0);
    assert_eq!(backup.saved().history.id, ORIGINAL);
    assert_eq!(backup.copy(Successor, &records(49..50)), Some(NEXT));
    assert_eq!(backup.saved().successor, None);
    assert_eq!(backup.copy(Current, &records(50..51)), Some(NEXT));
    assert!(backup.histories.replaced.is_empty());
}

#[test]
fn a_successor_waits_until_it_has_every_key() {
    let mut backup = with_successor();
    backup.copy(Successor, &records(40..60));
    assert_eq!(backup.saved().history.id, ORIGINAL);
    assert!(backup.histories.have_every_key());
    backup.copy(Successor, &records(60..HIGH_WATERMARK));
    assert_eq!(backup.saved().history.id, NEXT);
}

#[test]
fn a_stopped_successor_is_dropped_and_the_history_continues() {
    let mut backup = with_successor();
    backup
        .histories
        .on_stop(&partition(), Successor, Stop::Corrupt { offset: 0 });
    assert_eq!(backup.saved().successor, None);
    assert_eq!(backup.copy(Current, &records(50..51)), Some(ORIGINAL));
}

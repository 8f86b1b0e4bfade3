//! The journal: which batches it takes, its reuse, its lock, and recovery from damaged files.

use bytes::Bytes;
use trialog_wire::ids::{LogId, Offset};

use super::world::{META, World, batch};
use super::{small, values, world_with_two_directories};
use crate::format::journal;
use crate::{LogConfig, Mark, StoreConfig};

const SEGMENT: &str = "t-0/00000000000000000000.log";

pub(super) fn append(world: &mut World, id: LogId, n: usize) {
    world.put(id, &batch(&values(n, 1), 1000, None));
}

/// A world whose log `t` has ten durable records, all but the first only in the journal.
pub(super) fn journaled(config: StoreConfig) -> (World, LogId) {
    let mut world = World::new(1, config);
    world.start();
    let id = world.create("t", LogConfig::default());
    for n in 0..10 {
        append(&mut world, id, n);
        world.settle();
    }
    assert_eq!(world.acknowledged(id), 10);
    assert_eq!(records_in(&world, SEGMENT), 1);
    (world, id)
}

fn records_in(world: &World, segment: &str) -> usize {
    trialog_wire::batch::batches(&Bytes::from(world.disk.tree()[segment].clone())).count()
}

/// Crashes a [`journaled`] world, and lets `damage` change the record with the batch at `offset`.
fn restart_with_damage(offset: i64, damage: impl FnOnce(&mut [u8], usize)) -> World {
    let (mut world, _) = journaled(StoreConfig::default());
    world.crash(true);
    world.disk.corrupt(&journal::name(1), |bytes| {
        let records = journal::decode(bytes).expect("intact").records;
        let record = records
            .iter()
            .find(|record| {
                record
                    .entries()
                    .any(|(entry, _)| entry.start == Offset(offset))
            })
            .expect("journaled");
        let (start, (_, batch)) = (
            record.table.position as usize,
            record.entries().next().expect("an entry"),
        );
        damage(&mut bytes[start..start + 4096], batch.start - start);
    });
    world.start();
    world
}

fn is_corrupt(world: &World) -> bool {
    world
        .store
        .view(world.find("t"))
        .expect("found")
        .health
        .is_corrupt()
}

#[test]
fn a_round_commits_many_logs_with_one_sync() {
    let (mut world, _) = journaled(StoreConfig::default());
    let logs =
        Vec::from_iter((0..20).map(|n| world.create(&format!("u{n}"), LogConfig::default())));
    for n in 0..2 {
        world.disk.syncs = 0;
        for id in &logs {
            append(&mut world, *id, n);
        }
        world.settle();
    }
    // The first append starts a round, and the others share the next.
    assert_eq!(world.disk.syncs, 2);
    assert!(logs.iter().all(|id| world.acknowledged(*id) == 2));
}

#[test]
fn a_large_batch_bypasses_the_journal() {
    let (mut world, id) = journaled(StoreConfig::default());
    world.put(id, &batch(&["x".repeat(300_000)], 1000, None));
    world.settle();
    assert_eq!(
        (world.acknowledged(id), records_in(&world, SEGMENT)),
        (11, 11)
    );
    let file = journal::decode(&world.disk.tree()[&journal::name(1)]);
    assert!(file.expect("intact").end < 100_000);
}

#[test]
fn an_idle_log_is_written_back() {
    let (mut world, id) = journaled(StoreConfig::default());
    world.sleep(5000);
    assert_eq!(world.contents(id).offsets.synced, Offset(10));
}

#[test]
fn files_are_reused() {
    let mut world = World::new(1, small());
    world.start();
    let id = world.create("t", LogConfig::default());
    for n in 0..300 {
        append(&mut world, id, n);
        world.settle();
    }
    assert!(world.marked(Mark::JournalFileRecycled));
    assert!(
        world
            .disk
            .tree()
            .keys()
            .filter_map(|name| journal::number(name))
            .count()
            <= 4
    );
    let id = world.restart(true);
    assert_eq!(world.values(id), values(0, 300));
}

#[test]
fn the_directory_is_locked_from_the_first_append_until_a_clean_stop() {
    let (mut world, _) = journaled(StoreConfig::default());
    world.crash(true);
    assert!(world.disk.tree()["meta.properties"].starts_with(b"version=2\n"));
    world.start();
    world.stop();
    world.crash(true);
    assert_eq!(records_in(&world, SEGMENT), 10);
    assert!(
        !world
            .disk
            .tree()
            .keys()
            .any(|name| name.contains("journal"))
    );
    world.start();
    assert_eq!(world.disk.tree()["meta.properties"], META);
}

#[test]
fn a_log_that_is_set_aside_keeps_its_journaled_batches() {
    let (mut world, id) = journaled(StoreConfig::default());
    let (_, name) = world
        .call(|store, cx| store.set_aside(cx, id))
        .expect("renamed");
    world.settle();
    world.crash(true);
    assert_eq!(
        records_in(&world, &SEGMENT.replace("t-0", name.as_str())),
        10
    );
}

#[test]
fn a_stop_without_space_for_the_journaled_batches_keeps_the_journal() {
    let (mut world, _) = journaled(StoreConfig {
        reserve_bytes: 0,
        ..StoreConfig::default()
    });
    world.disk.free_bytes = Some(0);
    world.stop();
    assert!(world.disk.tree()["meta.properties"].starts_with(b"version=2\n"));
    world.disk.free_bytes = None;
    let id = world.restart(true);
    assert_eq!(world.values(id), values(0, 10));
}

#[test]
fn the_copy_of_a_table_replaces_a_corrupt_one() {
    let mut world = restart_with_damage(5, |record, _| record[60] ^= 1);
    assert_eq!(world.values(world.find("t")), values(0, 10));
}

#[test]
fn a_corrupt_batch_takes_its_log_offline_unless_it_is_in_the_last_round() {
    // The base offset, the leader epoch, and a record.
    for byte in [7, 15, 70] {
        let world = restart_with_damage(5, |record, batch| record[batch + byte] ^= 2);
        let view = world.store.view(world.find("t")).expect("found");
        assert!(
            view.health.is_corrupt()
                && view
                    .health
                    .offline_cause()
                    .expect("offline")
                    .contains("at offset 5")
        );
        assert!(!world.store.found_all_synced_records(|_| true));

        let mut world = restart_with_damage(9, |record, batch| record[batch + byte] ^= 2);
        assert_eq!(world.values(world.find("t")), values(0, 9));
    }
}

#[test]
fn a_lost_record_takes_the_journaled_logs_offline() {
    assert!(is_corrupt(
        &restart_with_damage(5, |record, _| record.fill(0))
    ));
    assert!(!is_corrupt(
        &restart_with_damage(9, |record, _| record.fill(0))
    ));

    let (mut world, _) = journaled(StoreConfig {
        journal_file_bytes: 6000,
        ..StoreConfig::default()
    });
    world.crash(true);
    world.disk.corrupt(&journal::name(1), |bytes| {
        bytes.truncate(bytes.len() - 1024)
    });
    world.start();
    assert!(
        is_corrupt(&world),
        "the next file shows that the last record is missing"
    );
}

#[test]
fn a_redacted_file_has_the_same_entries_without_their_batches() {
    let (world, _) = journaled(StoreConfig::default());
    let file = &world.disk.tree()[&journal::name(1)];
    let redacted = journal::redact(file, false);
    let entries = |file: &[u8]| {
        let records = journal::decode(file).expect("intact").records;
        Vec::from_iter(
            records
                .iter()
                .flat_map(|record| record.entries())
                .map(|(entry, range)| (entry.log, range)),
        )
    };
    assert_eq!(
        (entries(&redacted).len(), entries(&redacted)),
        (9, entries(file))
    );
    let has_values = |file: &[u8]| file.windows(5).any(|bytes| bytes == b"value");
    assert!(!has_values(&redacted) && has_values(&journal::redact(file, true)));
    assert_eq!(journal::redact(&redacted, false), redacted);
}

#[test]
fn an_offline_log_keeps_only_the_files_of_its_last_incarnation() {
    let mut world = restart_with_damage(5, |record, batch| record[batch + 70] ^= 1);
    for _ in 0..4 {
        world.stop();
        world.start();
        assert!(
            world
                .store
                .view(world.find("t"))
                .expect("found")
                .health
                .is_corrupt()
        );
    }
    assert_eq!(
        Vec::from_iter(
            world
                .disk
                .tree()
                .keys()
                .filter_map(|name| journal::number(name))
        ),
        [1, 6]
    );
}

#[test]
fn a_log_that_was_moved_by_hand_after_a_crash_is_offline() {
    let (crashed, _) = journaled(StoreConfig::default());
    let (mut world, _) = world_with_two_directories(1);
    for (path, content) in crashed.disk.tree() {
        world
            .disk
            .put(&path.replace("t-0/", "other/t-0/"), &content);
    }
    world.start();
    let view = world.store.view(world.find("t")).expect("found");
    assert!(
        view.health
            .offline_cause()
            .expect("offline")
            .contains("Move it back")
    );
    world.stop();
    assert!(world.disk.tree().contains_key(&journal::name(1)));
}

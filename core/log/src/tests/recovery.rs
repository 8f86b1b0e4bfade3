//! Two crashes in a row: what a killed process left unsynced is not trusted, or is made durable, before a power cut takes it.

use bytes::Bytes;
use trialog_base::io::Name;
use trialog_base::mutant::Mutants;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex};

use super::world::{World, batch, boot, topic_id};
use super::{fails_with, long_values, small, small_log, values, with_log, world_with};
use crate::format::checkpoint::CheckpointKind;
use crate::format::frontier;
use crate::instrumentation::{Mark, Mutant};
use crate::{
    Append, LogConfig, LogEvent, LogStore, LookupOutcome, Origin, Read, ReadError, StoreConfig,
    TimestampQuery,
};

/// The recovery point may be the end of a segment that was active when the point was recorded. A later incarnation may have written unsynced
/// indexes for it and crashed, so they are not trusted even if they look intact.
#[test]
fn indexes_of_the_segment_below_the_recovery_point_are_not_trusted() {
    shorten_an_index(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustIndexesAtRecoveryPoint,
        shorten_an_index
    ));
}

fn shorten_an_index(mutants: Mutants) {
    let mut world = World::new(1, small());
    world.mutants = mutants;
    world.start();
    let id = world.create("t", small_log());
    for n in 0..4 {
        let sent = batch(&long_values(11 * n, 2), 1_000_000 + n as i64, None);
        world.put(id, &sent);
    }
    world.settle();
    world.sleep(world.config.checkpoint_interval_ms + 1);
    let rolls = batch(&["x".repeat(1900)], 2_000_000, None);
    world.put(id, &rolls);
    world.settle();
    assert_eq!(world.store.view(id).expect("there").segments, 2);
    world.crash(false);
    // The last entry of a time index holds the maximum timestamp of its segment.
    world
        .disk
        .corrupt("t-0/00000000000000000000.timeindex", |bytes| {
            bytes.truncate(bytes.len() - 12);
            assert!(!bytes.is_empty());
        });
    world.start();
    let id = world.find("t");
    let found = world.look_up(id, TimestampTarget::AtLeast(1_000_003));
    assert_eq!(found, Some((1_000_003, 6)));
}

/// A tail that recovery truncated must not reappear below records that were acknowledged since.
#[test]
fn a_truncated_tail_stays_truncated() {
    for seed in 0..100 {
        let (mut world, id) = with_log(seed);
        world.create("u", small_log());
        let first = batch(&values(0, 2), 1000, None);
        world.put(id, &first);
        world.settle();
        world.sleep(world.config.checkpoint_interval_ms + 1);
        world.crash(true);
        let file = "t-0/00000000000000000000.log";
        world.disk.corrupt(file, |bytes| bytes.extend([7; 411]));
        world.start();
        assert!(world.marked(Mark::TornTailCut));
        // A segment begins during a sync round: the truncated one is sealed and closed before the next round.
        let (id, other) = (world.find("t"), world.find("u"));
        world.store.configure(id, small_log());
        world.put(other, &first);
        for _ in 0..seed % 6 {
            world.step();
        }
        let large = "x".repeat(1900);
        world.put(id, &batch(std::slice::from_ref(&large), 1002, None));
        world.settle();
        assert_eq!(world.store.view(id).expect("there").segments, 2);
        assert_eq!(world.acknowledged(id), 3);
        let id = world.restart(true);
        let mut all = values(0, 2);
        all.push(large);
        assert_eq!(world.values(id), all, "seed {seed}");
    }
}

/// Retention may remove the batches of a producer after a recovery: the snapshot at the end of their segment must be there by then.
#[test]
fn a_recovered_segment_leaves_the_producers_behind_when_it_goes() {
    for steps in 0..40 {
        let (mut world, id) = with_log(steps);
        let mine = |n: i32| batch(&values(n as usize, 1), 1000, Some((7, 0, n)));
        for n in 0..3 {
            world.put(id, &mine(n));
        }
        let rolls = batch(&["x".repeat(1900)], 1000, None);
        world.put(id, &rolls);
        assert_eq!(world.store.view(id).expect("there").segments, 2);
        for _ in 0..steps {
            world.step();
        }
        let id = world.restart(false);
        let end = world.store.view(id).expect("there").end;
        if end < Offset(4) {
            continue;
        }
        world.store.configure(id, small_log());
        world.store.note_high_watermark(id, end);
        world
            .call(|store, cx| store.delete_records(cx, id, Offset(3)))
            .expect("online");
        world.settle();
        world.sleep(world.config.retention_check_interval_ms + 1);
        assert_eq!(world.store.view(id).expect("there").segments, 1);
        let id = world.restart(false);
        let next = world.append(id, &mine(4)).map_err(|error| error.code());
        assert_eq!(next.err(), Some(45), "{steps} steps: a gap is noticed");
        let next = world.append(id, &mine(3)).map_err(|error| error.code());
        assert_eq!(next.map(|done| done.base), Ok(end), "{steps} steps");
    }
}

/// A crash interrupts the creation of a log. Records that the next incarnation acknowledges in it must survive a power loss.
#[test]
fn a_log_that_was_being_created_is_durable_before_it_is_written() {
    for (seed, steps) in (0..20).flat_map(|seed| (0..12).map(move |steps| (seed, steps))) {
        let mut world = World::new(seed, small());
        world.start();
        world.begin_create("t", small_log());
        for _ in 0..steps {
            world.step();
        }
        world.crash(false);
        world.start();
        let known = world.store.find(topic_id("t"), PartitionIndex(0));
        let id = known.unwrap_or_else(|| world.create("t", small_log()));
        world.store.configure(id, small_log());
        let sent = batch(&values(0, 3), 1000, None);
        world.put(id, &sent);
        while world.acknowledged(id) < 3 {
            assert!(world.step(), "seed {seed}, {steps} steps: never durable");
        }
        let id = world.restart(true);
        assert_eq!(world.values(id), values(0, 3), "seed {seed}, {steps} steps");
    }
}

/// A checkpoint may hold the only proof of what was synced: a roll or a moved start does not take it back.
#[test]
fn the_recovery_point_does_not_go_back() {
    rolls_and_trims(Mutants::NONE);
    assert!(fails_with(Mutant::LowerRecoveryPoint, rolls_and_trims));
}

fn rolls_and_trims(mut mutants: Mutants) {
    for steps in 0..80 {
        let mut world = World::new(steps, small());
        world.mutants = mutants;
        world.start();
        let id = world.create("t", small_log());
        for n in 0..3 {
            let sent = batch(&long_values(4 * n, 4), 1000, None);
            world.put(id, &sent);
        }
        world.settle();
        let id = world.restart(true);
        world.store.configure(id, small_log());
        let durable_end = world.store.view(id).expect("there").acknowledged;
        world.store.note_high_watermark(id, durable_end);
        world.settle();
        world.sleep(world.config.checkpoint_interval_ms + 1);
        // Something rolls, and checkpoints are written while it is sealed.
        let large = batch(&["x".repeat(1900)], 1000, None);
        world.put(id, &large);
        world
            .call(|store, cx| store.delete_records(cx, id, Offset(1)))
            .expect("online");
        for _ in 0..steps {
            world.step();
            world.call(|store, cx| {
                store.dirs[0].write_checkpoint(
                    cx,
                    &mut store.io,
                    &mut store.logs,
                    CheckpointKind::RecoveryPoints,
                    None,
                )
            });
            let log = world.contents(id);
            let recovery_point = log.recovery_point(&mut mutants);
            assert!(
                recovery_point >= durable_end,
                "{steps} steps: {recovery_point:?} of {durable_end:?}"
            );
        }
        world.crash(true);
        // Corrupt the first batch. It was durable, so the log must go offline instead of being truncated.
        world
            .disk
            .corrupt("t-0/00000000000000000000.log", |bytes| bytes[100] ^= 1);
        world.start();
        let view = world.store.view(world.find("t")).expect("there");
        assert!(
            !view.health.is_online() || view.end >= durable_end,
            "{steps} steps: cut at {:?} of {durable_end:?}",
            view.end
        );
    }
}

/// Rebuilding the index of an old segment at startup does not lower the recovery point.
#[test]
fn an_index_that_was_lost_does_not_take_the_recovery_point_back() {
    loses_an_index(Mutants::NONE);
    assert!(fails_with(Mutant::LowerRecoveryPoint, loses_an_index));
}

fn loses_an_index(mutants: Mutants) {
    let mut world = world_with(3, 60);
    world.mutants = mutants;
    world.stop();
    world.disk.remove("t-0", "00000000000000000000.index");
    world.call(LogStore::start);
    while world.reported.is_empty() {
        assert!(world.step());
    }
    // The log opens before the index is written only if that waits for space.
    world.disk.free_bytes = Some(0);
    world.settle();
    assert!(world.reported.contains(&LogEvent::AllOpened));
    world.disk.free_bytes = None;
    // The power fails after a checkpoint that is built while the index is being written.
    let handle = world.contents(world.find("t")).folder().handle;
    let interval = std::time::Duration::from_millis(world.config.checkpoint_interval_ms);
    world.now.mono = world.now.mono + interval;
    while world.disk.delay_sync_of(handle) || world.step() {}
    world.crash(true);
    let tree = world.disk.tree();
    let is_log = |file: &&String| file.starts_with("t-0/") && file.ends_with(".log");
    let last = tree.keys().rfind(is_log).expect("a segment");
    assert_ne!(last, "t-0/00000000000000000000.log", "it rolled");
    world.disk.corrupt(last, |bytes| bytes[100] ^= 1);
    world.start();
    let view = world.store.view(world.find("t")).expect("there");
    assert!(!view.health.is_online(), "rot was cut at {:?}", view.end);
}

/// After a crash during a log's creation, the next incarnation trusts only the parts that would also survive a power loss.
#[test]
fn an_interrupted_creation_is_complete_or_repeated() {
    interrupt_a_creation(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustUnsyncedPartitionMetadata,
        interrupt_a_creation
    ));
}

fn interrupt_a_creation(mutants: Mutants) {
    for seed in 0..150 {
        let mut world = World::new(seed, small());
        world.mutants = mutants;
        world.start();
        world.begin_create("t", small_log());
        for _ in 0..seed % 15 {
            world.step();
        }
        world.crash(false);
        world.start();
        let known = world.store.find(topic_id("t"), PartitionIndex(0));
        let id = known.unwrap_or_else(|| world.create("t", small_log()));
        world.put(id, &batch(&values(0, 2), 1000, None));
        world.settle();
        assert_eq!(world.acknowledged(id), 2);
        let id = world.restart(true);
        assert_eq!(world.values(id), values(0, 2), "seed {seed}");
    }
}

/// A lookup's upper bound is older than its result: batches above it may have left memory while an index was read.
#[test]
fn the_greatest_timestamp_is_found_while_later_batches_leave_memory() {
    for seed in 0..60 {
        let config = StoreConfig {
            hot_bytes: 0,
            ..small()
        };
        let mut world = World::new(seed, config);
        world.start();
        let id = world.create("t", small_log());
        let segments = |world: &World| world.store.view(id).expect("there").segments;
        let mut end = 0;
        while segments(&world) < 3 {
            let sent = batch(&long_values(end, 4), 1000, None);
            world.put(id, &sent);
            world.settle();
            end += 4;
        }
        // The maximum so far is in the active segment, which has space for the later batches.
        let greatest = batch(&values(end, 1), 2000, None);
        world.put(id, &greatest);
        world.settle();
        world.stop();
        world.start();
        let id = world.find("t");
        world.store.configure(id, small_log());
        let below = world.store.view(id).expect("there").end;
        world.store.note_high_watermark(id, below);
        let query = TimestampQuery {
            target: TimestampTarget::Max,
            below,
        };
        let lookup = world.call(|store, cx| store.lookup_timestamp(cx, id, query));
        let LookupOutcome::Later(lookup) = lookup.expect("online") else {
            panic!("an index must be read");
        };
        let mut appended = 0;
        while world.step() {
            let durable_end = world.store.view(id).expect("there").acknowledged;
            world.store.note_high_watermark(id, durable_end);
            if appended < 8 {
                let sent = batch(&values(appended, 1), 5000 + appended as i64, None);
                world.put(id, &sent);
                appended += 1;
            }
        }
        let found = world.reported.iter().find_map(|event| match event {
            LogEvent::LookupDone(id, result) if *id == lookup => Some(result.clone()),
            _ => None,
        });
        let found = found.expect("answered").expect("readable").expect("found");
        assert!(found.timestamp >= 2000, "seed {seed}: {}", found.timestamp);
    }
}

/// A log's directory is closed early in a shutdown, long before the last response. No read may use it afterwards.
#[test]
fn nothing_is_read_from_disk_once_a_stop_has_begun() {
    let mut world = super::world_with(4, 100);
    let id = world.find("t");
    let read = Read {
        from: Offset(0),
        max_bytes: 1 << 20,
        below: Offset(100),
        at_least_one: true,
        skips_empty: false,
        component: trialog_base::io::Component::Api,
        block_bytes_max: u32::MAX,
        is_direct: false,
    };
    let query = TimestampQuery {
        target: TimestampTarget::AtLeast(0),
        below: Offset(100),
    };
    let file = Name::new("quorum-state").expect("a name");
    world.call(|store, cx| store.shutdown(cx, 5));
    for _ in 0..3 {
        world.call(|store, cx| store.read_file(cx, id, file.clone()));
        world.call(|store, cx| store.replace_file(cx, id, file.clone(), Bytes::from("x")));
        world.call(|store, cx| store.remove_file(cx, id, file.clone()));
        let rejected = world.call(|store, cx| store.read(cx, id, read));
        assert_eq!(rejected, Err(ReadError::Stopping));
        let rejected = world.call(|store, cx| store.lookup_timestamp(cx, id, query));
        assert_eq!(rejected, Err(ReadError::Stopping));
        world.settle();
    }
    assert!(world.reported.contains(&LogEvent::Stopped));
    assert!(!world.disk.tree().contains_key("t-0/quorum-state"));
}

/// A full disk rolls back the newest batch. The maximum timestamp of the others must be known without the index, which has no entry yet.
#[test]
fn a_rolled_back_append_leaves_the_lookups_of_the_others() {
    let mut world = World::new(3, small());
    world.start();
    let config = LogConfig {
        index_interval_bytes: 1 << 20,
        ..LogConfig::default()
    };
    let id = world.create("t", config);
    for n in 0..20 {
        let sent = batch(&["x".repeat(1000)], 5000 - n, None);
        world.put(id, &sent);
        world.settle();
    }
    world.disk.free_bytes = Some(500);
    let lost = batch(&["x".repeat(1000)], 6000, None);
    world.append(id, &lost).expect("accepted");
    world.settle();
    assert_eq!(world.store.view(id).expect("there").end, Offset(20));
    assert_eq!(
        world.look_up(id, TimestampTarget::AtLeast(4990)),
        Some((5000, 0))
    );
    assert_eq!(world.look_up(id, TimestampTarget::AtLeast(5001)), None);
    assert_eq!(world.look_up(id, TimestampTarget::Max), Some((5000, 0)));
}

/// Releases before 0.5.0 wrote to a segment before the previous one was synced.
#[test]
fn a_gap_after_an_empty_first_segment_is_truncated() {
    let (mut world, _) = with_log(1);
    world.crash(true);
    let mut later = batch(&values(1, 1), 1000, None).to_vec();
    later[7] = 1;
    world.disk.put("t-0/00000000000000000001.log", &later);
    world.start();
    let id = world.find("t");
    let view = world.store.view(id).expect("there");
    assert!(view.health.is_online(), "{:?}", view.health.offline_cause());
    assert_eq!((view.start, view.end), (Offset(0), Offset(0)));
    world.put(id, &batch(&values(0, 2), 1002, None));
    world.settle();
    assert_eq!(world.values(id), values(0, 2));
}

/// A batch's offset stands before what its checksum covers.
#[test]
fn a_corrupt_offset_below_the_recovery_point_is_no_gap() {
    let (mut world, id) = with_log(2);
    world.put(id, &batch(&values(0, 2), 1000, None));
    world.settle();
    world.sleep(world.config.checkpoint_interval_ms + 1);
    world.crash(true);
    world
        .disk
        .corrupt("t-0/00000000000000000000.log", |bytes| bytes[5] ^= 0x10);
    world.start();
    let id = world.find("t");
    let view = world.store.view(id).expect("there");
    assert!(!view.health.is_online(), "it ends at {}", view.end);
    assert!(world.marked(Mark::RotDetected));
}

/// A batch that was deleted from the start of the log is still known to its producer's retry, after a crash too.
#[test]
fn deleted_records_leave_their_producer_behind_in_a_crash() {
    retries_what_was_deleted(Mutants::NONE);
    assert!(fails_with(
        Mutant::ForgetProducersBelowStart,
        retries_what_was_deleted
    ));
}

fn retries_what_was_deleted(mutants: Mutants) {
    for power in [true, false] {
        let (mut world, id) = with_log(3);
        world.mutants = mutants;
        let mine = batch(&values(0, 2), 1000, Some((7, 0, 0)));
        world.put(id, &mine);
        world.put(id, &batch(&values(2, 2), 1000, None));
        world.settle();
        world.store.note_high_watermark(id, Offset(4));
        world
            .call(|store, cx| store.delete_records(cx, id, Offset(3)))
            .expect("online");
        world.settle();
        let id = world.restart(power);
        assert_eq!(world.store.view(id).expect("there").start, Offset(3));
        let again = world.put(id, &mine);
        assert!(again.duplicate, "{again:?}");
        assert_eq!(world.store.view(id).expect("there").end, Offset(4));
    }
}

/// Apache Kafka or an earlier release may leave a snapshot above the log end. It describes lost
/// batches, so it must be removed durably before other batches are appended.
#[test]
fn what_was_known_of_lost_batches_does_not_come_back() {
    const SNAPSHOT: &str = "t-0/00000000000000000002.snapshot";
    let of = |producer, sequence| batch(&values(0, 1), 1000, Some((producer, 0, sequence)));
    let (mut longer, id) = with_log(0);
    longer.put(id, &of(7, 0));
    longer.put(id, &of(7, 1));
    longer.stop();
    for seed in 0..20 {
        let (mut world, id) = with_log(seed);
        world.put(id, &of(7, 0));
        world.settle();
        world.disk.put(SNAPSHOT, &longer.disk.tree()[SNAPSHOT]);
        let id = world.restart(true);
        world.put(id, &of(8, 0));
        world.settle();
        let id = world.restart(true);
        assert_eq!(world.acknowledged(id), 2);
        world.stop();
        world.start();
        let again = world.put(world.find("t"), &of(8, 0));
        assert!(again.duplicate, "seed {seed}: {again:?}");
    }
}

/// The clean shutdown marker means that no data is missing. A last segment that is gone, or lacks entire batches, contradicts it.
#[test]
fn a_tail_that_is_missing_after_a_clean_stop_takes_the_log_offline() {
    shorten_after_a_stop(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustMarkerOfShorterLog,
        shorten_after_a_stop
    ));
}

fn shorten_after_a_stop(mutants: Mutants) {
    for (truncates, first) in [(true, false), (false, false), (false, true)] {
        let (mut world, id) = with_log(3);
        world.mutants = mutants;
        let count = if first { 4 } else { 60 };
        for n in (0..count).step_by(2) {
            world.put(id, &batch(&values(n, 2), 1000, None));
            world.settle();
        }
        world.stop();
        let tree = world.disk.tree();
        let mut files = tree
            .keys()
            .filter(|f| f.starts_with("t-0/") && f.ends_with(".log"));
        let active = files.next_back().expect("a segment").clone();
        assert_eq!(files.next().is_none(), first);
        if truncates {
            let sent = trialog_wire::batch::batches(&Bytes::from(tree[&active].clone()))
                .map(|batch| batch.expect("whole").bytes.len())
                .last();
            let len = tree[&active].len() - sent.expect("a batch");
            world.disk.corrupt(&active, |bytes| bytes.truncate(len));
        } else {
            world.disk.remove("t-0", active.trim_start_matches("t-0/"));
        }
        world.start();
        let view = world.store.view(world.find("t")).expect("there");
        assert!(!view.health.is_online(), "it ends at {}", view.end);
        assert!(world.marked(Mark::RotDetected));
    }
}

/// Kafka's own recovery point may lag behind the end of a log that was stopped cleanly.
#[test]
fn a_recovery_point_below_the_end_is_no_fault_after_a_clean_stop() {
    let mut world = super::world_with(3, 60);
    world.stop();
    let file = "recovery-point-offset-checkpoint";
    world.disk.corrupt(file, |bytes| {
        let text = String::from_utf8_lossy(bytes).replace("t 0 60", "t 0 31");
        *bytes = text.into_bytes();
    });
    world.start();
    let id = world.find("t");
    assert_eq!(world.values(id), values(0, 60));
}

/// A killed process may have renamed `leader-epoch-checkpoint` without syncing the directory.
#[test]
fn a_log_opens_only_when_the_name_of_its_epoch_file_is_synced() {
    crashes_after_renaming_epochs(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustRenamedEpochs,
        crashes_after_renaming_epochs
    ));
}

fn crashes_after_renaming_epochs(mutants: Mutants) {
    let settle_without_directory_syncs = |world: &mut World, id| {
        let dir = world.contents(id).folder().handle;
        while world.disk.delay_sync_of(dir) || world.step() {}
    };
    let mut world = World::new(1, small());
    world.mutants = mutants;
    world.start();
    let id = world.create("t", small_log());
    world.put(id, &batch(&values(0, 2), 1000, None));
    settle_without_directory_syncs(&mut world, id);
    assert_eq!(world.acknowledged(id), 2);
    // A later round proves that these records were synced, so recovery changes nothing.
    let other = world.create("u", small_log());
    world.put(other, &batch(&values(0, 2), 1000, None));
    world.settle();

    world.crash(false);
    world.call(LogStore::start);
    while world.store.find(topic_id("t"), PartitionIndex(0)).is_none() {
        assert!(world.step(), "the log is never found");
    }
    let id = world.find("t");
    settle_without_directory_syncs(&mut world, id);
    assert!(!world.reported.contains(&LogEvent::Opened(id)));
    world.disk.release_late();
    world.settle();
    assert!(world.reported.contains(&LogEvent::Opened(id)));
    let recovery_point = world.contents(id).recovery_point(&mut Mutants::default());
    assert_eq!(recovery_point, Offset(2));
}

/// Epochs that were lost with their records are not held against what is written in their place.
#[test]
fn lost_epochs_are_off_the_disk_before_others_are_written() {
    loses_epochs(Mutants::NONE);
    assert!(fails_with(Mutant::OpenOverLostEpochs, loses_epochs));
}

fn loses_epochs(mutants: Mutants) {
    let mut lost = 0;
    for seed in 0..300 {
        let mut world = World::new(seed, small());
        world.mutants = mutants;
        world.start();
        let config = LogConfig {
            flush_messages: (seed % 2 == 0).then_some(1000),
            ..small_log()
        };
        let id = world.create("t", config.clone());
        let put = |world: &mut World, id, from: usize, epoch: i32| {
            let append = Append {
                batch: ValidBatch::trusted(&batch(&values(from, 2), 1000, None)).expect("whole"),
                epoch: LeaderEpoch(epoch),
                origin: Origin::Client,
            };
            world
                .call(|store, cx| store.append(cx, id, append))
                .expect("online");
        };
        put(&mut world, id, 0, 0);
        put(&mut world, id, 2, 0);
        // Another epoch begins before they are durable.
        world.call(|store, cx| store.begin_epoch(cx, id, LeaderEpoch(1)));
        for _ in 0..seed % 30 {
            world.step();
        }
        world.crash(true);
        world.config.default_config = config;
        world.store = LogStore::new(world.config.clone(), &boot());
        world.call(LogStore::start);
        let opened = |event: &LogEvent| matches!(event, LogEvent::Opened(_));
        while !world.reported.iter().any(opened) {
            assert!(world.step(), "seed {seed}: never open");
        }
        let id = world.find("t");
        let end = world.store.view(id).expect("there").end;
        lost += usize::from(end < Offset(4));
        world.call(|store, cx| store.begin_epoch(cx, id, LeaderEpoch(2)));
        put(&mut world, id, 10, 2);
        let written = LogEvent::Written(id, end.next().next());
        for _ in 0..40 {
            if !world.reported.contains(&written) {
                world.step();
            }
        }
        if !world.reported.contains(&written) {
            continue;
        }
        world.events.clear();
        let id = world.restart(false);
        let view = world.store.view(id).expect("there");
        assert!(
            view.health.is_online(),
            "seed {seed}: {:?}",
            view.health.offline_cause()
        );
        assert!(
            view.end >= end.next().next(),
            "seed {seed}: {end} {}",
            view.end
        );
        assert!(!world.marked(Mark::TornTailCut));
    }
    assert!(lost > 20, "{lost}");
}

/// A failed sync leaves its data only in the page cache, and no later sync writes it. The next incarnation must write it again.
#[test]
fn what_a_failed_sync_left_is_written_again() {
    restarts_after_a_failed_sync(Mutants::NONE);
    assert!(fails_with(
        Mutant::TrustPageCache,
        restarts_after_a_failed_sync
    ));
}

fn restarts_after_a_failed_sync(mutants: Mutants) {
    let mut kept = 0;
    for seed in 0..40 {
        let (mut world, id) = with_log(seed);
        world.mutants = mutants;
        if seed % 4 > 0 {
            world.bypass_journal();
        }
        let mut sent = 0;
        for (many, fails) in [(1 + seed % 3, false), (1 + seed % 7, true)] {
            world.disk.fail_sync = fails;
            for _ in 0..many {
                world.put(id, &batch(&long_values(sent, 2), 1000, None));
                sent += 2;
            }
            world.settle();
        }
        assert!(world.marked(Mark::DirectoryFenced));
        let id = world.restart(false);
        let durable = world.acknowledged(id) as usize;
        kept += usize::from(durable == sent);
        let id = world.restart(true);
        assert_eq!(world.values(id), long_values(0, durable), "seed {seed}");
    }
    assert!(kept > 10, "{kept}");
}

/// Apache Kafka compacts beyond its recovery point. If the first start after its crash is interrupted and leaves a frontier file, the next
/// start must still not take those gaps for a torn tail.
#[test]
fn gaps_of_compaction_survive_an_interrupted_first_start() {
    let mut interrupted = 0;
    for steps in 0..120 {
        let (mut world, id) = with_log(steps);
        let sent = [0, 2].map(|n| batch(&values(n, 2), 1000, None));
        for sent in &sent {
            world.put(id, sent);
        }
        world.settle();
        // After a clean stop, too, if nothing says how far it was synced.
        match steps % 4 {
            1 => world.stop(),
            _ => world.crash(true),
        }
        for file in world.disk.tree().into_keys() {
            if file.starts_with("recovery-point") {
                world.disk.remove("", &file);
            }
        }
        world.remove_journal_as_if_unused();
        let log = "t-0/00000000000000000000.log";
        // The second batch's offset. No snapshot of Kafka lies within a gap.
        world.disk.remove("t-0", "00000000000000000004.snapshot");
        world
            .disk
            .corrupt(log, |bytes| bytes[sent[0].len() + 7] = 9);
        // Kafka's cleaner has had an earlier pass.
        world
            .disk
            .put("cleaner-offset-checkpoint", b"0\n1\nt 0 1\n");
        // A loosely flushed log is no less synced before a checkpoint speaks for it.
        world.config.default_config.flush_messages = (steps % 3 == 0).then_some(1_000_000);
        world.store = LogStore::new(world.config.clone(), &boot());
        world.call(LogStore::start);
        for _ in 0..steps {
            world.step();
        }
        interrupted += usize::from(!world.reported.contains(&LogEvent::AllOpened));
        let id = world.restart(steps % 2 == 0);
        assert_eq!(world.values(id), values(0, 4), "{steps} steps");
        // From the next checkpoint on a gap is one of ours.
        let after_kafka = frontier::name(frontier::AFTER_KAFKA);
        assert!(!world.disk.tree().contains_key(&after_kafka));
        let id = world.restart(false);
        assert_eq!(world.values(id), values(0, 4), "{steps} steps");
    }
    assert!(interrupted > 20, "{interrupted}");
}

#[test]
fn an_idle_log_writes_the_epoch_of_a_start_with_its_first_batch_or_at_the_stop() {
    use trialog_wire::ids::LeaderEpoch;
    let file = |world: &World| world.disk.tree().remove("t-0/leader-epoch-checkpoint");
    for stops in [false, true] {
        let mut world = super::world_with(1, 2);
        let id = world.restart(false);
        world.call(|store, cx| store.begin_epoch(cx, id, LeaderEpoch(3)));
        world.settle();
        assert_eq!(file(&world).expect("there"), b"0\n1\n0 0\n");
        if stops {
            world.stop();
        } else {
            let sent = batch(&values(2, 1), 1000, None);
            let append = crate::Append {
                batch: trialog_base::work::ValidBatch::trusted(&sent).expect("complete"),
                epoch: LeaderEpoch(3),
                origin: crate::Origin::Client,
            };
            world
                .call(|store, cx| store.append(cx, id, append))
                .expect("appended");
            world.settle();
        }
        assert_eq!(file(&world).expect("there"), b"0\n2\n0 0\n3 2\n");
    }
}

//! A full disk: appends of clients are rejected, reads and the metadata log continue, and the store recovers once there is space.

use trialog_base::mutant::Mutants;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::world::{World, batch};
use super::{fails_with, small, small_log, values, world_with};
use crate::disk::Timer;
use crate::disk::{LogPlan, Purpose};
use crate::format::names::RESERVE;
use crate::instrumentation::{Mark, Mutant};
use crate::{Append, AppendError, Appended, LogConfig, LogEvent, LogStore, Origin, StoreConfig};

/// An append of the node itself.
fn append_internal(world: &mut World, id: LogId, nth: usize) -> Result<Appended, AppendError> {
    let append = Append {
        batch: ValidBatch::trusted(&batch(&values(nth, 1), 5, None)).expect("whole"),
        epoch: LeaderEpoch(0),
        origin: Origin::Coordinator,
    };
    world.call(|store, cx| store.append(cx, id, append))
}

/// Appends until the disk is full; the log's end then.
fn fill(world: &mut World, id: LogId, from: usize, free_bytes: usize) -> usize {
    world.disk.free_bytes = Some(free_bytes);
    let mut taken = from;
    for n in (from..from + 200).step_by(2) {
        match world.append(id, &batch(&values(n, 2), 5, None)) {
            Ok(_) => taken += 2,
            Err(error) => {
                assert!(error.to_string().contains("is full"), "{error}");
                assert_eq!(error.code(), 56);
                break;
            }
        }
        world.step();
    }
    world.settle();
    let lost = world
        .reported
        .iter()
        .any(|event| matches!(event, LogEvent::AppendsLost(of, ..) if *of == id));
    let end = world.store.view(id).expect("there").end.0 as usize;
    assert!(world.marked(Mark::DiskFull));
    assert!(end >= from && lost == (end < taken), "{lost} {end} {taken}");
    end
}

#[test]
fn a_full_disk_rejects_appends_and_serves_reads() {
    for seed in 0..30 {
        let mut world = world_with(seed, 40);
        let id = world.find("t");
        assert!(world.disk.tree().contains_key(RESERVE));
        let end = fill(&mut world, id, 40, 1500);
        assert!(world.marked(Mark::DiskFull));
        assert_eq!(world.values(id), values(0, end));
        // No write is attempted until there is space for the reserve.
        let tried = world.append(id, &batch(&values(end, 2), 5, None));
        assert!(matches!(tried, Err(AppendError::Full(_))), "{tried:?}");
        world.disk.free_bytes = None;
        world.sleep(1001);
        assert!(world.disk.tree().contains_key(RESERVE));
        world
            .append(id, &batch(&values(end, 2), 5, None))
            .expect("room again");
        world.settle();
        assert_eq!(world.acknowledged(id), end as i64 + 2);
        let id = world.restart(true);
        assert_eq!(world.values(id), values(0, end + 2));
    }
}

/// An append that failed on a full disk is forgotten: its retry is appended, and not taken for a duplicate.
#[test]
fn the_retry_of_an_append_to_a_full_disk_is_no_duplicate() {
    retry_when_there_is_space(Mutants::NONE);
    assert!(fails_with(
        Mutant::KeepRefusedSequence,
        retry_when_there_is_space
    ));
}

fn retry_when_there_is_space(mutants: Mutants) {
    let mut retried = 0;
    for seed in 0..30 {
        let mut world = world_with(seed, 40);
        world.mutants = mutants;
        let id = world.find("t");
        let sent = |n: usize| batch(&values(n, 2), 5, Some((9, 0, n as i32 - 40)));
        world.disk.free_bytes = Some(1500);
        let mut taken = 40;
        while world.append(id, &sent(taken)).is_ok() {
            taken += 2;
            world.step();
        }
        world.settle();
        let end = world.store.view(id).expect("there").end.0 as usize;
        world.disk.free_bytes = None;
        world.sleep(1001);
        for n in (end..taken).step_by(2) {
            let again = world.append(id, &sent(n)).expect("room again");
            assert!(!again.duplicate, "seed {seed}");
            retried += 1;
        }
        world.settle();
        assert_eq!(world.values(id), values(0, taken), "seed {seed}");
    }
    assert!(retried > 0, "no append met the full disk");
}

#[test]
fn the_metadata_log_continues_in_the_reserve() {
    for seed in 0..20 {
        let mut world = world_with(seed, 40);
        let (id, metadata) = (world.find("t"), world.find_metadata());
        let end = fill(&mut world, id, 40, 700);
        // Releasing the reserve frees space for the node's own records.
        for nth in 0..20 {
            append_internal(&mut world, metadata, nth).expect("taken");
        }
        world.settle();
        assert_eq!(world.acknowledged(metadata), 20, "seed {seed}");
        assert!(!world.disk.tree().contains_key(RESERVE));
        assert!(
            world
                .store
                .view(metadata)
                .expect("there")
                .health
                .is_online()
        );
        world.crash(true);
        world.start();
        assert_eq!(world.acknowledged(world.find_metadata()), 20);
        let id = world.find("t");
        assert_eq!(world.values(id), values(0, end));
    }
}

#[test]
fn without_a_reserve_the_metadata_log_waits_for_space() {
    for seed in 0..20 {
        let mut world = World::new(
            seed,
            crate::StoreConfig {
                reserve_bytes: 0,
                ..super::small()
            },
        );
        world.start();
        let metadata = world.find_metadata();
        world.disk.free_bytes = Some(0);
        for nth in 0..10 {
            append_internal(&mut world, metadata, nth).expect("taken");
        }
        let created = world.begin_create("t", small_log());
        world.settle();
        assert_eq!(world.acknowledged(metadata), 0);
        assert!(
            !world
                .reported
                .iter()
                .any(|n| matches!(n, LogEvent::AppendsLost(..)))
        );
        world.disk.free_bytes = None;
        world.sleep(1001);
        assert_eq!(world.acknowledged(metadata), 10, "seed {seed}");
        assert!(world.reported.contains(&LogEvent::Opened(created)));
    }
}

#[test]
fn a_full_disk_can_be_stopped_and_started() {
    for seed in 0..30 {
        let mut world = world_with(seed, 40);
        let id = world.find("t");
        let end = fill(&mut world, id, 40, 900);
        let crash = seed % 3 == 0;
        if crash {
            world.crash(true);
        } else {
            world.stop();
            // The reserve had space for the files of a shutdown.
            assert!(world.disk.tree().contains_key(".kafka_cleanshutdown"));
            assert!(!world.disk.tree().contains_key(RESERVE));
        }
        world.disk.free_bytes = Some(0);
        world.call(LogStore::start);
        world.settle();
        world.disk.free_bytes = None;
        world.sleep(1001);
        assert!(world.reported.contains(&LogEvent::AllOpened), "seed {seed}");
        let id = world.find("t");
        assert_eq!(world.values(id), values(0, end));
        world
            .append(id, &batch(&values(end, 2), 5, None))
            .expect("room again");
        world.settle();
        assert_eq!(world.acknowledged(id), end as i64 + 2);
    }
}

#[test]
fn a_start_that_waits_for_space_can_be_stopped() {
    for seed in 0..6 {
        let mut world = world_with(seed, 40);
        if seed % 2 == 0 {
            world.crash(true);
        } else {
            world.stop();
        }
        world.disk.remove("", RESERVE);
        world.disk.free_bytes = Some(0);
        world.call(LogStore::start);
        world.settle();
        assert!(
            !world.reported.contains(&LogEvent::AllOpened),
            "seed {seed}"
        );
        world.call(|store, cx| store.shutdown(cx, 5));
        world.settle();
        let is_fatal = |event: &LogEvent| matches!(event, LogEvent::Fatal(_));
        assert!(!world.reported.iter().any(is_fatal), "seed {seed}");
        assert!(world.reported.contains(&LogEvent::Stopped), "seed {seed}");
        world.crash(true);
        world.disk.free_bytes = None;
        world.start();
        assert_eq!(world.values(world.find("t")), values(0, 40));
    }
}

#[test]
fn logs_may_be_deleted_and_the_node_stopped_while_plans_wait_for_space() {
    for seed in 0..40 {
        let mut world = world_with(seed, 40);
        let id = world.find("t");
        fill(&mut world, id, 40, 900);
        world.disk.free_bytes = Some(0);
        let other = world.begin_create("o", small_log());
        for _ in 0..seed {
            world.step();
        }
        if seed % 2 == 0 {
            world.call(|store, cx| store.delete(cx, other));
            world.call(|store, cx| store.delete(cx, id));
        }
        if seed % 4 == 0 {
            world.disk.free_bytes = None;
            world.sleep(1001);
        }
        world.call(|store, cx| store.shutdown(cx, 5));
        world.settle();
        assert!(world.reported.contains(&LogEvent::Stopped), "seed {seed}");
    }
}

/// A world whose log `t` has one record; each further one rolls a segment.
fn world_that_rolls(seed: u64, reserve_bytes: u64, config: LogConfig) -> (World, LogId) {
    let mut world = World::new(
        seed,
        StoreConfig {
            reserve_bytes,
            ..small()
        },
    );
    world.start();
    let config = LogConfig {
        segment_bytes: 100,
        ..config
    };
    let id = world.create("t", config.clone());
    world.call(|store, _| store.configure(id, config));
    append_one(&mut world, id, 0).expect("appended");
    world.settle();
    world.call(|store, _| store.note_high_watermark(id, Offset(1)));
    (world, id)
}

fn append_one(world: &mut World, id: LogId, nth: usize) -> Result<Appended, AppendError> {
    world.append(id, &batch(&values(nth, 1), 1_000_000, None))
}

#[test]
fn a_segment_whose_creation_hit_a_full_disk_takes_batches_later() {
    for seed in 0..20 {
        let reserve = if seed % 2 == 0 { 0 } else { 1 << 20 };
        let (mut world, id) = world_that_rolls(seed, reserve, LogConfig::default());
        world.disk.free_bytes = Some(0);
        append_one(&mut world, id, 1).expect("taken, and lost");
        world.settle();
        assert_eq!(world.store.view(id).expect("there").end, Offset(1));
        world.disk.free_bytes = None;
        world.sleep(1001);
        append_one(&mut world, id, 1).expect("room again");
        world.settle();
        assert_eq!(world.acknowledged(id), 2, "seed {seed}");
        world.stop();
        assert!(world.disk.tree().contains_key(".kafka_cleanshutdown"));
        world.start();
        let id = world.find("t");
        assert_eq!(world.values(id), values(0, 2));
    }
}

#[test]
fn a_stop_does_not_wait_for_space_for_a_segment() {
    for seed in 0..20 {
        let (mut world, id) = world_that_rolls(seed, 0, LogConfig::default());
        world.disk.free_bytes = Some(0);
        append_one(&mut world, id, 1).expect("taken, and lost");
        if seed % 2 == 0 {
            world.settle();
        }
        world.stop();
        assert!(!world.disk.tree().contains_key(".kafka_cleanshutdown"));
        world.disk.free_bytes = None;
        world.start();
        let id = world.find("t");
        assert_eq!(world.values(id), values(0, 1), "seed {seed}");
        append_one(&mut world, id, 1).expect("appended");
        world.settle();
        assert_eq!(world.acknowledged(id), 2);
    }
}

#[test]
fn retention_keeps_a_segment_until_the_next_is_there() {
    for seed in 0..20 {
        let config = LogConfig {
            retention_bytes: 0,
            ..LogConfig::default()
        };
        let (mut world, id) = world_that_rolls(seed, 4000, config);
        world.disk.free_bytes = Some(0);
        append_one(&mut world, id, 1).expect("taken, and lost");
        world.settle();
        // The roll's writes fit, and then the disk is full.
        world.disk.free_bytes = Some(0);
        world.sleep(world.config.retention_check_interval_ms + 1);
        world.crash(seed % 2 == 0);
        world.disk.free_bytes = None;
        world.start();
        let view = world.store.view(world.find("t")).expect("there");
        assert!(
            view.health.is_online(),
            "seed {seed}: {:?}",
            view.health.offline_cause()
        );
        assert_eq!(view.end, Offset(1));
    }
}

#[test]
fn a_roll_that_is_taken_back_leaves_no_producer_snapshot() {
    for seed in 0..20 {
        let (mut world, id) = world_that_rolls(seed, 4000, LogConfig::default());
        world.disk.free_bytes = Some(0);
        append_one(&mut world, id, 1).expect("taken, and lost");
        append_one(&mut world, id, 2).expect("taken, and lost");
        // The reserve has space for the writes of the rolls.
        world.settle();
        assert_eq!(world.store.view(id).expect("there").end, Offset(1));
        let tree = world.disk.tree();
        let beyond = |name: &&String| name.starts_with("t-0/") && name.ends_with("2.snapshot");
        assert_eq!(tree.keys().find(beyond), None, "seed {seed}");
    }
}

/// A segment that a full disk rolled back does not reappear among the acknowledged records that replace it.
#[test]
fn a_segment_that_was_taken_back_stays_away() {
    takes_a_segment_back(Mutants::NONE);
    assert!(fails_with(
        Mutant::KeepRolledBackSegment,
        takes_a_segment_back
    ));
}

fn takes_a_segment_back(mutants: Mutants) {
    let mut taken_back = 0;
    for seed in 0..200 {
        let config = StoreConfig {
            reserve_bytes: 0,
            ..small()
        };
        let mut world = World::new(seed, config);
        world.mutants = mutants;
        world.start();
        let config = LogConfig {
            segment_bytes: 300,
            ..LogConfig::default()
        };
        let id = world.create("t", config);
        append_one(&mut world, id, 0).expect("appended");
        world.settle();
        world.bypass_journal();
        world.disk.free_bytes = Some(40);
        append_one(&mut world, id, 1).expect("taken, and lost");
        let rolls = batch(&["x".repeat(200)], 1_000_000, None);
        world.append(id, &rolls).expect("taken, and lost");
        taken_back += usize::from(world.store.view(id).expect("there").segments == 2);
        world.settle();
        assert_eq!(world.store.view(id).expect("there").end, Offset(1));
        world.disk.free_bytes = None;
        world.sleep(1001);
        for nth in [1, 2] {
            append_one(&mut world, id, nth).expect("room again");
            world.settle();
        }
        assert_eq!((world.acknowledged(id), world.values(id).len()), (3, 3));
        let id = world.restart(true);
        assert_eq!(world.values(id), values(0, 3), "seed {seed}");
        for from in 0..3 {
            let next = world.read(id, from).map(|records| records.next);
            assert_eq!(next, Ok(Offset(3)), "seed {seed}: from {from}");
        }
    }
    assert_eq!(taken_back, 200);
}

#[test]
fn a_log_that_retention_rolls_on_a_full_disk_takes_batches_later() {
    for seed in 0..20 {
        let config = LogConfig {
            retention_ms: 1000,
            ..LogConfig::default()
        };
        let (mut world, id) = world_that_rolls(seed, 0, config);
        world.disk.free_bytes = Some(0);
        world.sleep(world.config.retention_check_interval_ms + 1);
        assert!(world.marked(Mark::SegmentRolled) && world.marked(Mark::DiskFull));
        world.disk.free_bytes = None;
        world.sleep(1001);
        append_one(&mut world, id, 1).expect("room again");
        world.settle();
        assert_eq!(world.acknowledged(id), 2, "seed {seed}");
    }
}

#[test]
fn no_clean_marker_without_space_for_the_leader_epochs() {
    for (seed, steps) in (0..4).flat_map(|seed| (0..20).map(move |steps| (seed, steps))) {
        let config = StoreConfig {
            reserve_bytes: 0,
            ..small()
        };
        let mut world = World::new(seed, config);
        world.start();
        let id = world.create("t", small_log());
        world.call(|store, _| store.configure(id, small_log()));
        append_one(&mut world, id, 0).expect("appended");
        world.settle();
        let sent = batch(&values(1, 1), 1_000_000, None);
        world.disk.free_bytes = Some(sent.len());
        let append = Append {
            batch: ValidBatch::trusted(&sent).expect("whole"),
            epoch: LeaderEpoch(1),
            origin: Origin::Coordinator,
        };
        world
            .call(|store, cx| store.append(cx, id, append))
            .expect("taken");
        world.call(|store, cx| store.shutdown(cx, 5));
        for _ in 0..steps {
            world.step();
        }
        // Space is freed during the shutdown.
        world.disk.free_bytes = None;
        world.stop();
        let tree = world.disk.tree();
        world.start();
        let kept = world.acknowledged(world.find("t")) == 2;
        if kept && tree.contains_key(".kafka_cleanshutdown") {
            let epochs = String::from_utf8_lossy(&tree["t-0/leader-epoch-checkpoint"]);
            assert!(
                epochs.contains("1 1"),
                "seed {seed}, {steps} steps: {epochs}"
            );
        }
    }
}

/// However often the disk was full, the store stops probing for space once there is some.
#[test]
fn probing_stops_when_there_is_space() {
    let mut world = world_with(3, 40);
    let id = world.find("t");
    let mut end = 40;
    for _ in 0..4 {
        end = fill(&mut world, id, end, 700);
        world.disk.free_bytes = None;
        world.sleep(1001);
        assert!(world.disk.tree().contains_key(RESERVE));
        let looks = |timer: &Timer| matches!(timer, Timer::DiskSpace(_));
        let timers = world.store.io.schedule.timers.iter();
        assert_eq!(timers.filter(|(_, timer)| looks(timer)).count(), 0);
        world.reported.clear();
    }
}

/// The next start would believe a checkpoint that is older than the logs.
#[test]
fn no_clean_marker_without_space_for_a_checkpoint() {
    let mut unmarked = 0;
    for (seed, steps) in (0..4).flat_map(|seed| (0..20).map(move |steps| (seed, steps))) {
        let (mut world, _) = world_that_rolls(seed, 0, LogConfig::default());
        world.call(|store, cx| store.shutdown(cx, 5));
        while !world.store.dirs[0].checkpoints.is_busy() {
            assert!(world.step(), "nothing is checkpointed");
        }
        world.disk.free_bytes = Some(0);
        for _ in 0..steps {
            world.step();
        }
        // Space is freed during the shutdown.
        world.disk.free_bytes = None;
        world.stop();
        let tree = world.disk.tree();
        if !tree.contains_key(".kafka_cleanshutdown") {
            unmarked += 1;
            continue;
        }
        for (file, line) in [("recovery-point", "t 0 1"), ("replication", "t 0 1")] {
            let points = &tree[&format!("{file}-offset-checkpoint")];
            let points = String::from_utf8_lossy(points);
            assert!(
                points.contains(line),
                "seed {seed}, {steps} steps: {points}"
            );
        }
    }
    assert!(unmarked > 5, "{unmarked}");
}

/// The next start would believe the indexes that the stop before left of a segment, and find nothing that came later.
#[test]
fn no_clean_marker_without_space_for_the_indexes() {
    stops_without_space_for_indexes(Mutants::NONE);
    assert!(fails_with(
        Mutant::MarkCleanWithoutEpochs,
        stops_without_space_for_indexes
    ));
}

fn stops_without_space_for_indexes(mutants: Mutants) {
    let mut met = 0;
    for seed in 0..200 {
        let config = LogConfig {
            segment_bytes: 300,
            ..LogConfig::default()
        };
        let mut world = World::new(
            seed,
            StoreConfig {
                reserve_bytes: 0,
                ..small()
            },
        );
        world.mutants = mutants;
        world.start();
        let id = world.create("t", config.clone());
        world.put(id, &batch(&values(0, 1), 1_000_000, None));
        world.settle();
        world.stop();
        world.start();
        let id = world.find("t");
        world.store.configure(id, config);
        world.put(id, &batch(&values(1, 1), 2_000_000, None));
        world.settle();
        let rolls = batch(&["x".repeat(200)], 1_000_000, None);
        world.disk.free_bytes = Some(rolls.len());
        world.append(id, &rolls).expect("taken");
        while world.acknowledged(id) < 3 && world.step() {}
        let seals = |world: &World| {
            let mut plans = world.store.io.plans();
            plans.any(|plan| matches!(plan.purpose, Purpose::Log(_, LogPlan::Sealed(_))))
        };
        if world.acknowledged(id) < 3 || !seals(&world) {
            continue;
        }
        world.call(|store, cx| store.shutdown(cx, 5));
        while seals(&world) && world.step() {}
        world.disk.free_bytes = None;
        world.stop();
        met += 1;
        world.start();
        let found = world.look_up(world.find("t"), TimestampTarget::AtLeast(1_500_000));
        assert_eq!(found, Some((2_000_000, 1)), "seed {seed}");
    }
    assert!(met > 5, "{met}");
}

#[test]
fn no_clean_marker_without_space_for_the_indexes_of_a_truncation() {
    fn scenario(mutants: Mutants) {
        let config = StoreConfig {
            reserve_bytes: 0,
            ..small()
        };
        let mut world = World::new(1, config);
        world.start();
        let id = world.create("t", small_log());
        for n in 0..2 {
            world.put(id, &batch(&["x".repeat(1500)], n, None));
            world.settle();
        }
        world.mutants = mutants;
        world.call(|store, cx| store.truncate(cx, id, Offset(1)));
        let seals = |world: &World| {
            let mut plans = world.store.io.plans();
            plans.any(|plan| matches!(plan.purpose, Purpose::Log(_, LogPlan::Sealed(_))))
        };
        while !seals(&world) {
            assert!(world.step(), "the truncation rebuilds no index");
        }
        // The shutdown reaches the log only after its truncation has ended.
        world.store.io.stop_directories();
        while seals(&world) {
            world.disk.free_bytes = Some(0);
            assert!(world.step(), "the seal does not fail");
        }
        world.disk.free_bytes = None;
        world.settle();
        assert!(world.reported.contains(&LogEvent::Truncated(id, Offset(1))));
        world.stop();
        assert!(!world.disk.tree().contains_key(".kafka_cleanshutdown"));
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::MarkCleanWithoutEpochs, scenario));
}

/// The roll waits for space that only the deletion of a segment could free.
#[test]
fn a_roll_that_waits_for_space_lets_a_deletion_go_first() {
    let mut config = StoreConfig {
        reserve_bytes: 0,
        ..small()
    };
    config.metadata_config.segment_bytes = 100;
    let mut world = World::new(1, config);
    world.start();
    let id = world.find_metadata();
    for nth in 0..2 {
        append_internal(&mut world, id, nth).expect("appended");
        world.settle();
    }
    world.disk.free_bytes = Some(0);
    append_internal(&mut world, id, 2).expect("accepted");
    world.settle();
    world.store.note_high_watermark(id, Offset(2));
    world
        .call(|store, cx| store.delete_records(cx, id, Offset(1)))
        .expect("committed");
    world.sleep(world.config.retention_check_interval_ms);
    let first = "__cluster_metadata-0/00000000000000000000.log";
    assert!(!world.disk.tree().contains_key(first));
    assert_eq!(world.acknowledged(id), 2);

    world.disk.free_bytes = None;
    world.sleep(1001);
    assert_eq!(world.acknowledged(id), 3);
}

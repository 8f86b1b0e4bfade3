//! The log start offset: once it is reported, it survives a crash at any step.

use trialog_base::config::tiering::Tiering;
use trialog_base::mutant::Mutants;
use trialog_base::work::ValidBatch;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::world::{World, batch};
use super::{fails_with, small, small_log, values};
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mutant;
use crate::{Append, LogConfig, LogEvent, Origin};

/// A world whose log `t` has 40 records in several segments, all of them durable.
fn world_of_segments(seed: u64, mutants: Mutants) -> (World, LogId) {
    fill_segments(World::new(seed, small()), mutants)
}

fn fill_segments(mut world: World, mutants: Mutants) -> (World, LogId) {
    world.mutants = mutants;
    world.start();
    let id = world.create("t", small_log());
    world.call(|store, _| store.configure(id, small_log()));
    for n in (0..40).step_by(2) {
        world.put(id, &batch(&values(n, 2), 1_000_000, None));
        world.settle();
    }
    assert!(world.store.view(id).expect("there").segments > 1);
    world.store.note_high_watermark(id, Offset(40));
    (world, id)
}

fn delete_below(world: &mut World, id: LogId, to: i64) {
    world
        .call(|store, cx| store.delete_records(cx, id, Offset(to)))
        .expect("online");
}

/// The highest log start offset that was reported.
fn reported_start(world: &World, id: LogId) -> Offset {
    let moves = world.reported.iter().filter_map(|event| match event {
        LogEvent::StartMoved(log, start) if *log == id => Some(*start),
        _ => None,
    });
    moves.max().unwrap_or_default()
}

/// Crashes and reopens the log twice. It must start at or after `reported`.
fn crash_and_check(world: &mut World, power: bool, reported: Offset, which: &str) {
    for power in [power, true] {
        let id = world.restart(power);
        let view = world.store.view(id).expect("there");
        assert!(
            view.health.is_online(),
            "{which}: {:?}",
            view.health.offline_cause()
        );
        let start = view.start;
        assert!(
            start >= reported,
            "{which}: told {reported}, starts at {start}"
        );
        world.store.configure(id, small_log());
    }
}

/// A deletion is reported when it is durable, not when the checkpoint of an earlier one is or a segment has been removed.
#[test]
fn a_deletion_of_records_is_reported_when_it_is_durable() {
    deletes_one_after_the_other(Mutants::NONE);
    assert!(fails_with(
        Mutant::TellStartBeforeCheckpoint,
        deletes_one_after_the_other
    ));
}

fn deletes_one_after_the_other(mutants: Mutants) {
    let mut reported_in_time = 0;
    for (seed, first) in (0..30).flat_map(|seed| (0..8).map(move |first| (seed, first))) {
        let (mut world, id) = world_of_segments(seed, mutants);
        delete_below(&mut world, id, 1);
        for _ in 0..first {
            world.step();
        }
        delete_below(&mut world, id, 25);
        for _ in 0..seed {
            world.step();
        }
        let reported = reported_start(&world, id);
        reported_in_time += usize::from(reported >= Offset(25));
        crash_and_check(&mut world, true, reported, &format!("seed {seed}, {first}"));
    }
    assert!(reported_in_time > 10, "{reported_in_time}");
}

/// A deletion below the offset of one in flight is reported too, when that one is durable.
#[test]
fn every_deletion_is_eventually_reported() {
    for seed in 0..20 {
        let (mut world, id) = world_of_segments(seed, Mutants::NONE);
        for to in [30, 5, 0, 31, 31] {
            delete_below(&mut world, id, to);
            for _ in 0..seed % 4 {
                world.step();
            }
        }
        world.settle();
        assert_eq!(reported_start(&world, id), Offset(31), "seed {seed}");
        let view = world.store.view(id).expect("there");
        assert_eq!((view.start, view.durable_start), (Offset(31), Offset(31)));
    }
}

/// The second segment's base offset implies the log start only once the first is durably removed. A checkpoint in between must list it too.
#[test]
fn a_checkpoint_keeps_the_start_while_a_segment_is_being_removed() {
    checkpoints_while_it_removes(Mutants::NONE);
    assert!(fails_with(
        Mutant::ForgetStartWhileRemoving,
        checkpoints_while_it_removes
    ));
}

fn checkpoints_while_it_removes(mutants: Mutants) {
    let mut removing = 0;
    for (seed, steps) in (0..12).flat_map(|seed| (0..40).map(move |steps| (seed, steps))) {
        let (mut world, id) = world_of_segments(seed, mutants);
        let second = world.contents(id).segments[1].base;
        delete_below(&mut world, id, second.0);
        while reported_start(&world, id) < second {
            assert!(world.step(), "never durable");
        }
        for _ in 0..steps {
            world.call(|store, cx| {
                store.dirs[0].write_checkpoint(
                    cx,
                    &mut store.io,
                    &mut store.logs,
                    CheckpointKind::StartOffsets,
                    None,
                );
            });
            world.step();
        }
        removing += usize::from(
            world
                .store
                .logs
                .get(id)
                .expect("there")
                .is_deleting_segment(),
        );
        let power = seed % 2 == 0;
        crash_and_check(&mut world, power, second, &format!("seed {seed}, {steps}"));
    }
    assert!(removing > 10, "{removing}");
}

/// In a power cut a loosely flushed log may lose what was not synced, and ends no earlier than where it starts.
#[test]
fn a_deletion_of_unsynced_records_is_reported_when_it_is_durable() {
    let mut reported_in_time = 0;
    for seed in 0..80 {
        let mut world = World::new(seed, small());
        world.start();
        let config = LogConfig {
            flush_messages: Some(1_000_000),
            ..small_log()
        };
        let id = world.create("t", config);
        for n in [0, 2] {
            world.put(id, &batch(&values(n, 2), 1_000_000, None));
        }
        world.settle();
        world.store.note_high_watermark(id, Offset(4));
        delete_below(&mut world, id, 3);
        for _ in 0..seed {
            world.step();
        }
        let reported = reported_start(&world, id);
        reported_in_time += usize::from(reported == Offset(3));
        crash_and_check(&mut world, true, reported, &format!("seed {seed}"));
    }
    assert!(reported_in_time > 20, "{reported_in_time}");
}

/// The metadata log is trimmed when a snapshot is done, and that may be while a stop closes it.
#[test]
fn a_deletion_during_a_stop_does_not_fail_the_directory() {
    let mut rejected = 0;
    for steps in 0..60 {
        let (mut world, id) = world_of_segments(steps, Mutants::NONE);
        world.call(|store, cx| store.shutdown(cx, 5));
        for _ in 0..steps {
            world.step();
        }
        let deleted = world.call(|store, cx| store.delete_records(cx, id, Offset(25)));
        rejected += usize::from(deleted.is_err());
        world.settle();
        assert!(
            world.reported.contains(&LogEvent::Stopped),
            "after {steps} steps"
        );
        let marked = world.disk.tree().contains_key(".kafka_cleanshutdown");
        assert!(marked, "after {steps} steps: {:?}", world.reported);
    }
    assert!(rejected > 10, "{rejected}");
}

#[test]
fn a_wrong_digit_in_the_checkpoint_deletes_nothing() {
    const FILE: &str = "log-start-offset-checkpoint";
    let start_after = |mutants, change: fn(&str) -> String| {
        let (mut world, id) = world_of_segments(1, mutants);
        delete_below(&mut world, id, 1);
        world.stop();
        world.disk.corrupt(FILE, |bytes| {
            *bytes = change(&String::from_utf8_lossy(bytes)).into()
        });
        world.start();
        world.store.view(world.find("t")).expect("there").start.0
    };
    let flipped = |text: &str| text.replace("t 0 1", "t 0 9");
    assert_eq!(start_after(Mutants::NONE, str::to_owned), 1);
    assert_eq!(start_after(Mutants::NONE, flipped), 0);
    assert_eq!(
        start_after(Mutants::only(Mutant::TrustCheckpointDigits), flipped),
        9
    );
    // As Kafka and earlier releases write it.
    assert_eq!(
        start_after(Mutants::NONE, |_| "0\n1\nt 0 9\n".to_owned()),
        9
    );
}

#[test]
fn a_time_index_that_makes_a_fresh_segment_look_old_deletes_nothing() {
    let keeps_all = |mutants| {
        let (mut world, _) = world_of_segments(1, mutants);
        world.stop();
        world
            .disk
            .corrupt("t-0/00000000000000000000.timeindex", |bytes| {
                bytes[..7].fill(0)
            });
        world.start();
        let id = world.find("t");
        // At the next check it keeps everything from the time 800,000 on.
        let retention_ms = world.call(|_, cx| cx.now.wall.0) - 500_000;
        world.store.configure(
            id,
            LogConfig {
                retention_ms,
                ..small_log()
            },
        );
        world.sleep(300_001);
        assert_eq!(world.values(id), values(0, 40));
    };
    keeps_all(Mutants::NONE);
    assert!(fails_with(Mutant::TrustTimeIndex, keeps_all));
}

#[test]
fn a_truncation_keeps_the_epochs_of_records_whose_deletion_is_pending() {
    for seed in 0..20 {
        let (mut world, id) = super::with_log(seed);
        for n in 0..3 {
            world.put(id, &batch(&values(n, 1), 1_000_000, None));
        }
        world.store.note_high_watermark(id, Offset(2));
        delete_below(&mut world, id, 1);
        world.call(|store, cx| store.truncate(cx, id, Offset(2)));
        while world.step() {
            let data = world.contents(id);
            assert_eq!(data.epochs.at(data.durable_log_start()).0, 0, "{seed}");
        }
    }
}

/// The checkpoint has no topic ids, so a new log waits until the entry of a deleted one is gone.
#[test]
fn a_new_log_does_not_inherit_the_start_of_one_that_was_deleted_before_a_crash() {
    let scenario = |mutants| {
        let (mut world, id) = world_of_segments(1, mutants);
        delete_below(&mut world, id, 39);
        world.settle();
        world.crash(true);
        // The deletion has reached the directory and the recovery points, but not the manifest.
        world.disk.remove("", "t-0");
        let points = CheckpointKind::RecoveryPoints.file();
        world.disk.put(points, b"0\n0\n");
        world.start();
        let id = world.begin_create("t", small_log());
        while !world.reported.contains(&LogEvent::Opened(id)) {
            assert!(world.step());
        }
        let id = world.restart(true);
        let view = world.store.view(id).expect("there");
        assert_eq!((view.health.offline_cause(), view.start), (None, Offset(0)));
    };
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::ForgetEntriesOfVanishedLog, scenario));
}

/// The log start shows that the log had a segment, even if nothing shows how far that was synced.
#[test]
fn a_log_without_its_only_segment_is_offline() {
    let (mut world, id) = world_of_segments(1, Mutants::NONE);
    delete_below(&mut world, id, 40);
    world.sleep(400_000);
    world.settle();
    world.crash(true);
    let files = world.disk.tree().into_keys();
    let segments = Vec::from_iter(files.filter(|path| path.ends_with(".log")));
    for name in segments.iter().filter_map(|path| path.strip_prefix("t-0/")) {
        world.disk.remove("t-0", name);
    }
    world.start();
    let view = world.store.view(world.find("t")).expect("there");
    let cause = view.health.offline_cause().expect("it is offline");
    assert!(cause.contains("has no segment"), "{cause}");
}

/// A tiered log starts at its checkpoint, whatever its first segment is.
#[test]
fn a_reported_start_survives_a_restart_as_a_tiered_log() {
    let scenarios: [fn(Mutants); 3] = [
        |mutants| restarts_as_tiered(mutants, expire_segments),
        |mutants| restarts_as_tiered(mutants, truncate_fully),
        |mutants| restarts_as_tiered(mutants, toggle_tiering),
    ];
    for scenario in scenarios {
        scenario(Mutants::NONE);
        assert!(fails_with(Mutant::TrustFirstSegmentAsStart, scenario));
    }
}

fn restarts_as_tiered(mutants: Mutants, move_start: fn(&mut World, LogId)) {
    for seed in 0..5 {
        let mut config = small();
        config.default_config.may_be_tiered = true;
        let (mut world, id) = fill_segments(World::new(seed, config), mutants);
        world.store.configure(id, local_log());
        move_start(&mut world, id);
        while reported_start(&world, id) == Offset(0) {
            assert!(world.step(), "never reported");
        }
        let reported = reported_start(&world, id);
        let id = world.restart(true);
        world.store.configure(id, tiered_log());
        let start = world.store.view(id).expect("there").log_start;
        assert!(start >= reported, "reported {reported}, starts at {start}");
    }
}

fn expire_segments(world: &mut World, id: LogId) {
    let config = LogConfig {
        retention_bytes: 1,
        ..local_log()
    };
    world.store.configure(id, config);
    check_retention(world, id);
}

fn truncate_fully(world: &mut World, id: LogId) {
    world.call(|store, cx| store.truncate_fully(cx, id, Offset(50)));
}

/// Moves the first segment to the object store, and drops it by turning tiering off and on.
fn toggle_tiering(world: &mut World, id: LogId) {
    let end = world.contents(id).segments[1].base;
    world.store.configure(id, tiered_log());
    world.store.note_copied(id, end);
    check_retention(world, id);
    world.settle();
    world.call(|store, cx| store.note_found(cx, id, end));
    world.settle();
    assert!(world.store.is_remote(id, Offset(0)));
    world.store.configure(id, local_log());
    world.store.configure(id, tiered_log());
}

#[test]
fn an_uploaded_segment_stays_until_its_leader_epoch_is_synced() {
    upload_with_late_epochs(Mutants::NONE);
    assert!(fails_with(
        Mutant::DeleteBeforeEpochSync,
        upload_with_late_epochs
    ));
}

fn upload_with_late_epochs(mutants: Mutants) {
    let (mut world, id) = world_of_segments(1, mutants);
    world.store.configure(id, tiered_log());
    let epoch = LeaderEpoch(1);
    world.call(|store, cx| store.begin_epoch(cx, id, epoch));
    let append = |world: &mut World, n| {
        let batch = ValidBatch::trusted(&batch(&values(n, 2), 1_000_000, None)).expect("valid");
        let append = Append {
            batch,
            epoch,
            origin: Origin::Client,
        };
        world
            .call(|store, cx| store.append(cx, id, append))
            .expect("appended");
    };
    world.disk.delay_all();
    for n in (40..120).step_by(2) {
        append(&mut world, n);
        world.settle();
    }
    world.store.note_high_watermark(id, Offset(120));
    world.store.note_copied(id, Offset(120));
    check_retention(&mut world, id);
    let local_start = |world: &mut World| {
        world.settle();
        while let Some(offsets) = world.store.awaiting_copy(id) {
            world.call(|store, cx| store.note_found(cx, id, offsets.end));
            world.settle();
        }
        world.store.view(id).expect("there").start
    };
    assert!(local_start(&mut world) <= Offset(40));
    world.disk.release_late();
    assert!(local_start(&mut world) > Offset(40));
}

fn check_retention(world: &mut World, id: LogId) {
    world.call(|store, cx| {
        let log = store.logs.get_mut(id).expect("there");
        log.check_retention(cx, &mut store.io);
        store.dispatch_signals(cx);
    });
}

fn local_log() -> LogConfig {
    LogConfig {
        may_be_tiered: true,
        retention_ms: -1,
        ..small_log()
    }
}

fn tiered_log() -> LogConfig {
    let tiering = Tiering {
        local_retention_ms: -1,
        local_retention_bytes: 1,
        copy_lag_ms: 0,
        copy_lag_bytes: 0,
        is_copy_disabled: false,
    };
    LogConfig {
        tiering: Some(tiering),
        ..local_log()
    }
}

//! The three rules of a log, and the schedules that would break them.

use trialog_base::mutant::Mutants;
use trialog_wire::ids::{LogId, Offset};

use super::world::{World, batch};
use super::{ROOT, fails_with, small, small_log, values, with_log};
use crate::instrumentation::Mutant;
use crate::{LogConfig, LogEvent, StoreConfig};

#[test]
fn after_a_kill_the_logs_of_a_directory_open_after_shared_syncs() {
    let mut world = World::new(
        1,
        StoreConfig {
            concurrency: 4,
            ..small()
        },
    );
    world.start();
    for n in 0..30 {
        world.create(&format!("t{n}"), small_log());
    }
    world.crash(false);
    world.call(crate::LogStore::start);
    while world.reported.is_empty() {
        assert!(world.step(), "the metadata log opens");
    }
    world.disk.hung_root = Some(ROOT);
    world.settle();
    assert!(
        !world
            .reported
            .iter()
            .any(|event| matches!(event, LogEvent::Opened(_)))
    );

    world.disk.hung_root = None;
    let before = world.disk.syncs;
    while !world.reported.contains(&LogEvent::AllOpened) {
        assert!(world.step());
    }
    // Two rounds, and the journal's record of each.
    assert!(
        world.disk.syncs - before <= 4,
        "{}",
        world.disk.syncs - before
    );
}

#[test]
fn after_a_kill_only_the_changed_one_of_many_logs_waits_for_its_own_barrier() {
    const LOGS: usize = 70;
    let mut world = World::new(1, small());
    world.start();
    let ids = Vec::from_iter((0..LOGS).map(|n| world.create(&format!("t{n}"), small_log())));
    for id in ids.iter().step_by(2) {
        world.put(*id, &batch(&values(0, 2), 1000, None));
    }
    world.settle();
    world.write_back();
    world.put(ids[0], &batch(&values(2, 2), 1000, None));
    world.settle();
    world.crash(false);
    world.call(crate::LogStore::start);
    while world.reported.is_empty() {
        assert!(world.step(), "the metadata log opens");
    }
    world.disk.hung_root = Some(ROOT);
    world.settle();
    let is_open = |world: &World, topic: &str| {
        (world.reported).contains(&LogEvent::Opened(world.find(topic)))
    };
    assert!((1..LOGS).all(|n| is_open(&world, &format!("t{n}"))));
    assert!(!is_open(&world, "t0"));

    world.disk.hung_root = None;
    world.settle();
    assert!(world.reported.contains(&LogEvent::AllOpened));
    assert_eq!(world.acknowledged(world.find("t0")), 4);
    assert_eq!(world.values(world.find("t2")), values(0, 2));
}

#[test]
fn a_segment_is_created_only_when_its_predecessor_is_synced() {
    fn scenario(mutants: Mutants) {
        let (mut world, id) = with_log(1);
        world.mutants = mutants;
        world.disk.hung_root = Some(ROOT);
        let large = ["x".repeat(1500)];
        for _ in 0..3 {
            world.put(id, &batch(&large, 1000, None));
        }
        let files = |world: &World| {
            let names = world.disk.tree().into_keys();
            names
                .filter(|name| name.starts_with("t-0/") && name.ends_with(".log"))
                .count()
        };
        world.settle();
        assert_eq!((files(&world), world.values(id).len()), (1, 3));
        world.disk.hung_root = None;
        world.settle();
        assert_eq!((files(&world), world.acknowledged(id)), (3, 3));
    }
    scenario(Mutants::NONE);
    assert!(fails_with(Mutant::RollBeforeSync, scenario));
}

/// A log `t` that no flush interval ever syncs.
fn relaxed_log(config: LogConfig) -> (World, LogId) {
    let mut world = World::new(1, small());
    world.start();
    let id = world.create(
        "t",
        LogConfig {
            flush_messages: Some(1_000_000),
            ..config
        },
    );
    (world, id)
}

#[test]
fn a_relaxed_log_is_synced_ahead_of_its_roll() {
    let (mut world, id) = relaxed_log(LogConfig {
        segment_bytes: 8 << 20,
        ..LogConfig::default()
    });
    for _ in 0..15 {
        world.put(id, &batch(&["x".repeat(100_000)], 1000, None));
        world.settle();
    }
    let log = world.contents(id);
    assert_eq!(log.segments.len(), 1);
    assert!(
        (10..15).contains(&log.offsets.synced.0),
        "{:?}",
        log.offsets
    );
}

#[test]
fn an_idle_relaxed_log_expires() {
    let (mut world, id) = relaxed_log(LogConfig {
        retention_ms: 1000,
        ..small_log()
    });
    world.put(id, &batch(&values(0, 2), world.now.wall.0, None));
    world.settle();
    world.store.note_high_watermark(id, Offset(2));
    assert_eq!(world.contents(id).offsets.durable, Offset(0));
    world.sleep(world.config.retention_check_interval_ms);
    assert_eq!(
        world.store.view(id).expect("there").durable_start,
        Offset(2)
    );
}

#[test]
fn retention_by_size_counts_only_bytes_that_survive_a_power_loss() {
    let (mut world, id) = relaxed_log(LogConfig {
        retention_bytes: 1500,
        retention_ms: -1,
        ..small_log()
    });
    for _ in 0..2 {
        world.put(id, &batch(&["x".repeat(1500)], 1000, None));
        world.settle();
    }
    world.store.note_high_watermark(id, Offset(2));
    let start = |world: &World| world.store.view(id).expect("there").start;
    world.disk.hung_root = Some(ROOT);
    world.sleep(world.config.retention_check_interval_ms);
    assert_eq!(start(&world), Offset(0));
    world.disk.hung_root = None;
    world.settle();
    assert_eq!(start(&world), Offset(1));
}

//! What waits, and what does not, when the device is behind with one priority.

use trialog_base::io::DiskPriority;

use super::journal::{append, journaled};
use super::world::{World, batch};
use crate::disk::CommitPath;
use crate::{LogConfig, StoreConfig};

fn end_starvation(world: &mut World) {
    world.starved_priority = None;
    for (token, op) in world.starved.drain(..) {
        world.disk.issue(token, op);
    }
    world.settle();
}

fn commits_metadata(world: &mut World) -> bool {
    let id = world.find_metadata();
    let before = world.acknowledged(id);
    append(world, id, 0);
    world.settle();
    world.acknowledged(id) > before
}

#[test]
fn producers_wait_for_a_slow_writeback_but_the_metadata_log_does_not() {
    let (mut world, id) = journaled(StoreConfig {
        hot_bytes: 1 << 20,
        ..StoreConfig::default()
    });
    world.starved_priority = Some(DiskPriority::Writeback);
    for _ in 0..100 {
        world.put(id, &batch(&["x".repeat(10_000)], 1000, None));
        world.settle();
    }
    let acknowledged = world.acknowledged(id);
    assert!((35..70).contains(&acknowledged), "{acknowledged}");
    assert!(commits_metadata(&mut world) && commits_metadata(&mut world));
    assert_eq!(world.acknowledged(id), acknowledged);
    end_starvation(&mut world);
    assert_eq!(world.acknowledged(id), 110);
    let id = world.restart(true);
    assert_eq!(world.values(id).len(), 110);
}

#[test]
fn a_small_batch_does_not_wait_for_large_ones_that_gather() {
    let (mut world, quiet) = journaled(StoreConfig::default());
    let busy = world.create("busy", LogConfig::default());
    let large = batch(&["x".repeat(16_000)], 1000, None);
    world.put(busy, &large);
    world.settle();
    let path = &mut world.store.io.volumes[0].commit_path;
    *path = CommitPath::gathering_at(world.now.mono, 125_000);
    path.gathering.take(world.now.mono);

    let before = world.acknowledged(quiet);
    world.put(busy, &large);
    world.put(busy, &large);
    append(&mut world, quiet, 0);
    world.settle();
    assert!(world.acknowledged(quiet) > before);
    assert_eq!(world.acknowledged(busy), 1);
    world.sleep(8);
    assert_eq!(world.acknowledged(busy), 3);

    // A stop does not wait for the timer, and loses nothing.
    world.put(busy, &large);
    world.stop();
    world.start();
    let busy = world.find("busy");
    assert_eq!(world.values(busy).len(), 4);
}

#[test]
fn no_commit_waits_for_a_relaxed_log() {
    let (mut world, synced) = journaled(StoreConfig::default());
    let config = LogConfig {
        flush_ms: Some(30_000),
        ..LogConfig::default()
    };
    let relaxed = world.create("relaxed", config);
    world.starved_priority = Some(DiskPriority::Bulk);
    append(&mut world, relaxed, 0);
    append(&mut world, synced, 10);
    assert!(commits_metadata(&mut world));
    assert_eq!([relaxed, synced].map(|id| world.acknowledged(id)), [0, 11]);
    end_starvation(&mut world);
    assert_eq!(world.acknowledged(relaxed), 1);
}

#[test]
fn the_timer_writes_many_logs_back_gradually() {
    let (mut world, _) = journaled(StoreConfig::default());
    let logs =
        Vec::from_iter((0..40).map(|n| world.create(&format!("u{n}"), LogConfig::default())));
    for n in 0..2 {
        logs.iter().for_each(|id| append(&mut world, *id, n));
        world.settle();
    }
    world.starved_priority = Some(DiskPriority::Writeback);
    let writes = [world.config.writeback_delay_ms, 100, 100].map(|ms| {
        world.sleep(ms);
        world.starved.len()
    });
    assert_eq!(writes, [16, 32, 41]);
    end_starvation(&mut world);
    assert!(
        logs.iter()
            .all(|id| world.contents(*id).offsets.is_drained())
    );
}

//! Segments that an operator has removed with all their files.

use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::world::{World, batch};
use super::{small, values};
use crate::{LogConfig, LogView, StoreConfig};

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 150,
        retention_ms: -1,
        ..LogConfig::default()
    }
}

/// A stopped store, with a segment for each of the offsets 0 to 3 but `removed`.
fn world_without(removed: i64, store: StoreConfig) -> World {
    let mut world = World::new(1, store);
    world.start();
    let id = world.create("t", config());
    for offset in 0..4 {
        world.put(
            id,
            &batch(
                &[values(offset, 1).concat() + "padding padding"],
                1000,
                None,
            ),
        );
        world.settle();
    }
    world.stop();
    for path in world.disk.tree().keys() {
        if path.starts_with(&format!("t-0/{removed:020}.")) {
            world.disk.remove("t-0", &path["t-0/".len()..]);
        }
    }
    world
}

fn open(world: &mut World) -> LogId {
    world.start();
    let id = world.find("t");
    world.store.configure(id, config());
    id
}

fn view(world: &World, id: LogId) -> LogView<'_> {
    world.store.view(id).expect("there")
}

#[test]
fn a_hole_is_found_at_each_start_until_it_is_accepted() {
    let mut world = world_without(1, small());
    for power in [false, true] {
        let id = open(&mut world);
        assert!(view(&world, id).health.has_hole());
        assert!(world.read(id, 0).is_err() && world.read(id, 1).is_err());
        assert!(world.read(id, 2).is_ok());
        world.crash(power);
    }
    let id = open(&mut world);
    world.call(|store, cx| store.accept_holes(cx, id, Offset(i64::MAX)));
    assert_eq!(world.values(id).len(), 3);
    world.settle();
    world.crash(true);
    let id = open(&mut world);
    assert_eq!(world.values(id).len(), 3);
}

#[test]
fn without_its_marker_a_read_or_the_scrubber_finds_the_hole() {
    for scrub_period_ms in [0, 100] {
        let mut world = world_without(
            1,
            StoreConfig {
                scrub_period_ms,
                ..small()
            },
        );
        world.remove_length_markers();
        let id = open(&mut world);
        assert!(!view(&world, id).health.has_hole());
        if scrub_period_ms == 0 {
            assert!(world.read(id, 1).is_err());
        } else {
            (0..100).for_each(|_| world.sleep(10));
        }
        assert!(view(&world, id).health.has_hole() && view(&world, id).health.is_online());
    }
}

#[test]
fn a_gap_in_a_log_that_other_software_has_created_stays_readable() {
    let mut world = world_without(1, small());
    for path in world
        .disk
        .tree()
        .keys()
        .filter(|path| path.starts_with("t-0/trialog-"))
    {
        world.disk.remove("t-0", &path["t-0/".len()..]);
    }
    let id = open(&mut world);
    assert_eq!(world.values(id).len(), 3);
}

#[test]
fn the_oldest_segment_counts_as_deleted_unless_another_replica_has_it() {
    let mut world = world_without(0, small());
    let id = open(&mut world);
    world.call(|store, cx| store.compare_start(cx, id, Offset(0)));
    assert!(view(&world, id).health.is_corrupt() && !view(&world, id).health.is_online());
    world.crash(false);

    let id = open(&mut world);
    world.call(|store, cx| store.compare_start(cx, id, Offset(1)));
    assert!(view(&world, id).health.lacks_head && view(&world, id).health.is_online());
    world.call(|store, cx| store.begin_epoch(cx, id, LeaderEpoch(9)));
    world.stop();
    let id = open(&mut world);
    assert!(!view(&world, id).health.lacks_head);
    assert_eq!(view(&world, id).log_start, Offset(1));
}

//! Records that are deleted or expire, and logs that are deleted and created again.

use super::*;

#[test]
fn records_are_deleted_up_to_an_offset_and_stay_deleted() {
    let mut world = world_with(5, 100);
    let id = world.find("t");
    let rejected = world.call(|store, cx| store.delete_records(cx, id, Offset(51)));
    assert!(rejected.is_err(), "above the high watermark");
    world.store.note_high_watermark(id, Offset(100));
    world
        .call(|store, cx| store.delete_records(cx, id, Offset(51)))
        .expect("taken");
    world.settle();
    assert!(
        world
            .reported
            .contains(&LogEvent::StartMoved(id, Offset(51)))
    );
    let id = world.restart(true);
    assert_eq!(world.store.view(id).expect("there").start, Offset(51));
    assert_eq!(world.values(id), values(51, 49));
    assert!(matches!(
        world.read(id, 50),
        Err(ReadError::OutOfRange { .. })
    ));
    assert!(world.marked(Mark::RetentionDeletedSegment));
}

#[test]
fn retention_by_size_and_by_time_removes_old_segments() {
    let mut config = small_log();
    config.retention_bytes = 5000;
    let mut world = world_with(5, 200);
    let id = world.find("t");
    world.store.note_high_watermark(id, Offset(200));
    world.store.configure(id, config.clone());
    world.sleep(300_001);
    let view = world.store.view(id).expect("there");
    assert!(
        view.size_bytes() < 5000 + 2000 && view.size_bytes() >= 5000,
        "{}",
        view.size_bytes()
    );
    let start = view.start;
    assert!(start > Offset(0));
    world.sleep(60_001);
    assert!(
        !world
            .disk
            .tree()
            .keys()
            .any(|name| name.ends_with(".deleted") && !name.contains("trialog-length-"))
    );
    // After a restart the greatest timestamps are read from the indexes.
    world.stop();
    world.start();
    let id = world.find("t");
    assert_eq!(world.store.view(id).expect("there").start, start);
    world.store.note_high_watermark(id, Offset(200));
    // Each takes the active segment, too.
    for (end, retention_ms, retention_bytes) in [(200, 1000, -1), (202, -1, 0)] {
        if end > 200 {
            world.put(id, &batch(&values(200, 2), 5, None));
            world.settle();
            world.store.note_high_watermark(id, Offset(end));
        }
        config.retention_ms = retention_ms;
        config.retention_bytes = retention_bytes;
        world.store.configure(id, config.clone());
        world.sleep(300_001);
        let view = world.store.view(id).expect("there");
        assert_eq!(
            (view.start, view.end, view.size_bytes()),
            (Offset(end), Offset(end), 0)
        );
    }
}

#[test]
fn a_deleted_topic_goes_and_its_name_can_be_used_again() {
    let mut world = world_with(5, 100);
    let id = world.find("t");
    world.sleep(60_001); // its recovery point is checkpointed
    world.call(|store, cx| store.delete(cx, id));
    let again = world.begin_create_as("t", "another id", small_log());
    world.settle();
    assert!(world.reported.contains(&LogEvent::Deleted(id)));
    assert!(world.reported.contains(&LogEvent::Opened(again)));
    world.put(again, &batch(&values(0, 2), 5, None));
    world.settle();
    world.crash(true);
    world.start();
    let id = world.find("another id");
    assert_eq!(world.values(id), values(0, 2));
    assert!(
        !world
            .disk
            .tree()
            .keys()
            .any(|name| name.contains("-delete"))
    );
}

/// The checkpointed offsets of a deleted log must never apply to a later log with its name.
#[test]
fn a_crash_in_the_creation_of_a_log_leaves_it_nothing_of_an_earlier_one_of_its_name() {
    deletes_and_creates(Mutants::NONE);
    assert!(fails_with(
        Mutant::MakeBeforeNamesakeIsForgotten,
        deletes_and_creates
    ));
}

fn deletes_and_creates(mutants: Mutants) {
    let (mut interrupted, mut made) = (0, 0);
    for (seed, steps) in (0..6).flat_map(|seed| (0..60).map(move |steps| (seed, steps))) {
        let mut world = world_with(seed, 20);
        world.mutants = mutants;
        let id = world.find("t");
        world.store.note_high_watermark(id, Offset(20));
        world
            .call(|store, cx| store.delete_records(cx, id, Offset(5)))
            .expect("online");
        world.sleep(60_001); // its recovery point and its start are checkpointed
        world.call(|store, cx| store.delete(cx, id));
        let again = world.begin_create_as("t", "another id", small_log());
        for _ in 0..steps {
            world.step();
        }
        interrupted += usize::from(!world.reported.contains(&LogEvent::Opened(again)));
        world.crash(seed % 2 == 0);
        world.start();
        if let Some(old) = world.store.find(topic_id("t"), PartitionIndex(0)) {
            world.call(|store, cx| store.delete(cx, old));
            world.settle();
        }
        let known = world.store.find(topic_id("another id"), PartitionIndex(0));
        made += usize::from(known.is_some());
        let id = known.unwrap_or_else(|| {
            let id = world.begin_create_as("t", "another id", small_log());
            world.settle();
            id
        });
        let view = world.store.view(id).expect("there");
        assert!(
            view.health.is_online(),
            "seed {seed}, {steps}: {:?}",
            view.health.offline_cause()
        );
        assert_eq!((view.start, view.end), (Offset(0), Offset(0)));
        world.put(id, &batch(&values(0, 2), 5, None));
        world.settle();
        world.crash(true);
        world.start();
        let id = world.find("another id");
        assert_eq!(world.values(id), values(0, 2), "seed {seed}, {steps}");
    }
    assert!(interrupted > 50 && made > 50, "{interrupted} {made}");
}

/// A log that waits for the checkpoints to forget its namesake may be deleted, and does not keep a stop waiting.
#[test]
fn a_log_that_is_not_made_yet_may_be_deleted_and_left_to_a_stop() {
    for (seed, steps) in (0..6).flat_map(|seed| (0..40).map(move |steps| (seed, steps))) {
        let mut world = world_with(seed, 20);
        let id = world.find("t");
        world.sleep(60_001);
        world.call(|store, cx| store.delete(cx, id));
        let again = world.begin_create_as("t", "another id", small_log());
        for _ in 0..steps {
            world.step();
        }
        if seed % 2 == 0 {
            world.call(|store, cx| store.delete(cx, again));
            for _ in 0..seed {
                world.step();
            }
        }
        world.stop();
        world.start();
        let known = world.store.find(topic_id("another id"), PartitionIndex(0));
        let view = known.and_then(|id| world.store.view(id));
        assert!(
            view.is_none_or(|view| view.health.is_online()),
            "seed {seed}, {steps}"
        );
    }
}

/// The disk panics when a file is used after it was closed, or closed while it is used.
#[test]
fn a_log_may_be_deleted_at_any_moment() {
    for seed in 0..40 {
        let mut world = World::new(seed, small());
        world.start();
        let other = world.create("o", small_log());
        let id = world.begin_create("t", small_log());
        for n in 0..world.draws.below(120) {
            let _ = world.append(id, &batch(&long_values(n * 2, 2), 5, None));
            let _ = world.append(other, &batch(&long_values(n * 2, 2), 5, None));
            for _ in 0..world.draws.below(6) {
                world.step();
            }
            if world.draws.one_in(20) && world.store.view(id).is_some_and(|v| v.health.is_online())
            {
                let read = crate::Read {
                    from: Offset(0),
                    max_bytes: 100,
                    below: Offset(1000),
                    at_least_one: true,
                    skips_empty: false,
                    component: trialog_base::io::Component::Api,
                    block_bytes_max: u32::MAX,
                    is_direct: false,
                };
                let _ = world.call(|store, cx| store.read(cx, id, read));
            }
        }
        world.call(|store, cx| store.delete(cx, id));
        world.settle();
        assert!(
            world.reported.contains(&LogEvent::Deleted(id)),
            "seed {seed}"
        );
        assert!(world.store.view(id).is_none());
        let end = world.store.view(other).expect("there").end;
        assert_eq!(world.acknowledged(other), end.0);
        world.stop();
        assert!(world.disk.tree().contains_key(".kafka_cleanshutdown"));
    }
}

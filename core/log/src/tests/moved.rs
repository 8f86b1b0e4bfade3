//! What a moved replica leaves behind, on its former broker or in its former log directory.

use super::*;

#[test]
fn the_frontier_of_the_former_log_is_void_after_a_restart_too() {
    let mut world = world_with(5, 100);
    let id = world.find("t");
    world.call(|store, cx| store.delete_moved(cx, id));
    world.settle();
    world.crash(true);
    world.start();
    world.create("t", small_log());
    let id = world.restart(true);
    assert_eq!(
        world.store.view(id).map(|view| view.health.offline_cause()),
        Some(None)
    );
}

#[test]
fn the_high_watermark_of_the_former_log_is_forgotten() {
    let mut world = world_with(5, 100);
    let id = world.find("t");
    world.store.note_high_watermark(id, Offset(100));
    world.sleep(60_001);
    world.call(|store, cx| store.delete_moved(cx, id));
    let again = world.create("t", small_log());
    world.put(again, &batch(&values(0, 2), 5, None));
    world.settle();
    let id = world.restart(true);
    let view = world.store.view(id).expect("it is there");
    assert_eq!((view.end, view.high_watermark), (Offset(2), Offset(0)));
}

#[test]
fn the_source_of_a_failed_move_is_not_marked_clean() {
    let (mut world, other) = world_with_two_directories(5);
    world.start();
    let new = NewLog {
        topic: "t".to_owned(),
        topic_id: topic_id("t"),
        partition: PartitionIndex(0),
        config: small_log(),
        dir: Some(0),
    };
    let id = world.call(|store, cx| store.create(cx, new));
    world.settle();
    world.put(id, &batch(&values(0, 2), 5, None));
    world.call(|store, cx| store.move_log(cx, id, 1));
    world.settle();
    world.write_back();
    world.call(|store, cx| store.commit_move(cx, id));
    let is_promoting = (0..1000).any(|_| {
        if !world.step() {
            world.now.mono = world.now.mono + std::time::Duration::from_millis(10);
        }
        world.store.view(id).is_some_and(|view| view.dir == 1)
    });
    assert!(is_promoting);
    world.disk.failing_renames = Some(other);
    world.settle();
    world.stop();
    assert!(!world.disk.tree().contains_key(".kafka_cleanshutdown"));
    world.start();
    assert_eq!(world.values(world.find("t")), values(0, 2));
}

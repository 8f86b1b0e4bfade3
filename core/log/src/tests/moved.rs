//! A replica that moves to another broker and comes back starts with nothing of its former log.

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
    assert_eq!(world.store.view(id).map(|view| view.offline), Some(None));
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

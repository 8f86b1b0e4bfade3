//! Batches of inputs, and Produce requests that the driver has prepared.

use trialog_base::io::{Effect, Input};
use trialog_wire::{ErrorCode, ProduceRequest};

use super::clients::{create_topic, fetch, fetched, produce, produced};
use super::world::World;

fn jobs(world: &World) -> usize {
    let effects = world.waiting.iter();
    effects
        .filter(|effect| matches!(effect, Effect::Work { .. }))
        .count()
}

#[test]
fn a_batch_appends_in_order_without_jobs_or_pauses() {
    for queued_max in ["1", "3", "500"] {
        let mut world = World::with(&[("queued.max.requests", queued_max)]);
        world.prepares = true;
        let conn = world.connect();
        let topic = create_topic(&mut world, conn, "t", 1);
        world.step(Input::BeginBatch);
        let ids = [(); 70].map(|()| {
            assert!(!world.paused(conn));
            world.send(conn, 13, &produce(-1, topic, 0, &["a"]))
        });
        world.step(Input::EndBatch);
        assert_eq!(jobs(&world), 0);
        world.settle();
        for (id, offset) in ids.into_iter().zip(0..) {
            let response = world.receive::<ProduceRequest>(conn, id);
            assert_eq!(produced(&response).base_offset, offset);
        }
    }
}

#[test]
fn a_prepared_request_does_not_overtake_one_that_needs_a_job() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let ids = [false, true].map(|prepares| {
        world.prepares = prepares;
        world.send(conn, 13, &produce(-1, topic, 0, &["a"]))
    });
    assert_eq!(jobs(&world), 1);
    world.settle();
    let offsets = ids.map(|id| produced(&world.receive::<ProduceRequest>(conn, id)).base_offset);
    assert_eq!(offsets, [0, 1]);
}

#[test]
fn the_rules_of_its_topic_apply_to_a_prepared_request() {
    let mut world = World::with(&[("log.cleanup.policy", "compact")]);
    world.prepares = true;
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let response = world.call(conn, 13, &produce(-1, topic, 0, &["no key"]));
    assert_eq!(produced(&response).error_code, ErrorCode::INVALID_RECORD);
}

#[test]
fn a_disconnect_in_the_same_batch_loses_no_request() {
    let mut world = World::ready();
    world.prepares = true;
    let [conn, other] = [(); 2].map(|()| world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    world.step(Input::BeginBatch);
    for _ in 0..3 {
        world.send(conn, 13, &produce(0, topic, 0, &["a"]));
    }
    world.hang_up(conn);
    world.step(Input::EndBatch);
    world.call(other, 13, &produce(-1, topic, 0, &["b"]));
    assert_eq!(
        fetched(&world.call(other, 17, &fetch(topic, 0))).high_watermark,
        4
    );
}

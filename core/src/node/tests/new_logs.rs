//! Requests that meet a partition whose log the broker cannot create.

use std::time::Duration;

use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::{ErrorCode, ProduceRequest};

use super::clients::{produce, produced, topic_request};
use super::durability::sequenced;
use super::world::World;

const REJECTED: (ErrorCode, i64) = (ErrorCode::NOT_LEADER_OR_FOLLOWER, -1);

/// A node with a topic of two partitions, of which partition 0 has no log yet.
fn stuck() -> (World, ConnId, Uuid) {
    let mut world = World::ready();
    world.hold_directory = Some("t-0");
    let (admin, conn) = (world.connect(), world.connect());
    world.send(admin, 7, &topic_request("t", 2));
    world.settle();
    let topic = world.node.image().topics.id("t").expect("committed");
    (world, conn, topic)
}

fn release(world: &mut World) {
    world.hold_directory = None;
    world.settle();
}

fn outcome(world: &mut World, conn: ConnId, request: &ProduceRequest) -> (ErrorCode, i64) {
    let response = world.call(conn, 13, request);
    (
        produced(&response).error_code,
        produced(&response).base_offset,
    )
}

#[test]
fn a_produce_completes_within_its_timeout_and_its_retry_is_appended_once() {
    for acks in [1, -1] {
        let (mut world, conn, topic) = stuck();
        let mut both = produce(acks, topic, 0, &["a"]);
        both.topic_data
            .extend(produce(acks, topic, 1, &["b"]).topic_data);
        // The second request's timeout does not restart when it leaves the queue.
        let sent = [0, 1].map(|base| (base, world.send(conn, 13, &both)));
        world.settle();
        assert!(!world.has_response(conn));
        world.pass(Duration::from_millis(500));
        for (base, id) in sent {
            let response = world.receive::<ProduceRequest>(conn, id);
            let results = response.responses[0].partition_responses.iter();
            let results: Vec<_> = results
                .map(|result| (result.error_code, result.base_offset))
                .collect();
            assert_eq!(results, [REJECTED, (ErrorCode::NONE, base)]);
        }
        release(&mut world);
        assert_eq!(outcome(&mut world, conn, &both), (ErrorCode::NONE, 0));
    }
}

#[test]
fn the_batch_of_a_producer_that_hung_up_is_not_appended_beside_its_retry() {
    let (mut world, conn, topic) = stuck();
    let request = produce(-1, topic, 0, &["a"]);
    world.send(conn, 13, &request);
    world.settle();
    world.hang_up(conn);
    release(&mut world);
    let conn = world.connect();
    assert_eq!(outcome(&mut world, conn, &request), (ErrorCode::NONE, 0));
}

#[test]
fn no_batch_overtakes_the_rejected_one_of_an_idempotent_producer() {
    let (mut world, conn, topic) = stuck();
    let (mut first, second) = (sequenced(topic, 0, "a"), sequenced(topic, 1, "b"));
    first.timeout_ms = 0;
    assert_eq!(outcome(&mut world, conn, &first), REJECTED);
    release(&mut world);
    first.timeout_ms = 1000;
    let early = outcome(&mut world, conn, &second);
    assert_eq!(early.0, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(outcome(&mut world, conn, &first), (ErrorCode::NONE, 0));
    assert_eq!(outcome(&mut world, conn, &second), (ErrorCode::NONE, 1));
}

#[test]
fn a_creation_does_not_wait_for_other_logs() {
    for released in [false, true] {
        let mut world = World::ready();
        world.hold_directory = Some("t-1");
        let (slow, quick) = (world.connect(), world.connect());
        world.send(slow, 7, &topic_request("t", 3));
        world.send(quick, 7, &topic_request("other", 3));
        world.settle();
        assert!(world.has_response(quick) && !world.has_response(slow));
        match released {
            true => release(&mut world),
            false => world.pass(Duration::from_secs(5)),
        }
        assert!(world.has_response(slow));
    }
}

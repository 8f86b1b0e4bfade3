//! The records that a share fetch acquires.

use std::time::Duration;

use trialog_wire::ids::Uuid;
use trialog_wire::share_fetch_request::{FetchPartition, FetchTopic};
use trialog_wire::{
    FindCoordinatorRequest, ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
};

use super::clients::{create_topic, produce};
use super::world::World;

/// Opens a session on partition 0.
fn opening(member: &'static str, topic_id: Uuid, max_wait_ms: i32) -> ShareFetchRequest {
    ShareFetchRequest {
        group_id: Some("g".into()),
        member_id: Some(member.into()),
        max_wait_ms,
        min_bytes: 1,
        max_records: 10,
        batch_size: 10,
        topics: vec![FetchTopic {
            topic_id,
            partitions: vec![FetchPartition::default()],
            ..Default::default()
        }],
        ..Default::default()
    }
}

fn delivery_counts(response: &ShareFetchResponse) -> Vec<i16> {
    let topics = response.responses.iter();
    let partitions = topics.flat_map(|topic| &topic.partitions);
    let acquired = partitions.flat_map(|partition| &partition.acquired_records);
    acquired.map(|range| range.delivery_count).collect()
}

#[test]
fn a_fetch_on_a_connection_that_the_node_has_closed_uses_up_no_attempt() {
    let mut world = World::with(&[
        ("connections.max.idle.ms", "5000"),
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ]);
    let idle = world.connect();
    let topic = create_topic(&mut world, idle, "t", 1);
    let coordinator = FindCoordinatorRequest {
        key: "g".into(),
        ..Default::default()
    };
    world.call(idle, 3, &coordinator);
    let join = ShareGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "first".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    for _ in 0..3 {
        world.pass(Duration::from_secs(1));
        world.call(idle, 1, &join);
    }
    world.send(idle, 1, &opening("first", topic, 20_000));
    world.hold_closes = true;
    world.pass(Duration::from_secs(6));
    assert!(world.closed(idle).is_some() && !world.has_response(idle));

    let other = world.connect();
    world.call(other, 13, &produce(-1, topic, 0, &["a"]));
    world.hang_up(idle);
    let response = world.call(other, 1, &opening("second", topic, 0));
    assert_eq!(delivery_counts(&response), [1], "{response:?}");
}

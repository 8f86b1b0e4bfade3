//! The events of the request pipeline, and the wait for a local controller's commit.

use std::time::Duration;

use trialog_base::event::{CompletedRequest, Event, Flow};
use trialog_wire::create_topics_request::CreatableTopicConfig;
use trialog_wire::ids::ListenerId;
use trialog_wire::{ApiKey, ErrorCode, InitProducerIdRequest};

use super::clients::{create_topic, fetch, produce, topic_request};
use super::world::{World, batch};
use crate::node::api_table;

fn take_completed(world: &mut World) -> Vec<CompletedRequest> {
    let completed = world.events.drain(..).filter_map(|event| match event {
        Event::RequestCompleted(request) => Some(request),
        _ => None,
    });
    completed.collect()
}

#[test]
fn every_row_completes_its_request_exactly_once() {
    let mut world = World::ready();
    for (listener, controller) in [(0, false), (1, true)] {
        for api in api_table::apis(controller) {
            // Zeros are a valid header, and for most APIs an empty request. For the others they are malformed.
            let mut frame = [api.code(), *api.versions().start()]
                .map(i16::to_be_bytes)
                .concat();
            frame.resize(100, 0);
            let conn = world.connect_at(ListenerId(listener));
            world.send_raw(conn, frame);
            world.settle();
            world.pass(Duration::from_secs(1));
            let completed = take_completed(&mut world);
            let seen = Vec::from_iter(
                completed
                    .iter()
                    .map(|request| (request.api, request.request_bytes)),
            );
            assert_eq!(seen, [(api, 100)]);
            assert_eq!(
                completed[0].response_bytes > 0,
                world.has_response(conn),
                "{api:?}"
            );
        }
    }
}

#[test]
fn requests_report_their_bytes_errors_and_latency() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.events.clear();
    world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    world.call(conn, 17, &fetch(topic, 0));
    for (flow, records) in [(Flow::Produced, 2), (Flow::Consumed, 0)] {
        let (topic, bytes) = ("t".into(), batch(&["a", "b"]).len() as u64);
        assert!(
            world.events.contains(&Event::Traffic {
                topic,
                flow,
                bytes,
                records
            }),
            "{:?}",
            world.events
        );
    }
    assert!(
        take_completed(&mut world)
            .iter()
            .all(|request| request.errors.is_empty())
    );

    world.call(conn, 13, &produce(-1, topic, 9, &["a"]));
    world.send(conn, 17, &fetch(topic, 2));
    world.pass(Duration::from_secs(1));
    let completed = take_completed(&mut world);
    assert_eq!(
        Vec::from_iter(completed[0].errors.iter()),
        [(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 1)]
    );
    assert_eq!(
        (completed[1].api, completed[1].latency.as_millis()),
        (ApiKey::Fetch, 500)
    );
}

#[test]
fn an_ignored_property_is_reported_when_set_and_after_a_restart() {
    let mut world = World::ready();
    let conn = world.connect();
    let mut request = topic_request("t", 1);
    for (name, value) in [("retention.ms", "1000000"), ("preallocate", "true")] {
        request.topics[0].configs.push(CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
    }
    world.call(conn, 7, &request);
    for _ in 0..2 {
        let ignored = world
            .events
            .drain(..)
            .filter(|event| matches!(event, Event::PropertyIgnored { .. }));
        let expected = Event::PropertyIgnored {
            kind: "topic",
            resource: "t".into(),
            property: "preallocate".into(),
        };
        assert_eq!(Vec::from_iter(ignored), [expected]);
        world.restart();
    }
}

#[test]
fn producer_ids_are_consecutive_and_committed_before_use() {
    let mut world = World::ready();
    let conn = world.connect();
    let request = InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    for expected in 0..2_100 {
        let id = world.send(conn, 5, &request);
        assert_eq!(
            world.has_response(conn),
            expected % 1_000 != 0,
            "a new block waits for the disk"
        );
        world.settle();
        assert_eq!(
            world.receive::<InitProducerIdRequest>(conn, id).producer_id,
            expected
        );
        assert!(expected < world.node.image().next_producer_id);
    }
}

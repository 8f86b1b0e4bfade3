//! Topic creations that span several metadata batches: what other clients see meanwhile, and what survives a crash in the middle.

use trialog_log::Sizes;
use trialog_wire::ids::ConnId;
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::{
    CreateTopicsRequest, ErrorCode, InitProducerIdRequest, MetadataRequest, ProduceRequest,
};

use super::clients::{create_topic, topic_request};
use super::world::World;

/// A node with this limit on the records in a metadata batch.
fn batches_of(metadata_records: usize) -> World {
    let sizes = Sizes {
        metadata_records,
        ..Sizes::default()
    };
    World::sized(&[], sizes)
}

/// The number of partitions that Metadata now reports for a topic; `None` if it does not exist.
fn partitions(world: &mut World, conn: ConnId, name: &'static str) -> Option<usize> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some(name.into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let mut response = world.call_now(conn, 12, &request);
    let topic = response.topics.remove(0);
    (topic.error_code == ErrorCode::NONE).then_some(topic.partitions.len())
}

#[test]
fn only_metadata_changes_wait_for_a_large_creation() {
    let mut world = batches_of(2);
    let conns = [(); 4].map(|()| world.connect());
    let old = create_topic(&mut world, conns[0], "old", 1);
    let large = world.send(conns[0], 7, &topic_request("t", 7));
    let again = world.send(conns[1], 7, &topic_request("t", 7));
    let small = world.send(conns[2], 7, &topic_request("s", 1));
    let plain = InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    let ids = world.send(conns[3], 4, &plain);
    let other = world.connect();
    assert_eq!(partitions(&mut world, other, "t"), None);
    let produced =
        world.call::<ProduceRequest>(other, 13, &super::clients::produce(1, old, 0, &["a"]));
    assert_eq!(
        super::clients::produced(&produced).error_code,
        ErrorCode::NONE
    );
    world.settle();
    let code = |world: &mut World, conn, id| {
        let response = world.receive::<CreateTopicsRequest>(conn, id);
        response.topics[0].error_code
    };
    assert_eq!(code(&mut world, conns[0], large), ErrorCode::NONE);
    assert_eq!(
        code(&mut world, conns[1], again),
        ErrorCode::TOPIC_ALREADY_EXISTS
    );
    assert_eq!(code(&mut world, conns[2], small), ErrorCode::NONE);
    let given = world.receive::<InitProducerIdRequest>(conns[3], ids);
    assert_eq!((given.error_code, given.producer_id), (ErrorCode::NONE, 0));
    assert_eq!(partitions(&mut world, other, "t"), Some(7));
}

#[test]
fn a_node_that_dies_in_a_large_creation_has_all_of_it_or_nothing() {
    let mut open = 0;
    for steps in 0.. {
        let mut world = batches_of(2);
        let conn = world.connect();
        create_topic(&mut world, conn, "old", 1);
        let id = world.send(conn, 7, &topic_request("t", 5));
        // The disk is faster than the node: every chunk is durable before the next.
        for _ in 0..steps {
            if let Some(effect) = world.waiting.pop_front() {
                world.happen(effect);
            } else if world
                .node
                .next_wakeup()
                .is_some_and(|(due, _)| due <= world.now.mono)
            {
                world.step(trialog_base::io::Input::Wakeup);
            }
        }
        let has_responded = world.has_response(conn);
        if has_responded {
            let response = world.receive::<CreateTopicsRequest>(conn, id);
            assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
        }
        open += usize::from(world.node.image().in_transaction());
        world.restart();
        let conn = world.connect();
        let there = partitions(&mut world, conn, "t");
        assert!(there.is_none_or(|count| count == 5), "{there:?}");
        if has_responded {
            assert_eq!(there, Some(5));
            break;
        }
        assert!(!world.node.image().in_transaction());
        if there.is_none() {
            create_topic(&mut world, conn, "t", 6);
            assert_eq!(partitions(&mut world, conn, "t"), Some(6));
        }
    }
    assert!(open > 5, "{open} deaths left a transaction open");
}

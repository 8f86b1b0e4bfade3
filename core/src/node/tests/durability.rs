//! A response is sent only once its change is on disk, and the change survives a crash.

use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::{Halt, Input};
use trialog_log::Sizes;
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::ids::{PartitionIndex, ProducerId, Uuid};

use trialog_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::{
    CreateTopicsRequest, DeleteRecordsRequest, ErrorCode, FetchRequest, MetadataRequest,
    ProduceRequest,
};

use super::clients::{bytes, create_topic, fetch, fetched, produce, produced, topic_request};
use super::world::{World, batch};

/// A batch of an idempotent producer.
pub fn sequenced(topic: Uuid, sequence: i32, value: &'static str) -> ProduceRequest {
    let options = BatchOptions {
        producer_id: ProducerId(7),
        producer_epoch: 0,
        base_sequence: sequence,
        ..Default::default()
    };
    let record = RecordToWrite {
        timestamp: 1_700_000_000_000,
        value: Some(Bytes::from_static(value.as_bytes())),
        ..Default::default()
    };
    let mut request = produce(-1, topic, 0, &[]);
    let records = encode_batch(options, &[record]);
    request.topic_data[0].partition_data[0].records = Some(records);
    request
}

#[test]
fn acks_all_waits_for_the_sync_and_acks_one_for_the_write() {
    let mut world = World::ready();
    let (one, all, consumer) = (world.connect(), world.connect(), world.connect());
    let topic = create_topic(&mut world, one, "t", 1);
    world.hold_syncs = true;
    let first = world.send(one, 13, &produce(1, topic, 0, &["a"]));
    let second = world.send(all, 13, &produce(-1, topic, 0, &["b"]));
    let poll = world.send(consumer, 17, &fetch(topic, 0));
    world.settle();
    let response = world.receive::<ProduceRequest>(one, first);
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    assert!(!world.has_response(all), "nothing is synced");
    assert!(
        !world.has_response(consumer),
        "no consumer reads records that power loss can remove"
    );
    world.hold_syncs = false;
    world.settle();
    let response = world.receive::<ProduceRequest>(all, second);
    assert_eq!(produced(&response).base_offset, 1);
    let response = world.receive::<FetchRequest>(consumer, poll);
    assert_eq!(
        fetched(&response).high_watermark,
        1,
        "the first sync covers the first append"
    );
}

#[test]
fn a_round_starts_as_soon_as_the_previous_one_ends() {
    for journal_bypass_bytes in [0, 1000] {
        let mut world = World::sized(
            &[],
            Sizes {
                journal_bypass_bytes,
                ..Sizes::default()
            },
        );
        let (producer, consumer) = (world.connect(), world.connect());
        let topic = create_topic(&mut world, producer, "t", 1);
        world.call(producer, 13, &produce(-1, topic, 0, &["a"]));
        world.hold_syncs = true;
        for value in ["b", "c"] {
            world.send(producer, 13, &produce(1, topic, 0, &[value]));
            world.settle();
        }
        world.hold_syncs = false;
        world.settle();
        assert_eq!(
            fetched(&world.call(consumer, 17, &fetch(topic, 0))).high_watermark,
            3
        );
    }
}

#[test]
fn a_topic_is_there_or_not_only_when_that_is_committed() {
    let mut world = World::ready();
    let (first, again) = (world.connect(), world.connect());
    world.hold_syncs = true;
    let ids = [first, again].map(|conn| world.send(conn, 7, &topic_request("t", 1)));
    world.settle();
    for conn in [first, again] {
        assert!(
            !world.has_response(conn),
            "a power cut can undo the creation"
        );
    }
    world.hold_syncs = false;
    world.settle();
    let mut error_code =
        |conn, id| world.receive::<CreateTopicsRequest>(conn, id).topics[0].error_code;
    assert_eq!(error_code(first, ids[0]), ErrorCode::NONE);
    assert_eq!(error_code(again, ids[1]), ErrorCode::TOPIC_ALREADY_EXISTS);
}

#[test]
fn a_produce_that_the_disk_keeps_waiting_times_out() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.hold_syncs = true;
    let id = world.send(conn, 13, &produce(-1, topic, 0, &["a"]));
    world.settle();
    // Its own timeout is a second.
    world.pass(Duration::from_millis(4_999));
    assert!(!world.has_response(conn));
    world.pass(Duration::from_millis(1));
    let response = world.receive::<ProduceRequest>(conn, id);
    assert_eq!(produced(&response).error_code, ErrorCode::REQUEST_TIMED_OUT);
    world.hold_syncs = false;
    let response = world.call(conn, 17, &fetch(topic, 0));
    assert_eq!(
        fetched(&response).high_watermark,
        1,
        "it was appended all the same"
    );
}

#[test]
fn a_duplicate_gets_the_original_response_and_no_sooner() {
    let mut world = World::ready();
    let (first, again) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, first, "t", 1);
    world.call(first, 13, &produce(-1, topic, 0, &["a"]));
    world.hold_syncs = true;
    let one = world.send(first, 13, &sequenced(topic, 0, "b"));
    world.settle();
    let two = world.send(again, 13, &sequenced(topic, 0, "b"));
    world.settle();
    assert!(world.marked(trialog_log::Mark::DuplicateBatch));
    assert!(!world.has_response(first) && !world.has_response(again));
    world.hold_syncs = false;
    world.settle();
    let response = world.receive::<ProduceRequest>(first, one);
    assert_eq!(produced(&response).base_offset, 1);
    let response = world.receive::<ProduceRequest>(again, two);
    assert_eq!(
        (
            produced(&response).error_code,
            produced(&response).base_offset
        ),
        (ErrorCode::NONE, 1)
    );
    let response = world.call(first, 13, &sequenced(topic, 5, "c"));
    assert_eq!(
        produced(&response).error_code,
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
    );
}

#[test]
fn acknowledged_records_survive_a_restart() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 2);
    world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    world.call(conn, 13, &sequenced(topic, 0, "c"));
    for incarnation in 0..2 {
        world.restart();
        let conn = world.connect();
        let response = world.call(conn, 17, &fetch(topic, 0));
        let partition = fetched(&response);
        assert_eq!(
            (partition.error_code, partition.high_watermark),
            (ErrorCode::NONE, 3)
        );
        assert!(bytes(partition) > batch(&["a", "b"]).len());
        let response = world.call(conn, 13, &sequenced(topic, 0, "c"));
        assert_eq!(
            produced(&response).base_offset,
            2,
            "incarnation {incarnation} knows the producer"
        );
        assert!(world.marked(trialog_log::Mark::DuplicateBatch));
    }
    assert!(world.marked(trialog_log::Mark::UncleanStart));
}

#[test]
fn a_graceful_stop_completes_its_requests_and_leaves_a_clean_disk() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.hold_syncs = true;
    let id = world.send(conn, 13, &produce(-1, topic, 0, &["a"]));
    world.settle();
    world.step(Input::Shutdown);
    world.hold_syncs = false;
    world.settle();
    assert_eq!(world.halted, Some(Halt::Clean));
    let response = world.receive::<ProduceRequest>(conn, id);
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    world.restart();
    assert!(world.marked(trialog_log::Mark::CleanStart));
    let conn = world.connect();
    let response = world.call(conn, 17, &fetch(topic, 0));
    assert_eq!(fetched(&response).high_watermark, 1);
}

#[test]
fn appends_that_wait_for_the_same_disk_share_a_sync() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 4);
    world.hold_syncs = true;
    world.marks.clear();
    let ids: Vec<i32> = (0..4)
        .map(|p| world.send(conn, 13, &produce(-1, topic, p, &["a"])))
        .collect();
    world.settle();
    world.hold_syncs = false;
    world.settle();
    for id in ids {
        let response = world.receive::<ProduceRequest>(conn, id);
        assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    }
    assert!(world.marked(trialog_log::Mark::GroupCommit));
}

#[test]
fn two_runs_of_the_same_scenario_are_the_same() {
    let scenario = || {
        let mut world = World::ready();
        let conn = world.connect();
        let topic = create_topic(&mut world, conn, "t", 2);
        world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
        world.restart();
        let conn = world.connect();
        world.call(conn, 13, &produce(1, topic, 1, &["c"]));
        (format!("{:?}", world.node), world.marks)
    };
    assert!(scenario() == scenario(), "the runs differ");
}

#[test]
fn a_topic_that_is_being_created_keeps_a_producers_batches_in_order() {
    let mut world = World::ready();
    let (admin, conn) = (world.connect(), world.connect());
    world.hold_syncs = true;
    let request = topic_request("t", 1);
    let created = world.send(admin, 7, &request);
    // The metadata log has committed, but the partition's directory and files are still being created.
    for _ in 0..1000 {
        let name = world.node.image().topics.id("t");
        if name.is_some() {
            break;
        }
        let effect = world.waiting.pop_front().expect("the disk has work");
        world.happen(effect);
    }
    let topic = world
        .node
        .image()
        .topics
        .id("t")
        .expect("a committed topic");
    assert!(
        world
            .node
            .partitions()
            .iter()
            .all(|partition| partition.is_opening())
    );
    assert!(
        !world.has_response(admin),
        "the response waits until the topic is writable"
    );
    let first = world.send(conn, 13, &sequenced(topic, 0, "a"));
    let second = world.send(conn, 13, &sequenced(topic, 1, "b"));
    world.hold_syncs = false;
    world.settle();
    for (base, id) in [(0, first), (1, second)] {
        let response = world.receive::<ProduceRequest>(conn, id);
        let partition = produced(&response);
        assert_eq!(
            (partition.error_code, partition.base_offset),
            (ErrorCode::NONE, base)
        );
    }
    let response = world.receive::<CreateTopicsRequest>(admin, created);
    assert_eq!(response.topics[0].error_code, ErrorCode::NONE);
}

/// The partitions of a wide topic are opened in chunks. A produce to one that the node does not have yet would be rejected, and the producer's
/// next batch accepted, which would break its sequence.
#[test]
fn a_partition_has_no_leader_before_the_node_knows_it() {
    let mut world = World::ready();
    let (admin, conn) = (world.connect(), world.connect());
    world.send(admin, 7, &topic_request("t", 2000));
    let metadata = |world: &mut World| {
        let request = MetadataRequest {
            topics: Some(vec![MetadataRequestTopic {
                name: Some("t".into()),
                ..Default::default()
            }]),
            ..Default::default()
        };
        let id = world.send(conn, 12, &request);
        while !world.has_response(conn) {
            world.step(Input::Wakeup);
        }
        world.receive::<MetadataRequest>(conn, id)
    };
    let mut unknown = 0;
    while world.node.partitions().len() < 2000 {
        if world.node.image().topics.id("t").is_some() {
            let topic = metadata(&mut world).topics.remove(0);
            for partition in &topic.partitions {
                let index = PartitionIndex(partition.partition_index);
                let known = world.node.partitions().find(topic.topic_id, index);
                let led = partition.leader_id == 1;
                // More partitions may have been opened while the response was built.
                assert!(!led || known.is_some());
                assert_eq!(led, partition.error_code == ErrorCode::NONE);
                unknown += usize::from(!led);
            }
        }
        let due = world.node.next_wakeup();
        if due.is_some_and(|(due, _)| due <= world.now.mono) {
            world.step(Input::Wakeup);
        } else {
            let effect = world.waiting.pop_front().expect("the disk has work");
            world.happen(effect);
        }
    }
    assert!(unknown > 0, "every partition came at once");
}

#[test]
fn a_stop_does_not_wait_for_disk_space() {
    let mut world = World::ready();
    let (conn, blocked) = (world.connect(), world.connect());
    create_topic(&mut world, conn, "t", 1);
    world.full = true;
    world.send(blocked, 7, &topic_request("u", 1));
    world.settle();
    assert!(world.marked(trialog_log::Mark::DiskFull) && !world.has_response(blocked));
    world.step(Input::Shutdown);
    world.settle();
    assert_eq!(world.halted, Some(Halt::Clean), "{:?}", world.events);
    world.full = false;
    world.restart();
    let conn = world.connect();
    let response = world.call(conn, 7, &topic_request("t", 1));
    assert_eq!(
        response.topics[0].error_code,
        ErrorCode::TOPIC_ALREADY_EXISTS
    );
    let response = world.call(conn, 7, &topic_request("u", 1));
    assert_eq!(
        response.topics[0].error_code,
        ErrorCode::NONE,
        "the creation was never acknowledged"
    );
}

/// An authorizer leaves such a request if it denies all its topics.
#[test]
fn a_full_disk_leaves_a_queued_produce_without_partitions_alone() {
    let mut world = World::ready();
    let (conn, blocked) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    let first = world.send(conn, 13, &produce(1, topic, 0, &["a"]));
    let validation = world.waiting.pop_back().expect("the batch needs a job");
    let mut empty = produce(1, topic, 0, &["b"]);
    empty.topic_data.clear();
    let second = world.send(conn, 13, &empty);
    world.full = true;
    world.send(blocked, 7, &topic_request("u", 1));
    world.settle();
    world.pass(Duration::from_secs(2));
    world.happen(validation);
    world.settle();
    let response = world.receive::<ProduceRequest>(conn, first);
    assert_eq!(
        produced(&response).error_code,
        ErrorCode::KAFKA_STORAGE_ERROR
    );
    let response = world.receive::<ProduceRequest>(conn, second);
    assert!(response.responses.is_empty());
}

/// As in Kafka. Otherwise a producer without idempotence would duplicate the batch.
#[test]
fn what_the_leader_acknowledges_alone_needs_no_timeout() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    for acks in [1, -1] {
        let mut request = produce(acks, topic, 0, &["a"]);
        request.timeout_ms = 0;
        let response = world.call(conn, 13, &request);
        assert_eq!(
            produced(&response).error_code,
            ErrorCode::NONE,
            "acks={acks}"
        );
    }
}

/// The deletion drops the aborted transactions, which the response would have to list.
#[test]
fn a_committed_read_from_disk_fails_if_its_records_are_deleted_meanwhile() {
    let mut world = World::ready();
    let producer = world.connect();
    let topic = create_topic(&mut world, producer, "t", 1);
    world.call(producer, 13, &produce(-1, topic, 0, &["a"]));
    world.restart();
    let (consumer, admin) = (world.connect(), world.connect());
    let request = FetchRequest {
        isolation_level: 1,
        ..fetch(topic, 0)
    };
    let poll = world.send(consumer, 17, &request);
    assert!(!world.has_response(consumer), "it reads from disk");
    let deletion = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "t".into(),
            partitions: vec![DeleteRecordsPartition {
                offset: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    world.send(admin, 2, &deletion);
    world.settle();
    let response = world.receive::<FetchRequest>(consumer, poll);
    assert_eq!(
        fetched(&response).error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
}

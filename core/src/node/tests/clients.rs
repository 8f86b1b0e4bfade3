//! The behaviour that clients see.

use std::time::Duration;

use trialog_base::io::CloseWhy;
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::create_topics_request::CreatableTopic;
use trialog_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::delete_topics_request::DeleteTopicState;
use trialog_wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use trialog_wire::fetch_response::PartitionData;
use trialog_wire::ids::{ConnId, Uuid};
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::metadata_request::MetadataRequestTopic;
use trialog_wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_wire::produce_request::{PartitionProduceData, TopicProduceData};
use trialog_wire::produce_response::PartitionProduceResponse;
use trialog_wire::{
    ApiVersionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest, ErrorCode,
    FetchRequest, FetchResponse, InitProducerIdRequest, ListOffsetsRequest, MetadataRequest,
    OffsetForLeaderEpochRequest, ProduceRequest, ProduceResponse,
};

use super::world::{World, batch};
use crate::instrumentation::Mark;

pub fn topic_request(name: &str, partitions: i32) -> CreateTopicsRequest {
    CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.to_owned().into(),
            num_partitions: partitions,
            replication_factor: 1,
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    }
}

pub fn create_topic(world: &mut World, conn: ConnId, name: &str, partitions: i32) -> Uuid {
    let response = world.call(conn, 7, &topic_request(name, partitions));
    assert_eq!(
        response.topics[0].error_code,
        ErrorCode::NONE,
        "{:?}",
        response.topics
    );
    response.topics[0].topic_id
}

pub fn produce(acks: i16, topic: Uuid, partition: i32, values: &[&'static str]) -> ProduceRequest {
    ProduceRequest {
        acks,
        timeout_ms: 1000,
        topic_data: vec![TopicProduceData {
            topic_id: topic,
            partition_data: vec![PartitionProduceData {
                index: partition,
                records: Some(batch(values)),
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn produced(response: &ProduceResponse) -> &PartitionProduceResponse {
    &response.responses[0].partition_responses[0]
}

/// A fetch of partition 0 without a session.
pub fn fetch(topic: Uuid, offset: i64) -> FetchRequest {
    FetchRequest {
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1_000_000,
        topics: vec![FetchTopic {
            topic_id: topic,
            partitions: vec![FetchPartition {
                fetch_offset: offset,
                partition_max_bytes: 1_000_000,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn fetched(response: &FetchResponse) -> &PartitionData {
    &response.responses[0].partitions[0]
}

pub fn bytes(partition: &PartitionData) -> usize {
    partition
        .records
        .as_ref()
        .map_or(0, trialog_wire::Parts::len)
}

#[test]
fn what_is_produced_is_fetched() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    for (acks, base) in [(-1, 0), (1, 2)] {
        let response = world.call(conn, 13, &produce(acks, topic, 0, &["a", "b"]));
        let partition = produced(&response);
        assert_eq!(
            (partition.error_code, partition.base_offset),
            (ErrorCode::NONE, base)
        );
        assert_eq!(partition.log_start_offset, 0);
    }
    let response = world.call(conn, 17, &fetch(topic, 0));
    let partition = fetched(&response);
    assert_eq!(
        (partition.high_watermark, partition.last_stable_offset),
        (4, 4)
    );
    assert_eq!(bytes(partition), 2 * batch(&["a", "b"]).len());
    let response = world.call(conn, 17, &fetch(topic, 5));
    assert_eq!(
        fetched(&response).error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
}

#[test]
fn a_long_poll_is_woken_by_an_append_and_ends_in_time() {
    let mut world = World::ready();
    let (consumer, producer) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, producer, "t", 1);
    let id = world.send(consumer, 17, &fetch(topic, 0));
    world.settle();
    assert!(!world.has_response(consumer));
    world.call(producer, 13, &produce(-1, topic, 0, &["a"]));
    let response = world.receive::<FetchRequest>(consumer, id);
    assert_eq!(bytes(fetched(&response)), batch(&["a"]).len());
    assert!(world.marked(Mark::FetchWokenByAppend));

    let id = world.send(consumer, 17, &fetch(topic, 1));
    world.pass(Duration::from_millis(499));
    assert!(!world.has_response(consumer));
    world.pass(Duration::from_millis(1));
    let response = world.receive::<FetchRequest>(consumer, id);
    assert_eq!(
        (fetched(&response).error_code, bytes(fetched(&response))),
        (ErrorCode::NONE, 0)
    );
    assert!(world.marked(Mark::FetchTimedOut));
}

#[test]
fn an_acks_zero_produce_gets_no_response_and_its_failure_closes() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.send(conn, 13, &produce(0, topic, 0, &["a"]));
    world.settle();
    assert!(!world.has_response(conn) && world.closed(conn).is_none());
    let response = world.call(conn, 17, &fetch(topic, 0));
    assert_eq!(fetched(&response).high_watermark, 1);
    world.send(conn, 13, &produce(0, topic, 1, &["a"]));
    world.settle();
    assert_eq!(world.closed(conn), Some(&CloseWhy::AcksZeroFailed));
}

/// Kafka accepts 0 for the checkpoint intervals.
#[test]
fn a_node_without_a_pause_between_checkpoints_serves() {
    let mut world = World::with(&[("log.flush.offset.checkpoint.interval.ms", "0")]);
    let conn = world.connect();
    create_topic(&mut world, conn, "t", 1);
}

#[test]
fn an_invalid_produce_gets_the_right_error() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let mut error_code = |version: i16, request: &ProduceRequest| {
        produced(&world.call(conn, version, request)).error_code
    };
    let unknown = Uuid([5; 16]);
    assert_eq!(
        error_code(13, &produce(-1, unknown, 0, &["a"])),
        ErrorCode::UNKNOWN_TOPIC_ID
    );
    assert_eq!(
        error_code(13, &produce(-1, topic, 1, &["a"])),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    assert_eq!(
        error_code(13, &produce(2, topic, 0, &["a"])),
        ErrorCode::INVALID_REQUIRED_ACKS
    );
    let mut by_name = produce(-1, topic, 0, &["a"]);
    by_name.topic_data[0].name = "nowhere".into();
    assert_eq!(
        error_code(12, &by_name),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    by_name.topic_data[0].name = "t".into();
    assert_eq!(error_code(3, &by_name), ErrorCode::NONE);
    let mut damaged = produce(-1, topic, 0, &["a"]);
    let records = damaged.topic_data[0].partition_data[0]
        .records
        .as_mut()
        .unwrap();
    let mut bytes = records.to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    *records = bytes.into();
    assert_eq!(error_code(13, &damaged), ErrorCode::CORRUPT_MESSAGE);
    damaged.topic_data[0].partition_data[0].records = None;
    assert_eq!(error_code(13, &damaged), ErrorCode::INVALID_RECORD);
}

#[test]
fn of_a_partition_that_is_named_twice_the_last_records_count() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 2);
    let mut request = produce(-1, topic, 0, &["a", "b"]);
    let data = |partition, values| produce(-1, topic, partition, values).topic_data.remove(0);
    let more = data(0, &["c", "d", "e"]).partition_data;
    request.topic_data[0].partition_data.extend(more);
    request.topic_data.push(data(1, &["f"]));
    request.topic_data.push(data(0, &["g"]));
    let response = world.call(conn, 13, &request);
    assert_eq!(response.responses.len(), 1);
    let mut results: Vec<_> = response.responses[0]
        .partition_responses
        .iter()
        .map(|result| (result.index, result.error_code, result.base_offset))
        .collect();
    results.sort_unstable_by_key(|result| result.0);
    assert_eq!(results, [(0, ErrorCode::NONE, 0), (1, ErrorCode::NONE, 0)]);
    let next = world.call(conn, 13, &produce(-1, topic, 0, &["h"]));
    assert_eq!(produced(&next).base_offset, 1);
}

#[test]
fn responses_keep_request_order_though_validations_do_not() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let ids: Vec<i32> = ["a", "b", "c"]
        .iter()
        .map(|value| world.send(conn, 13, &produce(-1, topic, 0, &[*value])))
        .collect();
    let last = world.send(conn, 17, &fetch(topic, 0));
    assert_eq!(
        world.waiting.len(),
        3,
        "produce requests overlap, the fetch waits its turn"
    );
    while let Some(check) = world.waiting.pop_back() {
        world.happen(check);
        if world
            .waiting
            .iter()
            .all(|effect| !matches!(effect, trialog_base::io::Effect::Work { .. }))
        {
            break;
        }
    }
    world.settle();
    for (base, id) in ids.into_iter().enumerate() {
        let response = world.receive::<ProduceRequest>(conn, id);
        assert_eq!(produced(&response).base_offset, base as i64);
    }
    let response = world.receive::<FetchRequest>(conn, last);
    assert_eq!(fetched(&response).high_watermark, 3);
}

#[test]
fn a_session_returns_only_changed_partitions() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 2);
    let mut request = fetch(topic, 0);
    request.session_epoch = 0;
    request.max_wait_ms = 0;
    let mut second = request.topics[0].partitions[0].clone();
    second.partition = 1;
    request.topics[0].partitions.push(second);
    let response = world.call(conn, 17, &request);
    let session_id = response.session_id;
    assert!(session_id > 0);
    assert_eq!(response.responses[0].partitions.len(), 2);
    let next = |epoch: i32| FetchRequest {
        session_id,
        session_epoch: epoch,
        max_wait_ms: 0,
        min_bytes: 1,
        ..Default::default()
    };
    assert_eq!(world.call(conn, 17, &next(1)).responses, vec![]);
    assert!(world.marked(Mark::IncrementalFetch));
    world.call(conn, 13, &produce(-1, topic, 1, &["a"]));
    let response = world.call(conn, 17, &next(2));
    assert_eq!(response.responses[0].partitions.len(), 1);
    assert_eq!(fetched(&response).partition_index, 1);
    assert_eq!(
        world.call(conn, 17, &next(2)).error_code,
        ErrorCode::INVALID_FETCH_SESSION_EPOCH
    );
    assert_eq!(
        world.call(conn, 12, &next(3)).error_code,
        ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
    );
    let mut forget = next(3);
    forget.forgotten_topics_data = vec![ForgottenTopic {
        topic_id: topic,
        partitions: vec![0, 1],
        ..Default::default()
    }];
    let response = world.call(conn, 17, &forget);
    assert_eq!(
        (response.session_id, response.error_code),
        (0, ErrorCode::NONE)
    );
    assert_eq!(
        world.call(conn, 17, &next(4)).error_code,
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
}

#[test]
fn hostile_frames_close_their_connection_and_nothing_else() {
    let mut world = World::ready();
    let good = world.connect();
    let topic = create_topic(&mut world, good, "t", 1);
    let hostile: [&[u8]; 5] = [
        b"",
        b"\0",
        // An API that Kafka does not have.
        b"\x7f\xff\0\0\0\0\0\x01\xff\xff",
        // A Metadata request that declares 2^31 - 1 topics.
        b"\0\x03\0\x01\0\0\0\x01\xff\xff\x7f\xff\xff\xff",
        // A Produce request that declares 2^31 - 1 topics.
        b"\0\0\0\x03\0\0\0\x01\xff\xff\xff\xff\0\x01\0\0\0\0\x7f\xff\xff\xff",
    ];
    for frame in hostile {
        let conn = world.connect();
        world.send_raw(conn, frame.to_vec());
        world.settle();
        assert!(world.closed(conn).is_some(), "{frame:?} is let through");
    }
    assert!(world.marked(Mark::FrameRejected));
    let response = world.call(good, 13, &produce(1, topic, 0, &["a"]));
    assert_eq!(produced(&response).error_code, ErrorCode::NONE);
}

#[test]
fn an_idle_connection_is_closed_even_if_a_request_waits() {
    let mut world = World::with(&[("connections.max.idle.ms", "1000")]);
    let (idle, waits, busy) = (world.connect(), world.connect(), world.connect());
    let topic = create_topic(&mut world, busy, "t", 1);
    let mut request = fetch(topic, 0);
    request.max_wait_ms = 900;
    world.call_after(busy, &request, Duration::from_millis(900));
    // More requests than a connection may have in flight: it is paused, so the node would not see its peer close.
    request.max_wait_ms = i32::MAX;
    for _ in 0..300 {
        world.send(waits, 17, &request);
    }
    assert!(world.paused(waits));
    request.max_wait_ms = 900;
    world.call_after(busy, &request, Duration::from_millis(900));
    assert_eq!(world.closed(idle), Some(&CloseWhy::Idle));
    assert_eq!(world.closed(waits), None);
    world.call_after(busy, &request, Duration::from_millis(900));
    assert_eq!(world.closed(waits), Some(&CloseWhy::Idle));
    assert_eq!(world.closed(busy), None);
}

#[test]
fn a_flood_is_paused_and_resumes() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let ids: Vec<i32> = (0..300)
        .map(|_| world.send(conn, 13, &produce(-1, topic, 0, &["a"])))
        .collect();
    assert!(world.paused(conn));
    world.settle();
    for (base, id) in ids.into_iter().enumerate() {
        let response = world.receive::<ProduceRequest>(conn, id);
        assert_eq!(produced(&response).base_offset, base as i64);
    }
    assert!(!world.paused(conn));
}

#[test]
fn a_request_is_executed_though_its_client_hung_up() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 1);
    world.send(conn, 13, &produce(0, topic, 0, &["a"]));
    world.send(conn, 13, &produce(0, topic, 0, &["b"]));
    world.hang_up(conn);
    world.settle();
    world.settle();
    let response = world.call(other, 17, &fetch(topic, 0));
    assert_eq!(fetched(&response).high_watermark, 2);
    // Kafka reads the next request once the previous response is sent, and this one cannot be sent.
    let conn = world.connect();
    for value in ["c", "d"] {
        world.send(conn, 13, &produce(1, topic, 0, &[value]));
    }
    world.hang_up(conn);
    world.settle();
    let response = world.call(other, 17, &fetch(topic, 0));
    assert_eq!(fetched(&response).high_watermark, 3);
}

/// An `acks=0` produce may be written before the previous one. That does not count as a lost response.
#[test]
fn acks_zero_produces_complete_in_any_order_though_the_client_hung_up() {
    let mut world = World::ready();
    let (conn, other) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, conn, "t", 2);
    for partition in [0, 1] {
        let mut request = produce(0, topic, 0, &["a"]);
        request.topic_data[0].partition_data[0].index = partition;
        world.send(conn, 13, &request);
        let check = world.waiting.pop_back().expect("a check");
        world.happen(check);
    }
    // The second is written first, and the third is not even checked.
    let last = world.waiting.pop_back().expect("a write");
    world.happen(last);
    world.send(conn, 13, &produce(0, topic, 0, &["b"]));
    world.hang_up(conn);
    world.settle();
    world.settle();
    let response = world.call(other, 17, &fetch(topic, 0));
    assert_eq!(fetched(&response).high_watermark, 2);
}

#[test]
fn the_ends_of_a_log_are_listed() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    let mut listed = |version: i16, timestamp: i64| {
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: vec![ListOffsetsTopic {
                name: "t".into(),
                partitions: vec![ListOffsetsPartition {
                    timestamp,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = world.call(conn, version, &request);
        let partition = &response.topics[0].partitions[0];
        (
            partition.error_code,
            partition.offset,
            partition.leader_epoch,
        )
    };
    let none = ErrorCode::NONE;
    assert_eq!(listed(11, -1), (none, 2, 0));
    assert_eq!(listed(1, -1), (none, 2, -1), "version 1 knows no epoch");
    assert_eq!(listed(11, -2), (none, 0, 0));
    assert_eq!(listed(11, -4), (none, 0, 0));
    assert_eq!(listed(11, -5), (none, -1, -1));
    assert_eq!(listed(11, -6), (none, -1, -1));
    assert_eq!(listed(10, -6), (ErrorCode::UNSUPPORTED_VERSION, -1, -1));
    assert_eq!(listed(11, -7), (ErrorCode::UNSUPPORTED_VERSION, -1, -1));
    assert_eq!(listed(11, 0), (none, 0, 0));
    assert_eq!(listed(11, 1_700_000_000_001), (none, -1, -1));
    assert_eq!(listed(11, -3), (none, 0, 0));
}

#[test]
fn an_epoch_ends_where_the_log_does() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    let mut end = |current_leader_epoch: i32, leader_epoch: i32| {
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic: "t".into(),
                partitions: vec![OffsetForLeaderPartition {
                    current_leader_epoch,
                    leader_epoch,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = world.call(conn, 4, &request);
        let partition = &response.topics[0].partitions[0];
        (
            partition.error_code,
            partition.leader_epoch,
            partition.end_offset,
        )
    };
    assert_eq!(end(-1, 0), (ErrorCode::NONE, 0, 2));
    assert_eq!(end(0, 0), (ErrorCode::NONE, 0, 2));
    assert_eq!(end(-1, 5), (ErrorCode::NONE, -1, -1));
    assert_eq!(end(1, 0), (ErrorCode::UNKNOWN_LEADER_EPOCH, -1, -1));
}

#[test]
fn records_are_deleted_up_to_the_high_watermark() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.call(conn, 13, &produce(-1, topic, 0, &["a", "b"]));
    world.call(conn, 13, &produce(-1, topic, 0, &["c"]));
    let mut deleted = |offset: i64| {
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: "t".into(),
                partitions: vec![DeleteRecordsPartition {
                    offset,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            timeout_ms: 0, // That of replicas, and there are none.
            ..Default::default()
        };
        let response = world.call(conn, 2, &request);
        let partition = &response.topics[0].partitions[0];
        (partition.error_code, partition.low_watermark)
    };
    assert_eq!(deleted(1), (ErrorCode::NONE, 1));
    assert_eq!(
        deleted(0),
        (ErrorCode::NONE, 1),
        "the start never goes back"
    );
    assert_eq!(deleted(4), (ErrorCode::OFFSET_OUT_OF_RANGE, -1));
    assert_eq!(deleted(-2), (ErrorCode::OFFSET_OUT_OF_RANGE, -1));
    assert_eq!(deleted(-1), (ErrorCode::NONE, 3));
    let response = world.call(conn, 17, &fetch(topic, 0));
    assert_eq!(
        fetched(&response).error_code,
        ErrorCode::OFFSET_OUT_OF_RANGE
    );
}

#[test]
fn a_deleted_topic_ends_the_fetches_that_wait_for_it() {
    let mut world = World::ready();
    let (conn, admin) = (world.connect(), world.connect());
    let topic = create_topic(&mut world, admin, "t", 1);
    let id = world.send(conn, 17, &fetch(topic, 0));
    world.settle();
    let request = DeleteTopicsRequest {
        topics: vec![DeleteTopicState {
            topic_id: topic,
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    };
    assert_eq!(
        world.call(admin, 6, &request).responses[0].error_code,
        ErrorCode::NONE
    );
    let response = world.receive::<FetchRequest>(conn, id);
    assert_eq!(
        fetched(&response).error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    let response = world.call(conn, 17, &fetch(topic, 0));
    assert_eq!(fetched(&response).error_code, ErrorCode::UNKNOWN_TOPIC_ID);
}

#[test]
fn a_fetch_of_another_epoch_is_fenced() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let mut request = fetch(topic, 0);
    request.topics[0].partitions[0].current_leader_epoch = 7;
    let response = world.call(conn, 17, &request);
    assert_eq!(
        fetched(&response).error_code,
        ErrorCode::UNKNOWN_LEADER_EPOCH
    );
}

#[test]
fn a_fetch_does_not_wait_for_more_than_it_can_hold() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    for _ in 0..3 {
        world.call(conn, 13, &produce(-1, topic, 0, &["a"]));
    }
    let size = i32::try_from(batch(&["a"]).len()).unwrap();
    let mut request = fetch(topic, 0);
    // One batch fits and two do not, but the log has at least `min_bytes`.
    request.min_bytes = size + 1;
    request.topics[0].partitions[0].partition_max_bytes = size + 1;
    let response = world.call(conn, 17, &request);
    assert_eq!(bytes(fetched(&response)), batch(&["a"]).len());
    // Nor does it wait for more than the entire response may hold.
    let mut request = fetch(topic, 0);
    (request.min_bytes, request.max_bytes) = (10 * size, size);
    let response = world.call(conn, 17, &request);
    assert_eq!(bytes(fetched(&response)), batch(&["a"]).len());
}

#[test]
fn a_fetch_takes_what_fits_and_at_least_one_batch() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 2);
    let size = batch(&["a"]).len();
    for partition in [0, 0, 0, 1] {
        world.call(conn, 13, &produce(-1, topic, partition, &["a"]));
    }
    let mut sizes = |max_bytes: i32, partition_max_bytes: i32| {
        let mut request = fetch(topic, 0);
        request.max_bytes = max_bytes;
        request.topics[0].partitions[0].partition_max_bytes = partition_max_bytes;
        let mut second = request.topics[0].partitions[0].clone();
        second.partition = 1;
        request.topics[0].partitions.push(second);
        let response = world.call(conn, 17, &request);
        let partitions = &response.responses[0].partitions;
        (bytes(&partitions[0]) / size, bytes(&partitions[1]) / size)
    };
    assert_eq!(sizes(1_000_000, 1_000_000), (3, 1));
    let two = i32::try_from(2 * size).unwrap();
    assert_eq!(sizes(1_000_000, two), (2, 1));
    assert_eq!(sizes(two, 1_000_000), (2, 0));
    assert_eq!(sizes(1, 1), (1, 0));
    assert_eq!(sizes(1_000_000, 0), (1, 0));
}

#[test]
fn a_client_finds_out_what_is_served_and_where() {
    let mut world = World::ready();
    let conn = world.connect();
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let response = world.call(conn, 4, &request);
    assert_eq!(response.error_code, ErrorCode::NONE);
    let produce = response
        .api_keys
        .iter()
        .find(|api| api.api_key == 0)
        .unwrap();
    assert_eq!((produce.min_version, produce.max_version), (0, 13));
    assert!(
        response.api_keys.iter().all(|api| api.api_key != 4),
        "LeaderAndIsr is not served"
    );
    // ApiVersions 99, correlation id 7. The response has version 0.
    world.send_raw(conn, b"\0\x12\0\x63\0\0\0\x07\xff\xff\0".to_vec());
    let frame = world.receive_raw(conn);
    assert_eq!(&frame[..6], b"\0\0\0\x07\0\x23", "UNSUPPORTED_VERSION");

    create_topic(&mut world, conn, "t", 3);
    let response = world.call(
        conn,
        13,
        &MetadataRequest {
            topics: None,
            ..Default::default()
        },
    );
    assert_eq!(
        (response.brokers.len(), response.brokers[0].port),
        (1, 9092)
    );
    let topic = &response.topics[0];
    assert_eq!(
        (topic.name.as_deref(), topic.partitions.len()),
        (Some("t"), 3)
    );
    assert!(
        topic
            .partitions
            .iter()
            .all(|p| p.leader_id == 1 && p.isr_nodes == [1])
    );
}

#[test]
fn a_metadata_request_creates_missing_topics() {
    let mut world = World::ready();
    let conn = world.connect();
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some("fresh".into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    let first = world.call(conn, 12, &request);
    assert!(first.topics[0].error_code.is_retriable());
    let second = world.call(conn, 12, &request);
    assert_eq!(second.topics[0].error_code, ErrorCode::NONE);
    assert_eq!(second.topics[0].partitions[0].leader_id, 1);
}

#[test]
fn producer_ids_differ() {
    let mut world = World::ready();
    let conn = world.connect();
    let request = InitProducerIdRequest {
        transactional_id: None,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let ids: Vec<i64> = (0..3)
        .map(|_| world.call(conn, 5, &request).producer_id)
        .collect();
    assert_eq!(ids, [0, 1, 2]);
}

#[test]
fn a_sender_is_paused_when_the_budget_is_spent() {
    let mut world = World::with(&[
        ("socket.request.max.bytes", "200"),
        ("queued.max.request.bytes", "200"),
    ]);
    let (first, second, third) = (world.connect(), world.connect(), world.connect());
    let topic = create_topic(&mut world, first, "t", 1);
    let one = world.send(first, 13, &produce(-1, topic, 0, &["a"]));
    assert!(!world.paused(first));
    let two = world.send(second, 13, &produce(-1, topic, 0, &["b"]));
    assert!(world.paused(second), "the budget is spent");
    assert!(!world.paused(third), "who sends nothing is left alone");
    world.settle();
    world.receive::<ProduceRequest>(first, one);
    world.receive::<ProduceRequest>(second, two);
    assert!(!world.paused(second));
    assert!(world.marked(Mark::ConnectionPaused));
}

#[test]
fn a_client_that_does_not_read_gets_no_further_responses_and_is_closed() {
    let mut world = World::with(&[("connections.max.idle.ms", "1000")]);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let large = "x".repeat(600_000).leak();
    world.call(conn, 13, &produce(-1, topic, 0, &[large]));
    for _ in 0..5 {
        world.send(conn, 17, &fetch(topic, 0));
        world.settle();
    }
    assert_eq!(
        world.response_count(conn),
        2,
        "a mebibyte is unsent: the others wait"
    );
    assert!(world.paused(conn));
    world.pass(Duration::from_millis(1100));
    assert_eq!(world.closed(conn), Some(&CloseWhy::Stalled));
}

#[test]
fn a_time_is_looked_up_above_the_start_of_the_log_only() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    // The first batch matches the requested timestamp only below the log start offset.
    let record = |timestamp: i64| RecordToWrite {
        timestamp,
        value: Some(b"v".to_vec().into()),
        ..Default::default()
    };
    let at = 1_700_000_000_000;
    for timestamps in [[at + 5, at], [at, at + 6]] {
        let mut request = produce(-1, topic, 0, &[]);
        let records = timestamps.map(record);
        let records = encode_batch(BatchOptions::default(), &records);
        request.topic_data[0].partition_data[0].records = Some(records);
        let response = world.call(conn, 13, &request);
        assert_eq!(produced(&response).error_code, ErrorCode::NONE);
    }
    let deletion = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: "t".into(),
            partitions: vec![DeleteRecordsPartition {
                offset: 1,
                ..Default::default()
            }],
            ..Default::default()
        }],
        timeout_ms: 1000,
        ..Default::default()
    };
    world.call(conn, 2, &deletion);
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: vec![ListOffsetsTopic {
            name: "t".into(),
            partitions: vec![ListOffsetsPartition {
                timestamp: at + 5,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = world.call(conn, 11, &request);
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.offset, partition.timestamp), (3, at + 6));
}

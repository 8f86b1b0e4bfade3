//! Hostile input. A frame may cost its sender the connection, but must never break the node.

use bytes::Bytes;
use trialog_base::rng::keyed;
use trialog_log::Sizes;
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use trialog_wire::ids::Uuid;
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_wire::*;

use super::clients::{create_topic, fetch, produce};
use super::world::World;
use crate::node::api_table;

/// The total number of mutated frames. Each costs a few steps.
const FRAMES: u64 = 6000;

fn frame<R: Request>(frames: &mut Vec<Bytes>, request: &R) {
    for version in R::API.versions() {
        // Some versions lack a field that is set here.
        if let Ok(parts) = request_frame(version, 1, Some("h".into()), request) {
            frames.push(parts.to_bytes().slice(4..));
        }
    }
}

/// Valid requests for every version of every served API.
fn sensible(topic: Uuid) -> Vec<Bytes> {
    let mut frames = Vec::new();
    let all = &mut frames;
    frame(all, &ApiVersionsRequest::default());
    frame(all, &MetadataRequest::default());
    frame(all, &DescribeClusterRequest::default());
    let mut records = produce(-1, topic, 0, &["a", "b"]);
    records.topic_data[0].name = "t".into();
    frame(all, &records);
    let options = BatchOptions {
        producer_id: trialog_wire::ids::ProducerId(1),
        producer_epoch: 0,
        base_sequence: 0,
        ..Default::default()
    };
    let batch = encode_batch(options, &[RecordToWrite::default()]);
    records.topic_data[0].partition_data[0].records = Some(batch);
    frame(all, &records);
    let mut session = fetch(topic, 0);
    session.topics[0].topic = "t".into();
    session.max_wait_ms = 1;
    frame(all, &session);
    session.session_epoch = 0;
    frame(all, &session);
    let offsets = ListOffsetsTopic {
        name: "t".into(),
        partitions: vec![ListOffsetsPartition {
            timestamp: -3,
            ..Default::default()
        }],
        ..Default::default()
    };
    frame(
        all,
        &ListOffsetsRequest {
            replica_id: -1,
            topics: vec![offsets],
            ..Default::default()
        },
    );
    let epochs = OffsetForLeaderTopic {
        topic: "t".into(),
        partitions: vec![OffsetForLeaderPartition::default()],
        ..Default::default()
    };
    frame(
        all,
        &OffsetForLeaderEpochRequest {
            topics: vec![epochs],
            ..Default::default()
        },
    );
    let deletion = DeleteRecordsTopic {
        name: "t".into(),
        partitions: vec![DeleteRecordsPartition {
            offset: 1,
            ..Default::default()
        }],
        ..Default::default()
    };
    frame(
        all,
        &DeleteRecordsRequest {
            topics: vec![deletion],
            timeout_ms: 1,
            ..Default::default()
        },
    );
    frame(all, &super::clients::topic_request("u", 1));
    frame(
        all,
        &CreatePartitionsRequest {
            topics: vec![create_partitions_request::CreatePartitionsTopic {
                name: "t".into(),
                count: 2,
                ..Default::default()
            }],
            timeout_ms: 1000,
            ..Default::default()
        },
    );
    frame(
        all,
        &InitProducerIdRequest {
            transactional_id: None,
            ..Default::default()
        },
    );
    frame(
        all,
        &DescribeConfigsRequest {
            resources: vec![describe_configs_request::DescribeConfigsResource {
                resource_type: 2,
                resource_name: "t".into(),
                configuration_keys: None,
                ..Default::default()
            }],
            ..Default::default()
        },
    );
    frame(
        all,
        &DeleteTopicsRequest {
            topic_names: vec!["v".into()],
            timeout_ms: 1000,
            ..Default::default()
        },
    );
    let upsertions = vec![
        alter_user_scram_credentials_request::ScramCredentialUpsertion {
            name: "u".into(),
            mechanism: 1,
            iterations: 4096,
            salt: Bytes::from_static(b"salt"),
            salted_password: Bytes::from_static(b"salted"),
            ..Default::default()
        },
    ];
    frame(
        all,
        &AlterUserScramCredentialsRequest {
            upsertions,
            ..Default::default()
        },
    );
    frame(all, &DescribeUserScramCredentialsRequest::default());
    frame(all, &DescribeClientQuotasRequest::default());
    frame(all, &AlterClientQuotasRequest::default());
    frame(all, &DescribeAclsRequest::default());
    frame(all, &CreateAclsRequest::default());
    frame(all, &DeleteAclsRequest::default());
    add_share_and_streams_requests(all, topic);
    frames
}

fn add_share_and_streams_requests(all: &mut Vec<Bytes>, topic_id: Uuid) {
    let (group_id, member_id) = (Str::from("g"), Str::from("AAAAAAAAAAAAAAAAAAAAAg"));
    frame(
        all,
        &ShareGroupHeartbeatRequest {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            subscribed_topic_names: Some(vec!["t".into()]),
            ..Default::default()
        },
    );
    let topic = share_fetch_request::FetchTopic {
        topic_id,
        partitions: vec![Default::default()],
        ..Default::default()
    };
    frame(
        all,
        &ShareFetchRequest {
            group_id: Some(group_id),
            member_id: Some(member_id),
            max_records: 10,
            topics: vec![topic],
            ..Default::default()
        },
    );
    frame(all, &ShareAcknowledgeRequest::default());
    frame(all, &ShareGroupDescribeRequest::default());
    frame(all, &DescribeShareGroupOffsetsRequest::default());
    frame(all, &StreamsGroupHeartbeatRequest::default());
    frame(all, &StreamsGroupDescribeRequest::default());
}

/// A frame with some of its bytes changed, removed, or duplicated.
fn mutated(frame: &Bytes, nth: u64) -> Vec<u8> {
    let draw = |what: u64, below: usize| {
        let bits = keyed(1, 2, [nth, what]);
        usize::try_from(bits % (below as u64).max(1)).unwrap_or(0)
    };
    let mut bytes = frame.to_vec();
    for change in 0..=draw(0, 3) as u64 {
        let at = draw(10 * change + 1, bytes.len());
        let edge_values = [
            0x00,
            0x01,
            0x7f,
            0x80,
            0xff,
            draw(10 * change + 2, 256) as u8,
        ];
        let value = edge_values[draw(10 * change + 3, edge_values.len())];
        match draw(10 * change + 4, 8) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at.min(bytes.len()), value),
            2 => bytes.extend_from_within(at.min(bytes.len())..),
            3 => {
                // Eight bytes, the width of the largest integer field.
                let end = (at + 8).min(bytes.len());
                bytes[at.min(end)..end].fill(value);
            }
            _ => {
                if let Some(byte) = bytes.get_mut(at) {
                    *byte = value;
                }
            }
        }
    }
    bytes
}

#[test]
fn no_frame_breaks_a_node() {
    let mut world = World::ready();
    let mut conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let frames = sensible(topic);
    let served: usize = api_table::apis(false)
        .iter()
        .map(|api| api.versions().count())
        .sum();
    assert!(
        frames.len() > served / 2,
        "{} frames for {served} versions",
        frames.len()
    );
    let mut closed = 0;
    for nth in 0..FRAMES {
        let frame = &frames[usize::try_from(nth).unwrap() % frames.len()];
        world.send_raw(conn, mutated(frame, nth));
        world.settle();
        world.pass(std::time::Duration::from_millis(2));
        world.read_all(conn);
        if world.closed(conn).is_some() || nth % 50 == 0 {
            closed += u64::from(world.closed(conn).is_some());
            world.hang_up(conn);
            conn = world.connect();
        }
        assert!(
            world.halted.is_none(),
            "frame {nth} stopped the node: {:?}",
            world.halted
        );
    }
    assert!(closed > FRAMES / 20, "only {closed} frames were bad");
    assert!(closed < FRAMES, "no frame was good");
    let request = fetch(topic, 0);
    let response = world.call(conn, 17, &request);
    assert!(
        response.error_code == ErrorCode::NONE,
        "the node still serves"
    );
}

/// A log keeps a batch as a slice of its frame, so the frame must not be much larger than the batch.
#[test]
fn a_small_batch_does_not_keep_a_large_frame_in_memory() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    let record = |bytes: usize| RecordToWrite {
        value: Some(vec![b'x'; bytes].into()),
        ..Default::default()
    };
    let batch = |bytes| encode_batch(BatchOptions::default(), &[record(bytes)]);
    for (junk, kept) in [(1_000_000, false), (1_000, true)] {
        let mut request = produce(1, topic, 0, &[]);
        request.topic_data[0].partition_data[0].records = Some(batch(3000));
        let mut unknown = produce(1, Uuid([9; 16]), 0, &[]);
        unknown.topic_data[0].partition_data[0].records = Some(batch(junk));
        request.topic_data.append(&mut unknown.topic_data);
        let parts = request_frame(13, 1, None, &request).expect("written");
        let frame = parts.to_bytes().slice(4..);
        drop((parts, request));
        world.send_raw(conn, frame.clone());
        world.settle();
        world.read_all(conn);
        assert_eq!(!frame.is_unique(), kept, "beside {junk} bytes");
    }
}

/// A small batch must not keep its frame alive after a large batch of that frame has been evicted.
#[test]
fn a_small_batch_does_not_keep_the_large_one_beside_it() {
    let sizes = Sizes {
        hot_bytes: 10_000,
        ..Default::default()
    };
    let mut world = World::sized(&[], sizes);
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 2);
    let mut request = produce(1, topic, 0, &[]);
    let partitions = &mut request.topic_data[0].partition_data;
    partitions.push(partitions[0].clone());
    for (n, bytes) in [(0, 500_000), (1, 3000)] {
        let value = Some(vec![b'x'; bytes].into());
        let record = RecordToWrite {
            value,
            ..Default::default()
        };
        partitions[n].index = n as i32;
        partitions[n].records = Some(encode_batch(BatchOptions::default(), &[record]));
    }
    let parts = request_frame(13, 1, None, &request).expect("written");
    let frame = parts.to_bytes().slice(4..);
    drop((parts, request));
    world.send_raw(conn, frame.clone());
    world.settle();
    // New batches evict the oldest ones.
    world.send(conn, 13, &produce(1, topic, 0, &["a"]));
    world.settle();
    world.read_all(conn);
    assert!(frame.is_unique());
}

/// An `acks=0` producer is slowed to the speed of the disk. Otherwise its frames would fill the memory.
#[test]
fn an_acks_zero_produce_is_in_flight_until_it_is_written() {
    let mut world = World::ready();
    let conn = world.connect();
    let topic = create_topic(&mut world, conn, "t", 1);
    world.send(conn, 13, &produce(0, topic, 0, &["a"]));
    let check = world.waiting.pop_front().expect("a check");
    world.happen(check);
    // A request other than Produce waits for the earlier requests.
    let next = world.send(conn, 9, &MetadataRequest::default());
    assert!(!world.has_response(conn));
    world.settle();
    world.receive::<MetadataRequest>(conn, next);
}

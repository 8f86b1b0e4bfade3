//! Small requests that cost much memory: by long names, large stored state, unread responses or
//! compression. The node must stay below a cap on its resident memory, and serve other clients.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use kafka_protocol::records::Compression;
use trialog_base::work::codec::compress;
use trialog_core::node::api_table::apis;
use trialog_tests::broker::{Broker, full_or_smoke};
use trialog_tests::client::{self, Client, PLAIN};
use trialog_tests::transactional::call;
use trialog_tests::wait::until;
use trialog_tests::{codec, share, streams};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::batch::{self, BatchHeader, BatchOptions, RecordToWrite};
use trialog_wire::wire::{self, ApiKey, ErrorCode, Str};

use super::{Case, MIB, cases, exchange, node};

const MEMORY_CAP: u64 = 768 * MIB;
/// The size of all responses that one flood requests.
const FLOOD_BYTES: usize = 1 << 30;
const OK: ErrorCode = ErrorCode::NONE;
/// Stored members send no heartbeats.
const SESSION_MS: &str = "1800000";

macro_rules! message {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* }) => {
        wire::$($path)::+ { $($field $(: $value)?,)* ..Default::default() }
    };
}

#[test]
fn every_api_stays_below_the_cap_with_long_names_large_state_and_unread_responses() {
    let (_home, node, _) = start();
    let mut client = node.client();
    let long_name = "n".repeat(32_000);
    let subjects = [
        store_consumer_group(&mut client),
        store_share_group(&mut client),
        store_streams_group(&mut client),
        store_classic_group(&mut client),
        &long_name,
    ];
    let (schemas, mut flooded) = (codec::schemas(), BTreeSet::new());
    for api in apis(false) {
        for subject in subjects {
            for case in cases(api, &schemas) {
                let frame = Case {
                    subject: Some(subject),
                    ..case
                }
                .frame(1);
                let bytes =
                    exchange(&node.bootstrap(), &frame).map_or(0, |response| response.len());
                if bytes as u64 > 2 * MIB && flooded.insert(api) {
                    let unread = flood(&node, &frame, FLOOD_BYTES / bytes);
                    assert_healthy(
                        &node,
                        &format!("{} unread {api:?} responses of {bytes} bytes", unread.len()),
                    );
                    // The first flood stays connected, so the node has to close it.
                    let _connected = (flooded.len() == 1).then_some(unread);
                    until("a client that reads gets the large response", || {
                        exchange(&node.bootstrap(), &frame).is_some()
                    });
                }
            }
        }
    }
    assert_healthy(&node, "all APIs");
    let expected = [
        ApiKey::OffsetFetch,
        ApiKey::DescribeGroups,
        ApiKey::ConsumerGroupDescribe,
        ApiKey::ShareGroupDescribe,
        ApiKey::StreamsGroupDescribe,
    ];
    assert!(flooded.is_superset(&expected.into()), "{flooded:?}");
}

#[test]
fn a_dead_letter_does_not_unpack_a_record_that_it_cannot_hold() {
    let (_home, node, topic) = start();
    let mut client = node.client();
    client
        .create_topic(
            "dlq.t",
            1,
            &[("errors.deadletterqueue.group.enable", "true")],
        )
        .unwrap();
    let configs = [
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let configs = configs.map(|(name, value)| {
        message!(alter_configs_request::AlterableConfig {
            name: name.into(),
            value: Some(value.into())
        })
    });
    let group = message!(alter_configs_request::AlterConfigsResource {
        resource_type: 32,
        resource_name: "g".into(),
        configs: configs.into()
    });
    let altered = call(
        &mut client,
        2,
        &message!(AlterConfigsRequest {
            resources: vec![group]
        }),
    );
    assert_eq!(altered.responses[0].error_code, OK);

    let huge = full_or_smoke(500_000_000, 100_000_000);
    let sizes = [1, huge, 2, huge, 3];
    assert_eq!(client.produce("t", 0, -1, zstd_batch(&sizes)).unwrap().0, 0);
    let before = node.peak_resident_bytes();
    let mut session = share::Session::new(node.client(), "g", 0, topic);
    until("the records are acquired", || {
        session.fetch(5, false).unwrap().1.len() == 5
    });
    let rejections = [0, 1, 2, 3, 4].map(|offset| (offset, share::REJECT));
    assert_eq!(session.acknowledge(&rejections).unwrap(), OK);
    until("each record has a dead letter", || {
        client.read_all("dlq.t", 0).unwrap().len() == 5
    });

    let letters = client.read_all("dlq.t", 0).unwrap().into_iter();
    let copied = Vec::from_iter(letters.map(|letter| letter.value.map(|value| value.len())));
    assert_eq!(copied, [Some(1), None, Some(2), None, Some(3)]);
    assert_healthy(&node, "dead letters");
    assert!(node.peak_resident_bytes() < before + 80 * MIB);
}

#[test]
fn a_long_share_group_id_is_rejected_for_many_partitions() {
    let (_home, node, _) = start();
    let mut client = node.client();
    client
        .create_topic("wide", full_or_smoke(1_000, 40), &[])
        .unwrap();
    for index in 0..20 {
        let join = share::heartbeat(&format!("{index:032000}"), 0, "wide");
        assert_eq!(
            call(&mut client, 1, &join).error_code,
            ErrorCode::INVALID_REQUEST
        );
    }
    let listed = call(&mut client, 5, &wire::ListGroupsRequest::default());
    assert_eq!(
        listed.groups.len(),
        1,
        "a rejected join has created a group"
    );
    let narrow = share::heartbeat(&"n".repeat(32_000), 0, "t");
    assert_eq!(call(&mut client, 1, &narrow).error_code, OK);

    let early = share::heartbeat(&"e".repeat(32_000), 0, "later");
    assert_eq!(call(&mut client, 1, &early).error_code, OK);
    client.create_topic("later", 40, &[]).unwrap();
    assert_eq!(
        call(&mut client, 1, &early).error_code,
        ErrorCode::INVALID_REQUEST
    );
    assert_healthy(&node, "long group ids");
}

#[test]
fn one_connection_cannot_fill_the_cache_of_share_sessions() {
    let (_home, node, topic) = start();
    for (partitions, accepted) in [(10_000, 2), (1, 100)] {
        let mut client = node.client();
        let mut open = share::fetch("", 0, 0, &[Uuid([7; 16])]);
        let partition =
            |partition_index| message!(share_fetch_request::FetchPartition { partition_index });
        open.topics[0].partitions = (0..partitions).map(partition).collect();
        for index in 0..=100 {
            open.group_id = Some(format!("{partitions}-{index}").into());
            let expected = if index < accepted {
                OK
            } else {
                ErrorCode::SHARE_SESSION_LIMIT_REACHED
            };
            assert_eq!(call(&mut client, 2, &open).error_code, expected);
        }
        let other = call(&mut node.client(), 2, &share::fetch("g", 0, 0, &[topic]));
        assert_eq!(other.error_code, OK);
        assert_healthy(&node, "share sessions");
    }
}

/// A node with the topic `t`, whose id it returns, and the share group `g`.
fn start() -> (tempfile::TempDir, Broker, Uuid) {
    let (home, node) = node(&[
        ("auto.create.topics.enable", "false"),
        ("message.max.bytes", "16000000"),
        ("offset.metadata.max.bytes", "32000"),
        ("trialog.slow.client.timeout.ms", "1000"),
        ("offsets.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("group.consumer.session.timeout.ms", SESSION_MS),
        ("group.consumer.max.session.timeout.ms", SESSION_MS),
        ("group.share.session.timeout.ms", SESSION_MS),
        ("group.share.max.session.timeout.ms", SESSION_MS),
        ("group.streams.session.timeout.ms", SESSION_MS),
        ("group.streams.max.session.timeout.ms", SESSION_MS),
    ]);
    let mut client = node.client();
    client.create_topic("t", 1, &[]).unwrap();
    let topic = share::start_at(&mut client, "g", "t", 0);
    (home, node, topic)
}

/// Checks the peak memory, and that another client can produce and join a group.
fn assert_healthy(node: &Broker, after: &str) {
    let peak = node.peak_resident_bytes();
    println!("{after}: {} MiB", peak / MIB);
    assert!(peak < MEMORY_CAP, "{} MiB after {after}", peak / MIB);
    let mut other = node.client();
    let records = client::batch(&[vec![0]], PLAIN, Compression::None);
    assert_eq!(other.produce("t", 0, -1, records).unwrap().0, 0, "{after}");
    let joined = call(&mut other, 1, &share::heartbeat("other", 0, "t"));
    assert_eq!(joined.error_code, OK, "{after}");
}

/// Sends a request on each of `count` connections. Returns once the node has handled them all.
fn flood(node: &Broker, frame: &[u8], count: usize) -> Vec<Client> {
    let request = [&(frame.len() as u32).to_be_bytes(), frame].concat();
    let mut clients = Vec::from_iter((0..count).map(|_| node.client()));
    for client in &mut clients {
        client.stream().write_all(&request).unwrap();
    }
    for client in &mut clients {
        client.timeout(Duration::from_secs(300));
        let first_byte = client.stream().peek(&mut [0]).map_err(|error| error.kind());
        assert_ne!(first_byte, Err(ErrorKind::WouldBlock));
    }
    clients
}

/// 6 MB of distinct names.
fn long_names() -> Vec<Str> {
    (0..200)
        .map(|index| format!("{index:030000}").into())
        .collect()
}

fn store_consumer_group(client: &mut Client) -> &'static str {
    let join = message!(ConsumerGroupHeartbeatRequest {
        group_id: "consumers".into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 1_000,
        subscribed_topic_names: Some(long_names()),
        topic_partitions: Some(Vec::new())
    });
    assert_eq!(call(client, 1, &join).error_code, OK);
    "consumers"
}

fn store_share_group(client: &mut Client) -> &'static str {
    let mut join = share::heartbeat("workers", 0, "t");
    join.subscribed_topic_names = Some(long_names());
    assert_eq!(call(client, 1, &join).error_code, OK);
    "workers"
}

fn store_streams_group(client: &mut Client) -> &'static str {
    let mut join = streams::join("streams", "", streams::stateless("t"));
    for (index, rack) in long_names().into_iter().enumerate() {
        join.member_id = index.to_string().into();
        join.rack_id = Some(rack);
        assert_eq!(call(client, 0, &join).error_code, OK);
    }
    "streams"
}

/// It has large offsets too.
fn store_classic_group(client: &mut Client) -> &'static str {
    client.create_topic("wide", 200, &[]).unwrap();
    let offsets = (0..).zip(long_names()).map(|(partition_index, metadata)| {
        message!(offset_commit_request::OffsetCommitRequestPartition {
            partition_index,
            committed_metadata: Some(metadata)
        })
    });
    let topic = message!(offset_commit_request::OffsetCommitRequestTopic {
        name: "wide".into(),
        partitions: offsets.collect()
    });
    let commit = message!(OffsetCommitRequest {
        group_id: "classic".into(),
        topics: vec![topic]
    });
    assert_eq!(
        call(client, 8, &commit).topics[0].partitions[0].error_code,
        OK
    );

    let protocol = message!(join_group_request::JoinGroupRequestProtocol {
        name: "custom".into(),
        metadata: vec![0; 6_000_000].into()
    });
    let join = message!(JoinGroupRequest {
        group_id: "classic".into(),
        session_timeout_ms: SESSION_MS.parse().unwrap(),
        rebalance_timeout_ms: SESSION_MS.parse().unwrap(),
        protocol_type: "custom".into(),
        protocols: vec![protocol]
    });
    let joined = call(client, 3, &join);
    let sync = message!(SyncGroupRequest {
        group_id: join.group_id,
        generation_id: joined.generation_id,
        member_id: joined.member_id
    });
    assert_eq!(call(client, 3, &sync).error_code, OK);
    "classic"
}

/// A batch whose values are so many zeros.
fn zstd_batch(sizes: &[usize]) -> bytes::Bytes {
    let records = sizes.iter().map(|size| RecordToWrite {
        timestamp: -1,
        value: Some(vec![0; *size].into()),
        ..RecordToWrite::default()
    });
    let plain = batch::encode_batch(BatchOptions::default(), &Vec::from_iter(records));
    let (mut header, codec) = (
        BatchHeader::decode(&plain).unwrap(),
        batch::Compression::Zstd,
    );
    header.attributes |= codec.id();
    let packed = compress(codec, 1, &mut &plain[batch::HEADER_LEN..], usize::MAX).unwrap();
    batch::header_and_body(&mut header, &packed)
}

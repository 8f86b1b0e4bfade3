//! Group state on a node with little memory: the client that fills it gets an error, others
//! continue, and stored state never stops the node.

use trialog_core::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_core::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_core::wire::{
    ConsumerGroupHeartbeatRequest, ErrorCode, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest,
};
use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::Client;
use trialog_tests::cluster::until;
use trialog_tests::transactional::{Transactional, call};

const OK: ErrorCode = ErrorCode::NONE;
const REJECTED: ErrorCode = ErrorCode::POLICY_VIOLATION;
const LOADING: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
const PARTITIONS: i32 = 200;

/// A node with the topic `t`, and one coordinator for all groups.
struct Node {
    broker: Broker,
    setup: Setup,
    _home: tempfile::TempDir,
}

impl Node {
    fn start(memory_mib: u64) -> Node {
        let home = tempfile::tempdir().unwrap();
        let setup = Setup::new(Kind::Trialog, home.path(), &home.path().join("data"))
            .with("offsets.topic.num.partitions", "1");
        setup.format();
        let broker = start_with(&setup, memory_mib);
        broker.client().create_topic("t", PARTITIONS, &[]).unwrap();
        Transactional::connect(&broker.bootstrap(), "unused", "t")
            .stable_offset()
            .unwrap();
        Node {
            broker,
            setup,
            _home: home,
        }
    }

    fn restart(&mut self, memory_mib: u64) {
        self.broker.kill();
        self.broker = start_with(&self.setup, memory_mib);
    }

    /// Checks that a new group with this name can commit, and get members of both protocols.
    fn assert_serves(&self, group: &str) {
        let client = &mut self.broker.client();
        until("a plain commit succeeds", || commit(client, group, 0) == OK);
        let joined = call(client, 3, &join(group, 100));
        assert_eq!(joined.error_code, OK);
        let sync = SyncGroupRequest {
            group_id: group.to_owned().into(),
            generation_id: joined.generation_id,
            member_id: joined.member_id,
            ..Default::default()
        };
        assert_eq!(call(client, 3, &sync).error_code, OK);
        assert_eq!(subscribe(client, &format!("{group}-consumer"), 0, 10), OK);
    }
}

#[test]
fn large_commits_are_rejected_and_other_clients_continue() {
    let mut node = Node::start(512);
    for round in ["first", "restarted"] {
        node.assert_serves(&format!("{round}-before"));
        let client = &mut node.broker.client();
        let mut errors = (0..60).map(|index| commit(client, &format!("{round}-{index}"), 4_000));
        assert_eq!(errors.find(|error| *error != OK), Some(REJECTED));
        assert_eq!(commit(client, "first-0", 4_000), OK, "it replaces offsets");
        node.assert_serves(round);
        assert!(node.broker.peak_resident_bytes() < 256 << 20);
        node.restart(512);
    }
}

#[test]
fn metadata_that_is_never_stored_counts_until_its_member_leaves() {
    let node = Node::start(512);
    let client = &mut node.broker.client();
    let responses =
        Vec::from_iter((0..60).map(|index| call(client, 3, &join(&index.to_string(), 900_000))));
    assert_eq!(
        [0, 59].map(|index| responses[index].error_code),
        [OK, REJECTED]
    );
    node.assert_serves("other");

    let grown = JoinGroupRequest {
        member_id: call(client, 3, &join("grows", 0)).member_id,
        ..join("grows", 900_000)
    };
    assert_eq!(call(client, 3, &grown).error_code, REJECTED);
    for (index, joined) in responses.into_iter().take(2).enumerate() {
        let leave = LeaveGroupRequest {
            group_id: index.to_string().into(),
            member_id: joined.member_id,
            ..Default::default()
        };
        assert_eq!(call(client, 2, &leave).error_code, OK);
    }
    assert_eq!(call(client, 3, &grown).error_code, OK);
}

#[test]
fn plain_offsets_of_existing_groups_are_limited() {
    let node = Node::start(64);
    let client = &mut node.broker.client();
    let groups = Vec::from_iter((0..300).map(|index| index.to_string()));
    for group in &groups {
        assert_eq!(commit_some(client, group, 1, 0), OK);
    }
    let rejected = groups
        .iter()
        .position(|group| commit(client, group, 0) == REJECTED);
    assert!(rejected > Some(150), "{rejected:?}");
    assert_eq!(commit(client, "0", 0), OK);
    assert_eq!(commit_some(client, "small", 10, 0), OK);
}

#[test]
fn members_with_equal_subscriptions_count_them_once() {
    let node = Node::start(128);
    let client = &mut node.broker.client();
    for member in 0..100 {
        assert_eq!(subscribe(client, "wide", member, 1_000), OK);
    }
}

#[test]
fn state_that_cannot_fit_names_the_memory_with_which_it_loads() {
    let mut node = Node::start(2_048);
    let client = &mut node.broker.client();
    for index in 0..80 {
        assert_eq!(commit(client, &index.to_string(), 4_000), OK);
    }
    node.restart(64);
    let mut needed_mib = None;
    until("the log names the memory", || {
        let log = std::fs::read_to_string(node.broker.log_path()).unwrap();
        let text = log.split("the node needs ").nth(1);
        needed_mib = text.and_then(|text| text.split_once(" MiB")?.0.parse().ok());
        needed_mib.is_some()
    });
    let client = &mut node.broker.client();
    assert_eq!(commit(client, "other", 0), LOADING);
    client.touch("t", 1).unwrap();

    // That is far above the limit for new state.
    node.restart(needed_mib.unwrap());
    node.assert_serves("other");
    assert_eq!(commit(&mut node.broker.client(), "large", 4_000), REJECTED);
}

fn start_with(setup: &Setup, memory_mib: u64) -> Broker {
    let bytes = (memory_mib << 20).to_string();
    setup.clone().with("trialog.memory.bytes", &bytes).start()
}

fn commit(client: &mut Client, group: &str, metadata_bytes: usize) -> ErrorCode {
    commit_some(client, group, PARTITIONS, metadata_bytes)
}

fn commit_some(
    client: &mut Client,
    group: &str,
    partitions: i32,
    metadata_bytes: usize,
) -> ErrorCode {
    let offset = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_metadata: Some("m".repeat(metadata_bytes).into()),
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.to_owned().into(),
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..partitions).map(offset).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    call(client, 8, &request).topics[0].partitions[0].error_code
}

/// A join whose second protocol, which is not selected, has so much metadata.
fn join(group: &str, metadata_bytes: usize) -> JoinGroupRequest {
    let protocol = |name: &'static str, bytes| JoinGroupRequestProtocol {
        name: name.into(),
        metadata: vec![0; bytes].into(),
        ..Default::default()
    };
    JoinGroupRequest {
        group_id: group.to_owned().into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "custom".into(),
        protocols: vec![protocol("first", 10), protocol("second", metadata_bytes)],
        ..Default::default()
    }
}

fn subscribe(client: &mut Client, group: &str, member: u32, topics: u32) -> ErrorCode {
    let request = ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: member.to_string().into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some((0..topics).map(|name| name.to_string().into()).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    call(client, 1, &request).error_code
}

//! Group state on a node with little memory: the client that fills it gets an error, others
//! continue, and stored state never stops the node.

use trialog_tests::broker::{Broker, Kind, Setup};
use trialog_tests::client::Client;
use trialog_tests::transactional::{Transactional, call};
use trialog_tests::wait::{until, until_some};
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::{
    ConsumerGroupHeartbeatRequest, ErrorCode, JoinGroupRequest, LeaveGroupRequest,
    OffsetCommitRequest, SyncGroupRequest,
};

const OK: ErrorCode = ErrorCode::NONE;
const REJECTED: ErrorCode = ErrorCode::POLICY_VIOLATION;
const LOADING: ErrorCode = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
const PARTITIONS: i32 = 200;

/// A node with the topic `t`, and one coordinator for all groups.
fn start(memory_mib: u64) -> Broker {
    let setup = Setup::temporary(Kind::Trialog)
        .with("offsets.topic.num.partitions", "1")
        .with("group.initial.rebalance.delay.ms", "0");
    let node = with_memory(setup, memory_mib).format_and_start();
    node.client().create_topic("t", PARTITIONS, &[]).unwrap();
    Transactional::connect(&node.bootstrap(), "unused", "t")
        .stable_offset()
        .unwrap();
    node
}

/// Checks that a new group with this name can commit, and get members of both protocols.
fn assert_serves(node: &Broker, group: &str) {
    let client = &mut node.client();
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

#[test]
fn large_commits_are_rejected_and_other_clients_continue() {
    let mut node = start(512);
    for round in ["first", "restarted"] {
        assert_serves(&node, &format!("{round}-before"));
        let client = &mut node.client();
        let mut errors = (0..60).map(|index| commit(client, &format!("{round}-{index}"), 4_000));
        assert_eq!(errors.find(|error| *error != OK), Some(REJECTED));
        assert_eq!(commit(client, "first-0", 4_000), OK, "it replaces offsets");
        assert_serves(&node, round);
        assert!(node.peak_resident_bytes() < 256 << 20);
        node.restart_with(|setup| with_memory(setup, 512));
    }
}

#[test]
fn metadata_that_is_never_stored_counts_until_its_member_leaves() {
    let node = start(512);
    let client = &mut node.client();
    let responses =
        Vec::from_iter((0..60).map(|index| call(client, 3, &join(&index.to_string(), 900_000))));
    assert_eq!(
        [0, 59].map(|index| responses[index].error_code),
        [OK, REJECTED]
    );
    assert_serves(&node, "other");

    let growing = (0..20).map(|index| {
        let group = format!("grows-{index}");
        JoinGroupRequest {
            member_id: call(&mut node.client(), 3, &join(&group, 0)).member_id,
            ..join(&group, 900_000)
        }
    });
    let growing = Vec::from_iter(growing);
    let grown = (growing.iter())
        .find(|grown| call(client, 3, *grown).error_code == REJECTED)
        .expect("a rejection");
    for (index, joined) in responses.into_iter().take(2).enumerate() {
        let leave = LeaveGroupRequest {
            group_id: index.to_string().into(),
            member_id: joined.member_id,
            ..Default::default()
        };
        assert_eq!(call(client, 2, &leave).error_code, OK);
    }
    assert_eq!(call(client, 3, grown).error_code, OK);
}

#[test]
fn plain_offsets_of_existing_groups_are_limited() {
    let node = start(64);
    let client = &mut node.client();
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
    let node = start(128);
    let client = &mut node.client();
    for member in 0..100 {
        assert_eq!(subscribe(client, "wide", member, 1_000), OK);
    }
}

#[test]
fn state_that_cannot_fit_names_the_memory_with_which_it_loads() {
    let mut node = start(2_048);
    let client = &mut node.client();
    for index in 0..80 {
        assert_eq!(commit(client, &index.to_string(), 4_000), OK);
    }
    node.restart_with(|setup| with_memory(setup, 64));
    let needed_mib = until_some("the log names the memory", || {
        let log = node.log();
        let text = log.split("the node needs ").nth(1)?;
        text.split_once(" MiB")?.0.parse().ok()
    });
    let client = &mut node.client();
    assert_eq!(commit(client, "other", 0), LOADING);
    client.touch("t", 1).unwrap();

    // That is far above the limit for new state.
    node.restart_with(|setup| with_memory(setup, needed_mib));
    assert_serves(&node, "other");
    let client = &mut node.client();
    commit(client, "large-0", 4_000);
    assert_eq!(commit(client, "large-1", 4_000), REJECTED);
}

fn with_memory(setup: Setup, memory_mib: u64) -> Setup {
    setup.with("trialog.memory.bytes", &(memory_mib << 20).to_string())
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

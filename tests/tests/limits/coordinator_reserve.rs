//! A client that fills the memory of a coordinator stops alone, and `status` names only that client.

use trialog_tests::broker::{Broker, Kind, Setup, full_or_smoke};
use trialog_tests::client::Client;
use trialog_tests::transactional::{Transactional, call};
use trialog_tests::wait::until;
use trialog_wire::wire::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use trialog_wire::wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::{
    AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest, ErrorCode, InitProducerIdRequest,
    JoinGroupRequest, LeaveGroupRequest, OffsetCommitRequest, ShareGroupHeartbeatRequest,
    SyncGroupRequest,
};

const LIMIT: &str = "trialog.max.coordinator.bytes";
const REJECTED: Outcome = Err(ErrorCode::POLICY_VIOLATION);
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const APPLICATIONS: [&str; 8] = [
    "orders",
    "billing",
    "shipping",
    "search-indexer",
    "fraud-detection",
    "audit",
    "recommendations",
    "warehouse",
];

type Outcome = Result<(), ErrorCode>;

#[test]
fn test_runs_with_new_groups_stop_alone() {
    let (memory_mib, runs, members) = full_or_smoke((512_u64, 5_200, 800), (64, 700, 100));
    let memory_bytes = (memory_mib << 20).to_string();
    let node = start(50, &[("trialog.memory.bytes", &memory_bytes)]);
    let client = &mut node.client();
    for group in APPLICATIONS {
        assert_eq!(run_consumer(client, group), Ok(()));
        let classic = format!("{group}-classic");
        assert_eq!(run_classic_consumer(client, &classic), Ok(()));
    }
    assert_eq!(run_consumer(client, "fleet"), Ok(()));

    let outcomes = (0..runs).map(|run| run_consumer(client, &format!("test-run-{run}")));
    assert_eq!(Vec::from_iter(outcomes).pop(), Some(REJECTED));

    // All members start beyond the limit, and then restart one by one.
    let member = |number: i32| format!("member-{number}");
    for number in 0..members {
        assert_eq!(heartbeat(client, "fleet", &member(number), JOIN), Ok(()));
    }
    for number in 0..2 * members {
        assert_eq!(heartbeat(client, "fleet", &member(number), LEAVE), Ok(()));
        let next = member(number + members);
        assert_eq!(heartbeat(client, "fleet", &next, JOIN), Ok(()));
    }
    for group in APPLICATIONS {
        assert_eq!(run_consumer(client, group), Ok(()));
        let classic = format!("{group}-classic");
        assert_eq!(run_classic_consumer(client, &classic), Ok(()));
        assert_eq!(run_consumer(client, &format!("{group}-new")), Ok(()));
    }
    assert_eq!(run_consumer(client, "test-run-9999"), REJECTED);

    // An application that is too large for the remainder has not filled the limit.
    let mut joins = (0..10 * members).map(|at| heartbeat(client, "fleet", &member(-1 - at), JOIN));
    assert_eq!(joins.find(Result::is_err), Some(REJECTED));
    assert_eq!(run_consumer(client, "orders"), Ok(()));
    assert_blames(&node, "`test-run-9999`");
}

#[test]
fn members_that_never_leave_stop_alone() {
    let node = start(50, &[(LIMIT, "400000")]);
    let client = &mut node.client();
    let first = call(client, 1, &heartbeat_request("leak", "first", JOIN));
    let mut joins = (0..1_000).map(|at| heartbeat(client, "leak", &at.to_string(), JOIN));
    assert_eq!(joins.find(Result::is_err), Some(REJECTED));
    // The delayed assignment enlarges all of them at once.
    until("the members are assigned", || {
        let request = ConsumerGroupHeartbeatRequest {
            group_id: "leak".into(),
            member_id: "first".into(),
            member_epoch: first.member_epoch,
            ..Default::default()
        };
        let response = call(client, 1, &request);
        assert_eq!(response.error_code, ErrorCode::NONE);
        response.assignment.is_some()
    });
    for group in APPLICATIONS {
        assert_eq!(run_consumer(client, group), Ok(()));
    }
    assert_eq!(run_classic_consumer(client, "classic"), Ok(()));
    assert_blames(&node, "`leak`");
}

#[test]
fn new_share_groups_stop_alone() {
    let node = start(20, &[("trialog.memory.bytes", "67108864")]);
    let client = &mut node.client();
    until("the first group is assigned", || {
        is_assigned(client, "test-run-0")
    });
    for run in 1..120 {
        is_assigned(client, &format!("test-run-{run}"));
    }
    node.await_log_line(&["limit_reached", LIMIT, "test-run-"]);
    until("another group is assigned", || {
        is_assigned(client, "orders")
    });
    assert_blames(&node, "`test-run-");
}

#[test]
fn wide_transactions_that_never_end_stop_alone() {
    const PARTITIONS: i32 = 200;
    let node = start(PARTITIONS, &[(LIMIT, "200000")]);
    let mut other = Transactional::connect(&node.bootstrap(), "payments", "t");
    assert_eq!(other.init(4, false), ErrorCode::NONE);
    let client = &mut node.client();
    let mut results = (0..100).map(|at| begin(client, &format!("sink-{at}"), PARTITIONS));
    assert_eq!(results.find(Result::is_err), Some(REJECTED));
    assert_eq!(begin(client, "orders", PARTITIONS), Ok(()));
    assert_eq!(other.produce(12, 0, 0, "a"), ErrorCode::NONE);
    assert_eq!(other.end(5, true), ErrorCode::NONE);
    assert_blames(&node, "`sink-");
}

/// A node with the topic `t`, whose group coordinator has loaded.
fn start(partitions: i32, properties: &[(&str, &str)]) -> Broker {
    let node = Setup::temporary(Kind::Trialog)
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
        .with("share.coordinator.state.topic.num.partitions", "1")
        .with("group.initial.rebalance.delay.ms", "0")
        .with("group.share.assignment.interval.ms", "0")
        // No session may expire on a slow machine.
        .with("group.consumer.max.session.timeout.ms", "600000")
        .with("group.consumer.session.timeout.ms", "600000")
        .with_all(properties)
        .format_and_start();
    node.client().create_topic("t", partitions, &[]).unwrap();
    Transactional::connect(&node.bootstrap(), "unused", "t")
        .stable_offset()
        .unwrap();
    node
}

/// Checks that `status` reports one rejection, whose id begins with `resource`.
fn assert_blames(node: &Broker, resource: &str) {
    let status = node.cli().status(&[]);
    let words = Vec::from_iter(status.stdout.split_whitespace()).join(" ");
    let expected = format!("has reached {LIMIT}. It rejected {resource}");
    assert!(status.code == 1 && words.contains(&expected), "{words}");
    assert_eq!(words.matches("It rejected").count(), 1, "{words}");
}

fn outcome(error: ErrorCode) -> Outcome {
    if error == ErrorCode::NONE {
        Ok(())
    } else {
        Err(error)
    }
}

/// A consumer that joins with the consumer protocol, commits, and leaves.
fn run_consumer(client: &mut Client, group: &str) -> Outcome {
    let joined = call(client, 1, &heartbeat_request(group, "member", JOIN));
    outcome(joined.error_code)?;
    let committed = commit(client, group, "member", joined.member_epoch);
    heartbeat(client, group, "member", LEAVE).and(committed)
}

fn run_classic_consumer(client: &mut Client, group: &str) -> Outcome {
    let join = JoinGroupRequest {
        group_id: group.to_owned().into(),
        session_timeout_ms: 600_000,
        rebalance_timeout_ms: 600_000,
        protocol_type: "custom".into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: vec![0; 300].into(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let joined = call(client, 3, &join);
    outcome(joined.error_code)?;
    let sync = SyncGroupRequest {
        group_id: join.group_id.clone(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    outcome(call(client, 3, &sync).error_code)?;
    commit(client, group, &joined.member_id, joined.generation_id)?;
    let leave = LeaveGroupRequest {
        group_id: join.group_id,
        member_id: joined.member_id,
        ..Default::default()
    };
    outcome(call(client, 2, &leave).error_code)
}

fn heartbeat(client: &mut Client, group: &str, member: &str, epoch: i32) -> Outcome {
    outcome(call(client, 1, &heartbeat_request(group, member, epoch)).error_code)
}

fn heartbeat_request(group: &str, member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: member.to_owned().into(),
        member_epoch: epoch,
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// Commits 50 partitions.
fn commit(client: &mut Client, group: &str, member: &str, epoch: i32) -> Outcome {
    let offset = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.to_owned().into(),
        member_id: member.to_owned().into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: (0..50).map(offset).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    outcome(call(client, 9, &request).topics[0].partitions[0].error_code)
}

/// Joins a share group. Its member gets partitions once the share coordinator has their state.
fn is_assigned(client: &mut Client, group: &str) -> bool {
    let request = ShareGroupHeartbeatRequest {
        group_id: group.to_owned().into(),
        member_id: "member".into(),
        subscribed_topic_names: Some(vec!["t".into()]),
        ..Default::default()
    };
    let response = call(client, 1, &request);
    assert_eq!(response.error_code, ErrorCode::NONE);
    (response.assignment).is_some_and(|assigned| !assigned.topic_partitions.is_empty())
}

/// Creates a transactional id, and opens a transaction with so many partitions.
fn begin(client: &mut Client, id: &str, partitions: i32) -> Outcome {
    let init = InitProducerIdRequest {
        transactional_id: Some(id.to_owned().into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let producer = call(client, 4, &init);
    outcome(producer.error_code)?;
    let add = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.to_owned().into(),
        v3_and_below_producer_id: producer.producer_id,
        v3_and_below_producer_epoch: producer.producer_epoch,
        v3_and_below_topics: vec![AddPartitionsToTxnTopic {
            name: "t".into(),
            partitions: (0..partitions).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let topics = call(client, 3, &add).results_by_topic_v3_and_below;
    outcome(topics[0].results_by_partition[0].partition_error_code)
}

//! Tests of share groups, with the test in the role of the share coordinators.

use std::time::Duration;

use trialog_wire::join_group_request::JoinGroupRequestProtocol;
use trialog_wire::{ConsumerGroupHeartbeatRequest, JoinGroupRequest, ShareGroupHeartbeatRequest};

use super::*;
use crate::offsets::tests::commit;
use crate::testing::Bench;

const SECOND: Duration = Duration::from_secs(1);

fn bench() -> Bench {
    let mut bench = Bench::new(&[], &[("jobs", 2)]);
    bench.image.features.insert("group.version".into(), 1);
    bench.image.features.insert("share.version".into(), 1);
    bench
}

/// Returns the number of assigned partitions.
fn heartbeat(bench: &mut Bench, member_epoch: i32) -> Result<usize, ErrorCode> {
    let request = ShareGroupHeartbeatRequest {
        group_id: "queue".into(),
        member_id: "m".into(),
        member_epoch,
        subscribed_topic_names: Some(vec!["jobs".into()]),
        ..Default::default()
    };
    let crate::Response::Share(Response::Heartbeat(response)) = bench.call(
        "client",
        1,
        crate::Request::Share(Request::Heartbeat(request)),
    ) else {
        panic!("a response of another type");
    };
    let topics = response.assignment.unwrap_or_default().topic_partitions;
    match response.error_code {
        ErrorCode::NONE => Ok(topics.iter().map(|topic| topic.partitions.len()).sum()),
        error => Err(error),
    }
}

/// Gives the calls so far this result, and returns their operations.
fn finish_calls(bench: &mut Bench, result: Result<(), ErrorCode>) -> Vec<StateChange> {
    let calls = std::mem::take(&mut bench.calls);
    for call in &calls {
        bench.step(|groups, ctx| {
            groups.on_share_state(ctx, &call.group, call.id, call.partition, result)
        });
    }
    bench.pass(SECOND);
    calls.iter().map(|call| call.change).collect()
}

fn assert_no_share_group(bench: &Bench) {
    let share = bench.replayed().share;
    assert_eq!((share.groups, share.partitions), Default::default());
}

fn lose_calls_and_restart(bench: &mut Bench) {
    bench.calls.clear();
    bench.restart();
    bench.pass(SECOND);
}

#[test]
fn partitions_are_assigned_once_a_repeated_initialization_succeeds() {
    let mut bench = bench();
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    lose_calls_and_restart(&mut bench);
    let initialize = |state_epoch| {
        [StateChange::Initialize {
            state_epoch,
            start: -1,
        }; 2]
    };
    assert_eq!(
        finish_calls(&mut bench, Err(ErrorCode::FENCED_STATE_EPOCH)),
        initialize(2)
    );
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    assert_eq!(finish_calls(&mut bench, Ok(())), initialize(4));
    assert_eq!(heartbeat(&mut bench, 0), Ok(2));
}

/// The start offsets of the calls so far, which succeed.
fn finish_initialization(bench: &mut Bench) -> Vec<i64> {
    let starts = finish_calls(bench, Ok(()))
        .into_iter()
        .map(|change| match change {
            StateChange::Initialize { start, .. } => start,
            StateChange::Delete => panic!("a deletion"),
        });
    starts.collect()
}

#[test]
fn only_an_added_partition_starts_at_its_first_record() {
    let mut bench = bench();
    let topic = bench.image.topics.id("jobs").expect("it exists");
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    // Neither a partial failure nor a new coordinator makes an original partition an added one.
    let call = bench.calls.remove(0);
    bench.step(|groups, ctx| {
        groups.on_share_state(ctx, &call.group, call.id, call.partition, Ok(()))
    });
    finish_calls(&mut bench, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    bench.add_partitions(topic, 2..3);
    lose_calls_and_restart(&mut bench);
    assert_eq!(finish_initialization(&mut bench), [-1, -1]);
    assert_eq!(finish_initialization(&mut bench), [0]);

    bench.add_partitions(topic, 3..5);
    lose_calls_and_restart(&mut bench);
    assert_eq!(finish_initialization(&mut bench), [0, 0]);
    assert_eq!(heartbeat(&mut bench, 0), Ok(5));
}

#[test]
fn a_deleted_topic_is_revoked_before_the_next_assignment() {
    let mut bench = bench();
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    finish_calls(&mut bench, Ok(()));
    assert_eq!(heartbeat(&mut bench, 2), Ok(2));
    bench.remove_topic("jobs");
    bench.step(|groups, ctx| groups.on_topics(ctx, &[], &["jobs".into()]));
    assert_eq!(heartbeat(&mut bench, 3), Ok(0));
    let group = &bench.groups.share.groups[&Str::from("queue")];
    assert_eq!((group.assignment_epoch(), group.epoch), (3, 4));
}

#[test]
fn a_new_coordinator_finishes_a_deletion() {
    let mut bench = bench();
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    finish_calls(&mut bench, Ok(()));
    bench.pass(60 * SECOND);
    assert_eq!(heartbeat(&mut bench, 2), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    let delete = || crate::Request::DeleteGroup("queue".into());
    assert_eq!(
        bench.send("admin", 2, delete()).1,
        [],
        "it waits for the share coordinators"
    );
    lose_calls_and_restart(&mut bench);
    assert_eq!(finish_calls(&mut bench, Ok(())), [StateChange::Delete; 2]);
    assert_eq!(
        bench.call("admin", 2, delete()),
        delete().error_response(ErrorCode::NONE)
    );
    assert_no_share_group(&bench);
}

#[test]
fn no_other_client_can_delete_or_take_over_a_share_group() {
    let mut bench = bench();
    // First with a member, then empty.
    for member_epoch in [0, -1] {
        assert_eq!(heartbeat(&mut bench, member_epoch), Ok(0));
        let before = (bench.log.len(), bench.groups.clone());
        let flaws: [fn(&mut JoinGroupRequest); 4] = [
            |_| {},
            |join| join.member_id = "unknown".into(),
            |join| join.session_timeout_ms = 1,
            |join| join.protocols.clear(),
        ];
        for flaw in flaws {
            let mut join = JoinGroupRequest {
                group_id: "queue".into(),
                session_timeout_ms: 10_000,
                protocol_type: "consumer".into(),
                protocols: vec![JoinGroupRequestProtocol::default()],
                ..Default::default()
            };
            flaw(&mut join);
            let join = crate::Request::JoinGroup(join);
            assert_eq!(
                bench.call("client", 9, join.clone()),
                join.error_response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
            );
        }
        let join = crate::Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
            group_id: "queue".into(),
            member_id: "c".into(),
            rebalance_timeout_ms: 1_000,
            subscribed_topic_names: Some(vec!["jobs".into()]),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        });
        assert_eq!(
            bench.call("client", 1, join.clone()),
            join.error_response(ErrorCode::GROUP_ID_NOT_FOUND)
        );
        assert_eq!((bench.log.len(), bench.groups.clone()), before);
    }
}

#[test]
fn a_share_consumer_cannot_take_the_id_of_another_group() {
    let mut bench = bench();
    commit(&mut bench, "queue", &[("jobs", 0, 5)]);
    assert_eq!(heartbeat(&mut bench, 0), Err(ErrorCode::GROUP_ID_NOT_FOUND));
}

#[test]
fn a_consumer_replaces_a_share_group_while_the_feature_is_off() {
    let mut bench = bench();
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    bench.image.features.insert("share.version".into(), 0);
    let join = crate::Request::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest {
        group_id: "queue".into(),
        member_id: "c".into(),
        rebalance_timeout_ms: 1_000,
        subscribed_topic_names: Some(vec!["jobs".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    });
    let response = bench.call("client", 1, join);
    assert!(
        matches!(response, crate::Response::ConsumerGroupHeartbeat(joined) if joined.member_epoch > 0)
    );
    finish_calls(&mut bench, Ok(()));
    bench.pass(60 * SECOND);
    assert_no_share_group(&bench);
}

#[test]
fn a_recreated_group_has_a_higher_state_epoch_even_after_a_failover() {
    let mut bench = bench();
    for state_epoch in [2, 4, 6] {
        assert_eq!(heartbeat(&mut bench, 0), Ok(0));
        assert_eq!(
            finish_calls(&mut bench, Ok(())),
            [StateChange::Initialize {
                state_epoch,
                start: -1
            }; 2]
        );
        assert_eq!(heartbeat(&mut bench, -1), Ok(0));
        bench.send("admin", 2, crate::Request::DeleteGroup("queue".into()));
        finish_calls(&mut bench, Ok(()));
        assert_no_share_group(&bench);
        bench.restart();
    }
}

#[test]
fn the_first_member_of_an_emptied_group_is_assigned_at_once() {
    let mut bench = bench();
    assert_eq!(heartbeat(&mut bench, 0), Ok(0));
    finish_calls(&mut bench, Ok(()));
    assert_eq!(heartbeat(&mut bench, 0), Ok(2));
    assert_eq!(heartbeat(&mut bench, -1), Ok(0));
    assert_eq!(heartbeat(&mut bench, 0), Ok(2));
}

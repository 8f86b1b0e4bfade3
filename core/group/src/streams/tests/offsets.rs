//! Commits, expiry, and changes of the group's type.

use trialog_wire::JoinGroupRequest;
use trialog_wire::ids::ProducerId;

use super::*;
use crate::offsets::tests::{Member, all, commit, join, leave};
use crate::testing::Transactional;

/// The result of a commit, which must be the same in a transaction.
fn commit_as(
    app: &mut Application,
    id: Name,
    generation: i32,
    topic: Name,
    partition: i32,
) -> ErrorCode {
    let commit = Member {
        id: id.into(),
        generation,
    }
    .commits(GROUP, &[(topic, partition, 5)]);
    let plain = app
        .bench
        .call("client", 9, Request::OffsetCommit(commit.clone()));
    let producer = ProducerId(1);
    let transactional = app.bench.call(
        "client",
        5,
        Request::TxnOffsetCommit {
            commit,
            producer: (producer, 0),
        },
    );
    app.bench.transact(Transactional::End {
        producer,
        commit: true,
    });
    assert_eq!(plain, transactional);
    let Response::OffsetCommit(response) = plain else {
        panic!("{plain:?}")
    };
    response.topics[0].partitions[0].error_code
}

#[test]
fn an_earlier_epoch_commits_the_tasks_that_the_member_has_had_since() {
    let mut app = Application::new(&[], &TOPICS);
    app.beat("a");
    let first = app.members["a"].epoch;
    let results = |app: &mut Application| {
        [("lines", 0), ("words", 0), ("words", 1), ("counts", 0)]
            .map(|(topic, partition)| commit_as(app, "a", first, topic, partition))
    };
    let (accepted, stale) = (ErrorCode::NONE, ErrorCode::STALE_MEMBER_EPOCH);
    app.beat_with("a", |request| {
        request.rack_id = Some("raises the epoch".into())
    });
    app.beat("b");
    assert_eq!(app.beat("a"), "0_0 1_0");
    app.bench.restart();
    assert_eq!(
        results(&mut app),
        [accepted, accepted, accepted, stale],
        "while it revokes"
    );
    app.settle(["a", "b"]);
    assert_eq!(results(&mut app), [accepted, accepted, stale, stale]);
    app.leave("b");
    app.settle(["a"]);
    assert_eq!(
        results(&mut app),
        [accepted, accepted, stale, stale],
        "after the task has returned"
    );
}

#[test]
fn offsets_of_inputs_expire_only_without_members() {
    let mut app = Application::new(
        &[
            ("offsets.retention.minutes", "1"),
            ("offsets.retention.check.interval.ms", "1000"),
        ],
        &TOPICS,
    );
    commit(&mut app.bench, GROUP, &[("lines", 0, 1), ("words", 0, 2)]);
    let inputs = all(&mut app.bench, GROUP);
    commit(&mut app.bench, GROUP, &[("counts", 0, 3)]);
    for _ in 0..3 {
        app.beat("a");
        app.pass(30);
    }
    assert_eq!(all(&mut app.bench, GROUP), inputs);
    app.pass(30);
    assert!(app.bench.replayed().groups.is_empty());
}

#[test]
fn an_empty_group_changes_its_type_and_keeps_its_offsets() {
    let mut app = Application::new(&[], &TOPICS);
    let classic =
        |bench: &mut Bench| join(bench, GROUP, "consumer", "lines", Duration::from_secs(10));
    commit(&mut app.bench, GROUP, &[("lines", 0, 7)]);
    let offsets = all(&mut app.bench, GROUP);
    let member = classic(&mut app.bench);
    assert_eq!(app.error("a", |_| {}), ErrorCode::GROUP_ID_NOT_FOUND);
    leave(&mut app.bench, GROUP, &member);
    app.beat("a");
    app.leave("a");
    let without_protocols = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        ..Default::default()
    };
    app.bench
        .call("client", 3, Request::JoinGroup(without_protocols));
    assert_eq!(app.state(), "Empty");
    classic(&mut app.bench);
    assert_eq!(all(&mut app.bench, GROUP), offsets);
    let tombstones = app.bench.log.iter().filter(|record| record.value.is_none());
    assert_eq!(
        Vec::from_iter(tombstones.map(|record| record.key[1])),
        [2, 22, 21, 19, 20, 17, 23]
    );
}

#[test]
fn a_compacted_log_gives_the_same_group() {
    let mut app = Application::new(&[STANDBY], &TOPICS);
    app.settle(["a", "b", "c"]);
    app.leave("a");
    app.settle(["b", "c", "d"]);
    let (log, expected) = (
        app.bench.log.clone(),
        crate::testing::listed(&app.bench.groups),
    );
    for cleaned in 0..=log.len() {
        let is_live = |at: &usize| !(at + 1..cleaned).any(|later| log[later].key == log[*at].key);
        app.bench.log = (0..log.len())
            .filter(is_live)
            .map(|at| log[at].clone())
            .collect();
        app.bench.restart();
        trialog_machine::Machine::check(&app.bench.groups);
        assert_eq!(crate::testing::listed(&app.bench.groups), expected);
    }
}

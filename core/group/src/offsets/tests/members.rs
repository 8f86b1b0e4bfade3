//! Commits, fetches, deletion and expiry in groups that have members.

use std::time::Duration;

use trialog_wire::OffsetCommitRequest;

use super::commits::delete;
use super::expiry::HOUR;
use super::{
    LONG_SESSIONS, VERSION, all, beat, bench, commit, commit_of, commit_results, fetch, fetch_of,
    join, leave, try_join,
};
use crate::testing::Bench;

const SESSION: Duration = Duration::from_secs(10);
/// Longer than any test.
const WEEKS: Duration = Duration::from_secs(2_000_000);

/// The error code for a commit of one partition.
fn commit_error(bench: &mut Bench, version: i16, request: OffsetCommitRequest) -> String {
    let results = commit_results(bench, version, request);
    assert_eq!(results.len(), 1);
    let (_, error) = results[0].split_once(' ').expect("an error");
    error.to_owned()
}

#[test]
fn members_of_a_classic_group_commit_with_their_generation() {
    let mut bench = bench(&[]);
    let member = join(&mut bench, "g", "consumer", "orders", SESSION);
    bench.restart();
    let request = member.commits("g", &[("orders", 0, 5)]);
    assert_eq!(commit_error(&mut bench, VERSION, request.clone()), "NONE");

    let late = OffsetCommitRequest {
        generation_id_or_member_epoch: member.generation - 1,
        ..request.clone()
    };
    assert_eq!(
        commit_error(&mut bench, VERSION, late),
        "ILLEGAL_GENERATION"
    );
    let stranger = OffsetCommitRequest {
        member_id: "stranger".into(),
        ..request
    };
    assert_eq!(
        commit_error(&mut bench, VERSION, stranger),
        "UNKNOWN_MEMBER_ID"
    );
    let non_member = commit_of("g", &[("orders", 0, 9)]);
    assert_eq!(commit_error(&mut bench, 2, non_member), "UNKNOWN_MEMBER_ID");
    assert_eq!(all(&mut bench, "g"), ["orders-0 at 5"]);
}

#[test]
fn a_commit_restarts_the_session_of_a_classic_member() {
    let mut bench = bench(&[]);
    let member = join(&mut bench, "g", "consumer", "orders", SESSION);
    let request = member.commits("g", &[("orders", 0, 5)]);
    for _ in 0..3 {
        bench.pass(SESSION * 8 / 10);
        assert_eq!(commit_error(&mut bench, VERSION, request.clone()), "NONE");
    }
    bench.pass(SESSION);
    assert_eq!(
        commit_error(&mut bench, VERSION, request),
        "UNKNOWN_MEMBER_ID"
    );
}

#[test]
fn members_of_a_consumer_group_commit_and_fetch_with_their_epoch() {
    let mut bench = bench(&[]);
    let first = beat(&mut bench, "g", "first", 0, "orders");
    let request = first.commits("g", &[("orders", 0, 5)]);
    assert_eq!(commit_error(&mut bench, 9, request.clone()), "NONE");
    assert_eq!(
        commit_error(&mut bench, 8, request.clone()),
        "UNSUPPORTED_VERSION"
    );
    let early = OffsetCommitRequest {
        generation_id_or_member_epoch: first.generation + 1,
        ..request.clone()
    };
    assert_eq!(commit_error(&mut bench, 9, early), "STALE_MEMBER_EPOCH");

    // A second member bumps the epoch. The first one can still commit with its old epoch, for partitions that it has kept (KIP-1251).
    beat(&mut bench, "g", "second", 0, "bills");
    bench.pass(SESSION);
    let newer = beat(&mut bench, "g", "first", first.generation, "orders");
    assert!(newer.generation > first.generation);
    bench.restart();
    assert_eq!(commit_error(&mut bench, 9, request), "NONE");
    let other = first.commits("g", &[("orders", 0, 6), ("bills", 0, 5)]);
    let results = commit_results(&mut bench, 9, other);
    assert_eq!(
        results,
        ["orders-0 STALE_MEMBER_EPOCH", "bills-0 STALE_MEMBER_EPOCH"]
    );

    let mut group = fetch_of("g", None);
    assert_eq!(fetch(&mut bench, 9, group.clone(), true), ["orders-0 at 5"]);
    group.member_id = Some("first".into());
    group.member_epoch = newer.generation;
    assert_eq!(fetch(&mut bench, 9, group.clone(), true), ["orders-0 at 5"]);
    group.member_epoch = first.generation;
    assert_eq!(
        fetch(&mut bench, 9, group.clone(), true),
        ["STALE_MEMBER_EPOCH"]
    );
    group.member_id = Some("third".into());
    assert_eq!(fetch(&mut bench, 9, group, true), ["UNKNOWN_MEMBER_ID"]);
}

#[test]
fn offsets_of_topics_that_members_read_cannot_be_deleted() {
    let mut bench = bench(&[]);
    let offsets = [("orders", 0, 5), ("bills", 0, 1)];
    let partitions = [("orders", 0), ("bills", 0)];
    commit(&mut bench, "classic", &offsets);
    join(&mut bench, "classic", "consumer", "orders", SESSION);
    commit(&mut bench, "consumer", &offsets);
    beat(&mut bench, "consumer", "member", 0, "orders");
    for group in ["classic", "consumer"] {
        assert_eq!(
            delete(&mut bench, group, &partitions),
            ["orders-0 GROUP_SUBSCRIBED_TO_TOPIC", "bills-0 NONE"]
        );
        assert_eq!(all(&mut bench, group), ["orders-0 at 5"]);
    }
    // The coordinator cannot decode the subscriptions of other protocol types.
    join(&mut bench, "workers", "connect", "orders", SESSION);
    assert_eq!(
        delete(&mut bench, "workers", &partitions),
        ["NON_EMPTY_GROUP"]
    );
}

#[test]
fn offsets_stay_while_members_read_the_topic_and_a_day_after_the_last_has_left() {
    let mut bench = bench(&[&LONG_SESSIONS[..], &[("offsets.retention.minutes", "1440")]].concat());
    bench.restart();
    let member = join(&mut bench, "g", "consumer", "orders", WEEKS);
    let request = member.commits("g", &[("orders", 0, 5), ("bills", 0, 1)]);
    assert_eq!(
        commit_results(&mut bench, VERSION, request),
        ["orders-0 NONE", "bills-0 NONE"]
    );
    bench.pass(48 * HOUR);
    assert_eq!(all(&mut bench, "g"), ["orders-0 at 5"]);

    leave(&mut bench, "g", &member);
    bench.pass(23 * HOUR);
    bench.restart();
    assert_eq!(all(&mut bench, "g"), ["orders-0 at 5"]);
    bench.pass(2 * HOUR);
    assert!(bench.groups.groups.is_empty());
    assert!(all(&mut bench, "g").is_empty());
}

/// KAFKA-13636.
#[test]
fn nothing_expires_while_members_are_rebalanced() {
    let mut bench = bench(&[&LONG_SESSIONS[..], &[("offsets.retention.minutes", "1")]].concat());
    bench.restart();
    let member = join(&mut bench, "g", "consumer", "orders", WEEKS);
    let request = member.commits("g", &[("orders", 0, 5), ("bills", 0, 1)]);
    assert_eq!(
        commit_results(&mut bench, VERSION, request),
        ["orders-0 NONE", "bills-0 NONE"]
    );
    // The first member sends no heartbeat, so it never learns that it must rejoin.
    let second = try_join(&mut bench, "g", "consumer", "bills", WEEKS);
    assert_eq!(second, None);
    bench.pass(HOUR);
    assert_eq!(all(&mut bench, "g"), ["bills-0 at 1", "orders-0 at 5"]);
}

#[test]
fn offsets_of_a_consumer_group_expire_in_unsubscribed_topics() {
    let mut bench = bench(&[&LONG_SESSIONS[..], &[("offsets.retention.minutes", "1440")]].concat());
    bench.restart();
    commit(&mut bench, "g", &[("orders", 0, 5), ("bills", 0, 1)]);
    let member = beat(&mut bench, "g", "member", 0, "orders");
    bench.pass(25 * HOUR);
    assert_eq!(all(&mut bench, "g"), ["orders-0 at 5"]);
    // In a consumer group, retention runs from the commit, not from when the group became empty.
    assert!(member.generation > 0);
    beat(&mut bench, "g", "member", -1, "orders");
    bench.pass(HOUR);
    assert!(bench.groups.groups.is_empty());
    bench.restart();
    assert!(bench.groups.groups.is_empty());
}

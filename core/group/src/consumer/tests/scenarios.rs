//! Scenarios that each test one rule of the protocol.

use super::*;

#[test]
fn one_member_gets_everything_at_once() {
    let mut fleet = Fleet::new(&[], &[("t", 3), ("u", 1)]);
    let response = fleet.join("a", &["t", "u"]);
    assert_eq!(response.error_code, ErrorCode::NONE);
    assert_eq!(response.member_epoch, 2);
    assert_eq!(response.heartbeat_interval_ms, 5000);
    assert_eq!(fleet.owned("a"), "t:0,1,2 u:0");
    assert_eq!(fleet.state(), "Stable");
}

#[test]
fn a_heartbeat_that_changes_nothing_writes_nothing() {
    let mut fleet = Fleet::new(&[], &[("t", 3)]);
    fleet.join("a", &["t"]);
    fleet.beat("a");
    let written = fleet.bench.log.len();
    let response = fleet.beat("a");
    assert_eq!((response.member_epoch, response.assignment), (2, None));
    assert_eq!(fleet.bench.log.len(), written);
}

#[test]
fn two_members_share_and_a_third_takes_over_step_by_step() {
    let mut fleet = Fleet::new(&[], &[("t", 6)]);
    fleet.join("a", &["t"]);
    fleet.join("b", &["t"]);
    assert_eq!(
        fleet.owned("b"),
        "",
        "the assignment interval is one second"
    );
    fleet.settle();
    assert_eq!(
        (fleet.owned("a"), fleet.owned("b")),
        ("t:0,1,2".into(), "t:3,4,5".into())
    );

    fleet.pass(HEARTBEAT_INTERVAL);
    let response = fleet.join("c", &["t"]);
    assert_eq!((response.member_epoch, fleet.state()), (4, "Reconciling"));
    assert_eq!(fleet.owned("c"), "", "no member has revoked anything");
    fleet.beat("a");
    fleet.beat("c");
    assert_eq!(
        fleet.owned("c"),
        "",
        "a has not acknowledged the revocation"
    );
    fleet.beat("a");
    fleet.beat("c");
    assert_eq!(fleet.owned("c"), "t:2");
    fleet.settle();
    let all = ["a", "b", "c"].map(|id| fleet.owned(id));
    assert_eq!(all, ["t:0,1", "t:3,4", "t:2,5"]);

    fleet.leave("a", -1);
    fleet.settle();
    assert_eq!(fleet.partition_counts(), [3, 3]);
}

/// KAFKA-16147.
#[test]
fn a_rejoin_completes_a_pending_revocation() {
    let mut fleet = Fleet::new(&[], &[("t", 4)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.beat("a");
    assert_eq!(fleet.group().members["a"].current.revoking.len(), 2);
    // The process restarts with the same member id before it acknowledges the revocation.
    let response = fleet.join("a", &["t"]);
    assert_eq!(
        (response.member_epoch, fleet.owned("a")),
        (3, "t:0,1".into())
    );
    fleet.beat("b");
    assert_eq!(fleet.owned("b"), "t:2,3");
    assert_eq!(fleet.state(), "Stable");
}

#[test]
fn a_member_keeps_a_partition_that_is_reassigned_to_it_during_revocation() {
    let mut fleet = Fleet::new(&[], &[("t", 4)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.consumers.get_mut("a").unwrap().is_busy = true;
    fleet.beat("a");
    fleet.leave("b", -1);
    fleet.round();
    fleet.consumers.get_mut("a").unwrap().is_busy = false;
    fleet.settle();
    assert_eq!(fleet.owned("a"), "t:0,1,2,3");
}

#[test]
fn pending_revocations_survive_a_coordinator_restart() {
    let mut fleet = Fleet::new(&[], &[("t", 4)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.consumers.get_mut("a").unwrap().is_busy = true;
    fleet.beat("a");
    fleet.bench.restart();
    fleet.beat("b");
    fleet.beat("a");
    assert_eq!(fleet.all_owned(), ["t:0,1,2,3", ""]);
    fleet.consumers.get_mut("a").unwrap().is_busy = false;
    fleet.beat("a");
    fleet.bench.restart();
    fleet.beat("b");
    assert_eq!(fleet.all_owned(), ["t:0,1", "t:2,3"]);
    assert_eq!(fleet.state(), "Stable");
}

#[test]
fn new_partitions_and_deleted_topics_lead_to_another_assignment() {
    let mut fleet = Fleet::new(&[], &[("t", 2), ("u", 2)]);
    fleet.join("a", &["t", "u", "later"]);
    fleet.change_topics(&[("t", 3), ("other", 1)]);
    fleet.settle();
    assert_eq!(
        (fleet.owned("a"), fleet.epoch()),
        ("t:0,1,2 u:0,1".into(), 3)
    );
    fleet.change_topics(&[("u", 0), ("later", 1)]);
    fleet.settle();
    assert_eq!(
        (fleet.owned("a"), fleet.epoch()),
        ("later:0 t:0,1,2".into(), 4)
    );
    fleet.change_topics(&[("other", 2)]);
    fleet.settle();
    assert_eq!(fleet.epoch(), 4, "no member subscribes to it");
}

#[test]
fn the_described_assignment_includes_partitions_pending_revocation() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.beat("a");
    let response = fleet
        .bench
        .call("admin", 1, Request::ConsumerGroupDescribe(GROUP));
    let Response::ConsumerGroupDescribe(group) = response else {
        panic!("{response:?}");
    };
    assert_eq!(
        (group.group_state.as_str(), group.assignor_name.as_str()),
        ("Reconciling", "uniform")
    );
    assert_eq!((group.group_epoch, group.assignment_epoch), (3, 3));
    let [a, b] = &group.members[..] else {
        panic!("{group:?}");
    };
    assert_eq!((a.member_epoch, b.member_epoch, a.member_type), (2, 3, 1));
    assert_eq!(
        (a.client_id.as_str(), a.client_host.as_str()),
        ("client", "/127.0.0.1")
    );
    assert_eq!(
        a.assignment.topic_partitions[0].partitions,
        [0, 1],
        "one is yet to be revoked"
    );
    assert_eq!(a.target_assignment.topic_partitions[0].partitions, [0]);
    assert_eq!(a.target_assignment.topic_partitions[0].topic_name, "t");
    assert!(b.assignment.topic_partitions.is_empty());

    let response = fleet
        .bench
        .call("admin", 1, Request::ConsumerGroupDescribe("other".into()));
    let Response::ConsumerGroupDescribe(group) = response else {
        panic!("{response:?}");
    };
    assert_eq!(group.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
}

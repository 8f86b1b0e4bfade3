//! Fencing of members that are silent, slow, or at the wrong epoch.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_member_is_fenced_when_its_session_is_over_and_not_before() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.settle();
    fleet.kill("a");
    fleet.pass(SESSION_TIMEOUT - SECOND);
    fleet.beat("b");
    assert_eq!(fleet.owned("b"), "t:1");
    fleet.pass(SECOND);
    fleet.beat("b");
    fleet.beat("b");
    assert_eq!(fleet.owned("b"), "t:0,1");

    let response = fleet.beat("a");
    assert_eq!(response.error_code, ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_member_that_does_not_revoke_is_fenced_after_its_rebalance_timeout() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.consumers.get_mut("a").unwrap().is_busy = true;
    fleet.beat("a");
    for _ in 0..11 {
        fleet.pass(HEARTBEAT_INTERVAL);
        assert_eq!(fleet.beat("a").error_code, ErrorCode::NONE);
        fleet.beat("b");
    }
    assert_eq!(fleet.owned("b"), "");
    fleet.pass(HEARTBEAT_INTERVAL);
    assert_eq!(fleet.beat("a").error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    fleet.beat("b");
    assert_eq!(fleet.owned("b"), "t:0,1");
}

#[test]
fn a_coordinator_restart_restarts_the_sessions() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    fleet.pass(SESSION_TIMEOUT - SECOND);
    fleet.bench.restart();
    assert_eq!(fleet.bench.next_in(), Some(SESSION_TIMEOUT));
    fleet.pass(SESSION_TIMEOUT - SECOND);
    assert_eq!(fleet.state(), "Stable");
    fleet.pass(SECOND);
    assert_eq!(fleet.state(), "Empty");
    assert_eq!(fleet.bench.next_in(), None);
}

#[test]
fn group_overrides_are_clamped_to_the_bounds_of_the_broker() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.set_group_property("consumer.session.timeout.ms", "50000");
    fleet.set_group_property("consumer.heartbeat.interval.ms", "99000");
    let response = fleet.join("a", &["t"]);
    assert_eq!(response.heartbeat_interval_ms, 15_000);
    assert_eq!(fleet.bench.next_in(), Some(Duration::from_secs(50)));
    fleet.set_group_property("consumer.session.timeout.ms", "1000");
    fleet.beat("a");
    assert_eq!(fleet.bench.next_in(), Some(SESSION_TIMEOUT));
}

#[test]
fn the_previous_epoch_is_accepted_after_a_lost_response() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.beat("a");
    fleet.beat_and_lose_response("a");
    assert_eq!(fleet.group().members["a"].current.epoch, 3);
    assert_eq!(fleet.consumers["a"].epoch, 2);
    let response = fleet.beat("a");
    assert_eq!(
        (response.error_code, response.member_epoch),
        (ErrorCode::NONE, 3)
    );
    assert_eq!(fleet.owned("a"), "t:0");
}

#[test]
fn a_member_at_another_epoch_is_fenced_and_comes_back() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    for epoch in [1, 3] {
        fleet.consumers.get_mut("a").unwrap().epoch = epoch;
        assert_eq!(fleet.beat("a").error_code, ErrorCode::FENCED_MEMBER_EPOCH);
        let response = fleet.beat("a");
        assert_eq!(
            (response.member_epoch, fleet.owned("a")),
            (2, "t:0,1".into())
        );
    }
}

#[test]
fn only_members_at_their_epoch_commit_and_fetch_offsets() {
    let mut fleet = Fleet::new(&[], &[("t", 2)]);
    fleet.join("a", &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.join("b", &["t"]);
    fleet.settle();
    let group = fleet.group();
    assert_eq!(group.members["a"].current.epoch, 3);
    let commit = |member, epoch, version| group.roster().check_commit(member, epoch, version);
    assert_eq!(commit("a", 3, 9), Ok(()));
    assert_eq!(commit("a", 2, 9), Err(ErrorCode::STALE_MEMBER_EPOCH));
    assert_eq!(commit("a", 3, 8), Err(ErrorCode::UNSUPPORTED_VERSION));
    assert_eq!(commit("c", 3, 9), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    assert_eq!(commit("", -1, 9), Err(ErrorCode::UNKNOWN_MEMBER_ID));

    // KIP-1251: a has had partition 0 since epoch 2, b partition 1 since epoch 3.
    let topic = *fleet.names.keys().next().unwrap();
    let commit_of = |member, epoch, partition| {
        group
            .roster()
            .check_unit_commit(member, epoch, &(topic, partition))
    };
    assert_eq!(commit_of("a", 2, 0), Ok(()));
    assert_eq!(commit_of("a", 2, 1), Err(ErrorCode::STALE_MEMBER_EPOCH));
    assert_eq!(commit_of("b", 2, 1), Err(ErrorCode::STALE_MEMBER_EPOCH));
    assert_eq!(commit_of("a", 4, 0), Err(ErrorCode::STALE_MEMBER_EPOCH));

    assert_eq!(group.roster().check_fetch(None, -1), Ok(()));
    assert_eq!(group.roster().check_fetch(Some("a"), 3), Ok(()));
    assert_eq!(
        group.roster().check_fetch(Some("a"), 2),
        Err(ErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(
        group.roster().check_fetch(Some("c"), 3),
        Err(ErrorCode::UNKNOWN_MEMBER_ID)
    );

    fleet.leave("a", -1);
    fleet.leave("b", -1);
    assert_eq!(fleet.group().roster().check_commit("", -1, 9), Ok(()));
}

//! Static members: they rejoin without a rebalance, and each instance id has one member. KIP-345.

use super::*;

/// A stable group of two static members; `a` is the leader.
fn two_static_members(scenario: &mut Scenario) -> (Client, Client) {
    let mut a = consumer("a").with_instance("one");
    let mut b = consumer("b").with_instance("two");
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    (a, b)
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    let mut scenario = Scenario::new(&[]);
    let (a, b) = two_static_members(&mut scenario);
    assert!(b.id.starts_with("two-"));

    let mut again = b.restarted();
    let waiter = scenario.join(&again);
    let response = scenario.expect_joined(&mut again, waiter);
    assert_eq!((response.generation_id, response.leader), (1, a.id.clone()));
    assert_ne!(again.id, b.id);
    assert!(!response.skip_assignment && response.members.is_empty());
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
    let waiter = scenario.sync(&again, &[]);
    let assignment = scenario.synced(waiter).expect("at once").assignment;
    assert_eq!(assignment, b.assignment, "it keeps what it had");

    // The old member id is fenced.
    assert_eq!(scenario.heartbeat(&b), ErrorCode::FENCED_INSTANCE_ID);
    let waiter = scenario.sync(&b, &[]);
    let rejected = scenario.synced(waiter).expect("at once");
    assert_eq!(rejected.error_code, ErrorCode::FENCED_INSTANCE_ID);
    let waiter = scenario.join(&b);
    let rejected = scenario.joined(waiter).expect("at once");
    assert_eq!(rejected.error_code, ErrorCode::FENCED_INSTANCE_ID);
}

/// KAFKA-10284.
#[test]
fn the_new_id_of_a_static_member_survives_the_coordinator() {
    let mut scenario = Scenario::new(&[]);
    let (a, b) = two_static_members(&mut scenario);
    let mut again = b.restarted();
    let waiter = scenario.join(&again);
    scenario.expect_joined(&mut again, waiter);

    scenario.restart();
    assert_eq!(scenario.heartbeat(&again), ErrorCode::NONE);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn a_static_leader_restarts_and_assigns_nothing() {
    let mut scenario = Scenario::new(&[]);
    let (a, _) = two_static_members(&mut scenario);

    // The response names it as the leader and sets `skip_assignment`. KIP-814.
    let mut again = a.restarted();
    let waiter = scenario.join(&again);
    let response = scenario.expect_joined(&mut again, waiter);
    assert_eq!(response.leader, again.id);
    assert!(response.skip_assignment);
    assert_eq!(response.members.len(), 2);

    // A version without `skip_assignment` gets the old leader id instead.
    let before = again.id.clone();
    let mut older = again.restarted().with_version(8);
    let waiter = scenario.join(&older);
    let response = scenario.expect_joined(&mut older, waiter);
    assert_eq!(response.leader, before);
    assert!(!response.skip_assignment && response.members.is_empty());
    assert_eq!(scenario.group().leader, Some(older.id.clone()));

    // As the leader, it can still trigger a rebalance.
    let waiter = scenario.join(&older);
    assert_eq!(scenario.joined(waiter), None);
    assert_eq!(scenario.group().state(), "PreparingRebalance");
}

#[test]
fn a_static_member_that_changes_the_protocol_starts_a_rebalance() {
    let mut scenario = Scenario::new(&[]);
    let both = ["range", "roundrobin"];
    let mut a = consumer("a").with_instance("one").with_protocols(&both);
    let mut b = consumer("b").with_instance("two").with_protocols(&both);
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    assert_eq!(scenario.group().protocol, Some("range".into()));

    let mut again = b.restarted().with_protocols(&["roundrobin"]);
    let waiter = scenario.join(&again);
    assert_eq!(scenario.joined(waiter), None);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::REBALANCE_IN_PROGRESS);
    let other = scenario.join(&a);
    let joined = [
        scenario.expect_joined(&mut a, other),
        scenario.expect_joined(&mut again, waiter),
    ];
    assert_eq!(joined[0].protocol_name, Some("roundrobin".into()));
    scenario.sync_all(&mut [&mut a, &mut again], &joined);
}

#[test]
fn a_duplicate_instance_fails_the_pending_requests_of_the_first() {
    let mut scenario = Scenario::new(&[]);
    let first = consumer("a").with_instance("one");
    let waits = scenario.join(&first);
    let second = scenario.join(&first);
    let fenced = scenario.joined(waits).expect("a response");
    assert_eq!(fenced.error_code, ErrorCode::FENCED_INSTANCE_ID);
    assert_eq!(scenario.joined(second), None);
    assert_eq!(scenario.group().members.len(), 1);

    scenario.pass(INITIAL_DELAY * 2);
    let mut a = first;
    scenario.expect_joined(&mut a, second);
    // The leader is assigning to the old id, so the new id would get nothing: the group rebalances again.
    let mut b = consumer("b");
    let waits = scenario.join_with_id(&mut b);
    let rejoined = scenario.join(&a);
    let joined = [
        scenario.expect_joined(&mut a, rejoined),
        scenario.expect_joined(&mut b, waits),
    ];
    assert_eq!(joined[0].leader, a.id);
    let waits = scenario.sync(&b, &[]);
    let again = a.restarted();
    scenario.join(&again);
    let response = scenario.synced(waits).expect("a response");
    assert_eq!(response.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(scenario.group().state(), "PreparingRebalance");
}

#[test]
fn an_absent_static_member_stays_until_its_session_expires() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, b) = two_static_members(&mut scenario);
    // The leader triggers a rebalance while `b` restarts. `b` stays a member although it does not join.
    let waiter = scenario.join(&a);
    scenario.pass(SESSION - Duration::from_millis(1));
    assert_eq!(scenario.joined(waiter), None);
    // Its session expires, which completes the join phase.
    scenario.pass(Duration::from_millis(1));
    let joined = scenario.expect_joined(&mut a, waiter);
    assert_eq!(joined.members.len(), 1);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn members_that_miss_the_rebalance_are_evicted_unless_they_are_static() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b").with_instance("two"));
    let mut c = consumer("c");
    scenario.join_and_sync(&mut [&mut a, &mut b, &mut c]);
    // `b` and `c` send heartbeats, but do not rejoin.
    let waiter = scenario.join(&a);
    for _ in 0..12 {
        scenario.pass(REBALANCE / 12);
        scenario.heartbeat(&b);
        scenario.heartbeat(&c);
    }
    let joined = scenario.expect_joined(&mut a, waiter);
    let ids: Vec<Str> = joined
        .members
        .iter()
        .map(|member| member.member_id.clone())
        .collect();
    assert_eq!(ids.len(), 2);
    assert!(ids.contains(&a.id) && ids.contains(&b.id));
    assert_eq!(scenario.heartbeat(&c), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::ILLEGAL_GENERATION);
}

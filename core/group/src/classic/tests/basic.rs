//! The basic lifecycle: members join, sync and leave.

use super::*;

#[test]
fn two_members_join_and_sync() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));

    let first = scenario.join(&a);
    let response = scenario.joined(first).expect("an id at once");
    assert_eq!(response.error_code, ErrorCode::MEMBER_ID_REQUIRED);
    assert!(response.member_id.starts_with("a-"));
    assert_eq!(response.member_id.len(), "a-".len() + 36);
    a.id = response.member_id;

    let (at, bt) = (scenario.join(&a), scenario.join_with_id(&mut b));
    assert_eq!((scenario.joined(at), scenario.joined(bt)), (None, None));
    // A member joined during the initial delay, so the delay is extended.
    scenario.pass(INITIAL_DELAY);
    assert_eq!(scenario.joined(at), None);
    scenario.pass(INITIAL_DELAY);
    let joined = [
        scenario.expect_joined(&mut a, at),
        scenario.expect_joined(&mut b, bt),
    ];
    for response in &joined {
        assert_eq!(response.generation_id, 1);
        assert_eq!(response.protocol_type, Some("consumer".into()));
        assert_eq!(response.protocol_name, Some("range".into()));
        let is_leader = response.leader == response.member_id;
        assert_eq!(response.members.len(), if is_leader { 2 } else { 0 });
    }
    assert_eq!(joined[0].leader, a.id, "the first to come leads");

    scenario.sync_all(&mut [&mut a, &mut b], &joined);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::NONE);
    assert!(
        scenario.group().is_subscribed_to("topic") && !scenario.group().is_subscribed_to("other")
    );
}

#[test]
fn a_member_dies_and_the_other_takes_over() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    scenario.join_and_sync(&mut [&mut a, &mut b]);

    // The leader's session expires.
    scenario.pass(SESSION / 2);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::NONE);
    scenario.pass(SESSION / 2);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::REBALANCE_IN_PROGRESS);

    let waiter = scenario.join(&b);
    let joined = scenario.expect_joined(&mut b, waiter);
    assert_eq!(
        (joined.generation_id, joined.leader.clone()),
        (2, b.id.clone())
    );
    assert_eq!(joined.members.len(), 1);
    scenario.sync_all(&mut [&mut b], &[joined]);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn the_generation_continues_after_the_last_member_leaves() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    let response = scenario.leave(&a, 2, Vec::new());
    assert_eq!(response.error_code, ErrorCode::NONE);
    assert_eq!(scenario.group().state(), "Empty");
    assert_eq!(scenario.group().generation(), 2);
    assert_eq!(scenario.group().protocol_type(), "consumer");
    assert_eq!(scenario.bench.next_in(), None, "no timer is left");

    let mut b = consumer("b");
    scenario.join_and_sync(&mut [&mut b]);
    assert_eq!(b.generation, 3);
}

//! Coordinator failover: the new coordinator has only the log.

use super::*;

#[test]
fn members_continue_in_the_same_generation() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    let before = scenario.group().describe(&GROUP.into());
    scenario.restart();
    assert_eq!(scenario.group().describe(&GROUP.into()), before);
    assert!(
        scenario.group().is_subscribed_to("topic") && !scenario.group().is_subscribed_to("other")
    );
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
    let waiter = scenario.sync(&b, &[]);
    let synced = scenario.synced(waiter).expect("at once");
    assert_eq!(synced.assignment, b.assignment);

    // Each member gets one full session timeout, and no more.
    scenario.restart();
    scenario.pass(SESSION - Duration::from_millis(1));
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
    scenario.pass(Duration::from_millis(1));
    assert_eq!(scenario.heartbeat(&a), ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn an_interrupted_rebalance_starts_over() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    scenario.join_and_sync(&mut [&mut a]);
    let waits = (scenario.join_with_id(&mut b), scenario.join(&a));
    let mut ahead = a.clone();
    assert_eq!(scenario.expect_joined(&mut ahead, waits.1).generation_id, 2);
    scenario.expect_joined(&mut b, waits.0);

    // Generation 2 had no assignment yet, so it was never written.
    scenario.restart();
    assert_eq!(scenario.group().generation(), 1);
    assert_eq!(scenario.heartbeat(&ahead), ErrorCode::ILLEGAL_GENERATION);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);

    // Both rejoin, `b` without an id.
    let mut b = b.restarted();
    let waits = (scenario.join_with_id(&mut b), scenario.join(&ahead));
    let joined = [
        scenario.expect_joined(&mut ahead, waits.1),
        scenario.expect_joined(&mut b, waits.0),
    ];
    assert_eq!(joined[0].generation_id, 2);
    scenario.sync_all(&mut [&mut ahead, &mut b], &joined);
}

#[test]
fn a_pending_member_is_unknown_to_the_next_coordinator() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    let waiter = scenario.join(&a);
    a.id = scenario.joined(waiter).expect("an id").member_id;
    scenario.restart();
    assert_eq!(scenario.group().state(), "Empty");
    let waiter = scenario.join(&a);
    let response = scenario.joined(waiter).expect("at once");
    assert_eq!(response.error_code, ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_group_that_has_grown_too_large_shrinks() {
    let mut scenario = Scenario::new(&[]);
    let mut clients = ["a", "b", "c"].map(consumer);
    let [a, b, c] = &mut clients;
    scenario.join_and_sync(&mut [a, b, c]);
    scenario.bench.config = Bench::new(&[("group.max.size", "2")], &[]).config;
    scenario.restart();
    assert_eq!(scenario.group().state(), "PreparingRebalance");

    // The last member to rejoin is rejected, and the others need not wait for it.
    let waits = [scenario.join(&clients[0]), scenario.join(&clients[1])];
    let last = scenario.join(&clients[2]);
    let rejected = scenario.joined(last).expect("at once");
    assert_eq!(rejected.error_code, ErrorCode::GROUP_MAX_SIZE_REACHED);
    for (client, waiter) in clients.iter_mut().zip(waits) {
        assert_eq!(scenario.expect_joined(client, waiter).generation_id, 2);
    }
}

/// Unloads the coordinator, as when another node becomes the partition's leader.
fn release(scenario: &mut Scenario) {
    let error = ErrorCode::NOT_COORDINATOR;
    let responses = scenario
        .bench
        .step(|groups, ctx| groups.release(ctx, error));
    scenario.deliver(responses);
    assert_eq!(scenario.bench.next_in(), None, "no timer is left");
}

#[test]
fn unloading_fails_pending_joins() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    let waits = (scenario.join_with_id(&mut a), scenario.join_with_id(&mut b));
    let unused = scenario.join(&consumer("c"));
    assert!(scenario.joined(unused).is_some());
    release(&mut scenario);
    for (client, waiter) in [(a, waits.0), (b, waits.1)] {
        let response = scenario.joined(waiter).expect("a response");
        let expected = JoinGroupResponse {
            error_code: ErrorCode::NOT_COORDINATOR,
            member_id: client.id,
            ..Default::default()
        };
        assert_eq!(response, expected);
    }
}

#[test]
fn unloading_fails_pending_syncs() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    let waits = (scenario.join_with_id(&mut a), scenario.join_with_id(&mut b));
    scenario.pass(INITIAL_DELAY * 2);
    scenario.expect_joined(&mut a, waits.0);
    scenario.expect_joined(&mut b, waits.1);
    let waiter = scenario.sync(&b, &[]);
    release(&mut scenario);
    let response = scenario.synced(waiter).expect("a response");
    assert_eq!(response.error_code, ErrorCode::NOT_COORDINATOR);
}

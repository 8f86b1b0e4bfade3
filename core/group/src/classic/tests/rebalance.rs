//! The join barrier: its timeouts, and the selection of the protocol.

use super::*;

#[test]
fn the_initial_delay_is_extended_while_members_join() {
    let mut scenario = Scenario::new(&[]);
    let mut clients: Vec<Client> = ["a", "b", "c", "d"].map(consumer).to_vec();
    let mut waiters = Vec::new();
    for client in &mut clients {
        waiters.push(scenario.join_with_id(client));
        scenario.pass(INITIAL_DELAY - Duration::from_secs(1));
    }
    // The last member joined 2 s ago, in the delay that ends at 9 s. The next delay ends at 12 s, and no member joins during it.
    assert_eq!(scenario.group().state(), "PreparingRebalance");
    scenario.pass(Duration::from_secs(3));
    assert_eq!(scenario.joined(waiters[0]), None);
    scenario.pass(Duration::from_secs(1));
    let joined = scenario.expect_joined(&mut clients[0], waiters[0]);
    assert_eq!(joined.members.len(), 4);
}

#[test]
fn the_initial_delay_is_bounded_by_the_rebalance_timeout() {
    let mut scenario = Scenario::new(&[]);
    let mut first = consumer("a");
    let waiter = scenario.join_with_id(&mut first);
    let mut seconds = 0;
    while scenario.group().initial_delay.is_some() {
        scenario.pass(Duration::from_secs(1));
        seconds += 1;
        if seconds < 100 {
            scenario.join_with_id(&mut consumer("more"));
        }
    }
    assert_eq!(seconds, 60, "seconds, as the rebalance timeout says");
    scenario.expect_joined(&mut first, waiter);
}

#[test]
fn without_a_delay_the_first_member_is_in_at_once() {
    let mut scenario = Scenario::new(&[("group.initial.rebalance.delay.ms", "0")]);
    let mut a = consumer("a");
    let waiter = scenario.join_with_id(&mut a);
    scenario.pass(Duration::ZERO);
    assert_eq!(scenario.expect_joined(&mut a, waiter).generation_id, 1);
}

#[test]
fn members_vote_for_a_protocol_that_all_have() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a").with_protocols(&["range", "roundrobin", "sticky"]);
    let mut b = consumer("b").with_protocols(&["sticky", "roundrobin", "range"]);
    let mut c = consumer("c").with_protocols(&["own", "sticky", "roundrobin"]);
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    assert_eq!(
        scenario.group().protocol,
        Some("range".into()),
        "the leader's"
    );

    let waits = scenario.join_with_id(&mut c);
    let others = (scenario.join(&a), scenario.join(&b));
    let joined = [
        scenario.expect_joined(&mut a, others.0),
        scenario.expect_joined(&mut b, others.1),
        scenario.expect_joined(&mut c, waits),
    ];
    assert_eq!(
        joined[0].protocol_name,
        Some("sticky".into()),
        "2 of 3 votes"
    );
    scenario.sync_all(&mut [&mut a, &mut b, &mut c], &joined);

    // A client without a protocol that all members support is rejected, and starts no rebalance.
    let rejected = [
        consumer("d").with_protocols(&["range"]),
        consumer("e").with_protocols(&["own"]),
        consumer("f").with_protocols(&[]),
    ];
    for client in rejected {
        let waiter = scenario.join(&client);
        let response = scenario.joined(waiter).expect("at once");
        let error = ErrorCode::INCONSISTENT_GROUP_PROTOCOL;
        assert_eq!(
            (response.error_code, response.member_id),
            (error, Str::EMPTY)
        );
    }
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
}

#[test]
fn another_protocol_type_is_rejected() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    let mut request = consumer("worker").join_request();
    request.protocol_type = "connect".into();
    let waiter = scenario.send(&a, 9, Request::JoinGroup(request));
    let response = scenario.joined(waiter).expect("at once");
    assert_eq!(response.error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
}

#[test]
fn a_rejoin_starts_no_rebalance_unless_something_changed() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    let waiter = scenario.join(&b);
    assert_eq!(scenario.expect_joined(&mut b, waiter).generation_id, 1);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);

    b.protocols = vec![("range", subscription(&["topic", "other"]))];
    let waiter = scenario.join(&b);
    assert_eq!(scenario.joined(waiter), None);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::REBALANCE_IN_PROGRESS);
    let leader = scenario.join(&a);
    let joined = [
        scenario.expect_joined(&mut a, leader),
        scenario.expect_joined(&mut b, waiter),
    ];

    // Before the leader has assigned, a retry gets the same response again. The leader's includes all members.
    let waiter = scenario.join(&a);
    assert_eq!(scenario.joined(waiter), Some(joined[0].clone()));
    let waiter = scenario.join(&b);
    assert_eq!(scenario.joined(waiter), Some(joined[1].clone()));
    scenario.sync_all(&mut [&mut a, &mut b], &joined);
    assert!(scenario.group().is_subscribed_to("other"));
}

#[test]
fn a_retry_fails_the_pending_request() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    let old = scenario.join_with_id(&mut a);
    let new = scenario.join(&a);
    let response = scenario.joined(old).expect("a response");
    assert_eq!(response.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
    let other = scenario.join_with_id(&mut b);
    scenario.pass(INITIAL_DELAY * 2);
    scenario.expect_joined(&mut a, new);
    scenario.expect_joined(&mut b, other);
    let old = scenario.sync(&b, &[]);
    let new = scenario.sync(&b, &[]);
    let response = scenario.synced(old).expect("a response");
    assert_eq!(response.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(scenario.synced(new), None);
}

#[test]
fn a_member_that_never_syncs_is_evicted() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    let waiters = (scenario.join_with_id(&mut a), scenario.join_with_id(&mut b));
    scenario.pass(INITIAL_DELAY * 2);
    let joined = scenario.expect_joined(&mut a, waiters.0);
    scenario.expect_joined(&mut b, waiters.1);
    let members: Vec<Str> = joined
        .members
        .iter()
        .map(|member| member.member_id.clone())
        .collect();
    let sync = scenario.sync(&a, &members);
    assert!(scenario.synced(sync).is_some());
    assert_eq!(scenario.group().state(), "Stable");
    // `b` sends heartbeats, and nothing else.
    for _ in 0..11 {
        scenario.pass(REBALANCE / 12);
        assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
        assert_eq!(scenario.heartbeat(&b), ErrorCode::NONE);
    }
    scenario.pass(REBALANCE / 12);
    assert_eq!(scenario.heartbeat(&b), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_leader_that_never_assigns_is_evicted() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    let waiters = (scenario.join_with_id(&mut a), scenario.join_with_id(&mut b));
    scenario.pass(INITIAL_DELAY * 2);
    scenario.expect_joined(&mut a, waiters.0);
    scenario.expect_joined(&mut b, waiters.1);
    let sync = scenario.sync(&b, &[]);
    // The leader dies. The member with a pending SyncGroup need not send heartbeats.
    scenario.pass(SESSION);
    let response = scenario.synced(sync).expect("a response");
    assert_eq!(response.error_code, ErrorCode::REBALANCE_IN_PROGRESS);
    let waiter = scenario.join(&b);
    assert_eq!(scenario.expect_joined(&mut b, waiter).leader, b.id);
}

#[test]
fn a_pending_member_delays_a_rebalance_until_its_session_expires() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    let unused = scenario.join(&consumer("b"));
    assert!(scenario.joined(unused).is_some());
    let waiter = scenario.join(&a);
    scenario.pass(SESSION - Duration::from_millis(1));
    assert_eq!(scenario.joined(waiter), None);
    scenario.pass(Duration::from_millis(1));
    assert_eq!(scenario.expect_joined(&mut a, waiter).members.len(), 1);
}

#[test]
fn a_new_member_is_evicted_if_its_join_waits_too_long() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    let mut slow = consumer("slow");
    let mut request = slow.join_request();
    request.rebalance_timeout_ms = 600_000;
    let id = scenario.send(&slow, 9, Request::JoinGroup(request.clone()));
    slow.id = scenario.joined(id).expect("an id").member_id;
    request.member_id = slow.id.clone();
    let waiter = scenario.send(&slow, 9, Request::JoinGroup(request));
    for _ in 0..59 {
        scenario.pass(Duration::from_secs(5));
        assert_eq!(scenario.heartbeat(&a), ErrorCode::REBALANCE_IN_PROGRESS);
        assert_eq!(scenario.joined(waiter), None);
    }
    scenario.pass(Duration::from_secs(5));
    let response = scenario.joined(waiter).expect("after 5 minutes");
    let error = ErrorCode::UNKNOWN_MEMBER_ID;
    assert_eq!(
        (response.error_code, response.member_id),
        (error, Str::EMPTY)
    );
}

#[test]
fn an_offset_commit_restarts_the_session() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    scenario.pass(SESSION / 2);
    scenario
        .bench
        .step(|groups, ctx| groups.restart_classic_session(ctx, GROUP, &a.id));
    scenario.pass(SESSION - Duration::from_millis(1));
    assert_eq!(scenario.group().members.len(), 1);
    scenario.pass(Duration::from_millis(1));
    assert_eq!(scenario.group().state(), "Empty");
}

#[test]
fn the_coordinator_can_force_a_rebalance() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    let call = |groups: &mut crate::Groups, ctx: &mut crate::CoordinatorContext| {
        groups.rebalance_classic(ctx, GROUP);
    };
    scenario.bench.step(call);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::REBALANCE_IN_PROGRESS);
    let waiter = scenario.join(&a);
    assert_eq!(scenario.expect_joined(&mut a, waiter).generation_id, 2);
}

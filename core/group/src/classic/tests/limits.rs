//! Invalid requests, and the limits on a group's size and memory.

use trialog_metadata::{Delta, Resource};
use trialog_wire::ConfigRecord;

use super::*;

fn join_error(scenario: &mut Scenario, version: i16, request: JoinGroupRequest) -> ErrorCode {
    let waiter = scenario.send(&consumer("a"), version, Request::JoinGroup(request));
    scenario.joined(waiter).expect("at once").error_code
}

#[test]
fn invalid_requests_are_rejected_before_a_group_is_created() {
    let mut scenario = Scenario::new(&[("group.max.session.timeout.ms", "20000")]);
    let good = consumer("a").join_request();
    for session_timeout_ms in [i32::MIN, 5_999, 20_001] {
        let request = JoinGroupRequest {
            session_timeout_ms,
            ..good.clone()
        };
        let error = join_error(&mut scenario, 9, request);
        assert_eq!(error, ErrorCode::INVALID_SESSION_TIMEOUT);
    }
    let request = JoinGroupRequest {
        group_id: Str::EMPTY,
        ..good.clone()
    };
    assert_eq!(
        join_error(&mut scenario, 9, request),
        ErrorCode::INVALID_GROUP_ID
    );
    let request = JoinGroupRequest {
        member_id: "a-1".into(),
        ..good
    };
    assert_eq!(
        join_error(&mut scenario, 9, request),
        ErrorCode::UNKNOWN_MEMBER_ID
    );
    assert!(scenario.bench.groups.groups.is_empty() && scenario.bench.log.is_empty());

    let a = consumer("a");
    assert_eq!(scenario.heartbeat(&a), ErrorCode::UNKNOWN_MEMBER_ID);
    for (version, group, error) in [
        (5, GROUP, ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
        (4, "", ErrorCode::INVALID_GROUP_ID),
        (4, GROUP, ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        let request = SyncGroupRequest {
            group_id: group.into(),
            ..Default::default()
        };
        let waiter = scenario.send(&a, version, Request::SyncGroup(request));
        assert_eq!(scenario.synced(waiter).expect("at once").error_code, error);
    }
}

#[test]
fn a_sync_must_match_the_generation_and_protocol() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    scenario.join_and_sync(&mut [&mut a]);
    let good = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: 1,
        member_id: a.id.clone(),
        ..Default::default()
    };
    let late = SyncGroupRequest {
        generation_id: 0,
        ..good.clone()
    };
    let other = SyncGroupRequest {
        protocol_type: Some("consumer".into()),
        protocol_name: Some("sticky".into()),
        ..good.clone()
    };
    for (version, request, error) in [
        (3, good, ErrorCode::NONE),
        (3, late, ErrorCode::ILLEGAL_GENERATION),
        (5, other, ErrorCode::INCONSISTENT_GROUP_PROTOCOL),
    ] {
        let waiter = scenario.send(&a, version, Request::SyncGroup(request));
        assert_eq!(scenario.synced(waiter).expect("at once").error_code, error);
    }
}

#[test]
fn a_full_group_rejects_new_members() {
    let mut scenario = Scenario::new(&[("group.max.size", "2")]);
    let (mut a, mut b, mut c) = (consumer("a"), consumer("b"), consumer("c"));
    let waits = (scenario.join_with_id(&mut a), scenario.join_with_id(&mut b));
    // The limit also applies during the join phase.
    let full = ErrorCode::GROUP_MAX_SIZE_REACHED;
    let waiter = scenario.join_with_id(&mut c);
    assert_eq!(scenario.joined(waiter).expect("at once").error_code, full);
    scenario.pass(INITIAL_DELAY * 2);
    let joined = [
        scenario.expect_joined(&mut a, waits.0),
        scenario.expect_joined(&mut b, waits.1),
    ];
    scenario.sync_all(&mut [&mut a, &mut b], &joined);
    let waiter = scenario.join_with_id(&mut c);
    assert_eq!(scenario.joined(waiter).expect("at once").error_code, full);
    assert_eq!(scenario.heartbeat(&a), ErrorCode::NONE);
}

#[test]
fn old_clients_need_no_id_and_no_rebalance_timeout() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a").with_version(0);
    let request = JoinGroupRequest {
        rebalance_timeout_ms: -1,
        ..a.join_request()
    };
    let waiter = scenario.send(&a, 0, Request::JoinGroup(request));
    assert_eq!(scenario.joined(waiter), None);
    assert_eq!(scenario.group().rebalance_timeout(), SESSION);
    let mut b = consumer("b").with_version(3);
    let other = scenario.join(&b);
    assert_eq!(scenario.joined(other), None);
    scenario.pass(INITIAL_DELAY * 2);
    scenario.expect_joined(&mut a, waiter);
    assert_eq!(scenario.expect_joined(&mut b, other).members, Vec::new());
}

#[test]
fn the_longest_names_give_ids_that_can_be_written() {
    let mut scenario = Scenario::new(&[]);
    let name: &'static str = Box::leak("é".repeat(16_383).into_boxed_str());
    let mut a = consumer(name);
    scenario.join_and_sync(&mut [&mut a]);
    assert!(a.id.len() <= 32_767 && a.id.starts_with("éé"));
    let mut b = consumer(name).with_instance(name);
    let waits = (scenario.join(&b), scenario.join(&a));
    scenario.expect_joined(&mut a, waits.1);
    scenario.expect_joined(&mut b, waits.0);
    assert_ne!(a.id, b.id);
}

#[test]
fn a_protocol_that_is_named_twice_counts_once() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a").with_protocols(&["range", "range", "sticky"]);
    scenario.join_and_sync(&mut [&mut a]);
    assert_eq!(scenario.group().members[&a.id].protocols.len(), 2);
}

#[test]
fn an_undecodable_subscription_counts_for_every_topic() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    a.protocols = vec![("range", Bytes::from_static(&[0, 3, 0x7f, 0xff, 0xff, 0xff]))];
    scenario.join_and_sync(&mut [&mut a]);
    assert!(scenario.group().is_subscribed_to("any"));
}

#[test]
fn a_group_holds_no_more_than_it_could_write() {
    let mut scenario = Scenario::new(&[("message.max.bytes", "2000")]);
    let large = |name, bytes: usize| {
        let mut client = consumer(name);
        client.protocols = vec![("range", Bytes::from(vec![0; bytes]))];
        client
    };
    let too_large = large("a", 16_000);
    let full = ErrorCode::GROUP_MAX_SIZE_REACHED;
    assert_eq!(join_error(&mut scenario, 9, too_large.join_request()), full);

    // One member nearly fills a record, so two do not fit: SyncGroup fails, and the group rebalances again.
    let (mut a, mut b) = (large("a", 1_500), large("b", 1_500));
    scenario.join_and_sync(&mut [&mut a]);
    let waits = (scenario.join_with_id(&mut b), scenario.join(&a));
    scenario.expect_joined(&mut a, waits.1);
    scenario.expect_joined(&mut b, waits.0);
    let waits = (scenario.sync(&b, &[]), scenario.sync(&a, &[]));
    for waiter in [waits.0, waits.1] {
        let response = scenario.synced(waiter).expect("a response");
        assert_eq!(response.error_code, ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    assert_eq!(scenario.group().state(), "PreparingRebalance");
    let note = scenario.bench.notes.last().expect("a warning");
    assert!(note.contains("2000 bytes of a record. Raise max.message.bytes"));

    // A member that exceeds the memory limit is removed, and the others rebalance without it.
    let mut b = large("b", 16_000).with_id(&b);
    let waiter = scenario.join_with_id(&mut b);
    assert_eq!(scenario.joined(waiter).expect("at once").error_code, full);
    let waiter = scenario.join(&a);
    assert_eq!(scenario.expect_joined(&mut a, waiter).members.len(), 1);
}

/// Operators of large groups raise `max.message.bytes` on the offsets topic.
#[test]
fn the_record_size_limit_of_the_topic_overrides_that_of_the_broker() {
    let mut scenario = Scenario::new(&[("message.max.bytes", "2000")]);
    let property = ConfigRecord {
        resource_type: Resource::TOPIC,
        resource_name: "__consumer_offsets".into(),
        name: "max.message.bytes".into(),
        value: Some("5000".into()),
        ..Default::default()
    };
    let image = &mut scenario.bench.image;
    let applied = image.apply(property.into(), &mut Delta::default());
    applied.expect("in order");
    let mut a = consumer("a");
    a.protocols = vec![("range", Bytes::from(vec![0; 4_000]))];
    scenario.join_and_sync(&mut [&mut a]);
}

#[test]
fn a_zero_rebalance_timeout_does_not_cause_a_busy_loop() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a").with_instance("one");
    let mut b = consumer("b").with_instance("two");
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    for client in [&mut a, &mut b] {
        let request = JoinGroupRequest {
            rebalance_timeout_ms: 0,
            ..client.restarted().join_request()
        };
        let waiter = scenario.send(client, 9, Request::JoinGroup(request));
        scenario.expect_joined(client, waiter);
    }
    // The remaining member must rejoin, but does not.
    scenario.leave(&a, 2, Vec::new());
    for _ in 0..5 {
        scenario.bench.step(|groups, ctx| {
            groups.on_timer(ctx);
        });
    }
    assert_eq!(scenario.group().state(), "PreparingRebalance");
    assert_eq!(scenario.bench.next_in(), Some(Duration::from_secs(1)));
}

/// The total size of the responses is linear in the number of members, not quadratic. Every step but the last is short.
#[test]
fn a_thousand_members_join() {
    let mut scenario = Scenario::new(&[]);
    let mut waits = Vec::new();
    for _ in 0..1_000 {
        let client = consumer("a").with_version(3);
        let request = Request::JoinGroup(client.join_request());
        waits.push(scenario.bench.send("a", 3, request).0);
    }
    let responses = scenario.bench.pass(INITIAL_DELAY * 2);
    assert_eq!(responses.len(), 1_000);
    let member_counts = responses.iter().map(|(_, response)| match response {
        Response::JoinGroup(response) => response.members.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(member_counts.sum::<usize>(), 1_000);
    check(scenario.group());
}

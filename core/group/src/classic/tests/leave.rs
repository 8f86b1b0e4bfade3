//! Members that leave, or that an operator removes.

use super::*;

fn member(id: &Str, instance: Option<&'static str>) -> MemberIdentity {
    MemberIdentity {
        member_id: id.clone(),
        group_instance_id: instance.map(Str::from),
        ..Default::default()
    }
}

#[test]
fn one_request_removes_several_members_with_a_result_for_each() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    let mut b = consumer("b").with_instance("one");
    let mut c = consumer("c").with_instance("two");
    let mut d = consumer("d");
    scenario.join_and_sync(&mut [&mut a, &mut b, &mut c, &mut d]);
    let unused = scenario.join(&consumer("e"));
    let unused = scenario.joined(unused).expect("an id").member_id;

    let stranger = Str::from("stranger");
    let members = vec![
        member(&a.id, None),
        member(&Str::EMPTY, Some("one")),
        member(&a.id, Some("two")),
        member(&unused, None),
        member(&stranger, None),
        member(&Str::EMPTY, Some("three")),
        member(&Str::EMPTY, None),
    ];
    let response = scenario.leave(&a, 5, members.clone());
    assert_eq!(response.error_code, ErrorCode::NONE);
    let errors = response.members.iter().map(|member| member.error_code);
    let expected = [
        ErrorCode::NONE,
        ErrorCode::NONE,
        ErrorCode::FENCED_INSTANCE_ID,
        ErrorCode::NONE,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::UNKNOWN_MEMBER_ID,
        ErrorCode::UNKNOWN_MEMBER_ID,
    ];
    assert!(errors.eq(expected), "{response:?}");
    for (result, requested) in response.members.iter().zip(&members) {
        assert_eq!(result.member_id, requested.member_id);
        assert_eq!(result.group_instance_id, requested.group_instance_id);
    }
    assert_eq!(scenario.heartbeat(&c), ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(scenario.group().members.len(), 2);
    assert!(scenario.group().pending.is_empty());
}

#[test]
fn old_versions_remove_one_member() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, b) = (consumer("a"), consumer("b"));
    let response = scenario.leave(&b, 0, Vec::new());
    assert_eq!(
        response.error_code,
        ErrorCode::UNKNOWN_MEMBER_ID,
        "no group"
    );
    scenario.join_and_sync(&mut [&mut a]);
    let response = scenario.leave(&b, 1, Vec::new());
    assert_eq!(response.error_code, ErrorCode::UNKNOWN_MEMBER_ID);
    let response = scenario.leave(&a, 2, Vec::new());
    assert_eq!(response, LeaveGroupResponse::default());
}

#[test]
fn leaving_fails_the_pending_requests_of_a_member() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    let waiter = scenario.join(&a);
    scenario.leave(&b, 5, vec![member(&a.id, None)]);
    let response = scenario.joined(waiter).expect("a response");
    assert_eq!(response.error_code, ErrorCode::UNKNOWN_MEMBER_ID);

    let waiter = scenario.join(&b);
    scenario.expect_joined(&mut b, waiter);
    let mut c = consumer("c");
    let waits = (scenario.join_with_id(&mut c), scenario.join(&b));
    scenario.expect_joined(&mut c, waits.0);
    scenario.expect_joined(&mut b, waits.1);
    let waiter = scenario.sync(&c, &[]);
    scenario.leave(&b, 5, vec![member(&c.id, None)]);
    let response = scenario.synced(waiter).expect("a response");
    assert_eq!(response.error_code, ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn the_join_phase_completes_when_the_last_missing_member_leaves() {
    let mut scenario = Scenario::new(&[]);
    let (mut a, mut b) = (consumer("a"), consumer("b"));
    scenario.join_and_sync(&mut [&mut a, &mut b]);
    let waiter = scenario.join(&a);
    assert_eq!(scenario.joined(waiter), None);
    scenario.leave(&b, 5, vec![member(&b.id, None)]);
    assert_eq!(scenario.expect_joined(&mut a, waiter).members.len(), 1);
}

#[test]
fn an_empty_group_stays_empty_when_a_pending_member_leaves() {
    let mut scenario = Scenario::new(&[]);
    let unused = scenario.join(&consumer("a"));
    let unused = scenario.joined(unused).expect("an id").member_id;
    let response = scenario.leave(&consumer("a"), 5, vec![member(&unused, None)]);
    assert_eq!(response.members[0].error_code, ErrorCode::NONE);
    assert_eq!(scenario.group().state(), "Empty");
    assert_eq!(scenario.bench.next_in(), None);
}

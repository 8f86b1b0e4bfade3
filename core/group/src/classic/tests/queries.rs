//! Read-only queries of a group.

use trialog_wire::GroupMetadataValue;
use trialog_wire::group_metadata_value::MemberMetadata;

use super::*;

#[test]
fn offset_commits_are_validated() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a").with_instance("one");
    let group = ClassicGroup::default();
    assert_eq!(
        group.check_commit("", None, -1, 9),
        Ok(()),
        "manual assignment"
    );
    let unknown = Err(ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(group.check_commit("a", None, 1, 9), unknown);

    scenario.join_and_sync(&mut [&mut a]);
    let stable = scenario.group();
    let fenced = Err(ErrorCode::FENCED_INSTANCE_ID);
    let late = Err(ErrorCode::ILLEGAL_GENERATION);
    assert_eq!(stable.check_commit(&a.id, None, 1, 9), Ok(()));
    assert_eq!(stable.check_commit(&a.id, Some("one"), 1, 9), Ok(()));
    assert_eq!(stable.check_commit("old", Some("one"), 1, 9), fenced);
    assert_eq!(stable.check_commit(&a.id, Some("two"), 1, 9), unknown);
    assert_eq!(stable.check_commit(&a.id, None, 0, 9), late);
    assert_eq!(stable.check_commit(&a.id, None, -1, 9), late);
    assert_eq!(
        stable.check_commit("", None, -1, 9),
        unknown,
        "the group has members"
    );

    // The old generation can commit during PreparingRebalance. The new one must wait for its assignment.
    let waiter = scenario.join(&a);
    let mut ahead = a.clone();
    scenario.expect_joined(&mut ahead, waiter);
    let rebalance = Err(ErrorCode::REBALANCE_IN_PROGRESS);
    assert_eq!(scenario.group().check_commit(&a.id, None, 2, 9), rebalance);
    let mut b = consumer("b");
    scenario.join_with_id(&mut b);
    assert_eq!(scenario.group().check_commit(&a.id, None, 2, 9), Ok(()));
}

#[test]
fn the_description_reflects_the_group_state() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a").with_instance("one");
    scenario.join_and_sync(&mut [&mut a]);
    let stable = scenario.group().describe(&GROUP.into());
    assert_eq!((&*stable.group_id, &*stable.group_state), (GROUP, "Stable"));
    assert_eq!(stable.protocol_type, "consumer");
    assert_eq!(stable.protocol_data, "range");
    let member = &stable.members[0];
    assert_eq!((&member.member_id, &*member.client_id), (&a.id, "a"));
    assert_eq!(member.client_host, "/127.0.0.1");
    assert_eq!(member.group_instance_id, Some("one".into()));
    assert_eq!(member.member_metadata, a.protocols[0].1);
    assert_eq!(member.member_assignment, a.assignment);

    scenario.join(&a);
    let rebalancing = scenario.group().describe(&GROUP.into());
    assert_eq!(rebalancing.group_state, "CompletingRebalance");
    assert_eq!(rebalancing.protocol_data, "");
    assert_eq!(rebalancing.members[0].member_metadata, Bytes::new());
}

#[test]
fn only_empty_groups_are_deleted() {
    let mut scenario = Scenario::new(&[]);
    let mut a = consumer("a");
    assert!(ClassicGroup::default().is_simple());
    scenario.join_and_sync(&mut [&mut a]);
    let group = scenario.group();
    assert!(!group.is_empty() && !group.is_simple());
    assert_eq!(group.check_delete(), Err(ErrorCode::NON_EMPTY_GROUP));
    assert_eq!(group.check_offset_delete(), Ok(()), "topic by topic");

    scenario.pass(SESSION);
    let group = scenario.group();
    assert!(group.is_empty() && !group.is_simple());
    assert_eq!(group.check_delete(), Ok(()));
    assert!(!group.is_subscribed_to("topic"));
    assert_eq!(
        group.current_state_timestamp(),
        Some(scenario.bench.now.wall.0)
    );
}

#[test]
fn records_of_old_releases_are_understood() {
    let member = MemberMetadata {
        member_id: "a-1".into(),
        client_id: "a".into(),
        session_timeout: 7_000,
        subscription: subscription(&["topic"]),
        ..Default::default()
    };
    let group = ClassicGroup::restored(GroupMetadataValue {
        protocol_type: "consumer".into(),
        generation: i32::MAX,
        protocol: Some("range".into()),
        leader: Some("a-1".into()),
        members: vec![member],
        ..Default::default()
    });
    assert_eq!(group.state(), "Stable");
    assert_eq!(group.current_state_timestamp(), None);
    assert_eq!(group.rebalance_timeout(), Duration::from_secs(7));
    assert!(group.is_subscribed_to("topic"));
    check(&group);
}

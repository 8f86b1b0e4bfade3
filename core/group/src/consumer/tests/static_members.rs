//! Members with a `group.instance.id`.

use super::*;

fn two_static_members() -> Fleet {
    let mut fleet = Fleet::new(&[], &[("t", 4)]);
    fleet.start("a1", Some("a"), &["t"]);
    fleet.pass(HEARTBEAT_INTERVAL);
    fleet.start("b1", Some("b"), &["t"]);
    fleet.settle();
    fleet
}

#[test]
fn a_static_member_rejoins_with_its_partitions_and_without_a_rebalance() {
    let mut fleet = two_static_members();
    let epoch = fleet.epoch();
    assert_eq!(fleet.leave("a1", -2).member_epoch, -2);
    fleet.round();
    assert_eq!(fleet.owned("b1"), "t:2,3");
    let response = fleet.start("a2", Some("a"), &["t"]);
    assert_eq!(
        (response.error_code, response.member_epoch),
        (ErrorCode::NONE, epoch)
    );
    assert_eq!(fleet.all_owned(), ["t:0,1", "t:2,3"]);
    assert_eq!((fleet.epoch(), fleet.state()), (epoch, "Stable"));
}

#[test]
fn a_static_member_cannot_commit_after_it_left() {
    let mut fleet = two_static_members();
    let epoch = fleet.epoch();
    fleet.leave("a1", -2);
    let commit = fleet.group().roster().check_commit("a1", epoch, 9);
    assert_eq!(commit, Err(ErrorCode::STALE_MEMBER_EPOCH));
}

#[test]
fn a_static_member_that_stays_away_loses_its_partitions_when_its_session_is_over() {
    let mut fleet = two_static_members();
    fleet.leave("a1", -2);
    for _ in 0..8 {
        fleet.round();
    }
    assert_eq!(fleet.owned("b1"), "t:2,3");
    fleet.round();
    fleet.settle();
    assert_eq!(fleet.owned("b1"), "t:0,1,2,3");
}

#[test]
fn an_instance_id_has_one_member_at_a_time() {
    let mut fleet = two_static_members();
    let response = fleet.start("a2", Some("a"), &["t"]);
    assert_eq!(response.error_code, ErrorCode::UNRELEASED_INSTANCE_ID);
    assert_eq!(fleet.beat("a1").error_code, ErrorCode::NONE);

    let before = fleet.consumers["a1"].clone();
    fleet.leave("a1", -2);
    assert_eq!(fleet.beat("a2").error_code, ErrorCode::NONE);
    let request = ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        member_id: "a1".into(),
        member_epoch: before.epoch,
        instance_id: before.instance,
        ..Default::default()
    };
    assert_eq!(
        fleet.heartbeat(request).error_code,
        ErrorCode::FENCED_INSTANCE_ID
    );
}

#[test]
fn a_static_member_can_rejoin_with_its_old_id() {
    let mut fleet = two_static_members();
    fleet.leave("a1", -2);
    fleet.start("a1", Some("a"), &["t"]);
    assert_eq!(fleet.all_owned(), ["t:0,1", "t:2,3"]);
    fleet.bench.restart();
    fleet.round();
    assert_eq!(fleet.all_owned(), ["t:0,1", "t:2,3"]);
}

#[test]
fn a_later_record_of_a_former_holder_leaves_the_instance_id_to_its_successor() {
    let mut group = two_static_members().group().clone();
    let with_instance = |instance: &'static str| crate::consumer::member::Subscription {
        instance: Some(instance.into()),
        ..Default::default()
    };
    // A compaction during the load has removed the tombstones of `a1` before these records.
    group.subscribe(&"a2".into(), with_instance("a"));
    group.subscribe(&"a1".into(), with_instance("c"));
    let holders = group.roster().static_members;
    assert_eq!(holders[&Str::from("a")], Str::from("a2"));
}

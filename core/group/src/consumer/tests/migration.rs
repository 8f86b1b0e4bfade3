//! Online migration between the protocols. No partition is ever owned by two members.

use super::*;
use crate::Group;

const ALL: &str = "t:0,1,2,3,4,5";

fn fleet(policy: &str) -> Fleet {
    let properties = [("group.consumer.migration.policy", policy)];
    Fleet::new(&properties, &[("t", 6)])
}

impl Fleet {
    pub(super) fn kind(&self) -> &'static str {
        match self.bench.groups.groups.get("g") {
            Some(Group::Classic(_)) => "classic",
            Some(Group::Consumer(_)) => "consumer",
            Some(_) | None => "none",
        }
    }

    fn is_classic_group_stable(&self) -> bool {
        match self.bench.groups.groups.get("g") {
            Some(Group::Classic(group)) => group.state() == "Stable",
            Some(_) | None => false,
        }
    }

    /// Rounds of heartbeats until every partition has its owner.
    pub(super) fn settle_all(&mut self) {
        for _ in 0..30 {
            self.round();
            if self.everything_owned() == 6 {
                return;
            }
        }
        panic!(
            "{:#?}\n{:#?}\n{:#?}",
            self.consumers,
            self.classics,
            self.bench.groups.groups.get("g")
        );
    }

    fn everything_owned(&self) -> usize {
        let consumers = self.consumers.values().map(|consumer| consumer.owned.len());
        let classics = self.classics.values().map(|consumer| consumer.owned.len());
        consumers.chain(classics).sum()
    }
}

fn rolling_upgrade_and_back(is_eager: bool) {
    let mut fleet = fleet("bidirectional");
    for name in ["a", "b", "c"] {
        fleet.start_classic(name, None, is_eager, &["t"]);
    }
    fleet.settle_all();
    assert!(fleet.is_classic_group_stable());

    for (old, new) in [("a", "x"), ("b", "y"), ("c", "z")] {
        fleet.leave_classic(old);
        fleet.join(new, &["t"]);
        assert_eq!(fleet.kind(), "consumer");
        fleet.settle_all();
    }
    fleet.settle();
    assert_eq!(fleet.partition_counts(), [2, 2, 2]);

    for (old, new) in [("x", "a"), ("y", "b"), ("z", "c")] {
        assert_eq!(fleet.kind(), "consumer");
        fleet.start_classic(new, None, is_eager, &["t"]);
        fleet.settle_all();
        fleet.leave(old, -1);
        fleet.settle_all();
    }
    assert!(fleet.is_classic_group_stable());
    let counts = fleet.classics.values().map(|consumer| consumer.owned.len());
    assert_eq!(counts.collect::<Vec<_>>(), [2, 2, 2]);
}

#[test]
fn eager_consumers_are_upgraded_one_by_one_and_go_back() {
    rolling_upgrade_and_back(true);
}

#[test]
fn cooperative_consumers_are_upgraded_one_by_one_and_go_back() {
    rolling_upgrade_and_back(false);
}

/// A static member that rejoins does not trigger an assignment by itself.
#[test]
fn partitions_that_a_classic_leader_never_knew_get_an_owner() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", Some("i"), true, &["t"]);
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle_all();
    fleet.change_topics(&[("t", 8)]);
    fleet.classics.remove("a");
    fleet.start("x", Some("i"), &["t"]);
    for _ in 0..30 {
        fleet.round();
    }
    assert_eq!(fleet.everything_owned(), 8);
}

#[test]
fn a_group_that_waits_for_its_members_becomes_a_consumer_group_at_once() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", None, true, &["t"]);
    fleet.settle_all();
    fleet.start_classic("b", None, true, &["t"]);
    assert!(fleet.classics["b"].pending.is_some(), "it waits for a");
    fleet.join("x", &["t"]);
    fleet.act("b");
    assert_eq!(
        fleet.classics["b"].pending, None,
        "its JoinGroup failed, so that it rejoins"
    );
    fleet.settle_all();
    fleet.settle();
    let owned = [fleet.owned_by_classic("a"), fleet.owned_by_classic("b")];
    assert_eq!(owned.map(|partitions| partitions.len()), ["t:0,1".len(); 2]);
}

#[test]
fn a_second_upgrade_waits_for_classic_members_to_revoke() {
    for is_eager in [true, false] {
        let mut fleet = fleet("bidirectional");
        fleet.start_classic("a", None, is_eager, &["t"]);
        fleet.settle_all();
        fleet.join("x", &["t"]);
        fleet.leave("x", -1);
        assert_eq!(fleet.kind(), "classic");
        fleet.join("y", &["t"]);
        assert_eq!(fleet.owned_by_classic("a"), ALL);
        assert_eq!(fleet.owned("y"), "", "a has not given up anything");
        fleet.settle_all();
        fleet.settle();
    }
}

#[test]
fn without_upgrades_a_non_empty_classic_group_rejects_the_consumer_protocol() {
    for policy in ["disabled", "downgrade"] {
        let mut fleet = fleet(policy);
        fleet.start_classic("a", None, true, &["t"]);
        fleet.settle_all();
        let response = fleet.join("x", &["t"]);
        assert_eq!(response.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
        assert_eq!(
            (fleet.kind(), fleet.owned_by_classic("a")),
            ("classic", ALL.into())
        );
        fleet.leave_classic("a");
        assert_eq!(fleet.join("x", &["t"]).error_code, ErrorCode::NONE);
        assert_eq!((fleet.kind(), fleet.owned("x")), ("consumer", ALL.into()));
    }
}

#[test]
fn without_downgrades_a_group_stays_a_consumer_group() {
    let mut fleet = fleet("upgrade");
    fleet.join("x", &["t"]);
    fleet.start_classic("a", None, true, &["t"]);
    fleet.settle_all();
    fleet.leave("x", -1);
    fleet.settle_all();
    assert_eq!(
        (fleet.kind(), fleet.owned_by_classic("a")),
        ("consumer", ALL.into())
    );
    // The last member leaves. An empty group takes the type of the next member that joins.
    fleet.leave_classic("a");
    assert_eq!(fleet.state(), "Empty");
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle_all();
    assert_eq!(fleet.kind(), "classic");
}

#[test]
fn classic_members_of_a_stable_consumer_group_take_over_from_members_that_leave() {
    let mut fleet = fleet("upgrade");
    fleet.join("x", &["t"]);
    fleet.start_classic("a", None, true, &["t"]);
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle();
    fleet.leave("x", -1);
    fleet.settle();
    assert_eq!(fleet.everything_owned(), 6);
    fleet.leave_classic("b");
    fleet.settle();
    assert_eq!(fleet.owned_by_classic("a"), ALL);
}

#[test]
fn with_migration_disabled_a_consumer_group_rejects_classic_members() {
    let mut fleet = fleet("disabled");
    fleet.join("x", &["t"]);
    let classic = classic::Classic {
        topics: vec!["t".into()],
        ..Default::default()
    };
    let response = classic.join_once(&mut fleet);
    assert_eq!(response.error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    assert_eq!(response.member_id, "");
}

#[test]
fn a_static_member_takes_its_partitions_along_to_the_other_protocol() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", Some("i"), true, &["t"]);
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle_all();
    let before = fleet.owned_by_classic("a");
    // The process dies without leaving, and restarts with the consumer protocol.
    fleet.classics.remove("a");
    fleet.start("x", Some("i"), &["t"]);
    fleet.settle_all();
    assert_eq!(
        (fleet.kind(), fleet.owned("x")),
        ("consumer", before.clone())
    );

    fleet.consumers.remove("x");
    fleet.start_classic("c", Some("i"), true, &["t"]);
    assert_eq!(fleet.kind(), "classic", "it was the last consumer");
    assert_eq!(fleet.owned_by_classic("c"), before);
    fleet.settle_all();
    assert_eq!(
        fleet.owned_by_classic("c"),
        before,
        "there was no rebalance"
    );
}

/// In a classic group, only the leader detects and assigns new partitions.
#[test]
fn the_static_member_that_triggers_a_downgrade_becomes_the_leader() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", None, true, &["t"]);
    fleet.start("x", Some("i"), &["t"]);
    fleet.settle_all();
    fleet.consumers.remove("x");
    fleet.start_classic("b", Some("i"), true, &["t"]);
    assert!(fleet.is_classic_group_stable());

    fleet.change_topics(&[("t", 8)]);
    for classic in fleet.classics.values_mut() {
        classic.must_join |= classic.is_leader;
    }
    for _ in 0..30 {
        fleet.round();
    }
    assert_eq!(fleet.everything_owned(), 8);
}

#[test]
fn a_downgrade_rebalances_if_the_static_member_lacks_skip_assignment() {
    for (version, stays_stable) in [(8, false), (9, true)] {
        let mut fleet = fleet("bidirectional");
        fleet.start_classic("a", None, true, &["t"]);
        fleet.start("x", Some("i"), &["t"]);
        fleet.settle_all();
        fleet.consumers.remove("x");
        let back = classic::Classic {
            instance: Some("i".into()),
            is_eager: true,
            topics: vec!["t".into()],
            ..Default::default()
        };
        let request = Request::JoinGroup(back.join_request(&fleet));
        fleet.submit(version, request);
        assert_eq!(fleet.kind(), "classic");
        assert_eq!(fleet.is_classic_group_stable(), stays_stable);
    }
}

#[test]
fn members_keep_all_their_protocols_after_a_downgrade() {
    let mut fleet = fleet("bidirectional");
    fleet.join("x", &["t"]);
    fleet.start_classic("a", None, false, &["t"]);
    fleet.settle_all();
    fleet.leave("x", -1);
    // They have only the second choice of each in common.
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle_all();
    assert_eq!(fleet.kind(), "classic");
    assert_eq!(fleet.owned_by_classic("b").len(), "t:0,1,2".len());
}

#[test]
fn a_mixed_group_survives_its_coordinator() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", None, false, &["t"]);
    fleet.settle_all();
    fleet.join("x", &["t"]);
    for _ in 0..6 {
        fleet.restart();
        fleet.round();
    }
    fleet.settle_all();
    fleet.settle();
    assert_eq!(
        (fleet.partition_counts(), fleet.owned_by_classic("a").len()),
        (vec![3], 7)
    );
}

#[test]
fn a_classic_member_that_does_not_rejoin_is_fenced() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", None, false, &["t"]);
    fleet.settle_all();
    fleet.join("x", &["t"]);
    let silent = fleet.classics.remove("a").expect("there");
    for _ in 0..12 {
        assert_eq!(
            silent.beat_once(&mut fleet),
            ErrorCode::REBALANCE_IN_PROGRESS
        );
        fleet.pass(HEARTBEAT_INTERVAL);
        fleet.beat("x");
    }
    assert_eq!(silent.beat_once(&mut fleet), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn the_rebalance_after_a_downgrade_survives_the_coordinator() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", None, false, &["t"]);
    fleet.settle_all();
    fleet.join("x", &["t"]);
    fleet.settle_all();
    fleet.leave("x", -1);
    fleet.restart();
    let member = fleet.classics.remove("a").expect("there");
    assert_eq!(
        member.beat_once(&mut fleet),
        ErrorCode::REBALANCE_IN_PROGRESS
    );
}

//! A group moves from one protocol to the other while its members work. Whatever they speak, no partition is ever owned by two.

use super::*;
use crate::group::Group;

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
            None => "none",
        }
    }

    fn is_classic_group_stable(&self) -> bool {
        match self.bench.groups.groups.get("g") {
            Some(Group::Classic(group)) => group.state() == "Stable",
            Some(Group::Consumer(_)) | None => false,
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
        let consumers = self.consumers.values().map(|own| own.owned.len());
        let classics = self.classics.values().map(|own| own.owned.len());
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
    assert_eq!(fleet.shares(), [2, 2, 2]);

    for (old, new) in [("x", "a"), ("y", "b"), ("z", "c")] {
        assert_eq!(fleet.kind(), "consumer");
        fleet.start_classic(new, None, is_eager, &["t"]);
        fleet.settle_all();
        fleet.leave(old, -1);
        fleet.settle_all();
    }
    assert!(fleet.is_classic_group_stable());
    let shares = fleet.classics.values().map(|own| own.owned.len());
    assert_eq!(shares.collect::<Vec<_>>(), [2, 2, 2]);
}

#[test]
fn eager_consumers_are_upgraded_one_by_one_and_go_back() {
    rolling_upgrade_and_back(true);
}

#[test]
fn cooperative_consumers_are_upgraded_one_by_one_and_go_back() {
    rolling_upgrade_and_back(false);
}

/// A static member that comes back asks for no assignment by itself.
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
    assert!(fleet.classics["b"].asked.is_some(), "it waits for a");
    fleet.join("x", &["t"]);
    fleet.act("b");
    assert_eq!(
        fleet.classics["b"].asked, None,
        "it was called to join anew"
    );
    fleet.settle_all();
    fleet.settle();
    let shares = [fleet.owned_by_classic("a"), fleet.owned_by_classic("b")];
    assert_eq!(shares.map(|own| own.len()), ["t:0,1".len(); 2]);
}

#[test]
fn a_consumer_that_comes_back_takes_nothing_from_who_still_reads() {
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
fn without_a_way_up_consumers_of_the_new_protocol_stay_outside_while_there_are_others() {
    for policy in ["disabled", "downgrade"] {
        let mut fleet = fleet(policy);
        fleet.start_classic("a", None, true, &["t"]);
        fleet.settle_all();
        let answer = fleet.join("x", &["t"]);
        assert_eq!(answer.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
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
fn without_a_way_down_a_group_stays_what_it_is() {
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
    // The next who leaves is the last one: an empty group belongs to whoever comes.
    fleet.leave_classic("a");
    assert_eq!(fleet.state(), "Empty");
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle_all();
    assert_eq!(fleet.kind(), "classic");
}

#[test]
fn where_neither_way_is_allowed_classic_consumers_stay_outside() {
    let mut fleet = fleet("disabled");
    fleet.join("x", &["t"]);
    let classic = classic::Classic {
        topics: vec!["t".into()],
        ..Default::default()
    };
    let answer = classic.join_once(&mut fleet);
    assert_eq!(answer.error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    assert_eq!(answer.member_id, "");
}

#[test]
fn a_static_member_takes_its_partitions_along_to_the_other_protocol() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", Some("i"), true, &["t"]);
    fleet.start_classic("b", None, true, &["t"]);
    fleet.settle_all();
    let before = fleet.owned_by_classic("a");
    // The process ends without a word, and its next life speaks the consumer protocol.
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
        "nobody was called to join"
    );
}

/// Only the leader of a classic group sees to partitions that come later.
#[test]
fn the_static_member_that_brings_back_a_classic_group_leads_it() {
    let mut fleet = fleet("bidirectional");
    fleet.start_classic("a", None, true, &["t"]);
    fleet.start("x", Some("i"), &["t"]);
    fleet.settle_all();
    fleet.consumers.remove("x");
    fleet.start_classic("b", Some("i"), true, &["t"]);
    assert!(fleet.is_classic_group_stable());

    fleet.change_topics(&[("t", 8)]);
    for classic in fleet.classics.values_mut() {
        classic.is_called |= classic.is_leader;
    }
    for _ in 0..30 {
        fleet.round();
    }
    assert_eq!(fleet.everything_owned(), 8);
}

#[test]
fn where_a_static_member_cannot_be_told_to_lead_on_all_join_anew() {
    for (version, goes_on) in [(8, false), (9, true)] {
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
        fleet.ask(version, request);
        assert_eq!(fleet.kind(), "classic");
        assert_eq!(fleet.is_classic_group_stable(), goes_on);
    }
}

#[test]
fn after_the_way_back_members_still_have_every_protocol_that_they_support() {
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
        (fleet.shares(), fleet.owned_by_classic("a").len()),
        (vec![3], 7)
    );
}

#[test]
fn a_classic_member_that_does_not_join_when_it_is_called_is_fenced() {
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

//! Each rule about groups fires on a small bad history, and stays silent on the good one beside it.

use trialog_sim_model::rollback::Cause;

use super::*;
use crate::Checker;

const T: TopicPartition = TopicPartition { topic: 0, index: 0 };
const A: Member = Member {
    group: 0,
    client: 1,
    incarnation: 0,
    since: 0,
};
const B: Member = Member {
    group: 0,
    client: 2,
    incarnation: 0,
    since: 0,
};

/// A checker at `now`, where A has read up to 10 and committed 5, which was acknowledged.
fn committed(now: u64) -> Checker {
    let mut checker = Checker::new();
    checker.at(1);
    checker.assigned(A, 1, &BTreeSet::from([T]), 100);
    checker.session_renewed(A, 1, 100);
    checker.read_up_to(0, T, 10);
    let commit = checker.commits(0, T, 5);
    checker.at(2);
    checker.commit_ended(A, T, commit, CommitEnd::Acked);
    checker.at(now);
    checker
}

fn violated(checker: &Checker) -> Option<Invariant> {
    checker.violation().map(|violation| violation.invariant)
}

#[test]
fn a_partition_has_one_owner() {
    let all = BTreeSet::from([T]);
    let mut revoked = committed(3);
    revoked.revoked(A, [T]);
    revoked.assigned(B, 2, &all, 200);
    assert_eq!(violated(&revoked), None);
    let mut silent = committed(101);
    silent.assigned(B, 2, &all, 200);
    assert_eq!(violated(&silent), None, "the session of A has expired");
    let mut too_soon = committed(99);
    too_soon.assigned(B, 2, &all, 200);
    assert_eq!(violated(&too_soon), Some(Invariant::GroupOwner));
    let mut same_generation = committed(3);
    same_generation.revoked(A, [T]);
    same_generation.assigned(B, 1, &all, 200);
    assert_eq!(violated(&same_generation), Some(Invariant::GroupOwner));
}

#[test]
fn a_rollback_exempts_only_the_members_from_before_it() {
    for (since, expected) in [(5, None), (6, Some(Invariant::GroupOwner))] {
        let mut checker = Checker::new();
        checker.at(5);
        checker.roll_back("__consumer_offsets-0", Cause::Flush, 3..4);
        checker.at(10);
        checker.assigned(Member { since, ..A }, 1, &BTreeSet::from([T]), 100);
        checker.assigned(Member { since: 7, ..B }, 1, &BTreeSet::from([T]), 100);
        assert_eq!(violated(&checker), expected);
    }
}

#[test]
fn committed_offsets_do_not_go_back() {
    let fetch = |checker: &mut Checker, offset| {
        checker.committed_offset_fetched(0, T, offset, 20);
        violated(checker)
    };
    assert_eq!(fetch(&mut committed(21), Some(5)), None);
    let lost = Some(Invariant::CommittedOffset);
    assert_eq!(fetch(&mut committed(21), None), lost);
    assert_eq!(
        fetch(&mut committed(21), Some(7)),
        lost,
        "no member sent it"
    );
    // The outcome of the next commit is unknown: either offset may be returned, but not the older one after the newer one.
    let mut checker = committed(10);
    checker.commits(0, T, 8);
    checker.at(21);
    assert_eq!(fetch(&mut checker.clone(), Some(5)), None);
    assert_eq!(fetch(&mut checker, Some(8)), None);
    checker.at(31);
    checker.committed_offset_fetched(0, T, Some(5), 30);
    assert_eq!(violated(&checker), lost);
}

#[test]
fn a_previous_owner_cannot_commit() {
    let mut checker = committed(101);
    checker.assigned(B, 2, &BTreeSet::from([T]), 200);
    checker.at(102);
    let commit = checker.commits(0, T, 6);
    checker.commit_ended(A, T, commit, CommitEnd::Rejected);
    assert_eq!(violated(&checker), None);
    checker.commit_ended(A, T, commit, CommitEnd::Acked);
    assert_eq!(violated(&checker), Some(Invariant::CommittedOffset));
}

#[test]
fn the_next_owner_skips_nothing() {
    let mut checker = committed(3);
    checker.resumes(0, T, 10);
    assert_eq!(violated(&checker), None);
    checker.resumes(0, T, 11);
    assert_eq!(violated(&checker), Some(Invariant::GroupSkip));
}

#[test]
fn offsets_of_an_empty_group_expire_when_the_clock_jumps() {
    let expired = |set_at: u64, uses_consumer_protocol: bool| {
        let mut checker = committed(set_at);
        let rules = GroupRules {
            expires: true,
            uses_consumer_protocol,
            is_mixed: false,
        };
        checker.group_rules(0, "billing", rules);
        checker.clock_is_set();
        checker.at(40);
        checker.session_renewed(A, 30, 100);
        checker.committed_offset_fetched(0, T, None, 40);
        violated(&checker)
    };
    let lost = Some(Invariant::CommittedOffset);
    assert_eq!(expired(20, false), lost, "A was a member throughout");
    assert_eq!(expired(35, false), None);
    assert_eq!(expired(20, true), None);
}

//! Each rule about groups fires on a small bad history, and stays silent on the good one beside it.

use super::*;

const T: Tp = Tp { topic: 0, index: 0 };
const A: Member = Member {
    group: 0,
    who: 1,
    life: 0,
};
const B: Member = Member {
    group: 0,
    who: 2,
    life: 0,
};

/// A checker at `now`, where A has read up to 10 and committed 5, which was acknowledged.
fn committed(now: u64) -> Checker {
    let mut checker = Checker::new();
    checker.at(1);
    checker.assigned(A, 1, &BTreeSet::from([T]), 100);
    checker.member_lives(A, 1, 100);
    checker.reads_on(0, T, 10);
    let commit = checker.commits(0, T, 5);
    checker.at(2);
    checker.commit_ended(A, T, commit, CommitEnd::Acked);
    checker.at(now);
    checker
}

fn broken(checker: &Checker) -> Option<Invariant> {
    checker.violation().map(|violation| violation.invariant)
}

#[test]
fn a_partition_has_one_owner() {
    let all = BTreeSet::from([T]);
    let mut handed_over = committed(3);
    handed_over.gives_up(A, [T]);
    handed_over.assigned(B, 2, &all, 200);
    assert_eq!(broken(&handed_over), None);
    let mut silent = committed(101);
    silent.assigned(B, 2, &all, 200);
    assert_eq!(broken(&silent), None, "the time of A is over");
    let mut too_soon = committed(99);
    too_soon.assigned(B, 2, &all, 200);
    assert_eq!(broken(&too_soon), Some(Invariant::GroupOwner));
    let mut same_generation = committed(3);
    same_generation.gives_up(A, [T]);
    same_generation.assigned(B, 1, &all, 200);
    assert_eq!(broken(&same_generation), Some(Invariant::GroupOwner));
}

#[test]
fn committed_offsets_do_not_go_back() {
    let told = |checker: &mut Checker, offset| {
        checker.committed_told(0, T, offset, 20);
        broken(checker)
    };
    assert_eq!(told(&mut committed(21), Some(5)), None);
    let lost = Some(Invariant::CommittedOffset);
    assert_eq!(told(&mut committed(21), None), lost);
    assert_eq!(told(&mut committed(21), Some(7)), lost, "nobody sent it");
    // Nobody was told what became of the next one: it counts or does not, but not one after the other.
    let mut checker = committed(10);
    checker.commits(0, T, 8);
    checker.at(21);
    assert_eq!(told(&mut checker.clone(), Some(5)), None);
    assert_eq!(told(&mut checker, Some(8)), None);
    checker.at(31);
    checker.committed_told(0, T, Some(5), 30);
    assert_eq!(broken(&checker), lost);
}

#[test]
fn who_is_no_owner_any_more_commits_nothing() {
    let mut checker = committed(101);
    checker.assigned(B, 2, &BTreeSet::from([T]), 200);
    checker.at(102);
    let commit = checker.commits(0, T, 6);
    checker.commit_ended(A, T, commit, CommitEnd::Refused);
    assert_eq!(broken(&checker), None);
    checker.commit_ended(A, T, commit, CommitEnd::Acked);
    assert_eq!(broken(&checker), Some(Invariant::CommittedOffset));
}

#[test]
fn the_next_owner_skips_nothing() {
    let mut checker = committed(3);
    checker.resumes(0, T, 10);
    assert_eq!(broken(&checker), None);
    checker.resumes(0, T, 11);
    assert_eq!(broken(&checker), Some(Invariant::GroupSkip));
}

#[test]
fn offsets_expire_when_the_clock_jumps_and_nobody_is_there() {
    let expired = |set_at: u64, is_modern: bool| {
        let mut checker = committed(set_at);
        let rules = GroupRules {
            expires: true,
            is_modern,
            is_mixed: false,
        };
        checker.group_rules(0, rules);
        checker.clock_is_set();
        checker.at(40);
        checker.member_lives(A, 30, 100);
        checker.committed_told(0, T, None, 40);
        broken(&checker)
    };
    let lost = Some(Invariant::CommittedOffset);
    assert_eq!(expired(20, false), lost, "A was there all the while");
    assert_eq!(expired(35, false), None);
    assert_eq!(expired(20, true), None);
}

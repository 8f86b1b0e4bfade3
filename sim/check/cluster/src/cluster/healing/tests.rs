//! The boundaries of the rules, which no mutant of the controller reaches.

use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::Uuid;

use super::*;
use crate::cluster::tests::{cluster, partition};

/// The delay is 10 ns. Broker 4 has been fenced since time 0.
fn is_allowed(now: u64, check: impl Fn(&Situation<'_>) -> Checked) -> bool {
    let metadata = cluster();
    let mut absences = Absences::new(Instant(0));
    absences.observe(Instant(now), &metadata);
    let situation = Situation {
        metadata: &metadata,
        absences: &absences,
        now: Instant(now),
        enabled: [Reason::DeadBroker].into(),
        delay: Duration::from_nanos(10),
        is_paused: false,
        excluded: Vec::new(),
    };
    check(&situation).is_ok()
}

fn move_to(to: &[i32]) -> Move {
    Move {
        reason: Reason::DeadBroker,
        topic_id: Uuid::ZERO,
        index: 0,
        from: vec![1, 4],
        to: to.to_vec(),
    }
}

#[test]
fn a_move_replaces_only_the_dead_replica_and_only_after_the_delay() {
    let starts = |now: u64, to: &[i32], isr: &[i32]| {
        let before = partition(&[1, 4], isr, &[]);
        is_allowed(now, |situation| {
            situation.check_start(&move_to(to), &before)
        })
    };
    assert!(starts(10, &[1, 2], &[1]));
    assert!(!starts(9, &[1, 2], &[1]), "too early");
    assert!(!starts(10, &[1, 2], &[]), "no leader");
    assert!(!starts(10, &[1], &[1]), "fewer replicas");
    assert!(!starts(10, &[2, 4], &[1]), "a live replica");
}

#[test]
fn the_controller_cancels_only_its_own_move_and_only_for_a_cause() {
    let cancels = |own: Option<&Move>, isr: &[i32], directory: Uuid| {
        let before = Partition {
            adding_replicas: vec![2],
            removing_replicas: vec![4],
            directories: vec![Uuid::ZERO, directory, Uuid::ZERO],
            ..partition(&[1, 2, 4], isr, &[])
        };
        let after = partition(&[1, 4], &[1], &[]);
        is_allowed(10, |situation| {
            situation.check_cancellation(own, &before, &after)
        })
    };
    let step = move_to(&[1, 2]);
    assert!(cancels(Some(&step), &[1, 4], Uuid::ZERO));
    assert!(cancels(Some(&step), &[1], Uuid::LOST));
    assert!(!cancels(Some(&step), &[1], Uuid::ZERO), "no cause");
    assert!(!cancels(Some(&step), &[2], Uuid::LOST), "the target leads");
    assert!(!cancels(None, &[1], Uuid::LOST), "an operator's move");
}

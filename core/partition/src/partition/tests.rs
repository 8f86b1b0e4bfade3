//! The high watermark of one partition, and the order in which it releases its waiters.

use std::time::Duration;

use trialog_base::mutant::Mutants;
use trialog_wire::ids::RequestId;

use super::*;
use crate::in_sync::FollowerState;
use crate::instrumentation::Mutant;
use crate::watchers::{Waiter, Watch};

fn partition(isr: &[i32]) -> Partition {
    let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
    let assignment = Assignment {
        leader: NodeId(1),
        leader_epoch: LeaderEpoch(3),
        isr: nodes(isr),
        elr: Vec::new(),
        replicas: nodes(&[1, 2]),
        partition_epoch: 0,
    };
    let mut partition = Partition::new(
        NodeId(1),
        "t".into(),
        Uuid([1; 16]),
        PartitionIndex(0),
        LogId(0),
        assignment,
    );
    partition.opened(Offset(0), Offset(0), Offset(0), Offset(0), Instant(0));
    partition
}

fn client(request: u64) -> Waiter {
    Waiter::Request(RequestId(request))
}

fn take_committed(partition: &mut Partition) -> Vec<(Watch, Waiter)> {
    let mut taken = Vec::new();
    partition.remove_committed(|watch, waiter| taken.push((watch, waiter)));
    taken
}

fn no_mutants() -> Mutants {
    Mutants::NONE
}

#[test]
fn acks_all_waits_for_what_is_durable_and_acks_one_for_what_is_written() {
    let mut partition = partition(&[1]);
    assert!(partition.await_acks(Acks::All, Offset(5), client(1), &mut no_mutants()));
    assert!(partition.await_acks(Acks::Leader, Offset(5), client(2), &mut no_mutants()));
    assert_eq!(partition.on_written(Offset(4)), []);
    assert_eq!(
        partition.on_written(Offset(5)),
        [(Watch::Written(Offset(5)), client(2))]
    );
    assert!(!partition.await_acks(Acks::Leader, Offset(5), client(3), &mut no_mutants()));
    assert_eq!(take_committed(&mut partition), []);
    assert!(partition.on_acknowledged(Offset(6)));
    assert_eq!(
        take_committed(&mut partition),
        [(Watch::Committed(Offset(5)), client(1))]
    );
    assert_eq!(partition.high_watermark(), Offset(6));
    assert!(!partition.on_acknowledged(Offset(5)), "it never goes back");
    partition.check(Offset(0), Offset(6));
}

#[test]
fn the_mutant_acknowledges_before_the_sync() {
    let mut partition = partition(&[1]);
    let mut mutants = Mutants::only(trialog_log::Mutant::AckBeforeSync);
    assert!(partition.await_acks(Acks::All, Offset(5), client(1), &mut mutants));
    assert_eq!(
        partition.on_written(Offset(5)),
        [(Watch::Written(Offset(5)), client(1))]
    );
}

#[test]
fn an_isr_member_that_has_not_fetched_holds_the_high_watermark() {
    let mut partition = partition(&[1, 2]);
    assert!(!partition.on_acknowledged(Offset(5)));
    assert_eq!(partition.high_watermark(), Offset(0));
    let alone = Assignment {
        isr: vec![NodeId(1)],
        ..partition.assignment().clone()
    };
    assert!(
        !partition.assign(alone, partition.min_insync_replicas, Offset(5), Instant(0)),
        "the epoch is the same"
    );
    assert_eq!(partition.high_watermark(), Offset(5));
}

#[test]
fn lost_appends_release_exactly_their_waiters() {
    let mut partition = partition(&[1]);
    for (end, request) in [(5, 1), (6, 2), (9, 3)] {
        partition.await_acks(Acks::All, Offset(end), client(request), &mut no_mutants());
    }
    assert_eq!(
        partition.take_lost(Offset(5)),
        [client(2), client(3)].into()
    );
    assert!(partition.on_acknowledged(Offset(5)));
    assert_eq!(
        take_committed(&mut partition),
        [(Watch::Committed(Offset(5)), client(1))]
    );
}

#[test]
fn a_request_does_not_wait_for_the_sync_of_a_lost_append() {
    let mut partition = partition(&[1]);
    partition
        .watchers
        .insert(Watch::Acknowledged(Offset(9)), client(1));
    assert_eq!(partition.take_lost(Offset(5)), [client(1)].into());
}

#[test]
fn a_wrong_leader_epoch_is_fenced_or_unknown() {
    let mut partition = partition(&[1]);
    let usable = |partition: &Partition, epoch| partition.usable(Some(LeaderEpoch(epoch)));
    assert_eq!(usable(&partition, 2), Err(ErrorCode::FENCED_LEADER_EPOCH));
    assert_eq!(usable(&partition, 3), Ok(()));
    assert_eq!(usable(&partition, 4), Err(ErrorCode::UNKNOWN_LEADER_EPOCH));
    let other = Assignment {
        leader: NodeId(2),
        ..partition.assignment().clone()
    };
    partition.assign(other, partition.min_insync_replicas, Offset(0), Instant(0));
    assert_eq!(
        usable(&partition, 3),
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
    );
    partition.went_offline();
    assert_eq!(usable(&partition, 2), Err(ErrorCode::KAFKA_STORAGE_ERROR));
}

#[test]
fn the_progress_of_a_follower_ends_with_the_leader_epoch() {
    let state = FollowerState {
        end: Offset(0),
        start: Offset(0),
        broker_epoch: 7,
    };
    for (leader, epoch, expected) in [(1, 3, Some(Offset(0))), (1, 4, None), (2, 4, None)] {
        let mut partition = partition(&[1, 2]);
        partition.on_fetched(NodeId(2), state, Instant(0), &mut no_mutants());
        let next = Assignment {
            leader: NodeId(leader),
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: 1,
            ..partition.assignment().clone()
        };
        partition.assign(next, 1, Offset(0), Instant(0));
        assert_eq!(partition.fetch_offset(NodeId(2)), expected);
    }
}

#[test]
fn a_topic_cannot_demand_more_replicas_than_it_has() {
    let mut partition = partition(&[1]);
    partition.configure(2);
    assert!(!partition.has_enough_replicas());
    let single = Assignment {
        replicas: vec![NodeId(1)],
        ..partition.assignment().clone()
    };
    partition.assign(single, partition.min_insync_replicas, Offset(0), Instant(0));
    assert!(partition.has_enough_replicas());
}

#[test]
fn a_joining_follower_loses_its_exemption_with_the_fetch_that_shows_its_lag() {
    let (follower, lag) = (NodeId(2), Duration::from_secs(30));
    let at = |seconds| Instant(0) + Duration::from_secs(seconds);
    let state = |end, broker_epoch| FollowerState {
        end: Offset(end),
        start: Offset(0),
        broker_epoch,
    };
    let mut partition = partition(&[1]);
    for (offset, end) in [(10, 10), (12, 20)] {
        partition.on_acknowledged(Offset(end));
        partition.on_fetched(follower, state(offset, 7), at(0), &mut no_mutants());
        let leadership = partition.role.leadership_mut().expect("it leads");
        leadership.followers.update_joining(at(0), lag, |_, _| true);
        partition.advance();
    }
    assert_eq!(partition.high_watermark(), Offset(12), "it waits");
    let falls_behind = |partition: &Partition, state, seconds| {
        partition.falls_behind(
            |_, _| true,
            follower,
            state,
            at(seconds),
            lag,
            &mut no_mutants(),
        )
    };
    assert!(!falls_behind(&partition, state(15, 7), 30));
    assert!(falls_behind(&partition, state(15, 7), 31));
    assert!(!falls_behind(&partition, state(20, 7), 31), "caught up");
    assert!(falls_behind(&partition, state(15, 8), 1), "restarted");
    for is_fenced in [false, true] {
        let may_join = |id, _| id != follower || !is_fenced;
        let is_passed = partition.falls_behind(
            may_join,
            NodeId(3),
            state(12, 9),
            at(1),
            lag,
            &mut no_mutants(),
        );
        assert_eq!(
            is_passed, is_fenced,
            "another follower is at the high watermark"
        );
    }
    let mut mutants = Mutants::only(Mutant::ExemptLaggingFollower);
    assert!(!partition.falls_behind(
        |_, _| true,
        follower,
        state(15, 7),
        at(31),
        lag,
        &mut mutants
    ));
    partition.configure(2);
    assert!(
        !falls_behind(&partition, state(15, 7), 31),
        "it has all that can be committed"
    );
}

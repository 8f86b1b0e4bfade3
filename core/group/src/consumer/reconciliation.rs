//! Reconciliation: a pure function from a member's current assignment to its next one.
//!
//! A member first revokes the partitions that are not in its target, and acknowledges that by reporting the partitions that it still owns. It
//! then moves to the target's epoch and gets the free partitions. It gets the others once their owners have revoked them.

use std::collections::BTreeMap;

use trialog_wire::ids::Uuid;

use super::member::{CurrentAssignment, MemberState};
use super::{Target, TopicPartition};

/// The inputs of one reconciliation step.
pub(super) struct Goal<'a> {
    /// The epoch of the target assignment.
    pub(super) epoch: i32,
    /// The member's target assignment.
    pub(super) target: &'a Target,
    /// Whether the member is subscribed to a topic now. The target may be older than the subscription.
    pub(super) is_subscribed: &'a dyn Fn(Uuid) -> bool,
    /// Whether another member owns a partition.
    pub(super) is_taken: &'a dyn Fn(&TopicPartition) -> bool,
    /// This heartbeat has changed the subscription.
    pub(super) subscription_changed: bool,
    /// The partitions that the member reports as owned; `None` if the heartbeat omits them.
    pub(super) owned: Option<&'a [TopicPartition]>,
}

/// The member's current assignment after this heartbeat.
pub(super) fn next(current: &CurrentAssignment, goal: &Goal) -> CurrentAssignment {
    let waits = match current.state {
        MemberState::Stable => current.epoch == goal.epoch,
        MemberState::UnrevokedPartitions => goal.still_owns(&current.revoking),
        MemberState::UnreleasedPartitions | MemberState::Unknown => false,
    };
    if !waits {
        advance(current, goal)
    } else if goal.subscription_changed {
        revoke_unsubscribed(current, goal)
    } else {
        current.clone()
    }
}

/// Moves towards the target: revokes partitions first, then assigns the free ones.
fn advance(current: &CurrentAssignment, goal: &Goal) -> CurrentAssignment {
    let target = goal.subscribed_target();
    let (kept, dropped) = split(&current.assigned, |partition| target.contains(partition));
    if goal.still_owns(&dropped) {
        return CurrentAssignment {
            epoch: current.epoch,
            previous_epoch: current.epoch,
            state: MemberState::UnrevokedPartitions,
            assigned: kept,
            revoking: dropped,
        };
    }
    let mut assigned = kept;
    let mut state = MemberState::Stable;
    for partition in target {
        if assigned.contains_key(&partition) {
            continue;
        }
        if (goal.is_taken)(&partition) {
            state = MemberState::UnreleasedPartitions;
        } else {
            assigned.insert(partition, goal.epoch);
        }
    }
    CurrentAssignment {
        epoch: goal.epoch,
        previous_epoch: current.epoch,
        state,
        assigned,
        revoking: BTreeMap::new(),
    }
}

/// Revokes only the partitions of unsubscribed topics. The target assignment for the new subscription has not been computed yet.
fn revoke_unsubscribed(current: &CurrentAssignment, goal: &Goal) -> CurrentAssignment {
    let mut is_subscribed = memo(goal.is_subscribed);
    let (kept, dropped) = split(&current.assigned, |(topic, _)| is_subscribed(*topic));
    if dropped.is_empty() {
        return current.clone();
    }
    let mut next = CurrentAssignment {
        previous_epoch: current.epoch,
        assigned: kept,
        ..current.clone()
    };
    let mut revoking = current.revoking.clone();
    revoking.extend(dropped);
    if goal.still_owns(&revoking) {
        next.state = MemberState::UnrevokedPartitions;
        next.revoking = revoking;
    }
    next
}

impl Goal<'_> {
    /// Whether the member still owns any partition of `revoking`. If it does not report its partitions, assume that it does.
    fn still_owns(&self, revoking: &BTreeMap<TopicPartition, i32>) -> bool {
        !revoking.is_empty()
            && self.owned.is_none_or(|owned| {
                owned
                    .iter()
                    .any(|partition| revoking.contains_key(partition))
            })
    }

    /// The target assignment without the topics that the member has since unsubscribed from.
    fn subscribed_target(&self) -> Target {
        let mut is_subscribed = memo(self.is_subscribed);
        let partitions = self.target.iter();
        partitions
            .filter(|(topic, _)| is_subscribed(*topic))
            .copied()
            .collect()
    }
}

/// Caches the last result of `lookup`, for consecutive partitions of the same topic.
fn memo<'a>(lookup: &'a dyn Fn(Uuid) -> bool) -> impl FnMut(Uuid) -> bool + 'a {
    let mut last = None;
    move |topic| match last {
        Some((known, result)) if known == topic => result,
        _ => {
            let result = lookup(topic);
            last = Some((topic, result));
            result
        }
    }
}

fn split(
    partitions: &BTreeMap<TopicPartition, i32>,
    mut keep: impl FnMut(&TopicPartition) -> bool,
) -> (BTreeMap<TopicPartition, i32>, BTreeMap<TopicPartition, i32>) {
    partitions
        .iter()
        .map(|(partition, epoch)| (*partition, *epoch))
        .partition(|(partition, _)| keep(partition))
}

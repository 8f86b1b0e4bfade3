//! A member's epoch and current assignment.

use std::collections::BTreeMap;

use trialog_wire::ErrorCode;

use super::{LEAVE, Rejection, STATIC_LEAVE, reject};

/// What a group assigns: a partition, or a task in one of its roles.
pub(crate) trait Unit: Clone + Ord {
    /// Whether a member that acknowledges one revocation, and must begin the next, gets a new epoch.
    const HAS_EPOCH_PER_REVOCATION: bool = false;

    /// The same work in each of its other roles. A member changes a role in place, which keeps its local state.
    fn other_roles(&self) -> impl Iterator<Item = Self> {
        std::iter::empty()
    }

    /// Whether only one member of the group may have it.
    fn is_exclusive(&self) -> bool {
        true
    }
}

/// A member's current assignment, and its progress towards the target assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CurrentAssignment<U> {
    /// The member epoch: 0 before the first reconciliation, and [`STATIC_LEAVE`] while a static member has left temporarily.
    pub epoch: i32,
    /// The previous member epoch. A member that lost a response still sends it.
    pub previous_epoch: i32,
    pub state: MemberState,
    /// The assigned units, each with the epoch in which it was assigned.
    pub assigned: BTreeMap<U, i32>,
    /// The units pending revocation, each with the epoch in which it was assigned.
    pub revoking: BTreeMap<U, i32>,
}

impl<U> Default for CurrentAssignment<U> {
    fn default() -> Self {
        CurrentAssignment {
            epoch: 0,
            previous_epoch: -1,
            state: MemberState::Stable,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        }
    }
}

/// A member's reconciliation state, as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has its full assignment for its epoch.
    Stable,
    /// The member must revoke units.
    Unrevoked,
    /// The member waits for units that other members have not revoked yet.
    Unreleased,
    /// A newer release wrote this state. The member must give up its assignment and rejoin.
    Unknown,
}

impl<U: Unit> CurrentAssignment<U> {
    /// What the tombstone of its record leaves.
    pub fn deleted() -> Self {
        CurrentAssignment {
            epoch: LEAVE,
            previous_epoch: LEAVE,
            ..Self::default()
        }
    }

    /// Keeps the assignment for a static member's next incarnation. The epoch fences further commits from this one.
    pub fn suspended(&self) -> Self {
        CurrentAssignment {
            epoch: STATIC_LEAVE,
            assigned: self.assigned.keys().map(|unit| (unit.clone(), 0)).collect(),
            revoking: BTreeMap::new(),
            ..*self
        }
    }

    /// The assignment with which a static member's next incarnation starts.
    pub fn inherited(self) -> Self {
        CurrentAssignment {
            epoch: 0,
            previous_epoch: 0,
            ..self
        }
    }

    /// Whether the member is stable at the epoch of the target assignment.
    pub fn is_reconciled_to(&self, assignment_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == assignment_epoch
    }

    /// The units that are assigned, and those pending revocation.
    pub fn owned(&self) -> impl Iterator<Item = &U> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// The epoch in which the member was assigned `unit`, if it still owns it.
    pub fn assigned_since(&self, unit: &U) -> Option<i32> {
        let since = self.assigned.get(unit);
        since.or_else(|| self.revoking.get(unit)).copied()
    }

    /// Checks the member epoch of a heartbeat that reports the `owned` units.
    pub(super) fn check_heartbeat(&self, epoch: i32, owned: Option<&[U]>) -> Result<(), Rejection> {
        let fenced = |message: String| {
            let message = format!("{message} The member must give up its partitions and rejoin.");
            Err(reject(ErrorCode::FENCED_MEMBER_EPOCH, message))
        };
        // The response with the new epoch may have been lost. Accept the previous epoch if the member owns only what it may keep.
        let is_assigned = |unit: &U| self.assigned.contains_key(unit);
        let may_keep = |unit: &U| {
            is_assigned(unit)
                || !unit.is_exclusive() && unit.other_roles().any(|role| is_assigned(&role))
        };
        let missed_response =
            epoch == self.previous_epoch && owned.is_some_and(|owned| owned.iter().all(may_keep));
        if epoch > self.epoch || (epoch < self.epoch && !missed_response) {
            return fenced(format!("The epoch is {}, not {epoch}.", self.epoch));
        }
        if self.state == MemberState::Unknown && owned.is_none_or(|owned| !owned.is_empty()) {
            return fenced(
                "The member's state was written by a newer coordinator version.".to_owned(),
            );
        }
        Ok(())
    }
}

/// Groups the values of consecutive equal keys, as messages list partitions by topic or subtopology.
pub(crate) fn grouped<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.last_mut() {
            Some((last, values)) if *last == key => values.push(value),
            _ => groups.push((key, vec![value])),
        }
    }
    groups
}

/// Pairs each partition of a record with its assignment epoch. Older releases of Kafka wrote none: the member epoch is used then.
pub(crate) fn with_stored_epochs(
    partitions: &[i32],
    epochs: Option<&[i32]>,
    member_epoch: i32,
) -> impl Iterator<Item = (i32, i32)> {
    let epochs = epochs.filter(|epochs| epochs.len() == partitions.len());
    let epochs = epochs.into_iter().flatten().copied();
    partitions
        .iter()
        .copied()
        .zip(epochs.chain(std::iter::repeat(member_epoch.max(0))))
}

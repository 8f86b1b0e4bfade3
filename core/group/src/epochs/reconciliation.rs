//! Reconciliation: a pure function from a member's current assignment to its next one.
//!
//! A member first revokes the units that are not in its target, and acknowledges that by reporting the units that it still owns. It then
//! moves to the target's epoch and gets the free units. It gets the others once their owners have revoked them.

use std::collections::{BTreeMap, BTreeSet};

use super::{CurrentAssignment, MemberState, Unit};

/// Units with the epochs in which they were assigned.
type Units<U> = BTreeMap<U, i32>;

/// The inputs of one reconciliation step.
pub(crate) struct Goal<'a, U> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    /// The member's target assignment.
    pub target: &'a BTreeSet<U>,
    /// Whether the member is subscribed to a unit now. The target may be older than the subscription.
    pub is_subscribed: &'a dyn Fn(&U) -> bool,
    /// Whether a unit must wait for another member's revocation.
    pub is_taken: &'a dyn Fn(&U) -> bool,
    /// This heartbeat has changed the subscription.
    pub subscription_changed: bool,
    /// The units that the member reports as owned; `None` if the heartbeat omits them.
    pub owned: Option<&'a [U]>,
}

impl<U: Unit> Goal<'_, U> {
    /// The member's current assignment after this heartbeat.
    pub fn next(&self, current: &CurrentAssignment<U>) -> CurrentAssignment<U> {
        let waits = match current.state {
            MemberState::Stable => current.epoch == self.epoch,
            MemberState::Unrevoked => self.still_owns(&current.revoking, &current.assigned),
            MemberState::Unreleased | MemberState::Unknown => false,
        };
        if !waits {
            self.advance(current)
        } else if self.subscription_changed {
            self.revoke_unsubscribed(current)
        } else {
            current.clone()
        }
    }

    /// Moves towards the target: revokes units first, then assigns the free ones.
    fn advance(&self, current: &CurrentAssignment<U>) -> CurrentAssignment<U> {
        let is_target = |unit: &U| self.target.contains(unit) && (self.is_subscribed)(unit);
        let next_role = |unit: &U| unit.other_roles().find(is_target);
        // A standby task stays until it is promoted, and an active task that is demoted becomes a standby at once.
        let (mut assigned, dropped) = split(&current.assigned, |unit| {
            is_target(unit) || !unit.is_exclusive() && next_role(unit).is_some()
        });
        assigned.extend(
            dropped
                .keys()
                .filter_map(next_role)
                .map(|unit| (unit, self.epoch)),
        );
        if self.still_owns(&dropped, &assigned) {
            let is_bumped = U::HAS_EPOCH_PER_REVOCATION
                && current.state == MemberState::Unrevoked
                && current.epoch < self.epoch;
            return CurrentAssignment {
                epoch: current.epoch + i32::from(is_bumped),
                previous_epoch: current.epoch,
                state: MemberState::Unrevoked,
                assigned,
                revoking: dropped,
            };
        }
        let mut state = MemberState::Stable;
        for unit in self.target {
            if assigned.contains_key(unit) || !(self.is_subscribed)(unit) {
                continue;
            }
            if (self.is_taken)(unit) {
                state = MemberState::Unreleased;
                continue;
            }
            for role in unit.other_roles() {
                assigned.remove(&role);
            }
            assigned.insert(unit.clone(), self.epoch);
        }
        CurrentAssignment {
            epoch: self.epoch,
            previous_epoch: current.epoch,
            state,
            assigned,
            revoking: BTreeMap::new(),
        }
    }

    /// Revokes only the unsubscribed units. The target assignment for the new subscription has not been computed yet.
    fn revoke_unsubscribed(&self, current: &CurrentAssignment<U>) -> CurrentAssignment<U> {
        let (kept, dropped) = split(&current.assigned, self.is_subscribed);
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
        if self.still_owns(&revoking, &next.assigned) {
            next.state = MemberState::Unrevoked;
            next.revoking = revoking;
        }
        next
    }

    /// Whether the member still owns any unit of `revoking`. If it does not report its units, assume that it does.
    fn still_owns(&self, revoking: &Units<U>, assigned: &Units<U>) -> bool {
        // A member that has missed a change of roles reports the earlier one.
        let is_revoked = |unit: &U| {
            revoking.contains_key(unit)
                || unit.other_roles().any(|role| revoking.contains_key(&role))
                    && !assigned.contains_key(unit)
        };
        !revoking.is_empty() && self.owned.is_none_or(|owned| owned.iter().any(is_revoked))
    }
}

fn split<U: Unit>(units: &Units<U>, keep: impl Fn(&U) -> bool) -> (Units<U>, Units<U>) {
    let units = units.iter().map(|(unit, epoch)| (unit.clone(), *epoch));
    units.partition(|(unit, _)| keep(unit))
}

//! The role of a replica, and how the metadata changes it. A new role starts with fresh state.
//!
//! | Role | Event | Next role |
//! |---|---|---|
//! | Follower, unverified | A leader admits it to the ISR | Follower, verified |
//! | Follower, unverified | It is elected | Comparing, or leader if no other log can have more |
//! | Follower, verified | It is elected | Leader |
//! | Comparing | The comparison ends, or times out | Leader, verified or provisional |
//! | Comparing, or leader | Another replica is elected, or none | Follower, verified only if it was |
//!
//! `verification` explains why a replica compares its log.

use trialog_base::time::Instant;
use trialog_wire::ids::{NodeId, Offset};

use super::Assignment;
use super::leader::Leadership;
use crate::verification::{Comparison, Standing};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Another replica is the leader, or none is.
    Follower(Completeness),
    /// The replica is elected, and does not lead yet.
    Comparing(Box<Comparison>),
    Leader(Leadership),
}

/// What a follower knows about its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Completeness {
    /// The log comes from an earlier incarnation, or is new and has not caught up.
    Unverified,
    /// The replica has all committed records for as long as it is electable.
    Verified,
}

/// A change of the assignment, as the replica of `node` sees it.
pub(super) struct Change<'a> {
    pub node: NodeId,
    pub old: &'a Assignment,
    pub new: &'a Assignment,
    /// The effective `min.insync.replicas`.
    pub min_isr: usize,
    pub durable_start: Offset,
    pub now: Instant,
}

impl Role {
    /// The role of a replica whose first assignment in this incarnation is `first`. A restarted
    /// broker is fenced then, so only a new partition has it in a working ISR.
    pub fn new(node: NodeId, first: &Assignment) -> Role {
        if first.leader == node {
            Role::Leader(Leadership::new(Standing::Verified, Offset(0), Instant(0)))
        } else if first.leader != NodeId::NONE && first.isr.contains(&node) {
            Role::Follower(Completeness::Verified)
        } else {
            Role::Follower(Completeness::Unverified)
        }
    }

    pub fn apply(&mut self, change: &Change) {
        let is_elected = change.new.leader == change.node;
        let unverified = Role::Follower(Completeness::Unverified);
        *self = match std::mem::replace(self, unverified.clone()) {
            Role::Leader(leadership) if is_elected => Role::Leader(leadership.after(change)),
            Role::Leader(leadership) => match leadership.standing {
                Standing::Verified => Role::verified(change),
                Standing::Provisional { .. } | Standing::HandingOver { .. } => unverified,
            },
            Role::Follower(Completeness::Verified) => Role::verified(change),
            Role::Follower(_) | Role::Comparing(_) if change.admits() => Role::verified(change),
            Role::Follower(_) | Role::Comparing(_) if !is_elected => unverified,
            Role::Follower(Completeness::Unverified) => {
                let Change {
                    node,
                    old,
                    new,
                    min_isr,
                    ..
                } = *change;
                let comparison = Comparison::after_election(node, old, new, min_isr);
                Role::comparing(Box::new(comparison), change)
            }
            Role::Comparing(comparison) => Role::comparing(comparison, change),
        };
    }

    pub fn leadership(&self) -> Option<&Leadership> {
        match self {
            Role::Leader(leadership) => Some(leadership),
            Role::Follower(_) | Role::Comparing(_) => None,
        }
    }

    pub fn leadership_mut(&mut self) -> Option<&mut Leadership> {
        match self {
            Role::Leader(leadership) => Some(leadership),
            Role::Follower(_) | Role::Comparing(_) => None,
        }
    }

    pub fn comparison(&self) -> Option<&Comparison> {
        match self {
            Role::Comparing(comparison) => Some(comparison),
            Role::Follower(_) | Role::Leader(_) => None,
        }
    }

    pub fn comparison_mut(&mut self) -> Option<&mut Comparison> {
        match self {
            Role::Comparing(comparison) => Some(comparison),
            Role::Follower(_) | Role::Leader(_) => None,
        }
    }

    /// The new role of a replica that has all committed records.
    fn verified(change: &Change) -> Role {
        if change.new.leader == change.node {
            let (start, now) = (change.durable_start, change.now);
            Role::Leader(Leadership::new(Standing::Verified, start, now))
        } else {
            Role::Follower(Completeness::Verified)
        }
    }

    /// The new role of an elected replica that may lack committed records.
    fn comparing(mut comparison: Box<Comparison>, change: &Change) -> Role {
        comparison.reassign(change.node, change.old, change.new, change.min_isr);
        if comparison.is_needed(change.min_isr) {
            Role::Comparing(comparison)
        } else {
            Role::verified(change)
        }
    }
}

impl Change<'_> {
    /// Whether a leader has admitted the replica to the ISR, which proves its log complete.
    fn admits(&self) -> bool {
        let Change { node, old, new, .. } = *self;
        // An election from the ELR makes the winner the only ISR member. So can the admission that
        // completes a reassignment, if that removes the leader.
        let replaces_leader = old.leader != NodeId::NONE
            && !new.replicas.contains(&old.leader)
            && !old.elr.contains(&node);
        !old.isr.contains(&node)
            && new.isr.contains(&node)
            && new.leader != NodeId::NONE
            && (new.leader != node || new.isr.len() > 1 || replaces_leader)
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::LeaderEpoch;

    use super::*;

    const NODE: NodeId = NodeId(1);

    fn state(leader: i32, isr: &[i32], elr: &[i32]) -> Assignment {
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
        Assignment {
            leader: NodeId(leader),
            leader_epoch: LeaderEpoch(0),
            isr: nodes(isr),
            elr: nodes(elr),
            replicas: nodes(&[1, 2, 3]),
            partition_epoch: 0,
        }
    }

    /// The witnesses that node 1 waits for after these assignments.
    fn awaited(min_isr: usize, states: &[Assignment]) -> Vec<i32> {
        let mut role = Role::new(NODE, &states[0]);
        for pair in states.windows(2) {
            role.apply(&Change {
                node: NODE,
                old: &pair[0],
                new: &pair[1],
                min_isr,
                durable_start: Offset(0),
                now: Instant(0),
            });
        }
        let witnesses = role.comparison().into_iter();
        let witnesses = witnesses.flat_map(Comparison::awaited);
        witnesses.map(|id| id.0).collect()
    }

    #[test]
    fn a_restarted_replica_waits_for_those_that_were_electable() {
        let down = || state(-1, &[], &[1, 2]);
        assert_eq!(awaited(2, &[down(), state(1, &[1], &[2])]), [2]);
        assert_eq!(awaited(1, &[down(), state(1, &[1], &[])]), [2]);
        let without_elr = [state(-1, &[1, 3], &[]), state(1, &[1], &[])];
        assert_eq!(awaited(2, &without_elr), [3]);
        let before_catching_up = [state(2, &[2], &[1]), state(1, &[1], &[2])];
        assert_eq!(awaited(2, &before_catching_up), [2]);
    }

    #[test]
    fn no_other_election_waits() {
        let (down, joined) = (state(-1, &[], &[1, 2]), state(2, &[1, 2], &[]));
        let failover = [down, joined.clone(), state(1, &[1], &[2])];
        assert!(awaited(2, &failover).is_empty());
        assert!(awaited(2, &[joined, state(1, &[1], &[2])]).is_empty());
        let unclean = [state(-1, &[], &[2, 3]), state(1, &[1], &[])];
        assert!(awaited(1, &unclean).is_empty());
    }

    #[test]
    fn the_replica_that_completes_a_reassignment_leads_at_once() {
        let moved = Assignment {
            replicas: vec![NodeId(2), NODE],
            ..state(1, &[1], &[])
        };
        assert!(awaited(2, &[state(3, &[3], &[]), moved.clone()]).is_empty());
        assert_eq!(awaited(2, &[state(3, &[3], &[1]), moved]), [2]);
    }

    #[test]
    fn without_a_witness_a_restarted_replica_waits_for_all() {
        let alone = || state(1, &[1], &[]);
        assert_eq!(awaited(2, &[state(-1, &[], &[]), alone()]), [2, 3]);
        let damaged_witness = [state(-1, &[], &[1, 2]), state(1, &[1], &[2]), alone()];
        assert_eq!(awaited(2, &damaged_witness), [2, 3]);
    }
}

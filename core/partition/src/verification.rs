//! Keeps a replica whose files were damaged unnoticed from leading with a short log.
//!
//! No local check can prove that a log still has its tail. So a replica is *unverified* from its
//! broker's start until a leader admits it to the ISR. If the controller elects it before that, it
//! does not lead yet: it appends nothing, truncates no follower and admits none to the ISR.
//! It first compares its log with that of a *witness*, another replica that the controller
//! could have elected. Each fetch of a witness carries its last epoch and its end offset. If that
//! log is longer, the elected replica fetches the difference from the witness, as a follower would.
//!
//! 1. A and B are in the ISR and have committed 100 records. C lags at 40. All three crash.
//! 2. A's disk keeps only 60 records. A and B are eligible leader replicas, and A is elected.
//! 3. C fetches from 40. C is no witness, so A rejects the fetch. Otherwise C would join the ISR,
//!    which clears the ELR, and B would truncate to 60.
//! 4. B fetches from 100. A fetches 60 to 99 from B, syncs them, and begins its epoch at 100.
//!
//! One witness is enough: if only one broker is damaged, one of the two logs has every committed
//! record. A longer log proves no damage, because an uncommitted tail is normal after a crash.
//! Adopting such a tail is harmless, since the controller could have elected the witness. The
//! replica does not hand over its leadership instead, because it would have to leave the ELR for
//! that, although it is usually intact.
//!
//! **No timeout replaces a witness.** In step 3, A and C could commit, but only B can show that A's
//! log is short. So A waits for B however long that takes. After
//! `trialog.leader.verification.timeout.ms` it serves consumers what it has, and if B is lost for
//! good, an operator ends the wait with an unclean election (`read_only`).
//!
//! The timeout ends the wait only in these cases, and the replica then first fetches what the
//! present replicas have beyond its log:
//!
//! - The topic accepts a loss: its minimum ISR is 1, or it permits unclean elections.
//! - A witness responds, but its log cannot be fetched, so it is the damaged one.
//! - No other replica was electable, as when all have registered as unclean. Any of them may have
//!   the committed records, so the replica compares with all, but truncates for none.
//! - Self-healing has given up the other replica of a pair.
//!
//! Unless the topic accepts a loss, the timeout runs only while enough replicas are present to commit
//! without the absent ones. Until then, leading could only add uncommitted records, which would make
//! a short log look newer than the others. An *incomplete* replica proves nothing, so it does not
//! count as present: the target of a move, a replica under repair, and an empty one.
//!
//! A replica that has stopped waiting leads *provisionally*, until its ISR can commit. If a witness
//! with a longer log arrives meanwhile, the leader rejects that fetch, admits no follower, and hands
//! over to the witness. So its own uncommitted records are dropped only under a new epoch.
//! `follower/truncation_guard` protects the records of a witness that comes even later.

mod comparison;
mod examinations;
mod read_only;

use std::collections::BTreeSet;

use trialog_base::collect::set_of;
use trialog_log::LogStore;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use super::leader::Assignment;

pub(super) use comparison::Comparison;
pub(super) use examinations::Examinations;
pub use read_only::UNKNOWN_EPOCH_END;

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogEnd {
    /// The epoch of the last record; `None` if the log is empty.
    pub epoch: Option<LeaderEpoch>,
    pub offset: Offset,
}

impl LogEnd {
    pub fn of(store: &LogStore, log: LogId, end: Offset) -> LogEnd {
        let epoch = store.epoch_at(log, end.previous());
        LogEnd {
            epoch: (epoch != LeaderEpoch::NONE).then_some(epoch),
            offset: end,
        }
    }

    /// Whether this log may have committed records that `other` lacks. The epoch decides first, as
    /// in Raft. An empty log has none, but only committed records are ever deleted.
    fn exceeds(self, other: LogEnd) -> bool {
        match self.epoch.zip(other.epoch) {
            Some((epoch, other_epoch)) => (epoch, self.offset) > (other_epoch, other.offset),
            None => self.offset > other.offset,
        }
    }
}

/// What a replica knows about the completeness of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verification {
    /// The log comes from an earlier incarnation, or is new and has not caught up.
    Unverified,
    /// The replica is elected, and does not lead yet.
    Comparing(Box<Comparison>),
    /// The replica leads after a timeout, and has committed nothing since.
    Provisional {
        /// The end of its log when it began to lead.
        end: LogEnd,
        /// A witness that has come since, with a longer log.
        successor: Option<NodeId>,
    },
    /// The replica has all committed records for as long as it is electable.
    Verified,
}

impl Verification {
    /// The state of a replica whose first assignment in this incarnation is `first`. A restarted
    /// broker is fenced then, so only a new partition has it in a working ISR.
    pub fn new(node: NodeId, first: &Assignment) -> Verification {
        if first.leader != NodeId::NONE && first.isr.contains(&node) {
            Verification::Verified
        } else {
            Verification::Unverified
        }
    }

    /// Applies the change from `old` to `new`. `min_isr` is the effective `min.insync.replicas`.
    pub fn assign(&mut self, node: NodeId, old: &Assignment, new: &Assignment, min_isr: usize) {
        // An election from the ELR makes the winner the only ISR member. So can the admission that
        // completes a reassignment, if that removes the leader.
        let replaces_leader = old.leader != NodeId::NONE
            && !new.replicas.contains(&old.leader)
            && !old.elr.contains(&node);
        let is_admitted = !old.isr.contains(&node)
            && new.isr.contains(&node)
            && new.leader != NodeId::NONE
            && (new.leader != node || new.isr.len() > 1 || replaces_leader);
        let mut comparison = match std::mem::replace(self, Verification::Verified) {
            Verification::Verified => return,
            Verification::Provisional { .. } if new.leader != node => {
                *self = Verification::Unverified;
                return;
            }
            Verification::Provisional { end, successor } => {
                // The ELR is cleared as soon as the ISR can commit.
                if !new.elr.is_empty() {
                    let successor = successor.filter(|id| new.elr.contains(id));
                    *self = Verification::Provisional { end, successor };
                }
                return;
            }
            Verification::Unverified | Verification::Comparing(_) if is_admitted => return,
            Verification::Unverified | Verification::Comparing(_) if new.leader != node => {
                *self = Verification::Unverified;
                return;
            }
            Verification::Unverified => {
                Box::new(Comparison::new(witnesses(node, old, new, min_isr)))
            }
            Verification::Comparing(comparison) => comparison,
        };
        if new.leader_epoch != old.leader_epoch {
            comparison.on_new_epoch();
        }
        // The controller rejects a request that names an older partition epoch.
        if new.partition_epoch != old.partition_epoch {
            comparison.epoch_request = None;
        }
        // A broker leaves the ELR when it reports that it may have lost records.
        let has_left =
            |id: &NodeId| new.isr.len() < min_isr && old.elr.contains(id) && !new.elr.contains(id);
        comparison.witnesses.retain(|id| !has_left(id));
        comparison.set_peers(set_of(
            new.replicas.iter().copied().filter(|id| *id != node),
        ));
        // With a minimum of 1, no other replica need have the records of a sole ISR member.
        // A read-only replica still needs its new epoch.
        if !comparison.witnesses.is_empty() || min_isr > 1 || comparison.is_read_only() {
            *self = Verification::Comparing(comparison);
        }
    }

    /// The log of `follower` matches the leader's, so it has no records to take over with. As a
    /// successor it would keep the ISR from growing.
    pub fn on_matching_fetch(&mut self, follower: NodeId) {
        if let Verification::Provisional { successor, .. } = self {
            successor.take_if(|id| *id == follower);
        }
    }

    pub fn comparison(&self) -> Option<&Comparison> {
        match self {
            Verification::Comparing(comparison) => Some(comparison),
            Verification::Unverified
            | Verification::Provisional { .. }
            | Verification::Verified => None,
        }
    }

    pub fn comparison_mut(&mut self) -> Option<&mut Comparison> {
        match self {
            Verification::Comparing(comparison) => Some(comparison),
            Verification::Unverified
            | Verification::Provisional { .. }
            | Verification::Verified => None,
        }
    }
}

/// The replicas that were electable when `node` was elected. An unclean election has none.
fn witnesses(node: NodeId, old: &Assignment, new: &Assignment, min_isr: usize) -> BTreeSet<NodeId> {
    let mut witnesses = set_of(new.elr.iter().copied());
    // With a minimum of 1, the election itself clears the ELR.
    if old.elr.contains(&node) && new.isr.len() >= min_isr {
        witnesses.extend(&old.elr);
    }
    // Without the ELR feature, the last ISR outlasts its brokers.
    if old.isr.contains(&node) && old.leader == NodeId::NONE {
        witnesses.extend(&old.isr);
    }
    witnesses
}

#[cfg(test)]
mod tests {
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
        let mut verification = Verification::new(NODE, &states[0]);
        for pair in states.windows(2) {
            verification.assign(NODE, &pair[0], &pair[1], min_isr);
        }
        let witnesses = verification.comparison().into_iter();
        let witnesses = witnesses.flat_map(Comparison::awaited);
        witnesses.map(|id| id.0).collect()
    }

    fn end(epoch: i32, offset: i64) -> LogEnd {
        LogEnd {
            epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
            offset: Offset(offset),
        }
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

    #[test]
    fn the_epoch_decides_before_the_offset_unless_a_log_is_empty() {
        assert!(end(4, 90).exceeds(end(3, 100)) && !end(3, 100).exceeds(end(4, 90)));
        assert!(end(3, 101).exceeds(end(3, 100)) && !end(3, 100).exceeds(end(3, 100)));
        assert!(end(-1, 100).exceeds(end(3, 60)) && !end(3, 100).exceeds(end(-1, 100)));
    }
}

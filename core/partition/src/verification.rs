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
//! `handover` limits the wait for that. `follower/truncation_guard` protects the records of a witness
//! that comes even later.

mod comparison;
mod examinations;
mod handover;
mod read_only;

use trialog_log::LogStore;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use crate::partition::Assignment;

pub(super) use comparison::Comparison;
pub(super) use examinations::Examinations;
pub(super) use handover::Handover;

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

/// What a leader knows about the completeness of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It has all committed records.
    Verified,
    /// It leads after a timeout, and has committed nothing since.
    Provisional {
        /// The end of its log when it began to lead.
        end: LogEnd,
        /// The successor of a handover that was given up, and its broker epoch. That broker gets
        /// another handover only after a restart.
        passed_over: Option<(NodeId, i64)>,
    },
    /// It is provisional, and a witness has come since with a log that exceeds `end`.
    HandingOver { end: LogEnd, handover: Handover },
}

impl Standing {
    pub fn provisional(end: LogEnd) -> Standing {
        Standing::Provisional {
            end,
            passed_over: None,
        }
    }

    pub fn successor(self) -> Option<NodeId> {
        match self {
            Standing::HandingOver { handover, .. } => Some(handover.to),
            Standing::Verified | Standing::Provisional { .. } => None,
        }
    }

    /// The standing of a replica that still leads in the assignment `new`.
    pub fn after(self, new: &Assignment) -> Standing {
        match self {
            // The ELR is cleared as soon as the ISR can commit.
            _ if new.elr.is_empty() => Standing::Verified,
            Standing::HandingOver { end, handover } if !new.elr.contains(&handover.to) => {
                Standing::provisional(end)
            }
            _ => self,
        }
    }

    /// The log of `follower` matches the leader's, so it has no records to take over with. As a
    /// successor it would keep the ISR from growing.
    pub fn on_matching_fetch(&mut self, follower: NodeId) {
        if let Standing::HandingOver { end, handover } = *self
            && handover.to == follower
        {
            *self = Standing::provisional(end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(epoch: i32, offset: i64) -> LogEnd {
        LogEnd {
            epoch: (epoch >= 0).then_some(LeaderEpoch(epoch)),
            offset: Offset(offset),
        }
    }

    #[test]
    fn the_epoch_decides_before_the_offset_unless_a_log_is_empty() {
        assert!(end(4, 90).exceeds(end(3, 100)) && !end(3, 100).exceeds(end(4, 90)));
        assert!(end(3, 101).exceeds(end(3, 100)) && !end(3, 100).exceeds(end(3, 100)));
        assert!(end(-1, 100).exceeds(end(3, 60)) && !end(3, 100).exceeds(end(-1, 100)));
    }
}

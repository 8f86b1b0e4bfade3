//! One partition on this node: its assignment, its [`Role`], and whether it can serve.
//!
//! `offsets` moves its high watermark, `leader` has what only a leader knows, and `acks` releases
//! the waiting requests. None touches a log: the caller reports the written and synced offsets.

mod acks;
mod leader;
mod offsets;
mod role;

use trialog_base::time::Instant;
use trialog_extension::report::activity::PartitionCounters;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Str};

use crate::verification::{Comparison, Standing};
use crate::watchers::Watchers;
use leader::Leadership;
use role::{Change, Role};

pub use acks::Acks;

/// A partition's leader, ISR and replicas in the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The eligible leader replicas (KIP-966).
    pub elr: Vec<NodeId>,
    /// All assigned replicas.
    pub replicas: Vec<NodeId>,
    /// Increases with every change of the partition's metadata.
    pub partition_epoch: i32,
}

impl Assignment {
    pub(crate) fn of(state: &trialog_metadata::Partition) -> Assignment {
        let nodes = |ids: &[i32]| ids.iter().copied().map(NodeId).collect();
        Assignment {
            leader: state.leader,
            leader_epoch: state.leader_epoch,
            isr: nodes(&state.isr),
            elr: nodes(&state.elr),
            replicas: nodes(&state.replicas),
            partition_epoch: state.partition_epoch,
        }
    }
}

/// One partition. Invariant: `log start <= high watermark <= durable <= written <= log end`. The log holds the first and the last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Topic name.
    pub topic: Str,
    /// Topic id.
    pub topic_id: Uuid,
    /// Partition index.
    pub index: PartitionIndex,
    /// Its log.
    pub log: LogId,
    node: NodeId,
    assignment: Assignment,
    role: Role,
    /// `min.insync.replicas` of the topic.
    min_insync_replicas: u32,
    log_state: LogState,
    /// The log is being truncated to match the leader's, and cannot be used meanwhile. Its
    /// `LogStatus` stays online, and the offsets below are outdated until the result arrives.
    truncating: bool,
    high_watermark: Offset,
    /// The highest high watermark that a leader has reported for the records of this log.
    leader_high_watermark: Offset,
    /// The log end when the log was last opened or truncated, or this replica began to lead. Another
    /// leader may have committed the records below, whatever the high watermark is.
    inherited_end: Offset,
    /// The followers have been woken for the records below this offset.
    replicable: Offset,
    written: Offset,
    acknowledged: Offset,
    /// The log start offset that survives power loss.
    durable_start: Offset,
    /// The requests, coordinators and fetch sessions that wait for this partition.
    pub watchers: Watchers,
    /// The traffic of its clients.
    pub counters: PartitionCounters,
}

/// The state of the log, as the store's events have reported it.
///
/// The store's `LogStatus` changes earlier, when it queues the event. A partition must not serve
/// before it has the offsets in that event, so it cannot use that status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogState {
    Opening,
    Open,
    /// Final: a repair creates another log and another [`Partition`].
    Offline,
}

impl Partition {
    /// A partition whose log is not open yet.
    #[must_use]
    pub fn new(
        node: NodeId,
        topic: Str,
        topic_id: Uuid,
        index: PartitionIndex,
        log: LogId,
        assignment: Assignment,
    ) -> Partition {
        Partition {
            topic,
            topic_id,
            index,
            log,
            node,
            role: Role::new(node, &assignment),
            assignment,
            min_insync_replicas: 1,
            log_state: LogState::Opening,
            truncating: false,
            high_watermark: Offset(0),
            leader_high_watermark: Offset(0),
            inherited_end: Offset(0),
            replicable: Offset(0),
            written: Offset(0),
            acknowledged: Offset(0),
            durable_start: Offset(0),
            watchers: Watchers::default(),
            counters: PartitionCounters::default(),
        }
    }

    /// Applies new metadata while the log ends at `end`. True if this node begins to lead a new epoch.
    ///
    /// `min_isr` is `min.insync.replicas` from the same metadata. Applied to the previous assignment, a lower value would let a deposed leader
    /// commit.
    pub fn assign(
        &mut self,
        assignment: Assignment,
        min_isr: u32,
        end: Offset,
        now: Instant,
    ) -> bool {
        self.min_insync_replicas = min_isr;
        let led = self.leads() && self.assignment.leader_epoch == assignment.leader_epoch;
        let previous = std::mem::replace(&mut self.assignment, assignment);
        self.role.apply(&Change {
            node: self.node,
            old: &previous,
            new: &self.assignment,
            min_isr: self.effective_min_isr(),
            durable_start: self.durable_start,
            now,
        });
        let begins = self.leads() && !led;
        if begins {
            self.inherited_end = end;
        }
        self.advance();
        begins
    }

    /// Ends the comparison, and begins to lead the current epoch with a log that ends at `end`.
    pub(crate) fn begin_leading(&mut self, standing: Standing, end: Offset, now: Instant) {
        assert!(
            self.is_verifying(),
            "{}-{} begins to lead, but was not comparing its log",
            self.topic,
            self.index
        );
        self.role = Role::Leader(Leadership::new(standing, self.durable_start, now));
        self.inherited_end = end;
        self.advance();
    }

    /// The log has failed.
    pub fn went_offline(&mut self) {
        self.log_state = LogState::Offline;
    }

    /// Can the log be read and written?
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.log_state == LogState::Open
    }

    /// Does this node lead the partition, but has not opened its log yet?
    #[must_use]
    pub fn is_opening(&self) -> bool {
        self.leads() && self.log_state == LogState::Opening
    }

    /// Does this node lead it? An elected replica may have to verify its log first.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Is this replica elected, but still comparing its log with that of another replica?
    #[must_use]
    pub fn is_verifying(&self) -> bool {
        self.comparison().is_some()
    }

    /// Has such a replica found no other in time, so that it serves consumers meanwhile?
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.comparison().is_some_and(Comparison::is_read_only)
    }

    pub(crate) fn comparison(&self) -> Option<&Comparison> {
        self.role.comparison()
    }

    pub(crate) fn comparison_mut(&mut self) -> Option<&mut Comparison> {
        self.role.comparison_mut()
    }

    /// The broker to fetch from, if the local log is open: the leader, or a witness with a longer log.
    #[must_use]
    pub fn follows(&self) -> Option<NodeId> {
        let witness = self.comparison().and_then(Comparison::source);
        let leader = witness.unwrap_or(self.assignment.leader);
        (leader != self.node && leader != NodeId::NONE && self.is_open()).then_some(leader)
    }

    /// The current leader, ISR and replicas.
    #[must_use]
    pub fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// Checks that this node can serve as the leader for a client whose current leader epoch is `epoch`. KIP-320.
    ///
    /// # Errors
    /// KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER.
    pub fn usable(&self, epoch: Option<LeaderEpoch>) -> Result<(), ErrorCode> {
        self.check_use(epoch, self.leads())
    }

    /// Checks that such a client can read this replica, which may be a follower. KIP-392.
    ///
    /// # Errors
    /// As for [`Partition::usable`].
    pub fn readable(&self, epoch: Option<LeaderEpoch>) -> Result<(), ErrorCode> {
        // Without a leader, the high watermark may be that of an old checkpoint.
        let has_leader = self.assignment.leader != NodeId::NONE && !self.is_verifying();
        self.check_use(epoch, has_leader || self.is_read_only())
    }

    fn check_use(&self, epoch: Option<LeaderEpoch>, can_serve: bool) -> Result<(), ErrorCode> {
        if self.log_state == LogState::Offline {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        match epoch {
            Some(epoch) if epoch < self.assignment.leader_epoch => {
                Err(ErrorCode::FENCED_LEADER_EPOCH)
            }
            Some(epoch) if epoch > self.assignment.leader_epoch => {
                Err(ErrorCode::UNKNOWN_LEADER_EPOCH)
            }
            Some(_) | None if !(can_serve && self.is_open()) || self.truncating => {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Sets the topic's `min.insync.replicas`. True if the high watermark moved.
    pub fn configure(&mut self, min_isr: u32) -> bool {
        self.min_insync_replicas = min_isr;
        self.advance()
    }

    /// Are there enough replicas in sync for acks=all?
    #[must_use]
    pub fn has_enough_replicas(&self) -> bool {
        self.assignment.isr.len() >= self.effective_min_isr()
    }

    /// `min.insync.replicas`, but at most the number of replicas (KAFKA-15583).
    #[must_use]
    pub fn effective_min_isr(&self) -> usize {
        (self.min_insync_replicas as usize).min(self.assignment.replicas.len())
    }

    /// Whether this node leads the partition, and other replicas fetch from it.
    #[must_use]
    pub fn has_followers(&self) -> bool {
        self.assignment.replicas.len() > 1 && self.leads()
    }
}

#[cfg(test)]
mod tests;

//! Partitions whose committed records may have been rolled back, as their configuration permits.
//!
//! Kafka elects a replica that lacks committed records if `unclean.leader.election.enable` is set (`PartitionChangeBuilder.electAnyLeader`),
//! and loses unflushed ones when all replicas lose power (`LogManager.flushDirtyLogs`). The disk of the only electable replica takes
//! its records with it.
//!
//! A rollback makes a range of offsets *void*. Suppose that a leader has written 100 records, and a
//! replica that is known to have 60 of them wins an unclean election. Then 60 to 99 are void: a
//! response may show the old record there, a new one, or none. The model keeps nothing about them,
//! and an end offset among them proves only that the log reaches 60. All rules still hold below 60,
//! and from 100 on. If the deposed leader commits more, the range grows. `risk` counts the losses.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_metadata::OFFSETS_TOPIC;
use trialog_sim_base::ids::{GroupNo, TopicNo, TopicPartition};
use trialog_sim_base::{Invariant, Subject};

use super::exemptions::Exemption;
use crate::{Log, Model};

/// The setting that permits a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The producer did not wait for the commit.
    AcksOne,
    /// `flush.ms` or `flush.messages` commits records before they are synced.
    Flush,
    /// `unclean.leader.election.enable` let a lagging replica lead.
    UncleanElection,
    /// The partition had one replica, and its disk was lost.
    OneReplica,
    /// `min.insync.replicas` let the ISR shrink to one replica, and its disk was lost.
    OneInSyncReplica,
}

impl Cause {
    /// Its name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Cause::AcksOne => "acks=1",
            Cause::Flush => "loose-flush",
            Cause::UncleanElection => "unclean-election",
            Cause::OneReplica => "one-replica",
            Cause::OneInSyncReplica => "one-in-sync-replica",
        }
    }
}

/// The rollbacks so far.
#[derive(Clone, Debug, Default)]
pub struct Rollbacks {
    partitions: BTreeMap<TopicPartition, Cause>,
    /// When each partition last lost its only replica.
    emptied: BTreeMap<TopicPartition, u64>,
    /// When each partition of the offsets topic was last rolled back, by its index.
    offsets_rolled_back_at: BTreeMap<i32, u64>,
    /// The last offset that was acknowledged to each producer in each partition.
    pub(super) last_acks: BTreeMap<(TopicPartition, u32), i64>,
    /// Topics without consumers and idempotent producers. No client notices when they lose unflushed records, so they need no exemption.
    unobserved: BTreeSet<TopicNo>,
}

impl Rollbacks {
    /// The setting that permitted the first rollback of `tp`.
    pub fn cause(&self, tp: TopicPartition) -> Option<Cause> {
        self.partitions.get(&tp).copied()
    }

    /// Has `tp` lost its only replica since the time `since`?
    pub fn was_emptied(&self, tp: TopicPartition, since: u64) -> bool {
        self.emptied.get(&tp).is_some_and(|at| since <= *at)
    }

    /// Only producers without idempotence use `topic` before the final read.
    pub fn set_unobserved(&mut self, topic: TopicNo) {
        self.unobserved.insert(topic);
    }

    /// May `tp` have lost committed records?
    #[must_use]
    pub fn includes(&self, tp: TopicPartition) -> bool {
        self.partitions.contains_key(&tp)
    }
}

impl Model {
    /// As [`Model::roll_back`]. The log of a deleted topic voids nothing of the next one with its name.
    pub fn roll_back_log(&mut self, log: Log, cause: Cause, offsets: Range<i64>) {
        if !self.replicas().has_successor(log, &self.topics) {
            let name = self.replicas().name(log).to_owned();
            self.roll_back(&name, cause, offsets);
        }
    }

    /// The log with this name may have lost these offsets. None of its replicas has written beyond.
    pub fn roll_back(&mut self, name: &str, cause: Cause, offsets: Range<i64>) {
        if !offsets.is_empty() {
            self.exempt_in_log(Exemption::Rollback, name, offsets.clone());
            if let Some((OFFSETS_TOPIC, index)) = name.rsplit_once('-')
                && let Ok(index) = index.parse()
            {
                self.rollbacks
                    .offsets_rolled_back_at
                    .insert(index, self.now);
            }
        }
        let Subject::Partition(tp, _) = self.topics.subject_of_dir(name, None) else {
            return;
        };
        if cause == Cause::Flush && !self.is_observed(tp, &offsets) {
            return;
        }
        self.rollbacks.partitions.entry(tp).or_insert(cause);
        if cause == Cause::OneReplica {
            self.rollbacks.emptied.insert(tp, self.now);
        }
        self.partitions.entry(tp).roll_back(offsets.clone());
        self.producers.forget_outcomes(tp, &offsets);
        if self.topics.rules(tp.topic).compact {
            // A lost record may have superseded any earlier one.
            let history = self.compacted.entry(tp).or_default();
            history
                .records
                .retain(|offset, _| !offsets.contains(offset));
            history.complete_from = history.complete_from.max(offsets.end);
        }
    }

    /// Whether a reader may have seen these offsets. The checker of compaction is one: it copies
    /// committed records from the disks, even of a topic that no client reads.
    fn is_observed(&self, tp: TopicPartition, offsets: &Range<i64>) -> bool {
        let history = self.compacted.get(&tp).into_iter();
        let mut copied = history.flat_map(|history| history.records.keys());
        !self.rollbacks.unobserved.contains(&tp.topic)
            || copied.any(|offset| offsets.contains(offset))
    }

    /// Whether a rollback may have taken the last batch that was acknowledged to a producer, and
    /// with it the leader's knowledge of its sequence and epoch.
    #[must_use]
    pub fn is_last_ack_void(&self, tp: TopicPartition, producer: u32) -> bool {
        let last = self.rollbacks.last_acks.get(&(tp, producer));
        last.is_some_and(|offset| self.partitions.is_void(tp, *offset))
    }

    /// When the state of a group may last have been rolled back. On a single node, that of any.
    #[must_use]
    pub fn group_rolled_back_at(&self, group: GroupNo) -> Option<u64> {
        let times = &self.rollbacks.offsets_rolled_back_at;
        match self.offsets_partition(group) {
            Some(index) => times.get(&index).copied(),
            None => times.values().max().copied(),
        }
    }

    /// Whether the coordinator may have lost what it confirmed to a member that began to join at
    /// `since`. It may then repeat that member's generations, and give its partitions to others.
    #[must_use]
    pub fn is_membership_void(&self, group: GroupNo, since: u64) -> bool {
        self.group_rolled_back_at(group)
            .is_some_and(|at| since <= at)
    }

    pub(super) fn is_explained_by_rollback(&self, subject: &Subject, invariant: Invariant) -> bool {
        use Invariant::*;
        match (subject, invariant) {
            (
                &Subject::Partition(tp, Some([_, last])),
                HighWatermarkRegressed | LeaderEpoch | Compaction,
            ) => self.partitions.is_void(tp, last),
            _ => false,
        }
    }
}

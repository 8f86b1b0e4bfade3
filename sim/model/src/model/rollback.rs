//! Partitions whose committed records may have been rolled back, as their configuration permits.
//!
//! Kafka elects a replica that lacks committed records if `unclean.leader.election.enable` is set (`PartitionChangeBuilder.electAnyLeader`),
//! and loses unflushed ones when all replicas lose power (`LogManager.flushDirtyLogs`). The disk of the only electable replica takes
//! its records with it. Offsets are then reused. From that event on,
//! the partition's history is exempt from checks, and `risk` counts what was lost. Seeds with default options never get here.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::metadata::OFFSETS_TOPIC;
use trialog_sim_base::ids::{TopicNo, TopicPartition};
use trialog_sim_base::{Invariant, Subject};

use crate::Model;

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
    /// A partition of the offsets topic was rolled back, and with it the state of groups.
    has_offsets: bool,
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

    pub(super) fn exempt(&self, subject: Subject, invariant: Invariant) -> bool {
        use Invariant::*;
        match (subject, invariant) {
            (
                Subject::Partition(tp, _),
                Lost
                | Undeleted
                | InconsistentOffset
                | Duplicate
                | Order
                | HighWatermarkRegressed
                | LeaderEpoch
                | TimestampLookup,
            ) => self.partitions.contains_key(&tp),
            (_, GroupModel | GroupOwner | GroupFenced | CommittedOffset) => self.has_offsets,
            _ => false,
        }
    }
}

impl Model {
    /// The partition called `name` may have lost committed records.
    pub fn roll_back(&mut self, name: &str, cause: Cause) {
        self.rollbacks.has_offsets |= name.starts_with(OFFSETS_TOPIC);
        if let Subject::Partition(tp, _) = self.topics.subject_of_dir(name, None) {
            self.roll_back_partition(tp, cause);
        }
    }

    /// A node loses power. In a cluster, the checker of replicas decides what that may roll back.
    pub(super) fn roll_back_single_node(&mut self) {
        if self.is_cluster() {
            return;
        }
        self.rollbacks.has_offsets |= self.topics.rules_with(&BTreeMap::new()).loose_flush;
        for tp in self.topics.with_loose_flush() {
            self.roll_back_partition(tp, Cause::Flush);
        }
    }

    fn roll_back_partition(&mut self, tp: TopicPartition, cause: Cause) {
        if cause == Cause::Flush && self.rollbacks.unobserved.contains(&tp.topic) {
            return;
        }
        self.rollbacks.partitions.entry(tp).or_insert(cause);
        if cause == Cause::OneReplica {
            self.rollbacks.emptied.insert(tp, self.now);
        }
        self.partitions.entry(tp).roll_back();
        self.producers.forget_outcomes(tp);
    }
}

//! The partitions of this node: who leads them, how far they are safe, and who waits for that.
//!
//! Owns the high watermark of each partition and the lists of requests that wait on it. Never speaks of files: the log's clock of
//! durability and offsets are all it knows. Never answers: it names the requests that may go on, and `api` goes on.

pub mod append;
pub mod eligibility;
pub mod follower;
pub mod in_sync;
mod isr_changes;
pub mod leader;
mod local_logs;
pub mod read;
pub mod replicas;
pub(crate) mod selector;
pub mod throttle;

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{LogId, PartitionIndex, Uuid};

pub(crate) use isr_changes::IsrChanges;
pub use leader::{Acks, GivenUp, Partition, Waiter};
pub use local_logs::LocalLogs;
pub use replicas::Replicas;

/// Every partition that this node has a replica of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions {
    by_log: BTreeMap<LogId, Partition>,
    by_topic: BTreeMap<(Uuid, PartitionIndex), LogId>,
    /// Their leader, epoch or log is another than before.
    reassigned: BTreeSet<LogId>,
    /// Led here, with replicas that are not in sync.
    incomplete: BTreeSet<LogId>,
    /// Led here, with other replicas.
    replicated: BTreeSet<LogId>,
    /// Perhaps the in-sync set should be another.
    restless: BTreeSet<LogId>,
    /// Led here, and perhaps waiting for a follower that has since lagged, been fenced or been removed.
    waits_to_review: BTreeSet<LogId>,
}

impl Partitions {
    /// Adds a partition, or replaces the one with the same log.
    pub fn insert(&mut self, partition: Partition) {
        let place = (partition.topic_id, partition.index);
        let log = partition.log;
        self.by_topic.insert(place, log);
        self.by_log.insert(log, partition);
        self.review(log);
    }

    /// Takes a partition away; who waited on it is in what is returned.
    pub fn remove(&mut self, topic_id: Uuid, index: PartitionIndex) -> Option<Partition> {
        let log = self.by_topic.remove(&(topic_id, index))?;
        let partition = self.by_log.remove(&log);
        self.review(log);
        partition
    }

    /// The leader, the epoch, the in-sync set or the log of a partition is another: who copies it, or watches its followers, is to know.
    pub fn review(&mut self, log: LogId) {
        self.reassigned.insert(log);
        let led = self.by_log.get(&log).filter(|partition| partition.leads());
        if led.is_some_and(Partition::awaits_followers) {
            self.waits_to_review.insert(log);
        }
        let sizes = led.map(|partition| {
            let assignment = partition.assignment();
            (assignment.isr.len(), assignment.replicas.len())
        });
        let note = |set: &mut BTreeSet<LogId>, is_in: bool| match is_in {
            true => set.insert(log),
            false => set.remove(&log),
        };
        note(&mut self.replicated, sizes.is_some_and(|(_, all)| all > 1));
        note(
            &mut self.incomplete,
            sizes.is_some_and(|(isr, all)| isr < all),
        );
    }

    /// Those that were reviewed since this was last asked.
    pub fn take_reassigned(&mut self) -> BTreeSet<LogId> {
        std::mem::take(&mut self.reassigned)
    }

    /// A follower has come further: perhaps it is in sync.
    pub fn note_progress(&mut self, log: LogId) {
        if self.incomplete.contains(&log) {
            self.restless.insert(log);
        }
    }

    /// Where replicas are missing, the in-sync set is looked at again.
    pub fn look_at_incomplete(&mut self) {
        self.restless.extend(&self.incomplete);
        let waits = |log: &&LogId| {
            self.by_log
                .get(log)
                .is_some_and(Partition::awaits_followers)
        };
        self.waits_to_review
            .extend(self.incomplete.iter().filter(waits));
    }

    /// The next partition that may be waiting for a follower in vain.
    pub fn next_wait_to_review(&mut self) -> Option<LogId> {
        self.waits_to_review.pop_first()
    }

    /// The in-sync sets of at most `most` partitions from `from` on are looked at again. Returns where to go on.
    pub fn look_at_followers(&mut self, from: LogId, most: usize) -> Option<LogId> {
        let mut due = self.replicated.range(from..);
        self.restless.extend(due.by_ref().take(most));
        due.next().copied()
    }

    /// The next partition whose in-sync set is to be looked at.
    pub fn next_restless(&mut self) -> Option<LogId> {
        self.restless.pop_first()
    }

    /// Is there any such partition?
    #[must_use]
    pub fn is_restless(&self) -> bool {
        !self.restless.is_empty()
    }

    /// Are replicas missing anywhere?
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        !self.incomplete.is_empty()
    }

    /// Does this broker lead a partition that others copy?
    #[must_use]
    pub fn has_followers(&self) -> bool {
        !self.replicated.is_empty()
    }

    /// The partition of a log.
    #[must_use]
    pub fn of(&self, log: LogId) -> Option<&Partition> {
        self.by_log.get(&log)
    }

    /// The partition of a log.
    pub fn of_mut(&mut self, log: LogId) -> Option<&mut Partition> {
        self.by_log.get_mut(&log)
    }

    /// The partition of a topic.
    #[must_use]
    pub fn find(&self, topic_id: Uuid, index: PartitionIndex) -> Option<&Partition> {
        self.by_log.get(self.by_topic.get(&(topic_id, index))?)
    }

    /// The partition of a topic.
    pub fn find_mut(&mut self, topic_id: Uuid, index: PartitionIndex) -> Option<&mut Partition> {
        self.by_log.get_mut(self.by_topic.get(&(topic_id, index))?)
    }

    /// All of them, by log.
    pub fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.by_log.values()
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.by_log.len()
    }

    /// True if there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.by_log.is_empty()
    }
}

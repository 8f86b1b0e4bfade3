//! The partitions of this node: their leadership, their high watermarks, and the requests that wait for them.
//!
//! Knows only offsets and sync positions, never files. Never sends a response: it returns the requests to wake, and `api` resumes them.
#![forbid(unsafe_code)]

pub mod append;
mod append_time;
pub mod eligibility;
pub mod fetch;
pub mod follower;
pub mod in_sync;
mod instrumentation;
mod isr_changes;
mod local_logs;
mod outages;
mod partition;
pub mod read;
mod rejections;
pub mod repair;
pub mod replicas;
pub mod selector;
#[cfg(test)]
mod testing;
pub mod throttle;
mod verification;
mod watchers;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::indexed_map::IndexedMap;
use trialog_base::io::Wake;
use trialog_base::time::Instant;
use trialog_wire::ErrorCode;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

use repair::Repairs;
use verification::Examinations;

pub use instrumentation::{Mark, Mutant};
pub use isr_changes::IsrChanges;
pub use local_logs::LocalLogs;
pub use partition::{Acks, Assignment, Partition};
pub use replicas::Replicas;
pub use watchers::{Waiter, Wakeups, Watch, Watchers};

/// A forgotten log only changes one retriable error into another.
const GIVEN_UP_MAX: usize = 65_536;

/// Every partition that this node has a replica of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partitions {
    by_log: IndexedMap<LogId, Box<Partition>>,
    by_topic: IndexedMap<(Uuid, PartitionIndex), LogId>,
    /// Partitions whose leader, epoch, ISR or log has changed since the last [`Partitions::take_reassigned`].
    reassigned: BTreeSet<LogId>,
    /// Led here, with replicas that are not in sync.
    under_replicated: BTreeSet<LogId>,
    /// Led here, with other replicas.
    replicated: BTreeSet<LogId>,
    /// Partitions whose ISR is due for a check.
    isr_checks: BTreeSet<LogId>,
    /// Led here, and perhaps waiting for a follower that has since lagged, been fenced or been removed.
    waits_to_review: BTreeSet<LogId>,
    /// Elected here, and not leading yet.
    examinations: Examinations,
    /// The replicas that replace a damaged log.
    pub repairs: Repairs,
    /// The replicas that get no log, each with the message for the operator.
    without_log: BTreeMap<(Uuid, PartitionIndex), String>,
    /// Logs that this node has given up although their topics exist. A request may still hold one.
    given_up: BTreeSet<LogId>,
}

impl Partitions {
    /// Adds a partition, or replaces the one with the same log.
    pub fn insert(&mut self, partition: Partition) {
        let key = (partition.topic_id, partition.index);
        let log = partition.log;
        self.by_topic.insert(key, log);
        self.without_log.remove(&key);
        self.by_log.insert(log, Box::new(partition));
        self.review(log);
    }

    /// Removes a partition. The returned value still holds its waiters.
    pub fn remove(&mut self, topic_id: Uuid, index: PartitionIndex) -> Option<Partition> {
        self.without_log.remove(&(topic_id, index));
        let log = self.by_topic.remove(&(topic_id, index))?;
        let partition = self.by_log.remove(&log);
        self.repairs.on_removed(log);
        self.review(log);
        partition.map(|partition| *partition)
    }

    /// Records that a replica is about to be removed, although its topic remains.
    fn note_given_up(&mut self, topic_id: Uuid, index: PartitionIndex) {
        if self.given_up.len() >= GIVEN_UP_MAX {
            self.given_up.pop_first();
        }
        self.given_up.extend(self.by_topic.get(&(topic_id, index)));
    }

    /// The error of a request whose log was removed while it ran. As in Kafka, only the partition
    /// of a deleted topic is unknown.
    #[must_use]
    pub fn error_of_removed(&self, log: LogId) -> ErrorCode {
        if self.given_up.contains(&log) {
            ErrorCode::NOT_LEADER_OR_FOLLOWER
        } else {
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        }
    }

    /// Records that a partition's leader, epoch, ISR or log has changed, for the replica fetchers and the ISR checks.
    pub fn review(&mut self, log: LogId) {
        self.reassigned.insert(log);
        if self.of(log).is_some_and(Partition::is_verifying) {
            self.examinations.request(log);
        }
        let led = self
            .by_log
            .get(&log)
            .map(Box::as_ref)
            .filter(|partition| partition.leads());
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
            &mut self.under_replicated,
            sizes.is_some_and(|(isr, all)| isr < all),
        );
    }

    /// The partitions passed to [`Partitions::review`] since the last call.
    pub fn take_reassigned(&mut self) -> BTreeSet<LogId> {
        std::mem::take(&mut self.reassigned)
    }

    /// A follower has made progress. Schedules an ISR check if the partition is under-replicated.
    pub fn note_progress(&mut self, log: LogId) {
        if self.under_replicated.contains(&log) {
            self.isr_checks.insert(log);
        }
    }

    /// Schedules an ISR check for every under-replicated partition.
    pub fn schedule_expand_checks(&mut self) {
        self.isr_checks.extend(&self.under_replicated);
        let waits = |log: &&LogId| {
            self.by_log
                .get(log)
                .map(Box::as_ref)
                .is_some_and(Partition::awaits_followers)
        };
        self.waits_to_review
            .extend(self.under_replicated.iter().filter(waits));
    }

    /// The next partition that may be waiting for a follower that will not catch up.
    pub fn next_wait_to_review(&mut self) -> Option<LogId> {
        self.waits_to_review.pop_first()
    }

    /// Schedules an ISR check for up to `limit` replicated partitions, starting at `from`. Returns the position to resume at.
    pub fn schedule_shrink_checks(&mut self, from: LogId, limit: usize) -> Option<LogId> {
        let mut due = self.replicated.range(from..);
        self.isr_checks.extend(due.by_ref().take(limit));
        due.next().copied()
    }

    /// The next partition whose ISR is due for a check.
    pub fn next_isr_check(&mut self) -> Option<LogId> {
        self.isr_checks.pop_first()
    }

    /// Is any ISR check due?
    #[must_use]
    pub fn has_isr_checks(&self) -> bool {
        !self.isr_checks.is_empty()
    }

    /// When [`LocalLogs::verify_leaders`] is due.
    #[must_use]
    pub fn next_verification(&self) -> Option<(Instant, Wake)> {
        self.examinations.next_wakeup()
    }

    /// Does this broker lead an under-replicated partition?
    #[must_use]
    pub fn has_under_replicated(&self) -> bool {
        !self.under_replicated.is_empty()
    }

    /// Does this broker lead a partition that has followers?
    #[must_use]
    pub fn has_followers(&self) -> bool {
        !self.replicated.is_empty()
    }

    /// The partition of a log.
    #[must_use]
    pub fn of(&self, log: LogId) -> Option<&Partition> {
        self.by_log.get(&log).map(Box::as_ref)
    }

    /// The partition of a log.
    pub fn of_mut(&mut self, log: LogId) -> Option<&mut Partition> {
        self.by_log.get_mut(&log).map(Box::as_mut)
    }

    /// Looks up a partition by topic id and index.
    #[must_use]
    pub fn find(&self, topic_id: Uuid, index: PartitionIndex) -> Option<&Partition> {
        self.of(*self.by_topic.get(&(topic_id, index))?)
    }

    /// Looks up a partition by topic id and index.
    pub fn find_mut(&mut self, topic_id: Uuid, index: PartitionIndex) -> Option<&mut Partition> {
        self.of_mut(*self.by_topic.get(&(topic_id, index))?)
    }

    /// All partitions, ordered by log id.
    pub fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.by_log.iter().map(|(_, partition)| partition.as_ref())
    }

    /// The number of partitions.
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

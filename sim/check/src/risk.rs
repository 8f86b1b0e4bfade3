//! Measures what a configuration permits: lost records, write outages, duplicates and redeliveries. None of them violates an invariant.
//!
//! A record counts as lost if it was acknowledged, its offset was not deleted, and the final read finds it at no offset.

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::records::RecordId;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Poll};
use trialog_sim_model::rollback::Cause;

/// A period in which a producer had records for a partition, and no write to it was acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outage {
    /// Its length in nanoseconds.
    pub duration: u64,
    /// Its start in simulated time.
    pub since: u64,
    /// The partition.
    pub partition: TopicPartition,
}

/// The measurements of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Risk {
    /// Acknowledged records.
    pub acknowledged: u64,
    /// Those that were lost.
    pub lost: BTreeMap<Cause, u64>,
    /// The simulated time of the first acknowledgement.
    pub first_ack: Option<u64>,
    /// The causes of loss that the configuration permits, but that never occurred.
    pub untested: BTreeSet<Cause>,
    /// The longest write outage.
    pub outage: Option<Outage>,
    /// Records that retries wrote more than once.
    pub duplicates: u64,
    /// Records that a consumer group received again.
    pub redeliveries: u64,
}

#[derive(Clone, Copy, Debug)]
struct Ack {
    record: RecordId,
    partition: TopicPartition,
    offset: i64,
    acks: i16,
    at: u64,
}

/// The writes to one partition since its first acknowledgement.
#[derive(Clone, Copy, Debug)]
struct Writes {
    last_ack: u64,
    /// The creation time of the oldest batch that has timed out since then.
    stalled_since: u64,
}

/// The evidence for [`Risk`].
#[derive(Clone, Debug, Default)]
pub(crate) struct Ledger {
    risk: Risk,
    acks: Vec<Ack>,
    writes: BTreeMap<TopicPartition, Writes>,

    /// The records of the final read, each with the first offset at which it was seen.
    survivors: BTreeMap<RecordId, i64>,
    duplicates: BTreeSet<RecordId>,
}

impl Check for Ledger {
    fn on_poll(&mut self, _: &str, poll: &Poll, model: &mut Model) {
        if !model.partitions.is_in_final_read(poll.tp) {
            return;
        }
        for (id, offset) in poll
            .records
            .iter()
            .filter_map(|record| Some((record.id?, record.offset)))
        {
            if *self.survivors.entry(id).or_insert(offset) != offset {
                self.duplicates.insert(id);
            }
        }
    }
}

impl Ledger {
    /// The measurements so far. Losses and duplicates are known after [`Self::count_losses`].
    pub fn risk(&self) -> &Risk {
        &self.risk
    }

    /// A producer of the plan received an acknowledgement for `records`, the first at offset `base`.
    pub fn track_ack(
        &mut self,
        records: &[RecordId],
        partition: TopicPartition,
        base: i64,
        acks: i16,
        model: &mut Model,
    ) {
        model.partitions.entry(partition);
        self.risk.acknowledged += records.len() as u64;
        let at = model.now;
        self.risk.first_ack.get_or_insert(at);
        self.acks
            .extend((base..).zip(records).map(|(offset, &record)| Ack {
                record,
                partition,
                offset,
                acks,
                at,
            }));
    }

    /// How many simulated seconds before `end` have acknowledged a write with `acks=all`.
    pub fn seconds_with_commits(&self, end: u64) -> u64 {
        let commits = self
            .acks
            .iter()
            .filter(|ack| ack.acks == -1 && ack.at < end);
        BTreeSet::from_iter(commits.map(|ack| ack.at / SECOND)).len() as u64
    }

    /// A batch that has waited since `created` is acknowledged.
    pub fn write_succeeded(&mut self, tp: TopicPartition, created: u64, model: &Model) {
        self.waited(tp, created, model.now);
        self.writes.insert(
            tp,
            Writes {
                last_ack: model.now,
                stalled_since: u64::MAX,
            },
        );
    }

    /// A batch that has waited since `created` reaches its delivery timeout.
    pub fn write_timed_out(&mut self, tp: TopicPartition, created: u64, model: &Model) {
        if model.topics.exists(tp.topic) {
            self.waited(tp, created, model.now);
        }
    }

    /// Compares the acknowledgements with the final read. With `is_failure`, a loss is a violation.
    pub fn count_losses(&mut self, is_failure: bool, model: &mut Model) {
        self.risk.duplicates = self.duplicates.len() as u64;
        let losses: Vec<(Ack, Cause)> = self
            .acks
            .iter()
            .filter_map(|ack| Some((*ack, self.cause_of_loss(ack, model)?)))
            .collect();
        for (_, cause) in &losses {
            *self.risk.lost.entry(*cause).or_default() += 1;
        }
        let written = || self.writes.keys().copied();
        if written()
            .any(|tp| model.topics.rules(tp.topic).unclean && model.topics.is_replicated(tp))
            && written().all(|tp| model.rollbacks.cause(tp) != Some(Cause::UncleanElection))
        {
            self.risk.untested.insert(Cause::UncleanElection);
        }
        if let Some((ack, cause)) = losses.first().filter(|_| is_failure) {
            let Ack {
                record,
                partition,
                offset,
                ..
            } = ack;
            let (ms, cause, count) = (ack.at / MILLISECOND, cause.name(), losses.len());
            let label = model.label(*partition);
            let message = format!(
                "{record} was acknowledged in {label} at offset {offset} after {ms} ms, but is missing from the final read, as {cause} permits; lost records: {count}"
            );
            model.violate_of(partition.at(*offset), Invariant::PermittedLoss, message);
        }
    }

    /// `None` if the record survived, or if no setting permits its loss: that violates [`Invariant::Lost`].
    fn cause_of_loss(&self, ack: &Ack, model: &Model) -> Option<Cause> {
        let tp = ack.partition;
        let (start, _) = model.partitions.get(&tp)?.final_range?;
        // The new log reuses the offsets, so its start and its compaction say nothing about the old one.
        if model.rollbacks.was_emptied(tp, ack.at) {
            let is_lost = ack.offset >= model.partitions.kept_from(tp)
                && !self.survivors.contains_key(&ack.record);
            return is_lost.then_some(Cause::OneReplica);
        }
        // Retention may delete records during the final read.
        if ack.offset < start.max(model.partitions.kept_from(tp))
            || self.survivors.contains_key(&ack.record)
            || model.may_be_compacted(tp, ack.offset, ack.record)
        {
            return None;
        }
        let flush = model
            .topics
            .rules(tp.topic)
            .loose_flush
            .then_some(Cause::Flush);
        (ack.acks == 1)
            .then_some(Cause::AcksOne)
            .or(model.rollbacks.cause(tp))
            .or(flush)
    }

    /// A group has received `count` records again.
    pub fn add_redeliveries(&mut self, count: u64) {
        self.risk.redeliveries += count;
    }

    fn waited(&mut self, partition: TopicPartition, created: u64, now: u64) {
        if let Some(writes) = self.writes.get_mut(&partition) {
            writes.stalled_since = writes.stalled_since.min(created);
            let since = writes.stalled_since.max(writes.last_ack);
            self.risk.outage = self.risk.outage.max(Some(Outage {
                duration: now - since,
                since,
                partition,
            }));
        }
    }
}

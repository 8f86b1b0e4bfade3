//! Checks what readers observe: records, high watermarks, log start and end offsets, and lookups.
//!
//! The rules follow the public Jepsen workload for Kafka. Adds the contents of each response to the model, and never inspects a node.

use std::collections::BTreeMap;

use trialog_extension::message::UNKNOWN_EPOCH_END;
use trialog_sim_base::Invariant;
use trialog_sim_base::ids::{Bounds, TopicPartition};
use trialog_sim_base::records::{Polled, RecordId};
use trialog_sim_model::Model;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::lookup::{Lookup, Target};
use trialog_sim_model::observation::{Check, Poll};
use trialog_sim_model::producers::SendState;

/// What readers have observed in one partition.
#[derive(Clone, Debug, Default)]
struct Observed {
    /// The first and the last offset that was read of each leader epoch.
    epochs: BTreeMap<i32, (i64, i64)>,
    /// Lookups to check again when more records are known.
    lookups: Vec<Lookup>,
}

/// The checker of reads.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reads {
    observed: BTreeMap<TopicPartition, Observed>,
}

impl Check for Reads {
    fn on_poll(&mut self, consumer: &str, poll: &Poll, model: &mut Model) {
        self.polled(consumer, poll, model);
    }

    fn on_history_audit(&mut self, model: &mut Model) {
        self.audit_lookups(model);
    }
}

impl Reads {
    /// Checks a successful Fetch response for one partition. `consumer` names the client in violation messages.
    fn polled(&mut self, consumer: &str, poll: &Poll, model: &mut Model) {
        let tp = poll.tp;
        let bounds = model.partitions.revise(tp, poll.bounds);
        if model.topics.is_gone(tp.topic) {
            return;
        }
        // A new leader may start with a lower high watermark. `check_high_watermark` covers replicated partitions within a leader epoch.
        if poll.high_watermark < bounds.committed && !model.topics.is_replicated(tp) {
            model.violate_of(
                tp.at_both(poll.high_watermark, bounds.committed - 1),
                Invariant::Lost,
                format!(
                    "{tp} ends at {} for {consumer}, but everything below {} was acknowledged by acks=all or read before the request",
                    poll.high_watermark, bounds.committed, tp = model.label(tp)),
            );
            return;
        }
        let deleted = bounds.deleted;
        if let Some(first) = poll.records.first().filter(|r| r.offset < deleted) {
            return self.undeleted(consumer, tp, first.offset, deleted, model);
        }
        if !poll.records.is_empty() {
            model.acknowledged();
        }
        let mut expected = poll.from;
        for record in &poll.records {
            if record.offset < expected {
                let message = format!(
                    "{consumer} fetched {tp} at offset {expected} and got offset {}",
                    record.offset,
                    tp = model.label(tp)
                );
                return model.violate_of(
                    tp.at_both(expected, record.offset),
                    Invariant::PollSkip,
                    message,
                );
            }
            model.skipped(consumer, tp, expected..record.offset);
            expected = record.offset + 1;
            if record.offset >= poll.high_watermark {
                model.violate_of(
                    tp.at(record.offset),
                    Invariant::AboveHighWatermark,
                    format!(
                        "{consumer} read {tp} at {}, but the high watermark in the response is {}",
                        record.offset,
                        poll.high_watermark,
                        tp = model.label(tp)
                    ),
                );
                return;
            }
            if !self.check_record(consumer, tp, record, model) {
                return;
            }
        }
        // The high watermark covers every record that was read. The fetch offset proves nothing: a consumer may seek above it.
        let partition = model.partitions.entry(tp);
        partition.committed_end = partition.committed_end.max(poll.high_watermark);
    }

    fn check_record(
        &mut self,
        consumer: &str,
        tp: TopicPartition,
        record: &Polled,
        model: &mut Model,
    ) -> bool {
        let known = record.id.filter(|id| {
            let producer = model.producers.all().get(id.producer as usize);
            producer.is_some_and(|producer| (id.nth as usize) < producer.sends.len())
        });
        let Some(id) = known else {
            model.violate_of(
                tp.at(record.offset),
                Invariant::Altered,
                format!(
                    "{consumer} read {tp} at {}: a value that no producer sent",
                    record.offset,
                    tp = model.label(tp)
                ),
            );
            return false;
        };
        let send = *model.producers.send(id);
        if let Some(what) = self.alteration(tp, record, id, model) {
            model.violate_of(
                tp.at(record.offset),
                Invariant::Altered,
                format!(
                    "{consumer} read {id} in {tp} at {}: {what}",
                    record.offset,
                    tp = model.label(tp)
                ),
            );
            return false;
        }
        if send.state == SendState::Rejected {
            model.violate_of(
                tp.at(record.offset),
                Invariant::RefusedRead,
                format!(
                    "{consumer} read {id} in {tp} at {}, although its produce was rejected",
                    record.offset,
                    tp = model.label(tp)
                ),
            );
            return false;
        }
        if model.partitions.is_void(tp, record.offset) {
            return true;
        }
        model.observe_record(tp, record.offset, id);
        self.check_leader_ack(tp, record, id, model);
        self.read_in_epoch(consumer, tp, record, model);
        if record.log_append_time && send.to == tp {
            model.stamped(id, record.timestamp);
        }
        model.violation().is_none()
    }

    /// Leader epochs ascend along a log. KIP-101.
    fn read_in_epoch(
        &mut self,
        consumer: &str,
        tp: TopicPartition,
        record: &Polled,
        model: &mut Model,
    ) {
        let (offset, epoch) = (record.offset, record.leader_epoch);
        let epochs = &mut self.observed.entry(tp).or_default().epochs;
        if model.rollbacks.includes(tp) {
            epochs.retain(|_, offsets| has_survived(tp, *offsets, model));
        }
        let (first, last) = epochs.entry(epoch).or_insert((offset, offset));
        (*first, *last) = ((*first).min(offset), (*last).max(offset));
        let before = epochs.range(..epoch).next_back();
        let after = epochs.range(epoch + 1..).next();
        let overlaps = before.is_some_and(|(_, (_, last))| *last > offset)
            || after.is_some_and(|(_, (first, _))| *first < offset);
        if overlaps {
            let epochs = describe_epochs(epochs);
            model.violate_of(
                tp.at(offset),
                Invariant::LeaderEpoch,
                format!("{consumer} read {tp} at {offset} in leader epoch {epoch}, but the reads so far have {epochs}", tp = model.label(tp)),
            );
        }
    }

    /// The leader epochs of the records that were read from a partition, each with the last offset read.
    pub fn leader_epochs(&self, tp: TopicPartition, model: &Model) -> Vec<(i32, i64)> {
        let epochs = self.epochs(tp, model).into_iter();
        epochs.map(|(epoch, (_, last))| (epoch, last)).collect()
    }

    /// Checks an OffsetForLeaderEpoch response: the greatest epoch up to `requested` is `returned`, and its end offset is `end`. Records of
    /// `requested` up to `last` had been read when the request was sent.
    pub fn epoch_ended(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        (requested, last): (i32, i64),
        (returned, end): (i32, i64),
        model: &mut Model,
    ) {
        model.acknowledged();
        let Some(partition) = model
            .partitions
            .get(&tp)
            .filter(|_| !model.topics.is_gone(tp.topic))
        else {
            return;
        };
        // An epoch whose records are all deleted is dropped: the first remaining epoch begins at the log start offset.
        let deleted =
            |offset: i64| offset <= partition.delete_limit || model.topics.has_retention(tp);
        let epochs = self.epochs(tp, model);
        let next = epochs.range(requested + 1..).next();
        // A read-only replica does not claim to know the end; see `responses/epoch_ends`.
        let too_far = next.is_some_and(|(_, (first, _))| end > *first)
            && !deleted(end)
            && end != UNKNOWN_EPOCH_END.0;
        let right = match returned == requested {
            true => end > last && !too_far,
            false => returned < requested && deleted(last + 1),
        };
        if !right {
            model.violate_of(
                tp.at(last),
                Invariant::LeaderEpoch,
                format!("{reader} requested the end of leader epoch {requested} of {tp} and got epoch {returned}, offset {end}, but records up to {last} were read in it, and all reads have {}", describe_epochs(&epochs), tp = model.label(tp)),
            );
        }
    }

    /// Describes how a record differs from the one sent, allowing for the topic's compression and timestamp type.
    fn alteration(
        &self,
        tp: TopicPartition,
        record: &Polled,
        id: RecordId,
        model: &Model,
    ) -> Option<String> {
        let producer = &model.producers.all()[id.producer as usize];
        let send = &producer.sends[id.nth as usize];
        let rules = model.topics.rules(tp.topic);
        if send.attempts == 0 {
            return Some("it was never sent".to_owned());
        }
        if send.to != tp {
            // A record sent by name to an earlier topic of this name may arrive late, unless its only attempt was acknowledged.
            let settled = matches!(send.state, SendState::Acked { .. }) && send.attempts == 1;
            if settled || !send.by_name || !model.topics.may_reach_successor(send.to, tp) {
                return Some(format!("it was sent to {}", model.label(send.to)));
            }
        }
        let codec = rules.compression.unwrap_or(producer.codec);
        if record.codec != codec {
            return Some(format!(
                "its compression has the id {}, not {}",
                record.codec.id(),
                codec.id()
            ));
        }
        if record.log_append_time != rules.log_append_time {
            return Some(format!(
                "its timestamp type is wrong; log append time: {}",
                record.log_append_time
            ));
        }
        let timestamp = match rules.log_append_time {
            true => model.timestamp(tp, id)?,
            false => send.timestamp,
        };
        (record.timestamp != timestamp)
            .then(|| format!("it has the timestamp {}, not {timestamp}", record.timestamp))
    }

    /// Checks a reported log start offset. DeleteRecords or retention must explain the deletion of the records below it.
    pub fn check_log_start(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        start: i64,
        bounds: Bounds,
        model: &mut Model,
    ) {
        let limit = model.partitions.kept_from(tp);
        let bounds = model.partitions.revise(tp, bounds);
        if model.topics.is_gone(tp.topic) {
            return;
        }
        if start < bounds.deleted {
            return self.undeleted(reader, tp, start, bounds.deleted, model);
        }
        if start <= limit {
            return;
        }
        match model.premature_deletion(tp, limit, start) {
            Some(why) => model.violate_of(
                tp.at(start - 1),
                Invariant::Lost,
                format!("{tp} starts at {start} for {reader}, but no request deleted records beyond {limit}{why}", tp = model.label(tp)),
            ),
            None => model.partitions.may_delete(tp, start),
        }
    }

    fn undeleted(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        offset: i64,
        deleted: i64,
        model: &mut Model,
    ) {
        model.violate_of(
            tp.at(offset),
            Invariant::Undeleted,
            format!("{reader} found {tp} at {offset}, although the deletion of everything below {deleted} was acknowledged before the request", tp = model.label(tp)),
        );
    }

    /// Checks the high watermarks in two consecutive responses to one consumer.
    pub fn high_watermarks(
        &mut self,
        consumer: &str,
        tp: TopicPartition,
        before: i64,
        after: i64,
        model: &mut Model,
    ) {
        if after < before && !model.topics.is_gone(tp.topic) && !model.topics.is_replicated(tp) {
            model.violate_of(
                tp.at_both(after, before - 1),
                Invariant::HighWatermarkRegressed,
                format!(
                    "{consumer} saw the high watermark of {tp} go from {before} back to {after}",
                    tp = model.label(tp)
                ),
            );
        }
    }

    /// Checks the response to a lookup by timestamp.
    pub fn looked_up(&mut self, mut lookup: Lookup, model: &mut Model) {
        model.acknowledged();
        if model.topics.is_gone(lookup.tp.topic) {
            return;
        }
        if model.topics.has_retention(lookup.tp) {
            lookup.delete_limit = lookup.delete_limit.max(model.highest_start(lookup.tp));
        }
        if may_find_emptied_batch(&lookup, model) {
            model.exempt(Exemption::EmptiedBatch);
        }
        let violation = self.check_lookup(&lookup, model);
        // The final read covers every partition in the model.
        model.partitions.entry(lookup.tp);
        self.observed
            .entry(lookup.tp)
            .or_default()
            .lookups
            .push(lookup);
        if let Some(message) = violation {
            model.violate_of(lookup.tp, Invariant::TimestampLookup, message);
        }
    }

    /// Checks that only a record of another leader epoch reuses the offset of an `acks=1` write.
    fn check_leader_ack(
        &mut self,
        tp: TopicPartition,
        record: &Polled,
        read: RecordId,
        model: &mut Model,
    ) {
        let (epoch, offset) = (record.leader_epoch, record.offset);
        if let Some(id) = model
            .leader_acks
            .remove(&(tp, epoch, offset))
            .filter(|id| *id != read)
        {
            model.violate_of(
                tp.at(offset),
                Invariant::InconsistentOffset,
                format!("{tp} acknowledged {id} at offset {offset} with acks=1, but holds {read} there in the same leader epoch {epoch}", tp = model.label(tp)),
            );
        }
    }

    fn check_lookup(&self, lookup: &Lookup, model: &Model) -> Option<String> {
        let partition = model
            .partitions
            .get(&lookup.tp)
            .filter(|_| !model.replicas().has_corrupt_time_index(lookup.tp))?;
        if may_find_emptied_batch(lookup, model) {
            return None;
        }
        let lookup = Lookup {
            bounds: model.partitions.revise(lookup.tp, lookup.bounds),
            ..*lookup
        };
        let known = partition
            .known()
            .filter(|(offset, id)| !model.may_be_compacted(lookup.tp, *offset, *id))
            .filter_map(|(offset, id)| Some((offset, model.timestamp(lookup.tp, id)?)));
        lookup.violation(|| model.label(lookup.tp), known)
    }

    /// The final consumer has read one partition from its log start offset to its end.
    pub fn read_to_end(&mut self, tp: TopicPartition, start: i64, end: i64, model: &mut Model) {
        self.check_log_start(
            "the final consumer",
            tp,
            start,
            model.partitions.bounds(tp),
            model,
        );
        let committed = model.partitions.committed_end(tp);
        model.partitions.entry(tp).final_range = Some((start, end));
        if end < committed {
            model.violate_of(
                tp.at_both(end, committed - 1),
                Invariant::Lost,
                format!(
                    "the final end offset of {tp} is {end}, but everything below {committed} was committed", tp = model.label(tp)),
            );
        }
    }

    /// Checks the earlier lookups again, against the records that are known by now.
    fn audit_lookups(&self, model: &mut Model) {
        let wrong = self
            .observed
            .values()
            .flat_map(|observed| &observed.lookups)
            .find_map(|lookup| Some((lookup.tp, self.check_lookup(lookup, model)?)));
        if let Some((tp, message)) = wrong {
            model.violate_of(tp, Invariant::TimestampLookup, message);
        }
    }

    /// The first and the last offset that was read of each leader epoch.
    fn epochs(&self, tp: TopicPartition, model: &Model) -> BTreeMap<i32, (i64, i64)> {
        let observed = self.observed.get(&tp);
        let mut epochs = observed.map_or_else(BTreeMap::new, |observed| observed.epochs.clone());
        epochs.retain(|_, offsets| has_survived(tp, *offsets, model));
        epochs
    }
}

fn has_survived(tp: TopicPartition, (first, last): (i64, i64), model: &Model) -> bool {
    !model.partitions.is_void(tp, first) && !model.partitions.is_void(tp, last)
}

/// An empty batch keeps its maximum timestamp. Kafka's `UnifiedLog.fetchOffsetByTimestamp` then
/// finds no record either.
fn may_find_emptied_batch(lookup: &Lookup, model: &Model) -> bool {
    let partition = model.partitions.get(&lookup.tp).into_iter();
    let mut known = partition.flat_map(|partition| partition.known());
    (lookup.target, lookup.response) == (Target::Greatest, None)
        && known.any(|(offset, id)| model.may_be_compacted(lookup.tp, offset, id))
}

/// The first and last offset that were read in each leader epoch.
fn describe_epochs(epochs: &BTreeMap<i32, (i64, i64)>) -> String {
    let ranges = epochs.iter();
    let ranges = ranges.map(|(epoch, (first, last))| format!("epoch {epoch} at {first} to {last}"));
    Vec::from_iter(ranges).join(", ")
}

//! Checks what readers observe: records, high watermarks, log start and end offsets, and lookups.
//!
//! Owns the rules for a single response, and adds its contents to the model.

use trialog_core::wire::batch::Compression;

use super::{Bounds, Checker, Invariant, Lookup, RecordId, SendState, TopicPartition};

/// A record as a consumer received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Polled {
    /// Its offset.
    pub offset: i64,
    /// Its id; `None` if no simulated producer could have written its value.
    pub id: Option<RecordId>,
    /// Its timestamp in milliseconds.
    pub timestamp: i64,
    /// How its batch is compressed.
    pub codec: Compression,
    /// Its batch has the timestamp type LogAppendTime.
    pub log_append_time: bool,
    /// The leader epoch that its batch was appended in.
    pub leader_epoch: i32,
}

/// The Fetch response for one partition.
#[derive(Clone, Debug)]
pub struct Poll {
    /// The partition.
    pub tp: TopicPartition,
    /// The fetch offset.
    pub from: i64,
    /// The bounds when the request was sent.
    pub bounds: Bounds,
    /// The high watermark in the response.
    pub high_watermark: i64,
    /// The records at and above the fetch offset.
    pub records: Vec<Polled>,
}

impl Checker {
    /// Checks a successful Fetch response for one partition. `consumer` names the client in violation messages.
    pub fn polled(&mut self, consumer: &str, poll: &Poll) {
        let tp = poll.tp;
        self.ledger.polled(poll);
        if self.is_rolled_back(tp) {
            return;
        }
        if self.is_gone(tp.topic) {
            return;
        }
        // A new leader may start with a lower high watermark. `check_high_watermark` covers replicated partitions within a leader epoch.
        if poll.high_watermark < poll.bounds.committed && !self.is_replicated(tp) {
            self.violate_of(
                tp.at_both(poll.high_watermark, poll.bounds.committed - 1),
                Invariant::Lost,
                format!(
                    "{tp} ends at {} for {consumer}, but everything below {} was acknowledged by acks=all or read before the request",
                    poll.high_watermark, poll.bounds.committed
                ),
            );
            return;
        }
        let deleted = poll.bounds.deleted;
        if let Some(first) = poll.records.first().filter(|r| r.offset < deleted) {
            return self.undeleted(consumer, tp, first.offset, deleted);
        }
        if !poll.records.is_empty() {
            self.operations += 1;
        }
        let mut expected = poll.from;
        for record in &poll.records {
            if record.offset < expected {
                let message = format!(
                    "{consumer} fetched {tp} at offset {expected} and got offset {}",
                    record.offset
                );
                return self.violate_of(
                    tp.at_both(expected, record.offset),
                    Invariant::PollSkip,
                    message,
                );
            }
            self.skipped(consumer, tp, expected..record.offset);
            expected = record.offset + 1;
            if record.offset >= poll.high_watermark {
                self.violate_of(
                    tp.at(record.offset),
                    Invariant::AboveHighWatermark,
                    format!(
                        "{consumer} read {tp} at {}, but the high watermark in the response is {}",
                        record.offset, poll.high_watermark
                    ),
                );
                return;
            }
            if !self.check_record(consumer, tp, record) {
                return;
            }
        }
        // The high watermark covers every record that was read. The fetch offset proves nothing: a consumer may seek above it.
        let partition = self.partitions.entry(tp).or_default();
        partition.committed_end = partition.committed_end.max(poll.high_watermark);
    }

    /// As [`Checker::polled`], for a consumer that continues at `next`.
    pub fn polled_up_to(&mut self, consumer: &str, poll: &Poll, next: i64) {
        self.polled(consumer, poll);
        let end = poll
            .records
            .last()
            .map_or(poll.from, |last| last.offset + 1);
        self.skipped(consumer, poll.tp, end..next);
    }

    fn check_record(&mut self, consumer: &str, tp: TopicPartition, record: &Polled) -> bool {
        let known = record.id.filter(|id| {
            let producer = self.producers.get(id.producer as usize);
            producer.is_some_and(|producer| (id.nth as usize) < producer.sends.len())
        });
        let Some(id) = known else {
            self.violate_of(
                tp.at(record.offset),
                Invariant::Altered,
                format!(
                    "{consumer} read {tp} at {}: a value that no producer sent",
                    record.offset
                ),
            );
            return false;
        };
        let send = *self.send(id);
        if let Some(what) = self.alteration(tp, record, id) {
            self.violate_of(
                tp.at(record.offset),
                Invariant::Altered,
                format!("{consumer} read {id} in {tp} at {}: {what}", record.offset),
            );
            return false;
        }
        if send.state == SendState::Rejected {
            self.violate_of(
                tp.at(record.offset),
                Invariant::RefusedRead,
                format!(
                    "{consumer} read {id} in {tp} at {}, although its produce was rejected",
                    record.offset
                ),
            );
            return false;
        }
        self.observe_record(tp, record.offset, id);
        self.check_leader_ack(tp, record, id);
        self.read_in_epoch(consumer, tp, record);
        if record.log_append_time && send.to == tp {
            self.stamped(id, record.timestamp);
        }
        self.violation.is_none()
    }

    /// Leader epochs ascend along a log. KIP-101.
    fn read_in_epoch(&mut self, consumer: &str, tp: TopicPartition, record: &Polled) {
        let (offset, epoch) = (record.offset, record.leader_epoch);
        let epochs = &mut self.partitions.entry(tp).or_default().epochs;
        let (first, last) = epochs.entry(epoch).or_insert((offset, offset));
        (*first, *last) = ((*first).min(offset), (*last).max(offset));
        let before = epochs.range(..epoch).next_back();
        let after = epochs.range(epoch + 1..).next();
        let overlaps = before.is_some_and(|(_, (_, last))| *last > offset)
            || after.is_some_and(|(_, (first, _))| *first < offset);
        if overlaps {
            let epochs = epochs.clone();
            self.violate_of(
                tp.at(offset),
                Invariant::LeaderEpoch,
                format!("{consumer} read {tp} at {offset} in leader epoch {epoch}; epochs and their offsets are {epochs:?}"),
            );
        }
    }

    /// The leader epochs of the records that were read from a partition, each with the last offset read.
    #[must_use]
    pub fn leader_epochs(&self, tp: TopicPartition) -> Vec<(i32, i64)> {
        let epochs = self.partitions.get(&tp).map(|partition| &partition.epochs);
        let epochs = epochs.into_iter().flatten();
        epochs.map(|(epoch, (_, last))| (*epoch, *last)).collect()
    }

    /// Checks an OffsetForLeaderEpoch response: the greatest epoch up to `requested` is `returned`, and its end offset is `end`. Records of
    /// `requested` up to `last` had been read when the request was sent.
    pub fn epoch_ended(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        (requested, last): (i32, i64),
        (returned, end): (i32, i64),
    ) {
        self.operations += 1;
        let Some(partition) = self.partitions.get(&tp).filter(|_| !self.is_gone(tp.topic)) else {
            return;
        };
        // An epoch whose records are all deleted is dropped: the first remaining epoch begins at the log start offset.
        let deleted = |offset: i64| offset <= partition.delete_limit || self.has_retention(tp);
        let next = partition.epochs.range(requested + 1..).next();
        let too_far = next.is_some_and(|(_, (first, _))| end > *first) && !deleted(end);
        let right = match returned == requested {
            true => end > last && !too_far,
            false => returned < requested && deleted(last + 1),
        };
        if !right {
            let epochs = partition.epochs.clone();
            self.violate_of(
                tp.at(last),
                Invariant::LeaderEpoch,
                format!("{reader} requested the end of leader epoch {requested} of {tp} and got epoch {returned}, offset {end}, but records up to {last} were read in it, and later {epochs:?}"),
            );
        }
    }

    /// Describes how a record differs from the one sent, allowing for the topic's compression and timestamp type.
    fn alteration(&self, tp: TopicPartition, record: &Polled, id: RecordId) -> Option<String> {
        let producer = &self.producers[id.producer as usize];
        let send = &producer.sends[id.nth as usize];
        let rules = self.rules(tp.topic);
        if send.attempts == 0 {
            return Some("it was never sent".to_owned());
        }
        if send.to != tp {
            // A record sent by name to an earlier topic of this name may arrive late, unless its only attempt was acknowledged.
            let settled = matches!(send.state, SendState::Acked { .. }) && send.attempts == 1;
            if settled || !send.by_name || !self.may_reach_successor(send.to, tp) {
                return Some(format!("it was sent to {}", send.to));
            }
        }
        let codec = rules.compression.unwrap_or(producer.codec);
        if record.codec != codec {
            return Some(format!("it is in {:?}, not in {codec:?}", record.codec));
        }
        if record.log_append_time != rules.log_append_time {
            return Some(format!(
                "its timestamp type is wrong; log append time: {}",
                record.log_append_time
            ));
        }
        let timestamp = match rules.log_append_time {
            true => self.timestamp(tp, id)?,
            false => send.timestamp,
        };
        (record.timestamp != timestamp)
            .then(|| format!("it has the timestamp {}, not {timestamp}", record.timestamp))
    }

    /// A Produce response or a fetched batch reports this LogAppendTime for a record.
    pub fn stamped(&mut self, id: RecordId, timestamp: i64) {
        let send = self.send(id);
        let before = *send.stamped.get_or_insert(timestamp);
        if before != timestamp && send.attempts == 1 {
            let (to, first_offset) = (send.to, send.first_offset);
            self.violate_of(
                first_offset.map_or(to.into(), |first_offset| to.at(first_offset)),
                Invariant::Altered,
                format!("{id} got the append time {before}, and now {timestamp}"),
            );
        }
    }

    /// Checks a reported log start offset. DeleteRecords or retention must explain the deletion of the records below it.
    pub fn check_log_start(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        start: i64,
        bounds: Bounds,
    ) {
        let limit = self.kept_from(tp);
        if self.is_gone(tp.topic) {
            return;
        }
        if start < bounds.deleted {
            return self.undeleted(reader, tp, start, bounds.deleted);
        }
        if start <= limit {
            return;
        }
        match self.premature_deletion(tp, limit, start) {
            Some(why) => self.violate_of(
                tp.at(start - 1),
                Invariant::Lost,
                format!("{tp} starts at {start} for {reader}, but no request deleted records beyond {limit}{why}"),
            ),
            None => self.may_delete(tp, start),
        }
    }

    fn undeleted(&mut self, reader: &str, tp: TopicPartition, offset: i64, deleted: i64) {
        self.violate_of(
            tp.at(offset),
            Invariant::Undeleted,
            format!("{reader} found {tp} at {offset}, although the deletion of everything below {deleted} was acknowledged before the request"),
        );
    }

    /// Whether the next leader may lack the producer state of the record at `offset`. As in Kafka, a follower that replicates a log after the
    /// record was deleted learns only of the remaining batches.
    pub(super) fn may_be_forgotten(&self, tp: TopicPartition, offset: i64) -> bool {
        let kept = self.kept_from(tp);
        let is_deleted = offset < kept || self.premature_deletion(tp, kept, offset + 1).is_none();
        self.is_replicated(tp) && is_deleted
    }

    /// Explains why retention cannot have deleted all of `from..to`: its last unexpired record is followed by less than `retention.bytes`.
    fn premature_deletion(&self, tp: TopicPartition, from: i64, to: i64) -> Option<String> {
        let rules = self.rules(tp.topic);
        if !rules.has_retention() {
            return Some(String::new());
        }
        if self.now < self.due.first_check {
            return Some(", and no retention check was due yet".to_owned());
        }
        let partition = self.partitions.get(&tp)?;
        let old = |id: RecordId| {
            rules.retention_ms.is_some_and(|kept| {
                let age = self.timestamp(tp, id).map(|at| self.broker_wall_ms - at);
                age.is_none_or(|age| age > kept)
            })
        };
        let young = partition
            .known()
            .filter(|(offset, id)| (from..to).contains(offset) && !old(*id))
            .filter(|(offset, id)| !self.may_be_compacted(tp, *offset, *id))
            .last();
        let (offset, id) = young?;
        let behind = self.bytes_after(tp, offset);
        if rules.retention_bytes.is_some_and(|kept| behind >= kept) {
            return None;
        }
        Some(format!(
            ", and {id} at {offset} is neither older than {:?} ms nor are more than {behind} of {:?} bytes behind it",
            rules.retention_ms, rules.retention_bytes
        ))
    }

    /// An upper bound of the bytes that the log can ever have had after `offset`.
    fn bytes_after(&self, tp: TopicPartition, offset: i64) -> u64 {
        let sends = self.producers.iter().flat_map(|producer| &producer.sends);
        sends
            .filter(|send| {
                send.to.index == tp.index
                    && (send.to == tp || self.may_reach_successor(send.to, tp))
            })
            .filter(|send| {
                send.attempts > 1
                    || send
                        .first_offset
                        .is_none_or(|first_offset| first_offset > offset)
            })
            .map(|send| send.bytes * u64::from(send.attempts))
            .sum()
    }

    /// The timestamp of a record in the log, as far as it is known.
    pub(super) fn timestamp(&self, tp: TopicPartition, id: RecordId) -> Option<i64> {
        let producer = self.producers.get(id.producer as usize)?;
        let send = producer.sends.get(id.nth as usize)?;
        match self.rules(tp.topic).log_append_time {
            // A retried record may be in the log twice, with two timestamps, if its producer is plain or a new leader has lost its state.
            true => send.stamped.filter(|_| {
                send.to == tp
                    && (send.attempts == 1 || producer.idempotent && !self.is_replicated(tp))
            }),
            false => Some(send.timestamp),
        }
    }

    /// Checks the high watermarks in two consecutive responses to one consumer.
    pub fn high_watermarks(&mut self, consumer: &str, tp: TopicPartition, before: i64, after: i64) {
        if after < before && !self.is_gone(tp.topic) && !self.is_replicated(tp) {
            self.violate_of(
                tp.at_both(after, before - 1),
                Invariant::HighWatermarkRegressed,
                format!(
                    "{consumer} saw the high watermark of {tp} go from {before} back to {after}"
                ),
            );
        }
    }

    /// Checks the response to a lookup by timestamp.
    pub fn looked_up(&mut self, mut lookup: Lookup) {
        self.operations += 1;
        if self.is_gone(lookup.tp.topic) {
            return;
        }
        if self.has_retention(lookup.tp) {
            // Retention may have deleted any record before the returned one.
            lookup.delete_limit = i64::MAX;
        }
        let violation = self.check_lookup(&lookup);
        let partition = self.partitions.entry(lookup.tp).or_default();
        partition.lookups.push(lookup);
        if let Some(message) = violation {
            self.violate_of(lookup.tp, Invariant::TimestampLookup, message);
        }
    }
}

//! One partition of a fetch: finding its log, and reading it.

use trialog_base::io::{Component, Cx};
use trialog_log::{ReadId, ReadOutcome, Records};
use trialog_partition::LocalLogs;
use trialog_partition::fetch::{FetchKey, FetchPosition, FetchResult, TopicRef};
use trialog_partition::read::{Isolation, ReadRequest, read};
use trialog_partition::throttle::Reservation;
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Parts, Str};

use super::reader::Reader;
use crate::instrumentation::Mutant;

#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub log: Option<LogId>,
    /// The bytes of the last read, or the most that its disk read may return.
    pub bytes: u64,
    /// The bytes that count towards `min_bytes`. If the log has more than fits, this is the requested maximum.
    pub readable: u64,
    /// Its disk read in flight.
    pub reading: Option<ReadId>,
    /// The leader's throttle kept the last read from returning records.
    pub is_held: bool,
    /// The bytes that the throttle has charged in advance.
    pub reserved: Reservation,
    pub result: FetchResult,
}

impl Slot {
    pub fn new(key: FetchKey, position: FetchPosition, target: Result<LogId, ErrorCode>) -> Slot {
        let error = target.err().unwrap_or(ErrorCode::NONE);
        Slot {
            log: target.ok(),
            bytes: 0,
            readable: 0,
            reading: None,
            is_held: false,
            reserved: Reservation::default(),
            result: FetchResult::failed(key, position, error),
        }
    }

    /// True for a divergence or a redirect, and for any error except an unknown or denied partition, which the metadata may be about to change.
    pub fn is_urgent(&self) -> bool {
        let failed = self.result.error != ErrorCode::NONE;
        (failed && (self.log.is_some() || !self.is_unknown_or_denied()))
            || self.result.diverging.is_some()
            || self.result.preferred_replica.is_some()
    }

    /// True if the metadata does not have the partition, or the client may not read it.
    pub fn is_unknown_or_denied(&self) -> bool {
        matches!(
            self.result.error,
            ErrorCode::UNKNOWN_TOPIC_ID
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::TOPIC_AUTHORIZATION_FAILED
        )
    }

    pub fn fail(&mut self, error: ErrorCode) {
        let (key, position) = (self.result.key.clone(), self.result.position);
        self.result = FetchResult::failed(key, position, error);
        (self.bytes, self.readable) = (0, 0);
    }

    pub fn awaits_remote(&self, logs: &LocalLogs) -> bool {
        self.result.more
            && self
                .log
                .is_some_and(|log| logs.store.awaits_remote(log, self.result.position.offset))
    }

    /// Fails with a retriable error if the object store has failed to deliver. Clients retry at once, so this comes after the long poll.
    pub fn report_remote_failure(&mut self, logs: &LocalLogs) {
        if self.result.more
            && self.bytes == 0
            && self.log.is_some_and(|log| {
                logs.store
                    .is_remote_unavailable(log, self.result.position.offset)
            })
        {
            self.fail(ErrorCode::REPLICA_NOT_AVAILABLE);
        }
    }

    /// Stores the records, and for `read_committed` the aborted transactions among them.
    pub fn set_records(&mut self, cx: &mut Cx, logs: &LocalLogs, reader: Reader, records: Records) {
        let filters = reader.reads_committed_only() && !records.parts.is_empty();
        if let Some(log) = self.log.filter(|_| filters) {
            let from = self.result.position.offset;
            if let Err(error) = logs.check_aborted_known(cx, log, from) {
                return self.fail(error);
            }
            let aborted = logs.store.aborted(log, from, records.next);
            self.result.aborted = aborted.collect();
        }
        self.result.records = records.parts;
    }

    /// Updates `readable` for a waiting fetch, without reading the disk. Records that are not cached count as the requested maximum.
    pub fn count(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        log: LogId,
        reader: Reader,
        limit: i64,
    ) {
        let position = self.result.position;
        let in_memory = logs.store.is_in_memory(log, position.offset);
        let left = if in_memory { limit } else { limit.min(0) };
        let later = self.read(cx, logs, log, reader, left, in_memory);
        debug_assert_eq!(later, None, "a read of no bytes needs no disk");
        if !in_memory && self.result.more {
            self.readable = limit
                .min(i64::from(position.max_bytes))
                .max(1)
                .unsigned_abs();
        }
        self.result.records = Parts::new();
    }

    /// Reads the partition's offsets and errors, but no records.
    pub fn read_offsets(&mut self, cx: &mut Cx, logs: &mut LocalLogs, log: LogId, reader: Reader) {
        let later = self.read(cx, logs, log, reader, 0, false);
        debug_assert_eq!(later, None, "a read of no bytes needs no disk");
    }

    /// A transaction may have begun since an earlier read of the same fetch found none, so only a mutant trusts that read (KAFKA-9807).
    fn trusts_stability(&self, cx: &mut Cx, reader: Reader) -> bool {
        let earlier = &self.result;
        reader.reads_committed_only()
            && earlier.high_watermark.0 >= 0
            && earlier.high_watermark == earlier.last_stable_offset
            && cx.mutants.has(Mutant::TrustEarlierStability)
    }

    /// Reads the partition. Returns the disk read that must complete first, if any.
    pub fn read(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        log: LogId,
        reader: Reader,
        left: i64,
        at_least_one: bool,
    ) -> Option<ReadId> {
        let position = self.result.position;
        let max_bytes = left.min(i64::from(position.max_bytes));
        let requested_bytes = u64::try_from(max_bytes).unwrap_or(0);
        (self.bytes, self.readable) = (0, 0);
        (self.is_held, self.result.preferred_replica) = (false, None);
        let is_stable = self.trusts_stability(cx, reader);
        let query = ReadRequest {
            component: Component::Api,
            from: position.offset,
            max_bytes: max_bytes.min(reader.bytes_max(logs, log)),
            at_least_one,
            current_epoch: position.current_leader_epoch,
            last_epoch: position.last_fetched_epoch,
            isolation: match is_stable {
                true => Isolation::HighWatermark,
                false => reader.isolation(),
            },
            any_replica: reader.takes_any_replica() || reader.is_elected_for(logs, log),
        };
        match read(cx, logs.store, logs.partitions, log, query) {
            Err(error) => {
                self.fail(error);
                None
            }
            Ok(found) => {
                self.result.error = ErrorCode::NONE;
                let committed = found.high_watermark;
                let end = || logs.store.view(log).map_or(committed, |view| view.end);
                let reported = cx.mutants.instead(Mutant::TellLogEnd, committed, end);
                self.result.high_watermark = reported;
                self.result.last_stable_offset = match is_stable {
                    true => committed,
                    false => found.last_stable_offset,
                };
                self.result.log_start = found.log_start;
                self.result.diverging = found.diverging;
                self.result.records = Parts::new();
                self.result.aborted = Vec::new();
                self.result.more = false;
                match found.outcome {
                    ReadOutcome::Ready(records) => {
                        self.bytes = records.parts.len() as u64;
                        let more = records.next < found.below && found.diverging.is_none();
                        let skipped = more && self.bytes == 0;
                        self.result.more =
                            more && !(skipped && cx.mutants.has(Mutant::ForgetUnserved));
                        // A block from the object store wakes the fetch when it arrives.
                        let is_loading = skipped && logs.store.awaits_remote(log, position.offset);
                        self.readable = if more && !is_loading {
                            self.bytes.max(requested_bytes)
                        } else {
                            self.bytes
                        };
                        self.set_records(cx, logs, reader, records);
                        None
                    }
                    ReadOutcome::Later(read) => {
                        self.result.more = true;
                        self.bytes = requested_bytes.max(1);
                        self.readable = self.bytes;
                        Some(read)
                    }
                }
            }
        }
    }
}

/// The log of a fetched partition. `name` returns the name under which the session knows a topic id. `previous` caches the last
/// topic that was found, because the partitions of a topic are usually adjacent.
pub(super) fn target_log<'a>(
    logs: &LocalLogs,
    key: &FetchKey,
    previous: &mut Option<(TopicRef, Uuid)>,
    name: impl FnOnce() -> Option<&'a Str>,
) -> Result<LogId, ErrorCode> {
    if let Some((topic, id)) = previous
        && *topic == key.topic
    {
        return logs.log_by_id(*id, key.partition);
    }
    let topics = &logs.image.topics;
    let id = match &key.topic {
        TopicRef::Id(id) => match topics.by_id(*id) {
            Some(topic) => topic.id,
            None => return Err(unknown_id_error(logs, name(), key.partition)),
        },
        TopicRef::Name(name) => topics
            .id(name)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?,
    };
    *previous = Some((key.topic.clone(), id));
    logs.log_by_id(id, key.partition)
}

/// The error for an unknown topic id, which depends on whether its topic was deleted or recreated.
fn unknown_id_error(logs: &LocalLogs, name: Option<&Str>, index: PartitionIndex) -> ErrorCode {
    let Some(name) = name else {
        return ErrorCode::UNKNOWN_TOPIC_ID;
    };
    let other = logs.image.topics.by_name(name);
    match other.and_then(|topic| topic.partitions.get(&index.0)) {
        Some(_) => ErrorCode::INCONSISTENT_TOPIC_ID,
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

//! One partition of a fetch: finding its log, and reading it.

use trialog_base::io::{Component, Cx};
use trialog_base::mutate;
use trialog_log::{Buffer, ReadId, ReadOutcome, Records};
use trialog_partition::LocalLogs;
use trialog_partition::fetch::{FetchKey, FetchPosition, FetchResult, TopicRef};
use trialog_partition::read::{Isolation, ReadRequest, read};
use trialog_partition::throttle::Reservation;
use trialog_wire::batch::HEADER_LEN;
use trialog_wire::ids::{LogId, Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Parts, Str};

use super::reader::Reader;
use crate::instrumentation::Mutant;

/// The limits of one read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// If negative, reading a partition that has records fails.
    pub max_bytes: i64,
    /// The first batch comes even if it exceeds `max_bytes`, up to this size.
    pub first_bytes_max: i64,
    /// The memory for a read from disk. With zero, only cached records are read.
    pub block_bytes: u32,
}

impl Limits {
    /// The [`Limits::first_bytes_max`] of a fetch that has no records yet. KIP-74.
    pub const ANY_SIZE: i64 = i64::MAX;

    pub fn at_most(self, bytes: i64) -> Limits {
        let max_bytes = self.max_bytes.min(bytes);
        Limits { max_bytes, ..self }
    }

    pub fn admits_records(self) -> bool {
        self.max_bytes > 0 || self.first_bytes_max > 0
    }
}

#[derive(Clone, Debug)]
pub(super) struct Slot {
    pub log: Option<LogId>,
    /// The bytes of the last read, or the most that its disk read may return.
    pub bytes: u64,
    /// The limits of the last read.
    pub limits: Limits,
    /// The bytes that count towards `min_bytes`. If the log has more than fits, this is the requested maximum.
    pub readable: u64,
    /// Its disk read in flight.
    pub reading: Option<ReadId>,
    /// The leader's throttle kept the last read from returning records.
    pub is_held: bool,
    /// The last read would have returned more records if the fetch had more memory.
    pub is_shortened: bool,
    /// The shared memory of the records.
    pub buffer: Option<Buffer>,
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
            limits: Limits::default(),
            readable: 0,
            reading: None,
            is_held: false,
            is_shortened: false,
            buffer: None,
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
        self.is_shortened = false;
        self.buffer = None;
    }

    pub fn drop_records(&mut self) {
        self.result.records = Parts::new();
        self.buffer = None;
    }

    /// Whether it has read one batch without records, and nothing follows that.
    pub fn has_only_final_empty_batch(&self) -> bool {
        self.result.records.len() == HEADER_LEN && !self.result.more
    }

    /// The memory that its records keep alive.
    pub fn memory_bytes(&self) -> u64 {
        let shared = self.buffer.map_or(0, |buffer| buffer.bytes);
        shared.max(self.result.records.len() as u64)
    }

    /// An upper bound of all that `reader` may read from its position on.
    pub fn unread_bytes(&self, logs: &LocalLogs, reader: Reader) -> u64 {
        let Some(partition) = self.log.and_then(|log| logs.partitions.of(log)) else {
            return 0;
        };
        let (log, committed) = (partition.log, partition.high_watermark());
        let below = match reader.isolation() {
            Isolation::LogEnd => Offset(i64::MAX),
            Isolation::HighWatermark => committed,
            Isolation::LastStableOffset => logs.store.last_stable_offset(log, committed),
        };
        logs.store
            .bytes_between(log, self.result.position.offset..below)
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
        let bytes_max = self.limits.max_bytes.max(self.limits.first_bytes_max);
        if records.parts.len() as i64 > bytes_max {
            self.bytes = 0;
            self.result.more = true;
            return;
        }
        let is_withheld = records.parts.len() == HEADER_LEN && reader.rewinds_at_empty_batch();
        if is_withheld {
            (self.bytes, self.readable) = (0, 0);
            self.result.more = false;
            return;
        }
        let filters = reader.reads_committed_only() && !records.parts.is_empty();
        if let Some(log) = self.log.filter(|_| filters) {
            let from = self.result.position.offset;
            if let Err(error) = logs.check_aborted_known(log, from) {
                return self.fail(error);
            }
            let aborted = logs.store.aborted(log, from, records.next);
            self.result.aborted = aborted.collect();
        }
        if let Some(log) = self.log.filter(|_| reader.reads_ages()) {
            self.result.ages = logs.store.ages(cx, log, records.first..records.next);
        }
        self.result.records = records.parts;
        self.buffer = records.buffer;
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
        let limits = Limits {
            max_bytes: if in_memory { limit } else { limit.min(0) },
            first_bytes_max: if in_memory { Limits::ANY_SIZE } else { 0 },
            block_bytes: 0,
        };
        self.read(cx, logs, log, reader, limits);
        if !in_memory && self.result.more {
            self.readable = limit
                .min(i64::from(position.max_bytes))
                .max(1)
                .unsigned_abs();
        }
        self.drop_records();
    }

    /// Reads the partition's offsets and errors, but no records.
    pub fn read_offsets(&mut self, cx: &mut Cx, logs: &mut LocalLogs, log: LogId, reader: Reader) {
        self.read(cx, logs, log, reader, Limits::default());
    }

    /// Reads the partition. Sets `reading` if a disk read must complete first.
    pub fn read(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        log: LogId,
        reader: Reader,
        limits: Limits,
    ) {
        let position = self.result.position;
        let max_bytes = limits.max_bytes.min(i64::from(position.max_bytes));
        let requested_bytes = u64::try_from(max_bytes).unwrap_or(0);
        (self.bytes, self.readable) = (0, 0);
        self.limits = limits;
        (self.is_held, self.result.preferred_replica) = (false, None);
        self.is_shortened = false;
        // KAFKA-9807: a transaction may have begun since an earlier read of this fetch found none.
        let isolation = reader.isolation();
        mutate!(cx.mutants, Mutant::TrustEarlierStability
            if reader.reads_committed_only()
                && self.result.high_watermark.0 >= 0
                && self.result.high_watermark == self.result.last_stable_offset
            => let isolation = Isolation::HighWatermark);
        let query = ReadRequest {
            component: Component::Api,
            from: position.offset,
            max_bytes: max_bytes.min(reader.bytes_max(logs, log)),
            at_least_one: limits.first_bytes_max > 0,
            block_bytes_max: limits.block_bytes,
            is_direct: reader.checks_stray(),
            current_epoch: position.current_leader_epoch,
            last_epoch: position.last_fetched_epoch,
            isolation,
            any_replica: reader.takes_any_replica() || reader.is_elected_for(logs, log),
        };
        match read(cx, logs.store, logs.partitions, log, query) {
            Err(error) => {
                logs.report_rejected_fetch(cx, log, &self.result.position, error);
                self.fail(error);
            }
            Ok(found) => {
                self.result.error = ErrorCode::NONE;
                let committed = found.high_watermark;
                mutate!(cx.mutants, Mutant::TellLogEnd
                    => let committed = logs.store.view(log).map_or(committed, |view| view.end));
                self.result.high_watermark = committed;
                self.result.last_stable_offset = found.last_stable_offset;
                mutate!(cx.mutants, Mutant::TrustEarlierStability if isolation != reader.isolation()
                    => self.result.last_stable_offset = committed);
                self.result.log_start = found.log_start;
                self.result.diverging = found.diverging;
                self.drop_records();
                self.result.aborted = Vec::new();
                self.result.more = false;
                match found.outcome {
                    ReadOutcome::Ready(records) => {
                        self.bytes = records.parts.len() as u64;
                        let more = records.next < found.below && found.diverging.is_none();
                        let skipped = more && self.bytes == 0;
                        self.result.more = more;
                        mutate!(cx.mutants, Mutant::ForgetUnserved if skipped
                            => self.result.more = false);
                        // A block from the object store wakes the fetch when it arrives.
                        let is_loading = skipped && logs.store.awaits_remote(log, position.offset);
                        self.readable = if more && !is_loading {
                            self.bytes.max(requested_bytes)
                        } else {
                            self.bytes
                        };
                        self.set_records(cx, logs, reader, records);
                    }
                    ReadOutcome::Later(read) => {
                        self.result.more = true;
                        self.bytes = requested_bytes.max(1);
                        self.readable = self.bytes;
                        self.reading = Some(read);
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

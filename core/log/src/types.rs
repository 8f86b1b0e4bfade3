//! The requests, results and events in the store's public interface.

use std::fmt;

use trialog_base::io::Component;
use trialog_base::work::{TimestampTarget, ValidBatch};
use trialog_wire::Parts;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId, Uuid};

use super::config::{BLOCK_BYTES_MIN, LogConfig};

/// The error message for a log that no longer exists.
pub(super) const DELETED: &str = "the log was deleted";

/// A log to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewLog {
    /// Topic name.
    pub topic: String,
    /// Topic id.
    pub topic_id: Uuid,
    /// Partition index.
    pub partition: PartitionIndex,
    /// The topic's configuration.
    pub config: LogConfig,
    /// Index in `log.dirs`. `None` chooses the online directory with the fewest logs.
    pub dir: Option<usize>,
}

/// Where a batch comes from, which decides how much of the producer's state is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A client's produce: epoch, sequence and duplicates are checked.
    Client,
    /// A coordinator or this node itself: only the epoch is checked.
    Coordinator,
    /// A transaction marker. Since transaction version 2, its producer epoch must be above that of its records. KIP-1228.
    Marker {
        /// The `transaction.version` under which the transaction began.
        version: i8,
    },
    /// Replicated from the leader, or imported. The batch keeps its offsets, which are not below the log end, and nothing is checked.
    Leader,
}

/// The role of a log's replica, as far as retention depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It decides which records are too old.
    Leader,
    /// It adopts the log start of its leader. Its own clock, and its own arrival times, expire only
    /// local segments that the object store has.
    Follower,
}

/// A batch to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The result of [`Job::Validate`](trialog_base::work::Job::Validate), or of [`ValidBatch::trusted`].
    pub batch: ValidBatch,
    /// The leader's epoch, which goes into the batch.
    pub epoch: LeaderEpoch,
    /// The source of the batch.
    pub origin: Origin,
}

/// The offsets of an appended batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of its first record.
    pub base: Offset,
    /// Offset of its last record.
    pub last: Offset,
    /// The timestamp in ms under `LogAppendTime`; otherwise -1.
    pub log_append_time: i64,
    /// The batch is a retry, and the offsets are those of the original.
    pub duplicate: bool,
}

/// Why a batch was not appended. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendError {
    /// The log or its directory is offline, or the batch's offsets are out of range: `KAFKA_STORAGE_ERROR`.
    Offline(String),
    /// The disk is full; the log can still be read: `KAFKA_STORAGE_ERROR`.
    Full(String),
    /// The node is shutting down: `KAFKA_STORAGE_ERROR`.
    Stopping,
    /// The log is being truncated, so this node is not its leader: `NOT_LEADER_OR_FOLLOWER`.
    Truncating,
    /// The producer was fenced: `INVALID_PRODUCER_EPOCH`.
    InvalidProducerEpoch {
        /// The producer id.
        producer: ProducerId,
        /// The epoch of the batch.
        epoch: i16,
        /// The latest known epoch.
        current: i16,
    },
    /// A batch before this one is missing: `OUT_OF_ORDER_SEQUENCE_NUMBER`.
    OutOfOrderSequence {
        /// The producer id.
        producer: ProducerId,
        /// The first sequence of the batch.
        sequence: i32,
        /// The last one in the log.
        last: i32,
    },
    /// A batch that is not transactional within a transaction: `INVALID_TXN_STATE`.
    InvalidTxnState(ProducerId),
    /// A marker of an older coordinator: `TRANSACTION_COORDINATOR_FENCED`.
    CoordinatorFenced {
        /// Its epoch.
        epoch: i32,
        /// The latest known epoch.
        current: i32,
    },
    /// Larger than a segment, or than any batch may be: `RECORD_LIST_TOO_LARGE`.
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// `segment.bytes`, or less.
        limit: u32,
    },
}

impl AppendError {
    /// Kafka's error code.
    #[must_use]
    pub fn code(&self) -> i16 {
        match self {
            AppendError::Offline(_) | AppendError::Full(_) | AppendError::Stopping => 56,
            AppendError::Truncating => 6,
            AppendError::InvalidProducerEpoch { .. } => 47,
            AppendError::OutOfOrderSequence { .. } => 45,
            AppendError::InvalidTxnState(_) => 48,
            AppendError::CoordinatorFenced { .. } => 52,
            AppendError::TooLarge { .. } => 18,
        }
    }
}

impl fmt::Display for AppendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AppendError::Offline(message) | AppendError::Full(message) => f.write_str(message),
            AppendError::Stopping => f.write_str("the node is stopping"),
            AppendError::Truncating => f.write_str("the log is being truncated"),
            AppendError::InvalidProducerEpoch {
                producer,
                epoch,
                current,
            } => write!(
                f,
                "the epoch of producer {producer} is {epoch}, below the last seen epoch {current}"
            ),
            AppendError::OutOfOrderSequence {
                producer,
                sequence,
                last,
            } => write!(
                f,
                "out of order sequence number for producer {producer}: received {sequence}, the last one in the log is {last}"
            ),
            AppendError::InvalidTxnState(producer) => write!(
                f,
                "producer {producer} has an open transaction and must write within it"
            ),
            AppendError::CoordinatorFenced { epoch, current } => write!(
                f,
                "the coordinator's epoch {epoch} is below the last seen epoch {current}"
            ),
            AppendError::TooLarge { size, limit } => {
                write!(
                    f,
                    "the batch has {size} bytes; segment.bytes allows {limit}"
                )
            }
        }
    }
}

/// A request to read batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// From the batch that holds this offset on.
    pub from: Offset,
    /// At most so many bytes.
    pub max_bytes: u32,
    /// Only batches that end below this offset.
    pub below: Offset,
    /// The first batch comes even if it exceeds `max_bytes`. KIP-74.
    pub at_least_one: bool,
    /// Batches without records are omitted, as if compaction had removed them. Only the one that
    /// ends at `below` is returned, because its reader needs it to reach the end of the log.
    ///
    /// Trialog's logs have more such batches than Kafka's, and clients mishandle them. kafka-go
    /// panics on two in a row, and starts over if a response has nothing else. KafkaJS never passes
    /// such a response, and many applications take a `poll` without records for the end of the log.
    pub skips_empty: bool,
    /// The most bytes to load from disk at once. A larger batch is a [`ReadError::LargeBatch`].
    /// With zero, records that are not cached are left out.
    pub block_bytes_max: u32,
    /// A read from disk bypasses the page cache. See [`LogStore::uncache_from`](crate::LogStore::uncache_from).
    pub is_direct: bool,
    /// The module that waits for the result.
    pub component: Component,
}

/// The size of the largest block, unless a single batch is larger.
pub const BLOCK_BYTES_MAX: u64 = 1 << 20;
/// An unread response may keep this many times its size in memory. A read from disk fetches as much, so full responses need no copy.
pub const READ_AHEAD_FACTOR: usize = 8;

/// The most segments that one read takes a slice from.
const SEGMENTS_PER_READ: usize = 32;

impl Read {
    /// Whether it omits a batch without records that ends at `end`.
    pub(crate) fn skips_empty_to(&self, end: Offset) -> bool {
        self.skips_empty && end < self.below
    }

    /// The size of the block that a read of `max_bytes` loads, unless `block_bytes_max` is lower.
    #[must_use]
    pub fn block_bytes(max_bytes: u32) -> u64 {
        (u64::from(max_bytes) * READ_AHEAD_FACTOR as u64).clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX)
    }

    /// The read that a sequential reader makes after this one has returned `records`.
    pub(super) fn after(self, records: &Records) -> Option<Read> {
        let from = records.next;
        (!records.parts.is_empty() && from < self.below).then_some(Read { from, ..self })
    }

    /// Limits a result whose first batch begins at `first` to offsets that fit into one segment.
    ///
    /// A Kafka follower appends a whole response to one segment, whose index has offsets of 31 bits.
    /// The small segments of an old compacted log can be further apart.
    pub(super) fn starting_at(self, first: Offset) -> Read {
        let below = self.below.min(Offset(first.0.saturating_add(1 << 31)));
        Read { below, ..self }
    }

    /// The read that adds the next segment to `records`, if they leave space.
    ///
    /// A follower's fetch has one, because each of its round trips costs a flush. So does a read
    /// ahead. A consumer's fetch needs the aborted transactions of its first segment, which the
    /// cleaner may drop meanwhile.
    pub(super) fn rest(self, records: &Records) -> Option<Read> {
        let may_span = self.component == Component::Api && !self.skips_empty;
        self.remainder(records)
            .filter(|_| may_span && records.parts.slices().len() < SEGMENTS_PER_READ)
    }

    /// The read of the batches that fit behind `records`.
    pub(super) fn remainder(self, records: &Records) -> Option<Read> {
        let max_bytes = (self.max_bytes as usize).saturating_sub(records.parts.len()) as u32;
        let remainder = Read {
            max_bytes,
            at_least_one: false,
            ..self.starting_at(records.first).after(records)?
        };
        (max_bytes > 0).then_some(remainder)
    }

    /// Whether a result of `taken` bytes may grow by a batch of `len` bytes whose last offset is `last`.
    pub(super) fn admits(&self, taken: usize, last: Offset, len: usize) -> bool {
        last < self.below
            && (taken + len <= self.max_bytes as usize || (taken == 0 && self.at_least_one))
    }

    /// Where to continue if the read has taken nothing, and does not admit the batch at `base`.
    ///
    /// For example, compaction has removed offsets 21 to 26, and an open transaction begins at 27.
    /// A consumer at 21 has then read all that it may, so its fetch must wait like one at 27.
    pub(super) fn next_before(&self, base: Offset) -> Offset {
        if base >= self.below {
            self.below.max(self.from)
        } else {
            self.from
        }
    }
}

/// Complete batches as they are on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    /// Their bytes.
    pub parts: Parts,
    /// Offset of the first record; meaningless without batches.
    pub first: Offset,
    /// The offset at which to continue. Without batches, the requested offset or the end of a gap there.
    pub next: Offset,
    /// The memory that they share with the cache, and so with other reads.
    pub buffer: Option<Buffer>,
}

impl Records {
    pub(super) fn empty(from: Offset) -> Records {
        Records {
            parts: Parts::new(),
            first: from,
            next: from,
            buffer: None,
        }
    }

    /// Adds the batches that follow these.
    pub(super) fn extend(&mut self, more: Records) {
        if !more.parts.is_empty() {
            self.parts.append(more.parts);
            self.next = more.next;
            self.buffer = None;
        }
    }
}

/// Memory that records keep alive, also after the cache has dropped it. Equal values are the same
/// memory, so a budget counts it once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Buffer {
    pub(crate) source: Source,
    /// Its size.
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// Recent batches, by the sequence number of the first.
    Tail(u64),
    /// A block from disk, by its id.
    Block(u64),
    /// A block from the object store, by its end.
    Remote(LogId, Offset),
}

/// Identifies a request whose result arrives later, in a [`LogEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadId {
    /// Unique until the node restarts.
    pub nth: u64,
    /// The module that waits for the result.
    pub component: Component,
    /// The log whose files are used, if any.
    pub log: Option<LogId>,
}

/// The immediate result of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// From memory.
    Ready(Records),
    /// From disk: [`LogEvent::ReadDone`] follows.
    Later(ReadId),
}

/// Why nothing could be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The offset is below the log's start or above its end: `OFFSET_OUT_OF_RANGE`.
    OutOfRange {
        /// First offset.
        start: Offset,
        /// One past the last.
        end: Offset,
    },
    /// The result may depend on uncommitted records: `OFFSET_NOT_AVAILABLE`.
    NotCommitted,
    /// The log or its directory is offline: `KAFKA_STORAGE_ERROR`.
    Offline(String),
    /// The node is stopping, and nothing is read from disk any more: `KAFKA_STORAGE_ERROR`.
    Stopping,
    /// The data on disk is corrupt or unreadable: `KAFKA_STORAGE_ERROR`. Holds the message for the operator.
    Damaged(String),
    /// The records are only in the object store, which has not delivered them: `REQUEST_TIMED_OUT`.
    Remote,
    /// The read has to load a batch of this size, above its [`Read::block_bytes_max`].
    LargeBatch(u32),
}

impl ReadError {
    /// Kafka's error code.
    #[must_use]
    pub fn code(&self) -> i16 {
        match self {
            ReadError::OutOfRange { .. } => 1,
            ReadError::NotCommitted => 78,
            ReadError::Remote | ReadError::LargeBatch(_) => 7,
            ReadError::Offline(_) | ReadError::Stopping | ReadError::Damaged(_) => 56,
        }
    }
}

/// A request to look up an offset by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampQuery {
    /// Which record.
    pub target: TimestampTarget,
    /// Only records below this offset count.
    pub below: Offset,
}

/// A lookup by timestamp.
pub type Lookup = TimestampQuery;

/// The record that a lookup found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundTimestamp {
    /// Its timestamp, in ms.
    pub timestamp: i64,
    /// Its offset.
    pub offset: Offset,
    /// The leader's epoch of its batch.
    pub epoch: LeaderEpoch,
}

/// The immediate result of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LookupOutcome {
    /// Known at once; `None`: there is no such record.
    Ready(Option<FoundTimestamp>),
    /// [`LogEvent::LookupDone`] follows.
    Later(ReadId),
}

/// The state of a producer in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerState {
    /// The producer id.
    pub id: ProducerId,
    /// Its latest epoch.
    pub epoch: i16,
    /// The sequence of its last record in this epoch, or -1.
    pub last_sequence: i32,
    /// The timestamp of its last batch, in ms.
    pub last_timestamp: i64,
    /// The coordinator epoch in its last transaction marker, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction: Option<Offset>,
    /// The offset of its last marker that could have ended a transaction of the marker's own epoch. Forgotten at a restart.
    pub last_marker: Option<Offset>,
}

/// An event that the store reports to its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// `__cluster_metadata-0` is open, before every other log.
    MetadataLogOpened(LogId),
    /// A log is open: found at start, or created and durable as a directory.
    Opened(LogId),
    /// Everything found at start is open or offline.
    AllOpened,
    /// A log went offline, with this message.
    Offline(LogId, String),
    /// A journal round has begun to write the batches below this offset, so followers may read them.
    Journaled(LogId, Offset),
    /// Everything below this offset survives a killed process.
    Written(LogId, Offset),
    /// Everything below this offset is durable or, with relaxed flushing, written.
    Acknowledged(LogId, Offset),
    /// The appends from this offset on were rolled back, for the given reason.
    AppendsLost(LogId, Offset, String),
    /// A write waits for space in a full log directory whose reserve is gone. So may any append
    /// there that is not acknowledged yet. The event is repeated while the retries fail.
    WritesBlocked,
    /// A truncation is durable, and the log ends here. If it removed anything, all remaining records are durable, without a
    /// [`LogEvent::Acknowledged`].
    Truncated(LogId, Offset),
    /// The result of a [`ReadOutcome::Later`].
    ReadDone(ReadId, Result<Records, ReadError>),
    /// The result of a [`LookupOutcome::Later`].
    LookupDone(ReadId, Result<Option<FoundTimestamp>, ReadError>),
    /// A deleted log's directory is durably renamed. Its files are removed later.
    Deleted(LogId),
    /// The log begins here or later now, and that is durable.
    StartMoved(LogId, Offset),
    /// The cleaner has found corruption in a log that stays online, or the log's move has caught up or ended.
    StorageChanged(LogId),
    /// The log needs a cleaning pass. The caller must respond with `LogStore::clean`.
    Cleanable(LogId),
    /// The contents of a requested file; `None` if it does not exist.
    FileRead(ReadId, Result<Option<bytes::Bytes>, String>),
    /// A file was replaced, and that is durable.
    FileReplaced(ReadId, Result<(), String>),
    /// The directory with this index in `log.dirs` has failed, and all its logs are offline.
    DirectoryFailed(usize),
    /// The node must stop, with this message.
    Fatal(String),
    /// After a shutdown: everything is synced and marked clean.
    Stopped,
}

/// Whether the batch has a producer id. As in Kafka, any negative id means none.
pub(super) fn has_producer(header: &BatchHeader) -> bool {
    header.producer_id > ProducerId::NONE
}

/// The space of the file system that holds a log directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// Its size.
    pub total_bytes: u64,
    /// The free space that the node's user may fill.
    pub usable_bytes: u64,
}

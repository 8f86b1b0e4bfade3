//! Pure jobs that are too heavy for a step. They are the core's only way to look inside a payload.
//!
//! A job owns its input and has no other state, so it returns the same result on any thread and machine, at any time.

pub mod clean;
pub mod codec;
pub mod dead_letters;
pub mod decoded;
pub mod decoders;
mod find;
mod lz4;
mod messages;
pub mod placement;
mod prepare;
mod records;
mod scan;
mod spans;
mod unpack;
mod validate;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use trialog_wire::Parts;
use trialog_wire::batch::{BatchHeader, Compression};
use trialog_wire::ids::{Offset, ProducerId};

use crate::config::log::{BATCH_MAX, LogConfig, TimestampType};
use crate::time::WallMs;
use decoders::Decoders;
pub use messages::{Message, each as each_message};
pub use prepare::{PreparedProduce, Received, RecordsSummary, SHARED_BODY_BYTES_MIN, needs_copy};
pub use spans::BatchSpan;

/// A job to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Job {
    /// Validate the records that a client produces to one partition.
    Validate {
        /// The records field of the request.
        records: Bytes,
        /// The rules that they must satisfy.
        rules: ValidateRules,
    },
    /// List the batches of a block read from disk and check the CRC of each.
    Scan {
        /// Batches from a batch boundary on. The last may be partial.
        block: Bytes,
    },
    /// As [`Job::Scan`], for the partitions of a fetch response.
    ScanEach(Vec<Bytes>),
    /// Searches behind corrupt bytes. The result has no batches, and its rest is damage up to `at`:
    /// the first later byte at which a batch may begin, or at which the search must continue.
    SkipCorruption {
        /// No intact batch begins at the block's first byte.
        block: Bytes,
        /// The possible base offsets.
        offsets: std::ops::Range<Offset>,
    },
    /// Find a record by its timestamp.
    FindTimestamp {
        /// Complete batches.
        block: Bytes,
        /// Which record.
        target: TimestampTarget,
        /// Records before this offset do not count.
        from: Offset,
    },
    /// Decode the records of an internal topic.
    Unpack {
        /// Complete batches.
        block: Bytes,
    },
    /// Add the keys of some batches to the cleaner's map.
    MapKeys(Box<clean::MapKeys>),
    /// Rewrite batches without their obsolete records.
    Clean(Box<clean::Clean>),
    /// Explain by their keys the records that other replicas lack of a stray.
    MatchKeys(Box<clean::MatchKeys>),
    /// Find the batch boundaries in the result of a read.
    ListBatches(Parts),
    /// Build a batch for the dead-letter topic of a share group.
    DeadLetters(Box<dead_letters::DeadLetters>),
    /// Plan the moves of self-healing.
    PlanMoves(Box<placement::healing::Cluster>),
}

/// The result of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobResult {
    /// Of [`Job::Validate`].
    Validated(Result<ValidBatch, RecordsFault>),
    /// Of [`Job::Scan`] and [`Job::SkipCorruption`].
    Scanned(Scanned),
    /// Of [`Job::ScanEach`], in the order of the blocks.
    ScannedEach(Vec<Scanned>),
    /// Of [`Job::FindTimestamp`]: the record's timestamp and offset, `None` if there is none.
    Found(Result<Option<(i64, Offset)>, RecordsFault>),
    /// Of [`Job::Unpack`].
    Unpacked(Result<Vec<UnpackedBatch>, RecordsFault>),
    /// Of [`Job::MapKeys`].
    Mapped(Result<clean::Mapped, clean::InvalidBatch>),
    /// Of [`Job::Clean`].
    Cleaned(Result<clean::Cleaned, clean::InvalidBatch>),
    /// Of [`Job::MatchKeys`].
    Matched(Box<Result<clean::Matched, clean::InvalidBatch>>),
    /// Of [`Job::ListBatches`].
    Listed(Vec<BatchSpan>),
    /// Of [`Job::DeadLetters`]: the batch, and the offset after the last record that it covers.
    DeadLetters(Result<(Bytes, Offset), RecordsFault>),
    /// Of [`Job::PlanMoves`].
    Planned(placement::healing::Plan),
}

/// One batch of an internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnpackedBatch {
    /// The offset of its last record.
    pub last: Offset,
    /// The producer id, if the batch is transactional.
    pub producer: Option<ProducerId>,
    /// The marker, if the batch ends a transaction.
    pub marker: Option<EndMarker>,
    /// Its records; empty for a control batch.
    pub records: Vec<UnpackedRecord>,
}

/// One record of an internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnpackedRecord {
    /// Null if `None`.
    pub key: Option<Bytes>,
    /// Null if `None`.
    pub value: Option<Bytes>,
}

/// Which record [`Job::FindTimestamp`] looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampTarget {
    /// The first whose timestamp is at least so many ms.
    AtLeast(i64),
    /// The first among those with the greatest timestamp. KIP-734.
    Max,
}

/// The topic properties and the time that [`Job::Validate`] checks a batch against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidateRules {
    /// `cleanup.policy` contains `compact`: every record needs a key.
    pub compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` is `producer`.
    pub compression: Option<Compression>,
    /// `compression.gzip.level` and so on, of `compression`; ignored by none and snappy.
    pub compression_level: i32,
    /// `max.message.bytes`, which limits the batch.
    pub max_message_bytes: i32,
    /// `max.decompressed.message.bytes`, which limits each record of a compressed batch.
    pub max_decompressed_message_bytes: u32,
    /// The maximum number of per-record errors to report. A client assumes that an unlisted record is valid, and failed only with its batch.
    pub record_errors_max: usize,
    /// Return a copy of the batch, so that it does not keep the rest of its request in memory.
    pub detach: bool,
    /// The wall clock when the job was issued. Timestamps are checked against it. For
    /// `LogAppendTime` it stands in until the append.
    pub now: WallMs,
}

/// The default limit on per-record errors. An ordinary batch has fewer records.
pub const RECORD_ERRORS_MAX: usize = 10_000;

impl LogConfig {
    /// The validation rules for a client's batch at time `now`.
    #[must_use]
    pub fn rules(&self, now: WallMs) -> ValidateRules {
        ValidateRules {
            compacted: self.compact,
            timestamp_type: self.timestamp_type,
            timestamp_before_max_ms: self.timestamp_before_max_ms,
            timestamp_after_max_ms: self.timestamp_after_max_ms,
            compression: self.compression,
            compression_level: self.compression_level,
            max_message_bytes: self.max_message_bytes.min(BATCH_MAX).cast_signed(),
            max_decompressed_message_bytes: self.max_decompressed_message_bytes,
            record_errors_max: RECORD_ERRORS_MAX,
            detach: false,
            now,
        }
    }
}

impl Default for ValidateRules {
    fn default() -> ValidateRules {
        LogConfig::default().rules(WallMs(0))
    }
}

/// A batch that was checked and may be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidBatch {
    /// Its header. The append sets the base offset and leader epoch.
    pub header: BatchHeader,
    /// The batch from its magic byte on. It is written to disk after a new prefix.
    pub body: Bytes,
    /// With `LogAppendTime`, the timestamp of the records in ms; otherwise -1.
    pub log_append_time: i64,
    /// The marker, if the batch ends a transaction.
    pub marker: Option<EndMarker>,
}

impl ValidBatch {
    /// Wraps a batch that this node built itself; `None` unless it is exactly one complete batch.
    #[must_use]
    pub fn trusted(batch: &Bytes) -> Option<ValidBatch> {
        let header = BatchHeader::decode(batch).ok()?;
        (header.size() == batch.len()).then(|| ValidBatch {
            header,
            body: batch.slice(trialog_wire::batch::PREFIX_LEN..),
            log_append_time: -1,
            marker: scan::end_marker(&header, batch),
        })
    }
}

/// The end of a transaction, as its control record says. KIP-98.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndMarker {
    /// Commit, or abort.
    pub commit: bool,
    /// Epoch of the coordinator that wrote it.
    pub coordinator_epoch: i32,
}

/// Why records were rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordsFault {
    /// The kind of fault, which determines the error code.
    pub kind: RecordsFaultKind,
    /// The error message for the client.
    pub message: String,
    /// Per-record errors: the index in the batch and a message. At most [`ValidateRules::record_errors_max`].
    pub records: Vec<(i32, String)>,
}

/// Kinds of faults of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordsFaultKind {
    /// The CRC or a length is wrong: `CORRUPT_MESSAGE`.
    Corrupt,
    /// The records are not exactly one batch of version 2: `INVALID_RECORD`.
    NotOneBatch,
    /// Structure or content of the batch break a rule: `INVALID_RECORD`.
    InvalidRecord,
    /// A timestamp is out of bounds: `INVALID_TIMESTAMP`.
    InvalidTimestamp,
    /// The codec is unknown: `UNSUPPORTED_COMPRESSION_TYPE`.
    UnsupportedCompression,
    /// The format version is not served: `UNSUPPORTED_FOR_MESSAGE_FORMAT`.
    UnsupportedFormat,
    /// The batch exceeds `max.message.bytes`: `MESSAGE_TOO_LARGE`.
    TooLarge,
}

impl RecordsFaultKind {
    /// Kafka's error code.
    #[must_use]
    pub fn code(self) -> i16 {
        match self {
            RecordsFaultKind::Corrupt => 2,
            RecordsFaultKind::TooLarge => 10,
            RecordsFaultKind::InvalidTimestamp => 32,
            RecordsFaultKind::UnsupportedFormat => 43,
            RecordsFaultKind::UnsupportedCompression => 76,
            RecordsFaultKind::NotOneBatch | RecordsFaultKind::InvalidRecord => 87,
        }
    }
}

/// The result of [`Job::Scan`]: the complete batches at the start of the block, up to the first corruption.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scanned {
    /// Every complete batch, in order. A batch with a wrong CRC is included and marked, and ends the list.
    pub batches: Vec<ScannedBatch>,
    /// The bytes after the last batch.
    pub rest: ScanRest,
}

/// One batch of [`Scanned`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScannedBatch {
    /// Where it begins in the block.
    pub at: u32,
    /// Its header.
    pub header: BatchHeader,
    /// Whether the CRC matches.
    pub crc_holds: bool,
    /// The marker, if the batch ends a transaction.
    pub marker: Option<EndMarker>,
}

/// Describes the bytes after the last complete batch of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanRest {
    /// Nothing: the block ends at a batch boundary.
    Nothing,
    /// The start of an incomplete batch.
    Short {
        /// Where it begins in the block.
        at: u32,
        /// The size of the batch, or that of a header if its header is incomplete.
        need: u64,
    },
    /// No batch: impossible length, other magic, or records and offsets that contradict each other.
    Damage {
        /// Where it begins in the block.
        at: u32,
    },
}

/// Runs a job to its end. Cost is proportional to the job's bytes (decompressed, bounded by the job's limits).
#[must_use]
pub fn run(job: Job) -> JobResult {
    run_with(job, &mut Decoders::default())
}

/// Like [`run`], but faster for a thread that keeps its `decoders`.
#[must_use]
pub fn run_with(mut job: Job, decoders: &mut Decoders) -> JobResult {
    let mut unlimited = u64::MAX;
    execute(&mut job, decoders, &mut unlimited)
}

/// Runs a job if it decompresses fewer than `unpacked` bytes, and otherwise returns the job. A few kilobytes may expand to gigabytes, which
/// only decompression reveals.
pub fn run_within(mut job: Job, decoders: &mut Decoders, unpacked: u64) -> Result<JobResult, Job> {
    let mut budget = unpacked;
    let result = execute(&mut job, decoders, &mut budget);
    // The result of a job that exhausted its budget is invalid.
    if budget == 0 { Err(job) } else { Ok(result) }
}

fn execute(job: &mut Job, decoders: &mut Decoders, budget: &mut u64) -> JobResult {
    match job {
        Job::Validate { records, rules } => {
            JobResult::Validated(validate::validate(records, rules, decoders, budget))
        }
        Job::Scan { block } => JobResult::Scanned(scan::scan(block)),
        Job::SkipCorruption { block, offsets } => {
            JobResult::Scanned(scan::skip_corruption(block, offsets))
        }
        Job::ScanEach(blocks) => JobResult::ScannedEach(blocks.iter().map(scan::scan).collect()),
        Job::FindTimestamp {
            block,
            target,
            from,
        } => JobResult::Found(find::find(block, *target, *from, budget)),
        Job::Unpack { block } => JobResult::Unpacked(unpack::unpack(block, budget)),
        Job::ListBatches(parts) => JobResult::Listed(spans::list(parts)),
        Job::DeadLetters(job) => JobResult::DeadLetters(dead_letters::build(job, budget)),
        Job::PlanMoves(cluster) => JobResult::Planned(placement::healing::plan(cluster)),
        // These jobs have a limit of their own, and always run to their end.
        Job::MapKeys(job) => JobResult::Mapped(clean::map_keys(job)),
        Job::Clean(job) => JobResult::Cleaned(clean::clean(job)),
        Job::MatchKeys(job) => JobResult::Matched(Box::new(clean::match_keys(job))),
    }
}

//! Partition logs on disk, in Kafka's layout and formats.
//!
//! [`LogStore`] assigns offsets, serves reads, and tracks what is durable. It never decides who may append, what is committed, or what a
//! record means. It calls no other module: its caller drains [`LogEvent`]s.
//!
//! # How a record becomes safe
//!
//! These words have one meaning in all packages:
//!
//! | A record is | when |
//! |---|---|
//! | *accepted* | it has its offset, and is in memory |
//! | *written* | it survives a process crash: it is in its segment's file, or durable |
//! | *durable* | it survives power loss: it is synced, or in a completed write of the journal |
//! | *synced* | a sync of its segment has covered it, so the journal no longer needs it |
//! | *acknowledged* | the log lets it be committed: it is durable or, with relaxed flushing, written |
//!
//! A disk operation that is issued, or even complete, may still be undone by a power loss. Three
//! rules keep a log from acting on one:
//!
//! - **A.** Recovery ends with a sync barrier (`partition/recovery/barrier`). Unchanged logs share one
//!   (`disk/unchanged`).
//! - **B.** A log makes one structural change at a time, and each ends synced
//!   (`partition/log/changes`). A segment is created only after its predecessor is synced.
//! - **C.** Code that destroys data sees only durable state (`partition/durable`).
//!
//! For example, segment 0 holds the offsets 0 to 6, all synced, and has space for one more batch:
//!
//! 1. The batch 7 to 9 is accepted. A write of the journal makes it durable, written and
//!    acknowledged. Segment 0 does not have it yet.
//! 2. The batch 10 to 11 is accepted, and does not fit. The log rolls in memory only, and writes 7 to
//!    9 to segment 0. A power loss now loses 10 and 11, and recovery copies 7 to 9 from the journal.
//! 3. A round syncs segment 0, so the log is synced to 10. The roll now becomes the log's change: it
//!    creates segment 10, and syncs the directory. By B, segment 10 never follows a short segment 0.
//! 4. The batch 10 to 11 is written to segment 10. The next round makes it synced, durable and
//!    acknowledged at once. Meanwhile the indexes of segment 0 are written, which seals it.
//! 5. Segment 0 expires. By C, retention sees it only now that it is sealed and has a durable
//!    successor. It renames the file, and the process is killed before the directory is synced.
//! 6. Recovery finds only segment 10, although a power loss would bring segment 0 back. By A, it
//!    syncs the directory before it drops the leader epochs below 10, or accepts a batch.
//!
//! # Layers
//!
//! Each layer imports only from those below it. A lower layer reaches a higher one through return values and `disk::Signal`s.
//!
//! | Layer | Contents |
//! |---|---|
//! | `store` | The public interface, routing of completions, scheduling across directories, moves between them, repairs |
//! | `directory` | One of `log.dirs`: the journal, sync rounds, checkpoints, the space reserve, evidence for recovery |
//! | `partition` | One log: append, read, recovery, truncation, retention, compaction |
//! | `disk` | File operations in flight, multi-step plans, timers |
//! | `cache` | The memory budgets that all logs share |
//! | `batch_list` | The batches of a block, and those that one read selects |
//! | `verdict` | The walk over a log's batches, and whether a finding is a torn write or corruption. No I/O. |
//! | `types`, `config` | The values in the public interface |
//! | `format` | File names and contents, as pure functions. It is the package `trialog-log-format`. |
#![forbid(unsafe_code)]

mod batch_list;
mod cache;
mod config;
mod directory;
mod disk;
mod instrumentation;
mod partition;
mod store;
mod types;
#[doc(hidden)]
pub mod verdict;

pub use batch_list::BlockBatch;
pub use config::{CleanerConfig, LogConfig, Sizes, StoreConfig};
pub use directory::Missing;
pub use disk::DiskWaits;
pub use format::epochs::Epochs;
pub use format::frontier::without_batch_checksums as frontier_without_batch_checksums;
pub use format::names::StrayKind;
pub use instrumentation::{Mark, Mutant};
pub use partition::{
    ClosedSegment, Extent, HoleCause, Integrity, LogHealth, LogStatus, LogView, RestorePoint,
    SegmentSummary, decode_producer_snapshot,
};
pub use store::{Excerpt, Stray, StrayEvent, StrayId, StraySize};
pub use store::{IdleFuture, LogStore, MoveView, RemoteBlock, RemoteCache, RemoteRequest};
// Public for `trialog dump`, which reads the files of a stopped node.
pub use trialog_log_format as format;
pub use types::{
    Append, AppendError, Appended, Buffer, DiskUsage, FoundTimestamp, LogEvent, Lookup,
    LookupOutcome, NewLog, Origin, ProducerState, Read, ReadError, ReadId, ReadOutcome, Records,
    Role, TimestampQuery,
};

#[cfg(test)]
mod tests;

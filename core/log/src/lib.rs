//! Partition logs on disk, in Kafka's layout and formats.
//!
//! [`LogStore`] assigns offsets, serves reads, and tracks what is durable. It never decides who may append, what is committed, or what a
//! record means. It calls no other module: its caller drains [`LogEvent`]s.
//!
//! An append is *accepted* (it has its offsets), then *written* (it survives a process crash), then *durable* (it survives power loss: it
//! is in the journal, or in a synced segment).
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
//! | `format` | File names and contents, as pure functions |
//! | `types`, `config` | The values in the public interface |
#![forbid(unsafe_code)]

mod cache;
mod config;
mod directory;
mod disk;
mod instrumentation;
// Public for `trialog dump`, which reads the files of a stopped node.
#[doc(hidden)]
pub mod format;
mod partition;
mod store;
mod types;

pub use config::{CleanerConfig, LogConfig, Sizes, StoreConfig};
pub use directory::Missing;
pub use format::frontier::without_batch_checksums as frontier_without_batch_checksums;
pub use instrumentation::{Mark, Mutant};
pub use partition::{
    ClosedSegment, Epochs, LogView, RestorePoint, SegmentSummary, decode_producer_snapshot,
};
pub use store::{IdleFuture, LogStore, MoveView, RemoteBlock, RemoteCache, RemoteRequest};
pub use types::{
    Append, AppendError, Appended, DiskUsage, FoundTimestamp, LogEvent, Lookup, LookupOutcome,
    NewLog, Origin, ProducerState, Read, ReadError, ReadId, ReadOutcome, Records, TimestampQuery,
};

#[cfg(test)]
mod tests;

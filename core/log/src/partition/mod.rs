//! The log of one partition. Kafka's `UnifiedLog`.
//!
//! [`Log`] owns the lifecycle, and decides which component may work on its `Contents`: the writer, reads, recovery, retention or
//! cleaning. The components know neither the log nor each other.

mod arrival;
mod arrival_samples;
mod checkpointed;
mod cleaning;
mod contents;
mod corruption;
mod creation;
mod durable;
mod epoch_cache;
mod gaps;
mod health;
mod holes;
mod index_flush;
mod log;
mod offsets;
mod producer_expiry;
mod producers;
mod read;
mod recovery;
mod rejected;
mod retention;
mod rolling;
mod segment;
mod segment_reader;
mod snapshotter;
mod summary;
mod sync;
mod table;
mod tail;
mod tier;
mod view;
mod writer;

pub use checkpointed::Checkpointed;
pub use cleaning::CleaningInput;
pub use contents::Identity;
pub use health::{HoleCause, Integrity, LogHealth, LogStatus};
pub use log::{Closing, Disposal, Log, Scrubbing};
pub use producers::decode_producer_snapshot;
pub use read::ReadInput;
pub use recovery::RecoveryInput;
pub use summary::SegmentSummary;
pub use table::Logs;
pub use tier::{ClosedSegment, RestorePoint};
pub use view::{Extent, LogView};

#[cfg(test)]
pub use contents::Contents;

//! The names and contents of the files in a log directory.
//!
//! Everything here is pure: no I/O, and no knowledge of when a file is written. `trialog-log`
//! re-exports this package as its module `format`.
#![forbid(unsafe_code)]
#![expect(missing_docs, reason = "each module describes its format")]

pub mod checkpoint;
pub mod checksum_marker;
pub mod compacted;
pub mod epochs;
pub mod frontier;
pub mod gaps;
pub mod incarnations;
pub mod index;
pub mod index_intervals;
mod instrumentation;
pub mod journal;
pub mod journal_check;
pub mod journal_link;
pub mod journal_marker;
pub mod journal_summary;
pub mod length_marker;
pub mod manifest;
pub mod marker_name;
pub mod names;
pub mod recovery_snapshot;
pub mod transaction_index;
pub mod truncation;

use trialog_wire::ids::{PartitionIndex, Uuid};

pub use instrumentation::Mutant;

/// Identifies a log in the files that several logs share: its topic id and its partition.
pub type LogKey = (Uuid, PartitionIndex);

//! File names and file contents. Everything here is pure: no I/O, and no knowledge of when a file is written.

pub mod checkpoint;
pub mod checksum_marker;
pub mod compacted;
pub mod epochs;
pub mod frontier;
pub mod gaps;
pub mod incarnations;
pub mod index;
pub mod index_intervals;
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

//! The events of log compaction.

use std::time::Duration;

use trialog_wire::ids::Offset;

/// The end of a cleaning pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CleanerEvent {
    /// The pass is complete.
    Cleaned {
        /// `topic-partition`.
        log: String,
        /// The records below this offset are clean.
        end: Offset,
        /// The size of the segments that it has rewritten.
        bytes_before: u64,
        /// Their size now.
        bytes_after: u64,
        /// How long it took.
        duration: Duration,
    },
    /// The pass has failed. The partition stays online.
    Failed {
        /// `topic-partition`.
        log: String,
        /// The cause, for the operator.
        message: String,
        /// The time until the next attempt.
        retry: Duration,
    },
}

//! The reasons why the copy of a partition cannot continue.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why the copy of a partition cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Stop {
    /// The source no longer has the record that was copied at `offset`.
    Truncated { offset: i64 },
    /// The source deleted the offsets `from..to` before they were copied.
    Overtaken { from: i64, to: i64 },
    /// The source's cleaner may have removed tombstones or markers before they were copied.
    Compacted { offset: i64 },
    /// A message has format 0 or 1.
    OldFormat { offset: i64 },
    /// A batch has a wrong checksum or impossible offsets.
    Corrupt { offset: i64 },
    /// Only release 0.6.0 stops at a large producer id, and saves this.
    ProducerId { offset: i64 },
    /// The source has no topic ids, and lacks the batch before `offset`. It is never saved.
    Unverified { offset: i64 },
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Stop::Truncated { offset } => write!(
                f,
                "the source was truncated, and differs from the copy at offset {offset}"
            ),
            Stop::Overtaken { from, to } => write!(
                f,
                "the source deleted offsets {from} to {} before they were copied",
                to.saturating_sub(1)
            ),
            Stop::Compacted { offset } => write!(
                f,
                "the copy fell behind by more than delete.retention.ms, so it may lack tombstones and transaction markers after offset {offset}"
            ),
            Stop::OldFormat { offset } => write!(
                f,
                "offset {offset} has message format 0 or 1, which cannot be copied"
            ),
            Stop::Corrupt { offset } => write!(f, "the batch at offset {offset} is corrupt"),
            Stop::Unverified { offset } => write!(
                f,
                "the source has no topic ids, and no longer has the batch before offset {offset}, so the topic may have been created again"
            ),
            Stop::ProducerId { offset } => write!(
                f,
                "the producer id at offset {offset} is too large to be imported"
            ),
        }
    }
}

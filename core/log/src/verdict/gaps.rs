//! Offsets are contiguous unless compaction or a deletion explains the gap.

use bytes::Bytes;
use trialog_wire::ids::Offset;

use super::kinds::Verdict;
use crate::format::gaps;

/// What can explain a gap in a log.
#[derive(Clone, Copy, Debug, Default)]
pub struct GapEvidence {
    /// The limit in `trialog-gaps`, which is durable before the log gets a gap below it.
    pub recorded: Offset,
    /// The entry in `cleaner-offset-checkpoint`, which Apache Kafka writes too.
    pub cleaned: Offset,
    pub log_start: Offset,
    /// The topic is known to be compacted now.
    pub is_compacted: bool,
    /// A release that records its gaps has created the log.
    pub has_topic_marker: bool,
}

impl GapEvidence {
    /// The limit in a `trialog-gaps` file. A damaged file permits every gap, which loses no record.
    pub fn recorded_in(file: Bytes) -> Offset {
        gaps::decode(file).unwrap_or(Offset(i64::MAX))
    }

    /// Compaction may have removed records below this offset.
    pub fn compacted_end(&self) -> Offset {
        self.recorded.max(self.cleaned)
    }

    /// Whether a file shows that the offsets just below `end` were compacted or deleted.
    pub fn covers(&self, end: Offset) -> bool {
        end <= self.compacted_end().max(self.log_start)
    }

    /// Classifies a gap between synced batches that ends at `end`; `None` if it is explained.
    ///
    /// A follower of Apache Kafka copies its leader's gaps and records none. So any cleaning
    /// pass explains all gaps, and a log of unknown origin is never found to have a hole.
    pub fn classify(&self, end: Offset) -> Option<Verdict> {
        if self.covers(end) || self.is_compacted || self.cleaned > Offset(0) {
            None
        } else if self.has_topic_marker {
            Some(Verdict::Hole)
        } else {
            Some(Verdict::Undecided)
        }
    }
}

//! What a metrics scrape needs to know from the leader of a partition.

use trialog_wire::ids::{Offset, Uuid};

/// A query for the leader of one partition. In sorted order, those that can share a request are
/// adjacent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OffsetQuery {
    /// The requested offset.
    pub target: OffsetTarget,
    /// The topic's id.
    pub topic: Uuid,
    /// The partition's index.
    pub partition: i32,
}

/// The offset that an [`OffsetQuery`] requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OffsetTarget {
    /// The log start offset.
    LogStart,
    /// The high watermark.
    HighWatermark,
    /// The first record at or after this offset that a `read_committed` consumer gets.
    NextRecord(Offset),
}

//! What a tiered log knows about its remote part. KIP-405.
//!
//! Such a log has two starts. `Offsets::start` is the local one, which bounds all access to files. The one here is what clients see, what
//! is checkpointed, and what bounds the leader epochs.

use std::ops::Range;

use bytes::Bytes;
use trialog_wire::ids::{LeaderEpoch, Offset};

/// `durable_start <= start <= Offsets::start`.
#[derive(Clone, Copy, Debug)]
pub struct Tier {
    /// The log start offset.
    pub start: Offset,
    /// The log start offset that survives power loss.
    pub durable_start: Offset,
    /// The local records below this offset have a committed copy in the object store. 0 until that is known.
    pub copied_end: Offset,
    pub oldest_copy: OldestCopy,
}

/// The search for the copy of the oldest local segment, which ends at the given offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldestCopy {
    /// The segment has not expired.
    Unneeded,
    Awaited(Offset),
    /// This replica has found it in the object store, so the segment may go.
    Found(Offset),
}

impl Tier {
    pub fn new(start: Offset, durable_start: Offset) -> Tier {
        Tier {
            start,
            durable_start: durable_start.min(start),
            copied_end: Offset(0),
            oldest_copy: OldestCopy::Unneeded,
        }
    }
}

/// The state of a log at the end of a remote segment, from which a follower continues.
#[derive(Clone, Debug)]
pub struct RestorePoint {
    /// The end of the segment.
    pub offset: Offset,
    /// The leader epochs below it.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// A valid producer snapshot at that offset.
    pub producers: Bytes,
}

/// A segment that is rolled, sealed and synced.
#[derive(Clone, Debug)]
pub struct ClosedSegment {
    /// From its base to that of the next segment.
    pub offsets: Range<Offset>,
    /// The time of its newest record, or that of its last append if that is earlier.
    pub newest_ms: i64,
    /// When its last batch has arrived.
    pub arrival_ms: i64,
    /// Compaction may have removed records below this offset, before the topic was tiered.
    pub compacted_end: Offset,
    /// The size of all later segments.
    pub bytes_after: u64,
}

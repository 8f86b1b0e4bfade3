//! The values by which the store describes its strays.

use bytes::Bytes;
use trialog_base::io::Name;
use trialog_base::time::Instant;
use trialog_base::work::Scanned;
use trialog_base::work::clean::{InvalidBatch, Matched};
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};

use crate::format::names::StrayKind;

/// Identifies a stray until the node stops, also after a rename.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StrayId(pub(in crate::store) u64);

/// A directory whose name ends in `-stray`.
#[derive(Clone, Debug)]
pub struct Stray {
    /// Its id.
    pub id: StrayId,
    /// Index in `log.dirs`.
    pub dir: usize,
    /// Its name in the log directory.
    pub name: Name,
    /// Why it was set aside.
    pub kind: StrayKind,
    /// The topic id and the partition, if the name has them.
    pub partition: Option<(Uuid, PartitionIndex)>,
    /// When it was set aside, or found by this start.
    pub found_at: Instant,
    /// `None` until it has been listed.
    pub size: Option<StraySize>,
}

/// The bytes of a [`Stray`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StraySize {
    /// Those of all files.
    pub bytes: u64,
    /// Those of the segments, which an examination can free.
    pub segment_bytes: u64,
    /// `segment_bytes` when this incarnation first listed it.
    pub initial_segment_bytes: u64,
}

/// Consecutive intact batches of a stray's segment, all of one leader epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excerpt {
    /// Their offsets, and those of the gaps and corrupt batches before them.
    pub offsets: std::ops::Range<Offset>,
    /// Empty for the corrupt end of a segment.
    pub batches: Vec<BatchHeader>,
    /// Begins with those batches. Only jobs read it.
    pub block: Bytes,
    /// Corrupt bytes, or a segment that is already deleted, precede the batches.
    pub follows_hole: bool,
    /// The modification time of the segment, by which they had arrived.
    pub modified: Option<trialog_base::time::WallMs>,
}

/// The progress of an examination. `Trigger::Follow` announces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StrayEvent {
    /// [`LogStore::release_excerpt`](crate::LogStore::release_excerpt) or [`LogStore::keep_excerpt_from`](crate::LogStore::keep_excerpt_from) continues the examination.
    Excerpt(Excerpt),
    /// The result of [`LogStore::scan_for_examination`](crate::LogStore::scan_for_examination).
    Scanned(Scanned),
    /// The result of [`LogStore::match_for_examination`](crate::LogStore::match_for_examination).
    Matched(Result<Matched, InvalidBatch>),
    /// The last excerpt of a segment is released. [`LogStore::delete_examined_segment`](crate::LogStore::delete_examined_segment)
    /// or [`LogStore::read_later_segment`](crate::LogStore::read_later_segment) continues the examination.
    SegmentEnd {
        /// The stray has a later segment to read.
        has_later: bool,
    },
    /// A segment is deleted. [`LogStore::examine_stray`](crate::LogStore::examine_stray) continues with the next.
    SegmentDeleted,
    /// The segment is kept, because of [`LogStore::keep_excerpt_from`](crate::LogStore::keep_excerpt_from).
    SegmentKept,
    /// The segment is kept, because a read of it has failed.
    SegmentUnreadable(String),
    /// The stray has no further segment. It is deleted, unless it has records or marks a repair.
    Exhausted,
    /// A disk operation has failed.
    Failed(String),
}

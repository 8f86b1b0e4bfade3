//! The offsets that a log lacks, although nothing has deleted or compacted them.
//!
//! The log cannot know whether another replica has those records: an operator may have removed the
//! same segment everywhere. So it stays online and serves no record before a hole, until its caller
//! either has the replica repaired or accepts the hole.

use std::ops::Range;

use trialog_wire::ids::Offset;

use crate::format::length_marker::LengthMarker;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    pub offsets: Range<Offset>,
    /// The marker of the removed segment, by which each start finds the hole again. `None` if a
    /// read has found it.
    pub marker: Option<LengthMarker>,
}

#[derive(Clone, Debug, Default)]
pub struct Holes {
    pending: Vec<Hole>,
    /// The end of the last accepted hole. `trialog-gaps` may not have it yet.
    accepted_end: Offset,
    /// The end of the records in the object store, once a tiered log knows it.
    pub copied_end: Option<Offset>,
}

impl Holes {
    pub fn insert(&mut self, hole: Hole) {
        self.pending.push(hole);
    }

    /// The holes that end above `offset`.
    pub fn above(&self, offset: Offset) -> impl Iterator<Item = &Range<Offset>> {
        let all = self.pending.iter().map(|hole| &hole.offsets);
        all.filter(move |offsets| offsets.end > offset)
    }

    /// The oldest offsets of a log that starts at `log_start`, if they were removed.
    pub fn head(&self, log_start: Offset) -> Option<&Range<Offset>> {
        let mut all = self.pending.iter().map(|hole| &hole.offsets);
        all.find(|offsets| offsets.end <= log_start)
    }

    pub fn overlap(&self, gap: &Range<Offset>) -> bool {
        self.above(gap.start).any(|hole| hole.start < gap.end)
    }

    pub fn markers(&self) -> impl Iterator<Item = LengthMarker> {
        self.pending.iter().filter_map(|hole| hole.marker)
    }

    pub fn is_accepted(&self, gap: &Range<Offset>) -> bool {
        gap.end <= self.accepted_end
    }

    /// Removes and returns the holes that end at or below `end`.
    pub fn accept(&mut self, end: Offset) -> Vec<Hole> {
        let accepted = Vec::from_iter(self.pending.extract_if(.., |hole| hole.offsets.end <= end));
        let ends = accepted.iter().map(|hole| hole.offsets.end);
        self.accepted_end = ends.fold(self.accepted_end, Offset::max);
        accepted
    }

    /// The log is truncated to `end`.
    pub fn truncate(&mut self, end: Offset) {
        self.pending.retain(|hole| hole.offsets.end <= end);
        self.accepted_end = self.accepted_end.min(end);
    }
}

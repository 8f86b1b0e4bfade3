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
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A segment was removed. Each start finds the hole again by this marker.
    Removal(LengthMarker),
    /// A read has found the hole.
    Unknown,
    /// A crash may have taken the end of a segment. No read fails and no caller accepts this hole:
    /// a follower fetches again from there, and a log does not lead with it unless it is compacted.
    Crash,
}

impl Hole {
    pub fn marker(&self) -> Option<LengthMarker> {
        match self.cause {
            Cause::Removal(marker) => Some(marker),
            Cause::Unknown | Cause::Crash => None,
        }
    }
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
    pub fn insert(&mut self, offsets: Range<Offset>, cause: Cause) {
        self.pending.push(Hole { offsets, cause });
    }

    /// The first hole that a crash may have left.
    pub fn of_crash(&self) -> Option<&Range<Offset>> {
        let first = self.pending.iter().find(|hole| hole.cause == Cause::Crash);
        first.map(|hole| &hole.offsets)
    }

    /// The log is compacted, which explains those holes.
    pub fn explain_crash(&mut self) {
        self.pending.retain(|hole| hole.cause != Cause::Crash);
    }

    /// The holes that await a repair, or their acceptance.
    fn unresolved(&self) -> impl Iterator<Item = &Range<Offset>> {
        let holes = self
            .pending
            .iter()
            .filter(|hole| hole.cause != Cause::Crash);
        holes.map(|hole| &hole.offsets)
    }

    /// The holes that end above `offset`.
    pub fn above(&self, offset: Offset) -> impl Iterator<Item = &Range<Offset>> {
        self.unresolved()
            .filter(move |offsets| offsets.end > offset)
    }

    /// The oldest offsets of a log that starts at `log_start`, if they were removed.
    pub fn head(&self, log_start: Offset) -> Option<&Range<Offset>> {
        self.unresolved().find(|offsets| offsets.end <= log_start)
    }

    pub fn overlap(&self, gap: &Range<Offset>) -> bool {
        self.above(gap.start).any(|hole| hole.start < gap.end)
    }

    pub fn markers(&self) -> impl Iterator<Item = LengthMarker> {
        self.pending.iter().filter_map(Hole::marker)
    }

    pub fn is_accepted(&self, gap: &Range<Offset>) -> bool {
        gap.end <= self.accepted_end
    }

    /// Removes and returns the holes that end at or below `end`.
    pub fn accept(&mut self, end: Offset) -> Vec<Hole> {
        let is_accepted = |hole: &mut Hole| hole.cause != Cause::Crash && hole.offsets.end <= end;
        let accepted = Vec::from_iter(self.pending.extract_if(.., is_accepted));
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

//! The corrupt batches of a log that is online. Only the reads that need one fail.
//!
//! A finding counts while its offset is in the local log, so retention and DeleteRecords clear it.
//! [`trialog-compacted`](crate::format::compacted) has the findings for the next start. That start
//! verifies their segments again, because an operator may have restored the files.

use std::collections::BTreeSet;
use std::ops::Range;

use trialog_wire::ids::Offset;

#[derive(Clone, Debug, Default)]
pub struct Corruption {
    /// For each damaged segment, the first offset that cannot be read. One below the log start only
    /// shows that the segment's indexes cannot be rebuilt.
    found: BTreeSet<Offset>,
    /// Offsets in segments that must be verified: after a restart, an error of the disk, or the
    /// deletion of a finding.
    suspected: BTreeSet<Offset>,
    /// A reader, and not only background work, has met one of the findings.
    has_failed_read: bool,
    /// The file must be written.
    pub is_record_outdated: bool,
    pub is_timer_set: bool,
}

impl Corruption {
    /// Adds a finding in the segment with these offsets, in a log that starts at `start`. Returns
    /// whether the operator needs to learn of it.
    pub fn insert(&mut self, segment: Range<Offset>, offset: Offset, start: Offset) -> bool {
        self.has_failed_read &= self.is_found_from(start);
        self.resolve_suspicion(segment.clone());
        if let Some(&known) = self.found.range(segment).next() {
            if offset < start || (start..=offset).contains(&known) {
                return false;
            }
            self.found.remove(&known);
        }
        self.found.insert(offset);
        self.is_record_outdated |= offset >= start;
        offset >= start
    }

    pub fn note_failed_read(&mut self) {
        self.has_failed_read = true;
    }

    pub fn is_found_from(&self, start: Offset) -> bool {
        self.found.last().is_some_and(|last| *last >= start)
    }

    pub fn is_found_in(&self, offsets: Range<Offset>) -> bool {
        self.found.range(offsets).next().is_some()
    }

    pub fn has_failed_read(&self, start: Offset) -> bool {
        self.has_failed_read && self.is_found_from(start)
    }

    pub fn suspect(&mut self, offsets: Vec<Offset>) {
        self.suspected.extend(offsets);
    }

    pub fn first_suspected(&self, start: Offset) -> Option<Offset> {
        self.suspected.range(start..).next().copied()
    }

    /// The segment with these offsets has been read to its end, or to a defect.
    pub fn resolve_suspicion(&mut self, segment: Range<Offset>) {
        let before = self.suspected.len();
        self.suspected.retain(|offset| !segment.contains(offset));
        self.is_record_outdated |= self.suspected.len() < before;
    }

    /// The batches with these offsets are truncated, replaced, or verified as intact.
    pub fn remove(&mut self, offsets: Range<Offset>) {
        self.resolve_suspicion(offsets.clone());
        let before = self.found.len();
        self.found.retain(|offset| !offsets.contains(offset));
        self.is_record_outdated |= self.found.len() < before;
    }

    /// The offsets that the next start must verify.
    pub fn to_record(&self, start: Offset) -> Vec<Offset> {
        let all = self.found.union(&self.suspected).copied();
        all.filter(|offset| *offset >= start).collect()
    }
}

//! The rule for a corrupt base offset, which no CRC covers.
//!
//! An offset that is too low [overlaps](Sequence::Overlaps) the preceding batch. One that is too
//! high leaves a gap, as compaction does, so only the next batch can reveal it. For example:
//!
//! 1. Three batches hold the offsets 50 to 57, 58 to 64, and 65 to 70.
//! 2. A flipped bit moves the second to 60 to 66, which leaves a gap of 58 and 59.
//! 3. The third batch overlaps it, so one of the two is corrupt.
//! 4. It begins where the second would end without the gap, so the second is *shifted*.
//!
//! [`PossibleShift::culprit`] is the rule for step 4. It may be unable to decide, as for a third
//! batch at 59. Nothing then counts as proven: a start does not declare the second batch corrupt,
//! and the examination of a stray does not use it. A read rejects any overlap, so it stops at step
//! 3. It also has the index, which can [reveal](Sequence::skips) a shift without a third batch.

use std::ops::Range;

use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::Offset;

/// How a batch or a segment follows the end of its predecessor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sequence {
    /// Its offset needs no other confirmation.
    Next,
    /// These offsets are missing before it.
    AfterGap(Range<Offset>),
    Overlaps,
}

impl Sequence {
    pub fn of(previous_end: Offset, base: Offset) -> Sequence {
        if base == previous_end {
            Sequence::Next
        } else if base > previous_end {
            Sequence::AfterGap(previous_end..base)
        } else {
            Sequence::Overlaps
        }
    }

    /// Whether the gap contains the offset of an index entry. An entry always lies in a batch, so
    /// the batch after the gap is shifted.
    pub fn skips(&self, entry: Option<Offset>) -> bool {
        matches!((self, entry), (Sequence::AfterGap(gap), Some(entry)) if gap.contains(&entry))
    }
}

/// Whether a batch overlaps neither what ends at `bounds.start`, nor what begins at `bounds.end`.
pub fn lies_within(header: &BatchHeader, bounds: &Range<Offset>) -> bool {
    Sequence::of(bounds.start, header.base_offset) != Sequence::Overlaps
        && Sequence::of(header.next_offset(), bounds.end) != Sequence::Overlaps
}

/// A batch after a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PossibleShift {
    pub gap: Range<Offset>,
    pub(super) end_without_gap: Offset,
    end: Offset,
}

/// Which of two overlapping batches has the corrupt base offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Culprit {
    /// The one after the gap: it is shifted.
    First,
    /// Its successor, which overlaps the batches before the gap too.
    Second,
    /// The evidence neither proves nor confirms the offset of the first.
    Undecided,
}

impl PossibleShift {
    /// `None` if the batch leaves no gap after `previous_end`.
    pub fn of(previous_end: Offset, header: &BatchHeader) -> Option<PossibleShift> {
        let Sequence::AfterGap(gap) = Sequence::of(previous_end, header.base_offset) else {
            return None;
        };
        Some(PossibleShift {
            gap,
            end_without_gap: end_from(previous_end, header),
            end: header.next_offset(),
        })
    }

    /// Compares this batch with the next intact one, which begins at `base`; `None` if they do not
    /// overlap. The log is known to be synced below `synced`.
    pub fn culprit(&self, base: Offset, synced: Option<Offset>) -> Option<Culprit> {
        if Sequence::of(self.end, base) != Sequence::Overlaps {
            return None;
        }
        let is_gap_synced = synced.is_some_and(|synced| self.gap.start < synced);
        Some(match Sequence::of(self.end_without_gap, base) {
            Sequence::Next => Culprit::First,
            // A part of the gap may be real. But in unsynced data, a torn write may have zeroed the
            // successor's first bytes.
            Sequence::AfterGap(_) if is_gap_synced => Culprit::First,
            Sequence::Overlaps if base < self.gap.start => Culprit::Second,
            Sequence::AfterGap(_) | Sequence::Overlaps => Culprit::Undecided,
        })
    }
}

/// Where the batch would end if it began at `base`.
pub(super) fn end_from(base: Offset, header: &BatchHeader) -> Offset {
    let span = i64::from(header.last_offset_delta) + 1;
    Offset(base.0.saturating_add(span.max(0)))
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    #[test]
    fn a_successor_shows_a_shift_only_where_it_fits() {
        let bytes = encode_batch(BatchOptions::default(), &[RecordToWrite::default()]);
        let header = BatchHeader {
            base_offset: Offset(60),
            last_offset_delta: 6,
            ..BatchHeader::decode(&bytes).unwrap()
        };
        assert_eq!(PossibleShift::of(Offset(60), &header), None);
        assert_eq!(PossibleShift::of(Offset(61), &header), None);
        let shift = PossibleShift::of(Offset(58), &header).unwrap();
        let (first, undecided) = (Some(Culprit::First), Some(Culprit::Undecided));
        // The successor's base, and the culprit if the gap is synced and if it may not be.
        for (bases, if_synced, otherwise) in [
            (0..58, Some(Culprit::Second), Some(Culprit::Second)),
            (58..65, undecided, undecided),
            (65..66, first, first),
            (66..67, first, undecided),
            (67..100, None, None),
        ] {
            for base in bases {
                let culprit = |synced| shift.culprit(Offset(base), synced);
                assert_eq!(culprit(Some(Offset(59))), if_synced, "{base}");
                assert_eq!(culprit(Some(Offset(58))), otherwise, "{base}");
                assert_eq!(culprit(None), otherwise, "{base}");
            }
        }
    }

    #[test]
    fn an_index_entry_shows_a_shift_only_inside_the_gap() {
        let sequence = Sequence::of(Offset(58), Offset(60));
        let skipped = (0..100).filter(|entry| sequence.skips(Some(Offset(*entry))));
        assert!(skipped.eq(58..60));
        assert!(!sequence.skips(None));
    }
}

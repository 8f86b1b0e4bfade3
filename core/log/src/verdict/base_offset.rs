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
//! A read rejects any overlap, and stops at step 3. Whatever must say which of the two batches is
//! corrupt continues with [`PossibleShift`].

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
}

/// A batch after a gap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PossibleShift {
    pub gap: Range<Offset>,
    pub(super) end_without_gap: Offset,
    end: Offset,
}

/// What is known about the intact batch after a [`PossibleShift`]. That decides how exactly it must
/// fit to outweigh the batch before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// A torn write may have zeroed its first bytes, so only an exact fit counts.
    MayBeTorn,
    /// The gap is in synced data. A part of it may be real, so the successor may begin wherever the
    /// batch could end.
    Synced,
    /// Nothing else is known about the log, as in a stray. It may begin anywhere from the gap on.
    Unknown,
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

    /// Whether the next intact batch, which begins at `base`, shows that this one is shifted.
    pub fn is_shown_by(&self, base: Offset, successor: Successor) -> bool {
        match successor {
            Successor::MayBeTorn => base == self.end_without_gap,
            Successor::Synced => (self.end_without_gap..self.end).contains(&base),
            Successor::Unknown => (self.gap.start..self.end).contains(&base),
        }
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
        for (successor, bases) in [
            (Successor::MayBeTorn, 65..66),
            (Successor::Synced, 65..67),
            (Successor::Unknown, 58..67),
        ] {
            let shown = (0..100).filter(|base| shift.is_shown_by(Offset(*base), successor));
            assert!(shown.eq(bases), "{successor:?}");
        }
    }
}

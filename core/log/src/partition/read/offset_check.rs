//! Verifies the fields of a batch that its CRC does not cover: the base offset and the leader epoch.
//!
//! The evidence is the index, the bounds of the segment, the epoch cache and the neighbouring batches.
//! By the rule in `verdict/base_offset`, only the successor reveals a base offset that is too high,
//! and it may be in the next block. A block that ends with such a batch shows just a hole. A sole
//! replica would accept that, and serve the records at wrong offsets. So the batch is *unconfirmed*
//! until the cursor has seen where the next one begins.
//!
//! A read from an index entry has no predecessor, so it also needs the successor of a lowered batch.
//! A block nearly always has the successor's first bytes, so the gaps of a compacted log cost no further read.

use std::ops::Range;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::work::Scanned;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::Offset;

use crate::instrumentation::Mutant;
use crate::partition::contents::Contents;
use crate::verdict::Sequence;

/// What a cursor knows about the offsets at its position.
#[derive(Clone, Debug, Default)]
pub(super) struct OffsetCheck {
    /// The offset for which the index returned the position. The batch there must not start above it.
    indexed_offset: Option<Offset>,
    /// The offset in that index entry. It is in a batch, and never in a gap between two.
    entry_offset: Option<Offset>,
    /// The offset after the preceding batch of the segment, which may be in an earlier block.
    verified_end: Option<Offset>,
    /// The end offset that a batch with a wrong CRC claims, if the cursor has just passed it.
    passed_end: Option<Offset>,
}

/// Whether anything vouches for the base offset of a block's last intact batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LastBatch {
    Confirmed,
    /// Only its successor can tell whether its offset is wrong.
    Unconfirmed,
}

/// A position in the block, and the defect there.
pub(super) type Defect = (u32, &'static str);

impl OffsetCheck {
    /// Starts where the preceding batch ends at offset `end`.
    pub(super) fn after(end: Offset) -> OffsetCheck {
        OffsetCheck {
            verified_end: Some(end),
            ..OffsetCheck::default()
        }
    }

    /// Starts at `entry`, an offset and a position, which the index has returned for `offset`.
    pub(super) fn at_entry(entry: Option<(Offset, u32)>, offset: Offset) -> OffsetCheck {
        OffsetCheck {
            indexed_offset: entry.and_then(|(_, position)| (position > 0).then_some(offset)),
            entry_offset: entry.map(|(offset, _)| offset),
            ..OffsetCheck::default()
        }
    }

    /// Starts after a batch with a wrong CRC that claims to end at `end`. The cursor needs `needed`.
    pub(super) fn after_corrupt(end: Offset, needed: Offset, mutants: &mut Mutants) -> OffsetCheck {
        let indexed_offset = Some(needed);
        mutate!(mutants, Mutant::TrustHeaderOfCorruptBatch => let indexed_offset = None);
        OffsetCheck {
            indexed_offset,
            passed_end: Some(end),
            ..OffsetCheck::default()
        }
    }

    /// The cursor has moved to the start of the next segment.
    pub(super) fn enter_segment(&mut self) {
        self.entry_offset = None;
        self.verified_end = None;
    }

    /// The offset up to which the batches before the cursor's position are known to be in order.
    pub(super) fn known_end(&self) -> Option<Offset> {
        self.verified_end.or(self.entry_offset)
    }

    /// Verifies the intact batches of the next block of the segment that has the offsets `segment`.
    pub(super) fn verify(
        &mut self,
        data: &Contents,
        segment: Range<Offset>,
        scanned: &Scanned,
        mutants: &mut Mutants,
    ) -> Result<LastBatch, Defect> {
        let start = self.verified_end.unwrap_or(segment.start);
        mutate!(mutants, Mutant::ForgetPrecedingBlock => let start = segment.start);
        let mut allowed = start.max(segment.start)..segment.end;
        let mut last = LastBatch::Confirmed;
        for batch in scanned.batches.iter().filter(|batch| batch.crc_holds) {
            let (header, base) = (&batch.header, batch.header.base_offset);
            // One of the two headers is wrong. If it is this batch's offset, the gap after it is no hole.
            let passed_end = self.passed_end.take();
            if passed_end.is_some_and(|end| Sequence::of(end, base) == Sequence::Overlaps) {
                self.entry_offset = self.indexed_offset;
            }
            if (self.indexed_offset.take()).is_some_and(|offset| base > offset) {
                return Err((0, "the batch is not at the position in the index"));
            }
            if !data.is_plausible(header, &allowed) {
                return Err((batch.at, "the batch does not have the expected offset"));
            }
            // No predecessor shows that the offset of the first batch is too low.
            let previous_end = self.verified_end.replace(header.next_offset());
            let is_shifted =
                Sequence::of(previous_end.unwrap_or(base), base).skips(self.entry_offset);
            mutate!(mutants, Mutant::SkipShiftedBatch => let is_shifted = false);
            if is_shifted {
                return Err((0, "the batch does not have the offset in the index"));
            }
            last = self.classify(header, previous_end.or(passed_end), start);
            allowed.start = header.next_offset();
        }
        Ok(last)
    }

    /// Whether `bytes`, which follow the verified batches, begin with a base offset that fits them.
    pub(super) fn fits_successor(&self, bytes: &[u8]) -> bool {
        let base = bytes
            .first_chunk()
            .map(|base| Offset(i64::from_be_bytes(*base)));
        self.verified_end.zip(base).is_some_and(|(end, base)| {
            let sequence = Sequence::of(end, base);
            sequence != Sequence::Overlaps && !sequence.skips(self.entry_offset)
        })
    }

    /// Compares a batch with its predecessor, or else its index entry or the `start` of its segment.
    fn classify(
        &self,
        header: &BatchHeader,
        previous_end: Option<Offset>,
        start: Offset,
    ) -> LastBatch {
        let is_expected = match (previous_end, self.entry_offset) {
            (Some(end), _) => Sequence::of(end, header.base_offset) == Sequence::Next,
            // An entry has the last offset of its batch, or of a later one in the same append.
            (None, Some(entry)) => header.last_offset() == entry,
            (None, None) => header.base_offset == start,
        };
        if is_expected {
            LastBatch::Confirmed
        } else {
            LastBatch::Unconfirmed
        }
    }
}

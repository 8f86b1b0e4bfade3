//! Distinguishes a corrupt base offset, which no CRC covers, from a gap that compaction has left.
//!
//! Batches hold the offsets 0, 1 to 2, and 3, and are synced. A flipped bit moves the second to 3 to
//! 4, which looks like a gap. The third batch then overlaps it above the synced offset, and would
//! pass for a torn tail. But it is intact, and begins where the second would end without the gap.

use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::Offset;

/// A batch that begins above the end of its predecessor.
#[derive(Clone, Copy, Debug)]
pub struct Jump {
    pub segment: Offset,
    pub position: u64,
    /// The end of the predecessor.
    pub expected: Offset,
    pub header: BatchHeader,
}

impl Jump {
    /// Whether the next intact batch, which begins at `base`, shows that this one is at the wrong offset.
    pub fn is_disproved_by(&self, base: Offset, synced: Offset) -> bool {
        let span = i64::from(self.header.last_offset_delta) + 1;
        let end_without_gap = Offset(self.expected.0.saturating_add(span));
        if self.expected < synced {
            (end_without_gap..self.header.next_offset()).contains(&base)
        } else {
            // A torn write may have zeroed the first bytes of that batch, so only an exact fit counts.
            base == end_without_gap
        }
    }
}

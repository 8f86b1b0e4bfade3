//! Recognizes a batch after an import, and after compaction on either side.

use serde::{Deserialize, Serialize};
use trialog_extension::import::PRODUCER_ID_MIN;
use trialog_wire::batch::{BatchHeader, BatchView, header_and_body};

use crate::run::{imported_id, is_filler, trim};

/// What identifies a batch of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Fingerprint {
    pub from: i64,
    pub to: i64,
    producer_id: i64,
    sequence: i32,
    /// `None` if a cleaner has rewritten the batch.
    crc: Option<u32>,
}

impl Fingerprint {
    /// `None` for a batch that an import does not keep.
    pub fn of_source(batch: &BatchView) -> Option<Fingerprint> {
        (!is_filler(batch)).then(|| Fingerprint::of(&batch.header))
    }

    /// The fingerprint that an imported batch had at its source.
    pub fn of_imported(batch: &BatchView) -> Option<Fingerprint> {
        let mut header = batch.header;
        if header.producer_id.0 >= 0 {
            header.producer_id.0 -= PRODUCER_ID_MIN;
            // This updates the CRC in the header.
            drop(header_and_body(&mut header, &batch.records()));
        }
        (!is_filler(batch)).then(|| Fingerprint::of(&header))
    }

    /// Whether it may be that of a batch of the source, or of the end that an import kept of it.
    pub fn is_of(self, batch: &BatchView) -> bool {
        let trimmed = (batch.header.base_offset.0 < self.from
            && batch.header.next_offset().0 == self.to)
            .then(|| trim(batch, self.from))
            .flatten();
        self.matches(Fingerprint::of(&trimmed.as_ref().unwrap_or(batch).header))
    }

    /// Whether the two are of the same batch, and not only of batches with the same offsets.
    pub fn proves(self, other: Fingerprint) -> bool {
        self.matches(other) && (self.crc.and(other.crc).is_some() || self.producer_id >= 0)
    }

    fn matches(self, other: Fingerprint) -> bool {
        let identity = |of: Fingerprint| (of.from, of.to, imported_id(of.producer_id), of.sequence);
        identity(self) == identity(other) && self.crc.zip(other.crc).is_none_or(|(a, b)| a == b)
    }

    fn of(header: &BatchHeader) -> Fingerprint {
        let id = header.producer_id.0;
        // An import changes any other id in a way that cannot be undone.
        let is_reversible = (0..=i64::MAX - PRODUCER_ID_MIN).contains(&id)
            || (id == -1 && !header.is_transactional());
        let is_original =
            has_all_records(header) && header.delete_horizon().is_none() && is_reversible;
        Fingerprint {
            from: header.base_offset.0,
            to: header.next_offset().0,
            producer_id: header.producer_id.0,
            sequence: header.base_sequence,
            crc: is_original.then_some(header.crc),
        }
    }
}

/// Whether each offset of the batch has a record.
pub(crate) fn has_all_records(header: &BatchHeader) -> bool {
    header.count > header.last_offset_delta
}

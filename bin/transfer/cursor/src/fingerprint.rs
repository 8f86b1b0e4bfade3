//! Recognizes a batch after an import, and after compaction on either side.

use serde::{Deserialize, Serialize};
use trialog_core::metadata::import::PRODUCER_ID_MIN;
use trialog_core::wire::batch::{BatchHeader, BatchView, header_and_body};

use crate::run::is_filler;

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

    pub fn matches(self, other: Fingerprint) -> bool {
        let identity = |of: Fingerprint| (of.from, of.to, of.producer_id, of.sequence);
        identity(self) == identity(other) && self.crc.zip(other.crc).is_none_or(|(a, b)| a == b)
    }

    fn of(header: &BatchHeader) -> Fingerprint {
        let is_original = has_all_records(header) && header.delete_horizon().is_none();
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

//! Lists the batches of a block and checks each CRC. Recovery and reads from disk see stored batches only through this job.

use std::ops::Range;

use bytes::Bytes;
use trialog_wire::batch::{BatchError, BatchHeader, HEADER_LEN, MAGIC, PREFIX_LEN, stored_batches};
use trialog_wire::ids::Offset;

use super::records::first_record;
use super::{EndMarker, ScanRest, Scanned, ScannedBatch};

/// Scans `block` from a batch boundary up to the first damage.
pub fn scan(block: &Bytes) -> Scanned {
    let mut found = Vec::new();
    let mut at = 0;
    for batch in stored_batches(block) {
        let position = u32::try_from(at).unwrap_or(u32::MAX);
        match batch {
            Ok(batch) => {
                if !is_consistent(&batch.header) {
                    return Scanned {
                        batches: found,
                        rest: ScanRest::Damage { at: position },
                    };
                }
                at += batch.bytes.len();
                let crc_holds = batch.crc_holds();
                found.push(ScannedBatch {
                    at: position,
                    header: batch.header,
                    crc_holds,
                    marker: end_marker(&batch.header, &batch.bytes),
                });
                if !crc_holds {
                    return Scanned {
                        batches: found,
                        rest: ScanRest::Nothing,
                    };
                }
            }
            Err(BatchError::Short { need }) => {
                return Scanned {
                    batches: found,
                    rest: ScanRest::Short {
                        at: position,
                        need: need as u64,
                    },
                };
            }
            Err(BatchError::Length(_) | BatchError::Magic(_)) => {
                return Scanned {
                    batches: found,
                    rest: ScanRest::Damage { at: position },
                };
            }
        }
    }
    Scanned {
        batches: found,
        rest: ScanRest::Nothing,
    }
}

/// See [`Job::SkipCorruption`](super::Job::SkipCorruption).
pub fn skip_corruption(block: &[u8], offsets: &Range<Offset>) -> Scanned {
    let may_begin_batch = |bytes: &[u8]| {
        bytes.get(PREFIX_LEN) == Some(&MAGIC.cast_unsigned())
            && bytes
                .first_chunk()
                .is_some_and(|base| offsets.contains(&Offset(i64::from_be_bytes(*base))))
            && (bytes.len() < HEADER_LEN || BatchHeader::decode(bytes).is_ok())
    };
    let searched = block.len().saturating_sub(PREFIX_LEN).max(1);
    let found = (1..searched).find(|at| may_begin_batch(&block[*at..]));
    let at = u32::try_from(found.unwrap_or(searched)).unwrap_or(u32::MAX);
    Scanned {
        batches: Vec::new(),
        rest: ScanRest::Damage { at },
    }
}

/// Compaction may have removed any of a stored batch's records, but its offset range must still be valid.
fn is_consistent(header: &BatchHeader) -> bool {
    header.base_offset.0 >= 0
        && header.last_offset_delta >= 0
        && header
            .base_offset
            .0
            .checked_add(i64::from(header.last_offset_delta))
            .is_some()
        && header.count >= 0
}

/// The transaction marker in a control batch; `None` for any other batch, or if it is malformed.
pub fn end_marker(header: &BatchHeader, batch: &Bytes) -> Option<EndMarker> {
    if !header.is_control() || !header.is_transactional() {
        return None;
    }
    let record = first_record(&batch.slice(HEADER_LEN.min(batch.len())..))?;
    let (key, value) = (record.key?, record.value?);
    // Key: version, type (0 abort, 1 commit). Value: version, coordinator epoch.
    let kind = i16::from_be_bytes(key.get(2..4)?.try_into().ok()?);
    let coordinator_epoch = i32::from_be_bytes(value.get(2..6)?.try_into().ok()?);
    match kind {
        0 | 1 => Some(EndMarker {
            commit: kind == 1,
            coordinator_epoch,
        }),
        _ => None,
    }
}

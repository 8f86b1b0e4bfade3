//! Consecutive batches of a source, and their conversion for an import.

use bytes::{BufMut, Bytes, BytesMut};
use trialog_core::ids::{LeaderEpoch, Offset, ProducerId};
use trialog_core::metadata::import::{BATCHES_MAX, OFFSETS_MAX, PRODUCER_ID_MIN};
use trialog_core::wire::batch::{
    self, BatchHeader, BatchOptions, BatchView, CRC_COVERS_FROM, HEADER_LEN, LOG_OVERHEAD,
    NO_SEQUENCE, NO_TIMESTAMP, RecordToWrite,
};
use trialog_core::work::ValidBatch;

use crate::Stop;

/// Everything that the source has of the offsets `from..to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// The end of the previous run, or 0.
    pub from: i64,
    /// The offset after the last batch.
    pub to: i64,
    /// Intact batches, as the source stores them. Compaction and retention leave gaps among them.
    pub batches: Bytes,
}

/// An open transaction, as the target describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Abort {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
}

impl Run {
    /// The records of the requests that append this run to a log that ends at `from`, in order.
    ///
    /// Empty batches fill the gaps. Each producer id grows by 2^48: otherwise a new producer could
    /// get a copied one's id, and its batches would be acknowledged as duplicates.
    pub fn imports(&self) -> Result<Vec<Bytes>, Stop> {
        self.imports_after(&[])
    }

    /// As [`Run::imports`], for a run whose first offsets the source has deleted. Abort markers take
    /// those offsets, as far as they fit, because the real markers may have been there.
    pub fn imports_after(&self, aborts: &[Abort]) -> Result<Vec<Bytes>, Stop> {
        let mut imports = Imports {
            complete: Vec::new(),
            block: BytesMut::with_capacity(self.batches.len()),
            batches: 0,
            block_start: self.from,
            end: self.from,
        };
        let first =
            BatchHeader::decode(&self.batches).map_or(self.to, |header| header.base_offset.0);
        for (abort, _) in aborts.iter().zip(self.from..first) {
            imports.push_marker(abort);
        }
        for batch in batch::batches(&self.batches) {
            let batch = batch.map_err(|_| Stop::Corrupt {
                offset: imports.end,
            })?;
            if is_filler(&batch) {
                continue;
            }
            let mut header = batch.header;
            let offset = header.base_offset.0;
            if header.producer_id.0 >= 0 {
                let shifted = header.producer_id.0.checked_add(PRODUCER_ID_MIN);
                header.producer_id.0 = shifted.ok_or(Stop::ProducerId { offset })?;
            }
            // An empty batch at the high watermark would reach consumers alone.
            if imports.batches == BATCHES_MAX - 1 && imports.end < offset {
                imports.complete_block();
            }
            imports.fill_to(offset);
            imports.push(&header, &batch.bytes[HEADER_LEN..]);
        }
        imports.fill_to(self.to);
        imports.complete_block();
        Ok(imports.complete)
    }
}

/// Whether a batch only takes up offsets: it has neither a record nor a transaction marker.
///
/// An import merges it with the gaps beside it, because kafka-go fails on two empty batches in a row.
/// A cleaner keeps such a batch for its producer's sequence, but an imported producer never returns.
pub(crate) fn is_filler(batch: &BatchView) -> bool {
    if batch.header.is_control() {
        ValidBatch::trusted(&batch.bytes).is_none_or(|batch| batch.marker.is_none())
    } else {
        batch.header.count == 0
    }
}

/// Splits batches into blocks within the limits of one import.
struct Imports {
    complete: Vec<Bytes>,
    block: BytesMut,
    /// The number of batches in `block`, and the offset of the first.
    batches: usize,
    block_start: i64,
    end: i64,
}

impl Imports {
    fn push(&mut self, header: &BatchHeader, records: &[u8]) {
        assert_eq!(header.base_offset.0, self.end, "an import has no gap");
        let next = header.next_offset().0;
        if self.batches == BATCHES_MAX || next.saturating_sub(self.block_start) > OFFSETS_MAX {
            self.complete_block();
        }
        let start = self.block.len();
        header.encode(&mut self.block);
        self.block.put_slice(records);
        let batch = &mut self.block[start..];
        let crc = batch::checksum(batch);
        batch[CRC_COVERS_FROM - 4..CRC_COVERS_FROM].copy_from_slice(&crc.to_be_bytes());
        self.batches += 1;
        self.end = next;
    }

    fn push_marker(&mut self, abort: &Abort) {
        let options = BatchOptions {
            attributes: batch::ATTRIBUTE_CONTROL | batch::ATTRIBUTE_TRANSACTIONAL,
            producer_id: ProducerId(abort.producer_id),
            producer_epoch: abort.producer_epoch,
            base_sequence: NO_SEQUENCE,
        };
        // The key is version 0 and the type of an abort. The value is version 0 and the epoch.
        let record = RecordToWrite {
            timestamp: NO_TIMESTAMP,
            key: Some(Bytes::from_static(&[0; 4])),
            value: Some(
                [&[0; 2][..], &abort.coordinator_epoch.to_be_bytes()]
                    .concat()
                    .into(),
            ),
            headers: Vec::new(),
        };
        let marker = batch::encode_batch(options, &[record]);
        let mut header = BatchHeader::decode(&marker).expect("it was just encoded");
        header.base_offset = Offset(self.end);
        self.push(&header, &marker[HEADER_LEN..]);
    }

    fn fill_to(&mut self, offset: i64) {
        while self.end < offset {
            let offsets = i32::try_from(offset.saturating_sub(self.end)).unwrap_or(i32::MAX);
            let header = BatchHeader {
                base_offset: Offset(self.end),
                length: (HEADER_LEN - LOG_OVERHEAD) as i32,
                leader_epoch: LeaderEpoch::NONE,
                crc: 0,
                attributes: 0,
                last_offset_delta: offsets - 1,
                base_timestamp: NO_TIMESTAMP,
                max_timestamp: NO_TIMESTAMP,
                producer_id: ProducerId::NONE,
                producer_epoch: -1,
                base_sequence: NO_SEQUENCE,
                count: 0,
            };
            self.push(&header, &[]);
        }
    }

    fn complete_block(&mut self) {
        self.complete.push(self.block.split().freeze());
        self.batches = 0;
        self.block_start = self.end;
    }
}

#[cfg(test)]
mod tests;

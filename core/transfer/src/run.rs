//! Consecutive batches of a source, and their conversion for an import.

use bytes::{BufMut, Bytes, BytesMut};
use trialog_base::work::{EndMarker, ValidBatch, decoded};
use trialog_extension::import::{BATCHES_MAX, OFFSETS_MAX, PRODUCER_ID_MIN};
use trialog_wire::batch::{
    self, BatchHeader, BatchOptions, BatchView, CRC_COVERS_FROM, HEADER_LEN, LOG_OVERHEAD,
    NO_SEQUENCE, NO_TIMESTAMP, RecordToWrite,
};
use trialog_wire::ids::{LeaderEpoch, Offset, ProducerId};

use crate::Stop;

/// An import takes no further batch beyond this size, so that a quota delays it only briefly.
const BLOCK_BYTES: usize = 1 << 20;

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

impl Abort {
    fn marker(&self, offset: i64, timestamp: i64) -> BatchView {
        let options = BatchOptions {
            attributes: batch::ATTRIBUTE_CONTROL | batch::ATTRIBUTE_TRANSACTIONAL,
            producer_id: ProducerId(self.producer_id),
            producer_epoch: self.producer_epoch,
            base_sequence: NO_SEQUENCE,
        };
        // The key is version 0 and the type of an abort. The value is version 0 and the epoch.
        let record = RecordToWrite {
            timestamp,
            key: Some(Bytes::from_static(&[0; 4])),
            value: Some(
                [&[0; 2][..], &self.coordinator_epoch.to_be_bytes()]
                    .concat()
                    .into(),
            ),
            headers: Vec::new(),
        };
        let marker = batch::encode_batch(options, &[record]);
        let mut header = BatchHeader::decode(&marker).expect("it was just encoded");
        header.base_offset = Offset(offset);
        view(header, &marker[HEADER_LEN..])
    }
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
        self.imports_with(aborts, &[])
    }

    /// Also turns the markers at the sorted offsets `revoked` into aborts.
    pub(crate) fn imports_with(
        &self,
        aborts: &[Abort],
        revoked: &[i64],
    ) -> Result<Vec<Bytes>, Stop> {
        let mut imports = Imports {
            complete: Vec::new(),
            block: BytesMut::with_capacity(self.batches.len()),
            batches: 0,
            block_start: self.from,
            end: self.from,
            last_count: 0,
        };
        let first =
            BatchHeader::decode(&self.batches).map_or(self.to, |header| header.base_offset.0);
        for (abort, _) in aborts.iter().zip(self.from..first) {
            let marker = abort.marker(imports.end, NO_TIMESTAMP);
            imports.push(&marker.header, &marker.records());
        }
        for batch in batch::batches(&self.batches) {
            let batch = batch.map_err(|_| Stop::Corrupt {
                offset: imports.end,
            })?;
            if is_filler(&batch) {
                continue;
            }
            let offset = batch.header.base_offset.0;
            let batch = if offset < self.from {
                trim(&batch, self.from).ok_or(Stop::Corrupt { offset })?
            } else if revoked.binary_search(&offset).is_ok() {
                revoke(&batch).ok_or(Stop::Corrupt { offset })?
            } else {
                batch
            };
            if is_filler(&batch) {
                continue;
            }
            let mut header = batch.header;
            let offset = header.base_offset.0;
            if offset < imports.end || header.last_offset_delta < 0 {
                return Err(Stop::Corrupt { offset });
            }
            header.producer_id.0 = imported_id(header.producer_id.0);
            if header.producer_id == ProducerId::NONE {
                header.attributes &= !batch::ATTRIBUTE_TRANSACTIONAL;
            }
            // An empty batch at the high watermark would reach consumers alone.
            let is_full = imports.batches == BATCHES_MAX - 1 || imports.block.len() >= BLOCK_BYTES;
            if is_full && imports.end < offset {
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

/// The producer id in the target. The largest ids stay, because they are far from the cluster's own.
pub(crate) fn imported_id(id: i64) -> i64 {
    if id < 0 {
        ProducerId::NONE.0
    } else {
        id.checked_add(PRODUCER_ID_MIN).unwrap_or(id)
    }
}

/// The marker in a control batch.
pub(crate) fn marker_of(batch: &BatchView) -> Option<EndMarker> {
    let is_marker = batch.header.is_control() && batch.header.producer_id.0 >= 0;
    is_marker.then(|| ValidBatch::trusted(&batch.bytes)?.marker)?
}

/// The part of a batch from offset `from` on, uncompressed. A log can end inside a batch: a replica
/// that restarts at its leader's log start is empty there, and an unclean election can elect it.
pub(crate) fn trim(batch: &BatchView, from: i64) -> Option<BatchView> {
    const COMPRESSION: i16 = 0x07;
    let mut header = batch.header;
    let removed = i32::try_from(from.checked_sub(header.base_offset.0)?).ok()?;
    if removed > header.last_offset_delta || header.is_control() {
        return None;
    }
    header.base_offset = Offset(from);
    header.last_offset_delta -= removed;
    header.attributes &= !COMPRESSION;
    header.count = 0;
    if header.base_sequence != NO_SEQUENCE {
        header.base_sequence = batch::increment_sequence(header.base_sequence, removed);
    }
    let (mut body, mut fields) = (BytesMut::new(), BytesMut::new());
    for record in decoded::Batch::open(batch).ok()?.records() {
        let record = record.ok()?;
        if record.offset < from {
            continue;
        }
        fields.clear();
        fields.put_u8(0);
        batch::put_varlong(
            &mut fields,
            record.timestamp.wrapping_sub(header.base_timestamp),
        );
        batch::put_varlong(&mut fields, record.offset - from);
        put_field(&mut fields, record.key);
        put_field(&mut fields, record.value);
        batch::put_varlong(&mut fields, record.headers.len() as i64);
        for (name, value) in record.headers {
            put_field(&mut fields, Some(name));
            put_field(&mut fields, value);
        }
        put_field(&mut body, Some(&fields));
        header.count += 1;
    }
    Some(view(header, &body))
}

fn put_field(out: &mut BytesMut, field: Option<&[u8]>) {
    batch::put_varlong(out, field.map_or(-1, |bytes| bytes.len() as i64));
    out.put_slice(field.unwrap_or_default());
}

fn view(mut header: BatchHeader, body: &[u8]) -> BatchView {
    let bytes = batch::header_and_body(&mut header, body);
    BatchView {
        header,
        bytes,
        at: 0,
    }
}

/// The abort marker that replaces a marker.
fn revoke(marker: &BatchView) -> Option<BatchView> {
    let abort = Abort {
        producer_id: marker.header.producer_id.0,
        producer_epoch: marker.header.producer_epoch,
        coordinator_epoch: marker_of(marker)?.coordinator_epoch,
    };
    Some(abort.marker(marker.header.base_offset.0, marker.header.max_timestamp))
}

/// Whether a batch only takes up offsets: it has neither a record nor a transaction marker.
///
/// An import merges it with the gaps beside it, because kafka-go fails on two empty batches in a row.
/// A cleaner keeps such a batch for its producer's sequence, but an imported producer never returns.
pub(crate) fn is_filler(batch: &BatchView) -> bool {
    if batch.header.is_control() {
        marker_of(batch).is_none()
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
    /// The number of records in the last batch.
    last_count: i32,
}

impl Imports {
    fn push(&mut self, header: &BatchHeader, records: &[u8]) {
        assert_eq!(header.base_offset.0, self.end, "an import has no gap");
        let next = header.next_offset().0;
        // An empty batch stays with the next one, so that it never reaches consumers alone.
        let is_full = self.block.len() >= BLOCK_BYTES && self.last_count > 0;
        self.last_count = header.count;
        if is_full
            || self.batches == BATCHES_MAX
            || next.saturating_sub(self.block_start) > OFFSETS_MAX
        {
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

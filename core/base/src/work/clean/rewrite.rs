//! Rewrites batches without their obsolete records. A batch keeps its offsets, leader epoch, producer and codec.

use std::ops::Range;

use bytes::{BufMut, BytesMut};
use trialog_wire::batch::{
    ATTRIBUTE_DELETE_HORIZON, BatchHeader, BatchView, Compression, HEADER_LEN, LOG_OVERHEAD,
    NO_TIMESTAMP, checksum,
};

use super::decode::{Decoded, Record, batch_at, invalid};
use super::key_map::Hash;
use super::{BatchRule, Clean, Cleaned, InvalidBatch, Retain};
use crate::work::codec::compress;
use crate::work::decoders::Decoders;

const CODEC_BITS: i16 = 0x07;

enum Outcome {
    Unchanged,
    Removed,
    /// The new batch is in the output.
    Rewritten(BatchHeader),
}

/// Runs the job. A block that does not change is not copied.
pub fn clean(job: &Clean) -> Result<Cleaned, InvalidBatch> {
    let mut out = Output {
        block: &job.block,
        unchanged: 0..0,
        data: BytesMut::new(),
    };
    let (mut headers, mut stays) = (Vec::new(), Vec::new());
    let mut decoders = Decoders::default();
    for rule in &job.rules {
        let batch = batch_at(&job.block, out.unchanged.end)?;
        let end = out.unchanged.end + batch.bytes.len();
        match clean_batch(job, &batch, rule, &mut decoders, &mut stays, &mut out)? {
            Outcome::Unchanged => {
                headers.push(batch.header);
                out.unchanged.end = end;
                continue;
            }
            Outcome::Removed => out.copy_unchanged(),
            Outcome::Rewritten(header) => headers.push(header),
        }
        out.unchanged = end..end;
    }
    let is_changed = out.unchanged.start > 0;
    let data = if is_changed {
        out.copy_unchanged();
        out.data.freeze()
    } else {
        job.block.slice(out.unchanged)
    };
    Ok(Cleaned {
        data,
        headers,
        is_changed,
    })
}

/// The batches that stay: `data`, followed by `block[unchanged]`.
struct Output<'a> {
    block: &'a [u8],
    unchanged: Range<usize>,
    data: BytesMut,
}

impl Output<'_> {
    fn copy_unchanged(&mut self) {
        if self.data.capacity() == 0 {
            self.data.reserve(self.block.len());
        }
        self.data.put_slice(&self.block[self.unchanged.clone()]);
        self.unchanged.start = self.unchanged.end;
    }

    /// Leaves space for the header of a new batch, and returns its position. The caller then appends the records to `data`.
    fn begin_batch(&mut self) -> usize {
        self.copy_unchanged();
        self.data.put_bytes(0, HEADER_LEN);
        self.data.len() - HEADER_LEN
    }

    /// Writes the header, with the batch's length and CRC.
    fn end_batch(&mut self, position: usize, mut header: BatchHeader) -> Outcome {
        let batch = &mut self.data[position..];
        header.length = i32::try_from(batch.len() - LOG_OVERHEAD).unwrap_or(i32::MAX);
        header.encode(&mut &mut *batch);
        header.crc = checksum(batch);
        header.encode(&mut &mut *batch);
        Outcome::Rewritten(header)
    }
}

/// `stays` is a buffer that the batches of a job share.
fn clean_batch(
    job: &Clean,
    batch: &BatchView,
    rule: &BatchRule,
    decoders: &mut Decoders,
    stays: &mut Vec<bool>,
    out: &mut Output<'_>,
) -> Result<Outcome, InvalidBatch> {
    match (rule.retain, rule.delete_horizon) {
        (Retain::All, None) => return Ok(Outcome::Unchanged),
        (Retain::Nothing, _) => return Ok(without_records(batch.header, rule, out)),
        (Retain::All | Retain::Latest | Retain::LatestValues, _) => {}
    }
    let decoded = Decoded::new(batch, decoders)?;
    let mut header = decoded.header;
    let (mut count, mut max_timestamp, mut expires) = (0, NO_TIMESTAMP, header.is_control());
    stays.clear();
    for chunk in decoded.chunks() {
        let chunk = chunk?;
        for (record, hash) in chunk.iter().zip(&job.keys.prepare(&chunk)) {
            let is_retained = is_retained(job, rule.retain, record, hash);
            stays.push(is_retained);
            if is_retained {
                count += 1;
                max_timestamp = max_timestamp.max(record.timestamp);
                expires |= record.is_tombstone;
            }
        }
    }
    let horizon = rule.delete_horizon.filter(|_| expires);
    if count == 0 {
        return Ok(without_records(header, rule, out));
    }
    if count == header.count && horizon.is_none() && !batch.is_message() {
        return Ok(Outcome::Unchanged);
    }
    header.count = count;
    if !header.is_log_append_time() {
        header.max_timestamp = max_timestamp;
    }
    // The horizon takes the place of the base timestamp, so every timestamp delta changes.
    if let Some(horizon) = horizon {
        header.attributes |= ATTRIBUTE_DELETE_HORIZON;
        header.base_timestamp = horizon;
    }
    let put_records = |to: &mut BytesMut| {
        for (record, _) in (decoded.records().zip(&*stays)).filter(|(_, stays)| **stays) {
            match horizon {
                Some(_) => record?.encode(&header, to),
                None => to.extend_from_slice(record?.encoded),
            }
        }
        Ok(())
    };
    let position = out.begin_batch();
    match decoded.codec {
        Compression::None => put_records(&mut out.data)?,
        codec => {
            let mut plain = BytesMut::new();
            put_records(&mut plain)?;
            // Each codec's default level, as in Kafka.
            let level = if codec == Compression::Gzip { -1 } else { 0 };
            let compressed = compress(codec, level, &mut &plain[..], usize::MAX)
                .map_err(|error| invalid(&header, format!("it cannot be compressed: {error}")))?;
            out.data.put_slice(&compressed);
        }
    }
    Ok(out.end_batch(position, header))
}

fn is_retained(job: &Clean, retain: Retain, record: &Record<'_>, hash: &Hash) -> bool {
    match (retain, record.key) {
        (Retain::Nothing, _) => false,
        (Retain::All, _) => true,
        _ if record.offset >= job.end => true,
        (_, None) => false,
        (Retain::LatestValues, _) if record.is_tombstone => false,
        (Retain::Latest | Retain::LatestValues, Some(_)) => {
            !job.keys.is_obsolete(hash, record.offset)
        }
    }
}

fn without_records(mut header: BatchHeader, rule: &BatchRule, out: &mut Output<'_>) -> Outcome {
    if !rule.keep_header {
        return Outcome::Removed;
    }
    if header.count == 0 {
        return Outcome::Unchanged;
    }
    header.attributes &= !(CODEC_BITS | ATTRIBUTE_DELETE_HORIZON);
    (header.count, header.base_timestamp) = (0, NO_TIMESTAMP);
    let position = out.begin_batch();
    out.end_batch(position, header)
}

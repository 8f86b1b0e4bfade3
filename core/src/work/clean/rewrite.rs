//! Rewrites batches without their obsolete records. A batch keeps its offsets, leader epoch, producer and codec.

use bytes::{BufMut, Bytes, BytesMut};

use super::decode::{Decoded, Record, batch_at, invalid};
use super::{BatchRule, Clean, Cleaned, InvalidBatch, Retain};
use crate::wire::batch::{
    ATTRIBUTE_DELETE_HORIZON, BatchHeader, BatchView, Compression, NO_TIMESTAMP, header_and_body,
};
use crate::work::codec::compress;

const CODEC_BITS: i16 = 0x07;

enum Outcome {
    Unchanged,
    Removed,
    Rewritten(BatchHeader, Bytes),
}

/// Runs the job. A block that does not change is not copied.
pub fn clean(job: &Clean) -> Result<Cleaned, InvalidBatch> {
    let (mut out, mut headers) = (BytesMut::new(), Vec::new());
    let mut scratch = Scratch::default();
    // The bytes of the block between `copied` and `position` are unchanged.
    let (mut copied, mut position) = (0, 0);
    for rule in &job.rules {
        let batch = batch_at(&job.block, position)?;
        let unchanged = copied..position;
        position += batch.bytes.len();
        let replacement = match clean_batch(job, &batch, rule, &mut scratch)? {
            Outcome::Unchanged => {
                headers.push(batch.header);
                continue;
            }
            Outcome::Removed => Bytes::new(),
            Outcome::Rewritten(header, bytes) => {
                headers.push(header);
                bytes
            }
        };
        out.put_slice(&job.block[unchanged]);
        out.put_slice(&replacement);
        copied = position;
    }
    let is_changed = copied > 0;
    let data = if is_changed {
        out.put_slice(&job.block[copied..position]);
        out.freeze()
    } else {
        job.block.slice(..position)
    };
    Ok(Cleaned {
        data,
        headers,
        is_changed,
    })
}

/// Buffers that the batches of a job share.
#[derive(Default)]
struct Scratch {
    /// For each record of the batch, whether it stays.
    stays: Vec<bool>,
    records: BytesMut,
}

fn clean_batch(
    job: &Clean,
    batch: &BatchView,
    rule: &BatchRule,
    scratch: &mut Scratch,
) -> Result<Outcome, InvalidBatch> {
    match (rule.retain, rule.delete_horizon) {
        (Retain::All, None) => return Ok(Outcome::Unchanged),
        (Retain::Nothing, _) => return Ok(without_records(batch.header, rule)),
        (Retain::All | Retain::Latest | Retain::LatestValues, _) => {}
    }
    let decoded = Decoded::new(batch)?;
    let mut header = decoded.header;
    let (mut count, mut max_timestamp, mut expires) = (0, NO_TIMESTAMP, header.is_control());
    scratch.stays.clear();
    for record in decoded.records() {
        let record = record?;
        let stays = stays(job, rule.retain, &record);
        scratch.stays.push(stays);
        if stays {
            count += 1;
            max_timestamp = max_timestamp.max(record.timestamp);
            expires |= record.is_tombstone;
        }
    }
    let horizon = rule.delete_horizon.filter(|_| expires);
    if count == 0 {
        return Ok(without_records(header, rule));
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
    scratch.records.clear();
    for (record, _) in (decoded.records().zip(&scratch.stays)).filter(|(_, stays)| **stays) {
        match horizon {
            Some(_) => record?.encode(&header, &mut scratch.records),
            None => scratch.records.put_slice(record?.encoded),
        }
    }
    let bytes = match decoded.codec {
        Compression::None => header_and_body(&mut header, &scratch.records),
        codec => {
            // Each codec's default level, as in Kafka.
            let level = if codec == Compression::Gzip { -1 } else { 0 };
            let compressed = compress(codec, level, &mut &scratch.records[..], usize::MAX)
                .map_err(|error| invalid(&header, format!("it cannot be compressed: {error}")))?;
            header_and_body(&mut header, &compressed)
        }
    };
    Ok(Outcome::Rewritten(header, bytes))
}

fn stays(job: &Clean, retain: Retain, record: &Record<'_>) -> bool {
    match (retain, record.key) {
        (Retain::Nothing, _) => false,
        (Retain::All, _) => true,
        _ if record.offset >= job.end => true,
        (_, None) => false,
        (Retain::LatestValues, _) if record.is_tombstone => false,
        (Retain::Latest | Retain::LatestValues, Some(key)) => {
            !job.keys.is_obsolete(key, record.offset)
        }
    }
}

fn without_records(mut header: BatchHeader, rule: &BatchRule) -> Outcome {
    if !rule.keep_header {
        return Outcome::Removed;
    }
    if header.count == 0 {
        return Outcome::Unchanged;
    }
    header.attributes &= !(CODEC_BITS | ATTRIBUTE_DELETE_HORIZON);
    (header.count, header.base_timestamp) = (0, NO_TIMESTAMP);
    let bytes = header_and_body(&mut header, &[]);
    Outcome::Rewritten(header, bytes)
}

//! Finds a record by its timestamp in a block of complete batches. KIP-33, KIP-734.

use bytes::Bytes;
use trialog_wire::batch::{BatchView, Compression, stored_batches};
use trialog_wire::ids::Offset;

use super::codec::decoder_within;
use super::messages;
use super::records::{RecordError, Records, Source, Window};
use super::{RecordsFault, RecordsFaultKind, TimestampTarget};

/// The timestamp and offset of the record that matches `target`, at or after `from`. Decompressed bytes are subtracted from `budget`.
pub fn find(
    block: &Bytes,
    target: TimestampTarget,
    from: Offset,
    budget: &mut u64,
) -> Result<Option<(i64, Offset)>, RecordsFault> {
    let mut best: Option<(i64, Offset)> = None;
    for batch in stored_batches(block) {
        let batch = batch.map_err(|_| fault("the block contains an invalid batch"))?;
        if batch.header.last_offset() < from {
            continue;
        }
        match target {
            TimestampTarget::AtLeast(min) => {
                if batch.header.max_timestamp >= min {
                    let found = in_batch(&batch, budget, |t, o| t >= min && o >= from)?;
                    if found.is_some() {
                        return Ok(found);
                    }
                }
            }
            TimestampTarget::Max => {
                let max = batch.header.max_timestamp;
                if best.is_none_or(|(known, _)| max > known) {
                    best = in_batch(&batch, budget, |t, o| t == max && o >= from)?.or(best);
                }
            }
        }
    }
    Ok(best)
}

fn fault(message: impl Into<String>) -> RecordsFault {
    RecordsFault {
        kind: RecordsFaultKind::Corrupt,
        message: message.into(),
        records: Vec::new(),
    }
}

pub(super) fn bad_records(error: RecordError) -> RecordsFault {
    fault(match error {
        RecordError::Malformed(what) => format!("the records are malformed: {what}"),
        RecordError::Codec(error) => format!("the records cannot be decompressed: {error}"),
    })
}

fn in_batch(
    batch: &BatchView,
    budget: &mut u64,
    is_match: impl Fn(i64, Offset) -> bool,
) -> Result<Option<(i64, Offset)>, RecordsFault> {
    if batch.is_message() {
        return messages::find(batch, budget, is_match).map_err(bad_records);
    }
    let codec = batch
        .header
        .compression()
        .ok_or_else(|| fault("the compression type is unknown"))?;
    let payload = batch.records();
    match codec {
        Compression::None => walk(batch, payload.as_ref(), is_match),
        codec => {
            let decoder = decoder_within(codec, &payload, budget)
                .map_err(|e| bad_records(RecordError::Codec(e)))?;
            walk(batch, Window::new(decoder), is_match)
        }
    }
}

fn walk(
    batch: &BatchView,
    source: impl Source,
    is_match: impl Fn(i64, Offset) -> bool,
) -> Result<Option<(i64, Offset)>, RecordsFault> {
    let header = &batch.header;
    let mut records = Records::new(source);
    for _ in 0..header.count {
        let record = records.next_record().map_err(bad_records)?;
        let timestamp = if header.is_log_append_time() {
            header.max_timestamp
        } else {
            header.base_timestamp.wrapping_add(record.timestamp_delta)
        };
        let offset = Offset(header.base_offset.0.saturating_add(record.offset_delta));
        if is_match(timestamp, offset) {
            return Ok(Some((timestamp, offset)));
        }
    }
    Ok(None)
}

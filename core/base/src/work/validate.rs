//! Validates a client's batch before the leader appends it: the checks of Kafka's Produce handler and `LogValidator`.
//!
//! Stricter than Kafka in one place: offset deltas must count from 0 without gaps whether compressed or not, where Kafka
//! rewrites a compressed batch of an ancient client and lets an uncompressed one through.

use std::io::{self, Read};

use bytes::{BufMut, Bytes, BytesMut};
use trialog_wire::batch::{
    BatchError, BatchHeader, CRC_COVERS_FROM, Compression, HEADER_LEN, LOG_OVERHEAD, NO_TIMESTAMP,
    PREFIX_LEN, checksum,
};
use trialog_wire::ids::Offset;

use super::codec::compress;
use super::decoders::{Decoders, Plain};
use super::records::{RecordError, Records, Source, Window};
use super::{RecordsFault, RecordsFaultKind, TimestampType, ValidBatch, ValidateRules};

/// The bit of a batch's attributes for its timestamp type.
const LOG_APPEND_TIME: i16 = 0x08;

fn fault(kind: RecordsFaultKind, message: impl Into<String>) -> RecordsFault {
    RecordsFault {
        kind,
        message: message.into(),
        records: Vec::new(),
    }
}

/// Checks `records` against `rules`, and rewrites the header or recompresses if the topic requires it. Decompressed bytes are subtracted from
/// `budget`.
pub fn validate(
    records: &Bytes,
    rules: &ValidateRules,
    decoders: &mut Decoders,
    budget: &mut u64,
) -> Result<ValidBatch, RecordsFault> {
    let mut header = only_batch(records)?;
    if header.size() > usize::try_from(rules.max_message_bytes).unwrap_or(0) {
        return Err(too_large(header.size(), rules));
    }
    if checksum(records) != header.crc {
        return Err(fault(
            RecordsFaultKind::Corrupt,
            // Recordings keep this message, and the CRC of a short batch reveals its content.
            "the batch is corrupt: its stored CRC does not match".to_owned(),
        ));
    }
    let source_codec = header.compression().ok_or_else(|| {
        fault(
            RecordsFaultKind::UnsupportedCompression,
            format!("compression type {} is unknown", header.attributes & 0x07),
        )
    })?;
    check_header(&header)?;
    if header.is_log_append_time() && rules.timestamp_type == TimestampType::LogAppendTime {
        return Err(fault(
            RecordsFaultKind::InvalidTimestamp,
            "producers may not set the timestamp type LogAppendTime",
        ));
    }
    let (payload, budget_before) = (records.slice(HEADER_LEN..), *budget);
    let max_timestamp = match source_codec {
        Compression::None => check_records(&header, payload.as_ref(), rules)?,
        codec => match decoders.open(codec, &payload, budget) {
            Ok(Plain::Complete(plain)) => check_records(&header, plain, rules)?,
            Ok(Plain::Stream(decoder)) => check_records(&header, Window::new(decoder), rules)?,
            Err(error) => return Err(bad_records(RecordError::Codec(error))),
        },
    };
    if rules.compacted && budget_before - *budget > super::clean::DECOMPRESSED_BYTES_MAX {
        return Err(fault(
            RecordsFaultKind::TooLarge,
            "a compacted topic rejects a batch that decompresses to more than 128 MiB",
        ));
    }

    let original = header;
    let log_append_time = match rules.timestamp_type {
        TimestampType::CreateTime => {
            header.attributes &= !LOG_APPEND_TIME;
            header.max_timestamp = max_timestamp;
            NO_TIMESTAMP
        }
        TimestampType::LogAppendTime => {
            header.attributes |= LOG_APPEND_TIME;
            header.max_timestamp = rules.now.0;
            rules.now.0
        }
    };
    let target = rules.compression.unwrap_or(source_codec);
    let body = if target != source_codec {
        recompress(
            &mut header,
            target,
            decoders.open(source_codec, &payload, budget),
            rules,
        )?
    } else if header == original && rules.detach {
        Bytes::copy_from_slice(&records[PREFIX_LEN..])
    } else if header == original {
        records.slice(PREFIX_LEN..)
    } else {
        stamp(&mut header, &payload)
    };
    Ok(ValidBatch {
        header,
        body,
        log_append_time,
        marker: None,
    })
}

fn too_large(size: usize, rules: &ValidateRules) -> RecordsFault {
    fault(
        RecordsFaultKind::TooLarge,
        format!(
            "the batch has {size} bytes; max.message.bytes allows {}",
            rules.max_message_bytes
        ),
    )
}

/// Requires exactly one complete batch of version 2.
fn only_batch(records: &Bytes) -> Result<BatchHeader, RecordsFault> {
    let header = BatchHeader::decode(records).map_err(|error| match error {
        BatchError::Short { .. } => fault(
            RecordsFaultKind::NotOneBatch,
            "the records contain no complete batch",
        ),
        BatchError::Length(length) => fault(
            RecordsFaultKind::Corrupt,
            format!("the batch length {length} is below the minimum"),
        ),
        BatchError::Magic(magic @ (0 | 1)) => fault(
            RecordsFaultKind::NotOneBatch,
            format!("only batches of magic 2 are accepted, this one has {magic}"),
        ),
        BatchError::Magic(magic) => {
            fault(RecordsFaultKind::Corrupt, format!("unknown magic {magic}"))
        }
    })?;
    if header.size() > records.len() {
        return Err(fault(
            RecordsFaultKind::NotOneBatch,
            "the records contain no complete batch",
        ));
    }
    if header.size() < records.len() {
        return Err(fault(
            RecordsFaultKind::NotOneBatch,
            "the records must hold exactly one batch",
        ));
    }
    Ok(header)
}

pub(super) fn check_header(header: &BatchHeader) -> Result<(), RecordsFault> {
    let invalid = |message: String| Err(fault(RecordsFaultKind::InvalidRecord, message));
    if header.base_offset != Offset(0) {
        return invalid(format!(
            "the base offset of the batch must be 0, but it is {}",
            header.base_offset
        ));
    }
    if header.last_offset_delta < 0 {
        return invalid(format!(
            "the batch has an invalid last offset delta: {}",
            header.last_offset_delta
        ));
    }
    if header.count <= 0 {
        return invalid(format!("the batch has an invalid count: {}", header.count));
    }
    if i64::from(header.last_offset_delta) + 1 != i64::from(header.count) {
        return invalid(format!(
            "the last offset delta {} and the count {} of the batch contradict each other",
            header.last_offset_delta, header.count
        ));
    }
    if header.is_control() {
        return invalid("clients may not write control records".to_owned());
    }
    if header.producer_id.0 >= 0 && header.base_sequence < 0 {
        return invalid(format!(
            "invalid sequence number {} in a batch with producer id {}",
            header.base_sequence, header.producer_id
        ));
    }
    Ok(())
}

fn bad_records(error: RecordError) -> RecordsFault {
    let message = match error {
        RecordError::Malformed(what) => format!("the records are malformed: {what}"),
        RecordError::Codec(error) => format!("the records cannot be decompressed: {error}"),
    };
    fault(RecordsFaultKind::InvalidRecord, message)
}

/// Walks all records; returns the greatest timestamp.
fn check_records(
    header: &BatchHeader,
    source: impl Source,
    rules: &ValidateRules,
) -> Result<i64, RecordsFault> {
    let mut records = Records::new(source);
    let mut max_timestamp = NO_TIMESTAMP;
    let mut faults: Vec<(i32, String)> = Vec::new();
    let mut fault_count: u32 = 0;
    let mut bad_timestamp = false;
    let is_compressed = header.compression() != Some(Compression::None);
    for index in 0..header.count {
        if is_compressed {
            check_len(index, records.next_len().map_err(bad_records)?, rules)?;
        }
        let record = records.next_record().map_err(bad_records)?;
        if record.offset_delta != i64::from(index) {
            return Err(fault(
                RecordsFaultKind::InvalidRecord,
                format!(
                    "record {index} of the batch has offset delta {}",
                    record.offset_delta
                ),
            ));
        }
        let timestamp = header.base_timestamp.wrapping_add(record.timestamp_delta);
        max_timestamp = max_timestamp.max(timestamp);
        let what = if rules.compacted && !record.has_key {
            Some("a compacted topic rejects records without a key".to_owned())
        } else if is_out_of_range(timestamp, rules) {
            bad_timestamp = true;
            Some(format!(
                "timestamp {timestamp} is out of range: it should be within [{}, {}]",
                rules.now.0.saturating_sub(rules.timestamp_before_max_ms),
                rules.now.0.saturating_add(rules.timestamp_after_max_ms)
            ))
        } else {
            None
        };
        if let Some(what) = what {
            fault_count += 1;
            if faults.len() < rules.record_errors_max {
                faults.push((index, what));
            }
        }
    }
    if !records.at_end().map_err(bad_records)? {
        return Err(fault(
            RecordsFaultKind::InvalidRecord,
            "the batch holds more records than its count says",
        ));
    }
    if fault_count == 0 {
        return Ok(max_timestamp);
    }
    Err(if bad_timestamp {
        RecordsFault {
            kind: RecordsFaultKind::InvalidTimestamp,
            message: "One or more records have been rejected due to invalid timestamp".to_owned(),
            records: faults,
        }
    } else {
        RecordsFault {
            kind: RecordsFaultKind::InvalidRecord,
            message: format!("{fault_count} records of the batch were rejected"),
            records: faults,
        }
    })
}

/// Rejects a record by its length field, before the rest of it is decompressed.
fn check_len(index: i32, len: Option<i64>, rules: &ValidateRules) -> Result<(), RecordsFault> {
    let limit = rules.max_decompressed_message_bytes;
    match len.filter(|len| *len > i64::from(limit)) {
        Some(len) => Err(fault(
            RecordsFaultKind::InvalidRecord,
            format!(
                "record {index} of the batch has {len} bytes, which exceeds the configured maximum record size: max.decompressed.message.bytes allows {limit}"
            ),
        )),
        None => Ok(()),
    }
}

pub(super) fn is_out_of_range(timestamp: i64, rules: &ValidateRules) -> bool {
    if rules.timestamp_type != TimestampType::CreateTime || timestamp == NO_TIMESTAMP {
        return false;
    }
    // The subtraction wraps, as in Java, so a timestamp 292 million years away may pass or fail.
    let age = rules.now.0.wrapping_sub(timestamp);
    age > rules.timestamp_before_max_ms || age.wrapping_neg() > rules.timestamp_after_max_ms
}

/// Encodes `header` before `payload` with a new CRC; returns the batch from its magic on.
fn stamp(header: &mut BatchHeader, payload: &[u8]) -> Bytes {
    header.length = i32::try_from(HEADER_LEN - LOG_OVERHEAD + payload.len()).unwrap_or(i32::MAX);
    let mut batch = BytesMut::with_capacity(HEADER_LEN + payload.len());
    header.encode(&mut batch);
    batch.put_slice(payload);
    header.crc = checksum(&batch);
    batch[CRC_COVERS_FROM - 4..CRC_COVERS_FROM].copy_from_slice(&header.crc.to_be_bytes());
    batch.freeze().slice(PREFIX_LEN..)
}

fn recompress(
    header: &mut BatchHeader,
    to: Compression,
    plain: io::Result<Plain<'_>>,
    rules: &ValidateRules,
) -> Result<Bytes, RecordsFault> {
    let limit = usize::try_from(rules.max_message_bytes)
        .unwrap_or(0)
        .saturating_sub(HEADER_LEN);
    let repacked = plain
        .and_then(|mut plain| compress(to, rules.compression_level, plain.by_ref(), limit))
        .map_err(|error| {
            if error.kind() == io::ErrorKind::FileTooLarge {
                too_large(limit + HEADER_LEN + 1, rules)
            } else {
                bad_records(RecordError::Codec(error))
            }
        })?;
    header.attributes = (header.attributes & !0x07) | to.id();
    Ok(stamp(header, &repacked))
}

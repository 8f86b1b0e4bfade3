//! Decodes the records of one stored batch. Messages of versions 0 and 1 are converted to version 2, as Kafka's cleaner does (KIP-724).

use std::io::Read;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_wire::batch::{BatchHeader, BatchView, Compression, put_varlong, stored_batches};
use trialog_wire::ids::Offset;

use super::InvalidBatch;
use crate::work::decoders::Decoders;
use crate::work::messages;
use crate::work::records::take_varint;

/// A batch is decompressed all at once, so this bounds the memory of a job.
pub const DECOMPRESSED_BYTES_MAX: u64 = 128 << 20;

/// The number of records whose keys are looked up together.
pub(super) const CHUNK_RECORDS: usize = 64;

/// A version 2 header and its uncompressed records.
pub(super) struct Decoded {
    pub(super) header: BatchHeader,
    pub(super) codec: Compression,
    records: Bytes,
}

pub(super) struct Record<'a> {
    pub(super) offset: Offset,
    /// The producer's timestamp, whatever the timestamp type of the batch.
    pub(super) timestamp: i64,
    pub(super) key: Option<&'a [u8]>,
    pub(super) is_tombstone: bool,
    /// The encoded key, value and headers.
    fields: &'a [u8],
    /// The encoded record, with its length.
    pub(super) encoded: &'a [u8],
}

pub(super) fn invalid(header: &BatchHeader, reason: impl Into<String>) -> InvalidBatch {
    InvalidBatch {
        offset: header.base_offset,
        reason: reason.into(),
    }
}

pub(super) fn batch_at(block: &Bytes, position: usize) -> Result<BatchView, InvalidBatch> {
    let batch = stored_batches(&block.slice(position.min(block.len())..)).next();
    batch.and_then(Result::ok).ok_or_else(|| InvalidBatch {
        offset: Offset(-1),
        reason: "expected the start of a batch".to_owned(),
    })
}

impl Decoded {
    pub(super) fn new(batch: &BatchView, decoders: &mut Decoders) -> Result<Decoded, InvalidBatch> {
        let header = batch.header;
        let codec = header
            .compression()
            .ok_or_else(|| invalid(&header, "its compression type is unknown"))?;
        if batch.is_message() {
            return convert(batch, codec);
        }
        let mut records = batch.records();
        if codec != Compression::None && header.count > 0 {
            let (mut plain, mut unlimited) = (Vec::new(), u64::MAX);
            (decoders.open(codec, &records, &mut unlimited))
                .and_then(|decoder| {
                    decoder
                        .take(DECOMPRESSED_BYTES_MAX + 1)
                        .read_to_end(&mut plain)
                })
                .map_err(|error| invalid(&header, format!("it cannot be decompressed: {error}")))?;
            if plain.len() as u64 > DECOMPRESSED_BYTES_MAX {
                return Err(invalid(&header, "it decompresses to more than 128 MiB"));
            }
            records = plain.into();
        }
        Ok(Decoded {
            header,
            codec,
            records,
        })
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Result<Record<'_>, InvalidBatch>> {
        let mut rest = &self.records[..];
        (0..self.header.count).map(move |_| {
            parse(&self.header, &mut rest)
                .ok_or_else(|| invalid(&self.header, "one of its records is malformed"))
        })
    }

    /// The records, up to [`CHUNK_RECORDS`] at a time.
    pub(super) fn chunks(&self) -> impl Iterator<Item = Result<Vec<Record<'_>>, InvalidBatch>> {
        let mut records = self.records();
        (0..self.header.count).step_by(CHUNK_RECORDS).map(move |_| {
            let mut chunk = Vec::with_capacity(CHUNK_RECORDS);
            for record in records.by_ref().take(CHUNK_RECORDS) {
                chunk.push(record?);
            }
            Ok(chunk)
        })
    }
}

#[inline]
fn parse<'a>(header: &BatchHeader, rest: &mut &'a [u8]) -> Option<Record<'a>> {
    let start = *rest;
    let len = usize::try_from(take_varint(rest)?).ok()?;
    let (body, after) = rest.split_at_checked(len)?;
    *rest = after;
    let (_attributes, mut body) = body.split_first()?;
    let timestamp = header.base_timestamp.wrapping_add(take_varint(&mut body)?);
    let offset_delta = take_varint(&mut body)?;
    let fields = body;
    let key = match take_varint(&mut body)? {
        -1 => None,
        len => Some(body.split_off(..usize::try_from(len).ok()?)?),
    };
    (0..=i64::from(header.last_offset_delta))
        .contains(&offset_delta)
        .then_some(())?;
    Some(Record {
        offset: header.base_offset.plus(offset_delta),
        timestamp,
        key,
        is_tombstone: take_varint(&mut body)? == -1,
        fields,
        encoded: &start[..start.len() - after.len()],
    })
}

impl Record<'_> {
    /// Encodes the record for a batch with another base timestamp.
    pub(super) fn encode(&self, header: &BatchHeader, out: &mut BytesMut) {
        let deltas = [
            self.timestamp.wrapping_sub(header.base_timestamp),
            self.offset.0 - header.base_offset.0,
        ];
        put_record(out, deltas, self.fields);
    }
}

/// `deltas` has the timestamp delta and the offset delta.
fn put_record(out: &mut BytesMut, deltas: [i64; 2], fields: &[u8]) {
    let varint_len = |value: i64| {
        let zigzag = ((value << 1) ^ (value >> 63)).cast_unsigned();
        (zigzag | 1).ilog2() as usize / 7 + 1
    };
    let len = 1 + varint_len(deltas[0]) + varint_len(deltas[1]) + fields.len();
    put_varlong(out, len as i64);
    out.put_u8(0);
    for delta in deltas {
        put_varlong(out, delta);
    }
    out.put_slice(fields);
}

/// The header of a message set has the offset of its last message. Inner offsets may be absolute or relative, so only their differences count.
fn convert(set: &BatchView, codec: Compression) -> Result<Decoded, InvalidBatch> {
    let (mut header, mut records, mut fields) = (set.header, BytesMut::new(), BytesMut::new());
    let (mut first, mut last_delta, mut budget) = (None, 0, DECOMPRESSED_BYTES_MAX);
    header.count = 0;
    messages::each(set, &mut budget, |message| {
        let (offset, timestamp) = *first.get_or_insert((message.offset, message.timestamp));
        header.base_timestamp = timestamp;
        header.count += 1;
        last_delta = message.offset.wrapping_sub(offset);
        fields.clear();
        for field in [message.key, message.value] {
            put_varlong(&mut fields, field.map_or(-1, |bytes| bytes.len() as i64));
            fields.put_slice(field.unwrap_or_default());
        }
        put_varlong(&mut fields, 0);
        let deltas = [message.timestamp.wrapping_sub(timestamp), last_delta];
        put_record(&mut records, deltas, &fields);
    })
    .map_err(|error| invalid(&set.header, format!("its messages are invalid: {error:?}")))?;
    header.last_offset_delta = i32::try_from(last_delta)
        .ok()
        .filter(|delta| (0..=header.base_offset.0).contains(&i64::from(*delta)))
        .ok_or_else(|| invalid(&set.header, "its messages have invalid offsets"))?;
    header.base_offset.0 -= last_delta;
    Ok(Decoded {
        header,
        codec,
        records: records.freeze(),
    })
}

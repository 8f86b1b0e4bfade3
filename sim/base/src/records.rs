//! The record values of a run, and the batches that carry them.
//!
//! A value starts with its record id, and is padded with bytes derived from that id. So a reader can detect a changed byte, a lost record and a
//! duplicate. A record whose value is null or empty has those bytes in its first header instead. Owns no state.

use std::io::Read;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_base::work::codec;
use trialog_wire::ids::ProducerId;
use trialog_wire::wire::batch::{
    self, BatchHeader, BatchOptions, Compression, HEADER_LEN, RecordToWrite, encode_batch,
    header_and_body, varlong,
};

/// Identifies one record of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordId {
    /// The producer's number.
    pub producer: u32,
    /// The record's index among that producer's records, from 0.
    pub nth: u32,
}

impl std::fmt::Display for RecordId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "p{}#{}", self.producer, self.nth)
    }
}

/// A record as a consumer received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Polled {
    /// Its offset.
    pub offset: i64,
    /// Its id; `None` if no simulated producer could have written its value.
    pub id: Option<RecordId>,
    /// Its timestamp in milliseconds.
    pub timestamp: i64,
    /// How its batch is compressed.
    pub codec: Compression,
    /// Its batch has the timestamp type LogAppendTime.
    pub log_append_time: bool,
    /// The leader epoch that its batch was appended in.
    pub leader_epoch: i32,
}

/// Begins every value of a run.
const MARK: u32 = 0x7472_6c67;
/// Bytes before the padding: mark, producer, number.
const VALUE_HEAD: usize = 12;

/// The value of a record, `len` bytes long (at least the 12 that identify it).
#[must_use]
pub fn value(id: RecordId, len: usize) -> Bytes {
    let mut out = BytesMut::with_capacity(len.max(VALUE_HEAD));
    out.put_u32(MARK);
    out.put_u32(id.producer);
    out.put_u32(id.nth);
    while out.len() < len {
        let filling = filling(id, out.len());
        out.put_slice(&filling[..filling.len().min(len - out.len())]);
    }
    out.freeze()
}

/// The padding repeats after this many bytes.
const PERIOD: usize = 251;

/// One period of a value's padding, from byte `at` on.
fn filling(id: RecordId, at: usize) -> &'static [u8] {
    static TWICE: [u8; 2 * PERIOD] = {
        let (mut bytes, mut at) = ([0; 2 * PERIOD], 0);
        while at < bytes.len() {
            bytes[at] = (at % PERIOD) as u8;
            at += 1;
        }
        bytes
    };
    let first = (id.nth as usize * 31 + id.producer as usize * 17 + at) % PERIOD;
    &TWICE[first..first + PERIOD]
}

/// The record id in a value; `None` if the value is foreign or corrupt.
#[must_use]
pub fn identify(value: &[u8]) -> Option<RecordId> {
    let word = |at: usize| Some(u32::from_be_bytes(*value.get(at..at + 4)?.first_chunk()?));
    if word(0)? != MARK {
        return None;
    }
    let id = RecordId {
        producer: word(4)?,
        nth: word(8)?,
    };
    value[VALUE_HEAD..]
        .chunks(PERIOD)
        .all(|chunk| filling(id, VALUE_HEAD).starts_with(chunk))
        .then_some(id)
}

/// The key of a record in a compacted topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(u32);

impl Key {
    /// A few keys are written throughout a run. The others are used for a while, and then keep their last value or tombstone.
    #[must_use]
    pub fn of(id: RecordId) -> Key {
        let bits = bits_of(id);
        match bits % 4 {
            0 => Key(bits / 4 % 3),
            _ => Key(3 + id.nth / 48 * 3 + bits / 4 % 3),
        }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "key-{}", self.0)
    }
}

/// Whether the record has no value in a compacted topic. A header then identifies it.
#[must_use]
pub fn is_tombstone(id: RecordId) -> bool {
    bits_of(id) >> 16 & 3 == 0
}

/// The value field of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    Null,
    Empty,
    Id,
}

impl Content {
    fn of(id: RecordId, is_compacted: bool) -> Content {
        match bits_of(id) >> 20 & 15 {
            _ if is_compacted && is_tombstone(id) => Content::Null,
            0 if !is_compacted => Content::Null,
            1 => Content::Empty,
            _ => Content::Id,
        }
    }
}

/// Whether the record has an empty key in a topic that is not compacted.
fn has_empty_key(id: RecordId) -> bool {
    id.nth % 6 == 1
}

fn bits_of(id: RecordId) -> u32 {
    trialog_base::rng::keyed(0, 0, [id.producer.into(), id.nth.into()]) as u32
}

/// The header fields of an idempotent producer's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerSequence {
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub epoch: i16,
    /// The sequence of the first record.
    pub sequence: i32,
}

/// One record to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// Its id.
    pub id: RecordId,
    /// Its timestamp in milliseconds.
    pub timestamp: i64,
    /// Bytes of its value.
    pub len: usize,
}

/// One batch of these records.
#[must_use]
pub fn batch(records: &[Outgoing], writer: Option<ProducerSequence>, codec: Compression) -> Bytes {
    let records: Vec<RecordToWrite> = records
        .iter()
        .map(|record| RecordToWrite {
            timestamp: record.timestamp,
            key: (record.id.nth % 3 == 0).then(|| Bytes::from(record.id.to_string())),
            value: Some(value(record.id, record.len)),
            headers: Vec::new(),
        })
        .collect();
    encode(&records, writer, codec)
}

/// One batch of these records as a producer writes them: some have a null or empty value, key or header. In a compacted topic all have keys.
#[must_use]
pub fn batch_for(
    is_compacted: bool,
    records: &[Outgoing],
    writer: Option<ProducerSequence>,
    codec: Compression,
) -> Bytes {
    let records = records.iter().map(|&Outgoing { id, timestamp, len }| {
        let key = match Key::of(id) {
            Key(0) if is_compacted => Some(String::new()),
            key if is_compacted => Some(key.to_string()),
            _ if has_empty_key(id) => Some(String::new()),
            _ => (id.nth % 3 == 0).then(|| id.to_string()),
        };
        let header = |value| vec![("id".to_owned(), Some(value)), (String::new(), None)];
        let (value, headers) = match (Content::of(id, is_compacted), value(id, len)) {
            (Content::Null, value) => (None, header(value)),
            (Content::Empty, value) => (Some(Bytes::new()), header(value)),
            (Content::Id, value) => (
                Some(value),
                Vec::from_iter((id.nth % 7 == 2).then(|| (String::new(), Some(Bytes::new())))),
            ),
        };
        RecordToWrite {
            timestamp,
            key: key.map(Bytes::from),
            value,
            headers,
        }
    });
    encode(&records.collect::<Vec<_>>(), writer, codec)
}

fn encode(
    records: &[RecordToWrite],
    writer: Option<ProducerSequence>,
    codec: Compression,
) -> Bytes {
    let options = match writer {
        None => BatchOptions::default(),
        Some(writer) => BatchOptions {
            producer_id: ProducerId(writer.producer_id),
            producer_epoch: writer.epoch,
            base_sequence: writer.sequence,
            ..BatchOptions::default()
        },
    };
    compressed(encode_batch(options, records), codec)
}

/// The same batch with its records compressed.
///
/// # Panics
/// If the codec fails on bytes in memory, which is a bug in the simulator.
#[must_use]
pub fn compressed(batch: Bytes, codec: Compression) -> Bytes {
    if codec == Compression::None {
        return batch;
    }
    let mut header = BatchHeader::decode(&batch).expect("the batch was just encoded");
    header.attributes |= codec.id();
    let mut records = &batch[HEADER_LEN..];
    let body = match codec {
        // A stream of unknown length would clear a megabyte of tables for each batch.
        Compression::Zstd => zstd::bulk::compress(records, 3),
        _ => codec::compress(codec, 1, &mut records, usize::MAX),
    };
    let body = body.expect("it fits in memory");
    header_and_body(&mut header, &body)
}

/// Decompresses the records of a batch.
///
/// # Errors
/// The codec is unknown, or the bytes are malformed.
pub fn uncompressed(header: &BatchHeader, records: &Bytes) -> Result<Bytes, String> {
    let codec = header.compression().ok_or("an unknown codec")?;
    if codec == Compression::None {
        return Ok(records.clone());
    }
    let mut out = Vec::with_capacity(4 * records.len());
    codec::decoder(codec, records)
        .and_then(|mut decoder| decoder.read_to_end(&mut out))
        .map_err(|error| format!("its records cannot be decompressed: {error}"))?;
    Ok(Bytes::from(out))
}

/// Says why bytes are no batch.
#[must_use]
pub fn invalid_batch(error: batch::BatchError) -> String {
    match error {
        batch::BatchError::Short { need } => format!("a batch has fewer than its {need} bytes"),
        batch::BatchError::Length(length) => format!("a batch has the invalid length {length}"),
        batch::BatchError::Magic(magic) => format!("a batch has the format {magic} instead of 2"),
    }
}

/// The records of a Fetch response at or after offset `from`. A truncated last batch is ignored, as in real clients.
///
/// # Errors
/// A batch is malformed or corrupt, or is a control batch.
pub fn read(block: &Bytes, from: i64) -> Result<Vec<Polled>, String> {
    let mut polled = Vec::new();
    for view in batch::batches(block) {
        let view = match view {
            Ok(view) => view,
            Err(batch::BatchError::Short { .. }) => break,
            Err(error) => return Err(invalid_batch(error)),
        };
        let header = view.header;
        let at = header.base_offset.0;
        if header.crc != batch::checksum(&view.bytes) {
            return Err(format!("CRC mismatch in the batch at {at}"));
        }
        if header.is_control() {
            return Err(format!("a control batch at {at}"));
        }
        let block = uncompressed(&header, &view.records())
            .map_err(|error| format!("the batch at {at}: {error}"))?;
        let parsed = records(&header, &block)
            .ok_or_else(|| format!("the records of the batch at {at} cannot be read"))?;
        polled.extend(parsed.iter().map(|record| Polled {
            offset: record.offset,
            id: record.id(),
            timestamp: record.timestamp,
            codec: header.compression().unwrap_or(Compression::None),
            log_append_time: header.is_log_append_time(),
            leader_epoch: header.leader_epoch.0,
        }));
    }
    polled.retain(|record| record.offset >= from);
    Ok(polled)
}

/// The offset at which a consumer continues. Compaction may have removed the last records of a batch, or all of them.
#[must_use]
pub fn next_offset(block: &Bytes, from: i64) -> i64 {
    let last = batch::batches(block).map_while(Result::ok).last();
    last.map_or(from, |last| from.max(last.header.next_offset().0))
}

/// Offset and value of each record of a batch, or the header that stands in for its value; `None` if they cannot be read.
#[must_use]
pub fn values(view: &batch::BatchView) -> Option<Vec<(i64, Bytes)>> {
    let block = uncompressed(&view.header, &view.records()).ok()?;
    let parsed = records(&view.header, &block)?;
    let values = parsed.iter().map(|record| {
        let value = record.payload().unwrap_or_default();
        (record.offset, Bytes::copy_from_slice(value))
    });
    Some(values.collect())
}

/// A record or marker of any topic, as compaction sees it.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Its offset.
    pub offset: i64,
    /// Its key.
    pub key: Option<Vec<u8>>,
    /// Its value is null.
    pub is_tombstone: bool,
    /// The header of its batch.
    pub batch: BatchHeader,
}

/// The records and markers in the intact batches of a segment.
#[must_use]
pub fn stored(segment: &[u8]) -> Vec<Stored> {
    let mut all = Vec::new();
    for view in batch::batches(&Bytes::copy_from_slice(segment)).map_while(Result::ok) {
        if view.crc_holds()
            && let Ok(block) = uncompressed(&view.header, &view.records())
            && let Some(parsed) = records(&view.header, &block)
        {
            all.extend(parsed.iter().map(|record| Stored {
                offset: record.offset,
                key: record.key.map(<[u8]>::to_vec),
                is_tombstone: record.value.is_none(),
                batch: view.header,
            }));
        }
    }
    all
}

/// Whether a record of these batches has no key.
#[must_use]
pub fn has_null_key(block: &Bytes) -> bool {
    batch::batches(block).map_while(Result::ok).any(|view| {
        let block = uncompressed(&view.header, &view.records()).unwrap_or_default();
        let parsed = records(&view.header, &block).unwrap_or_default();
        parsed.iter().any(|record| record.key.is_none())
    })
}

struct Record<'a> {
    offset: i64,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
    /// The value of the first header.
    header: Option<&'a [u8]>,
}

impl Record<'_> {
    fn payload(&self) -> Option<&[u8]> {
        self.value.filter(|value| !value.is_empty()).or(self.header)
    }

    /// `None` also if a null or empty field has become the other.
    fn id(&self) -> Option<RecordId> {
        let id = identify(self.payload()?)?;
        let content = match self.value {
            None => Content::Null,
            Some([]) => Content::Empty,
            Some(_) => Content::Id,
        };
        let is_compacted = |key| key == Key::of(id) && content == Content::of(id, true);
        let is_intact = match self.key.and_then(|key| key.strip_prefix(b"key-")) {
            Some(number) => is_compacted(Key(str::from_utf8(number).ok()?.parse().ok()?)),
            None if content == Content::Id => true,
            None => {
                let is_key_empty = self.key.is_some_and(<[u8]>::is_empty);
                (is_key_empty && is_compacted(Key(0)))
                    || (is_key_empty == has_empty_key(id) && content == Content::of(id, false))
            }
        };
        is_intact.then_some(id)
    }
}

fn records<'a>(header: &BatchHeader, mut rest: &'a [u8]) -> Option<Vec<Record<'a>>> {
    let mut out = Vec::new();
    for _ in 0..header.count {
        let len = usize::try_from(number(&mut rest)?).ok()?;
        let mut record = rest.get(..len)?;
        rest = &rest[len..];
        let _attributes = *record.first()?;
        record = &record[1..];
        let timestamp_delta = number(&mut record)?;
        let offset_delta = number(&mut record)?;
        let key = field(&mut record)?;
        let value = field(&mut record)?;
        let first_header = match number(&mut record)? {
            0 => None,
            _ => field(&mut record).and_then(|_name| field(&mut record))?,
        };
        out.push(Record {
            offset: header.base_offset.0 + offset_delta,
            key,
            value,
            header: first_header,
            timestamp: match header.is_log_append_time() {
                true => header.max_timestamp,
                false => header.base_timestamp.wrapping_add(timestamp_delta),
            },
        });
    }
    rest.is_empty().then_some(out)
}

fn number(rest: &mut &[u8]) -> Option<i64> {
    let (value, used) = varlong(rest)?;
    *rest = rest.get(used..)?;
    Some(value)
}

/// A nullable field of a record.
fn field<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match number(rest)? {
        -1 => Some(None),
        len => {
            let len = usize::try_from(len).ok()?;
            let bytes = rest.get(..len)?;
            *rest = &rest[len..];
            Some(Some(bytes))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Vec<Outgoing> {
        (0..4)
            .map(|nth| Outgoing {
                id: RecordId { producer: 2, nth },
                timestamp: 1000 + i64::from(nth),
                len: 40,
            })
            .collect()
    }

    #[test]
    fn records_round_trip() {
        for codec in [
            Compression::None,
            Compression::Gzip,
            Compression::Snappy,
            Compression::Lz4,
            Compression::Zstd,
        ] {
            let block = batch(&sample(), None, codec);
            let read_back = read(&block, 1).expect("a good batch");
            let expected: Vec<Polled> = sample()
                .iter()
                .skip(1)
                .map(|record| Polled {
                    offset: i64::from(record.id.nth),
                    id: Some(record.id),
                    timestamp: record.timestamp,
                    codec,
                    log_append_time: false,
                    leader_epoch: -1,
                })
                .collect();
            assert_eq!(read_back, expected);
        }
    }

    #[test]
    fn records_with_null_and_empty_fields_keep_their_ids() {
        let ids = Vec::from_iter((0..200).map(|nth| RecordId { producer: 1, nth }));
        let outgoing = Vec::from_iter(ids.iter().map(|id| Outgoing {
            id: *id,
            timestamp: 0,
            len: 20,
        }));
        for is_compacted in [false, true] {
            let block = batch_for(is_compacted, &outgoing, None, Compression::None);
            let header = BatchHeader::decode(&block).expect("a header");
            let parsed = records(&header, &block[HEADER_LEN..]).expect("records");
            assert_eq!(Vec::from_iter(parsed.iter().filter_map(Record::id)), ids);
            assert!(parsed.iter().any(|record| record.key == Some(&[])));
            for (written, altered) in [(None, Some(&[][..])), (Some(&[][..]), None)] {
                let record = parsed
                    .iter()
                    .find(|record| record.value == written && record.key != Some(&[]));
                assert_eq!(
                    Record {
                        value: altered,
                        ..*record.expect("both occur")
                    }
                    .id(),
                    None
                );
            }
        }
    }

    #[test]
    fn a_changed_byte_is_detected() {
        let block = batch(&sample(), None, Compression::None);
        let mut changed = block.to_vec();
        *changed.last_mut().expect("bytes") ^= 1;
        assert!(read(&Bytes::from(changed), 0).is_err());
        let value = value(
            RecordId {
                producer: 1,
                nth: 2,
            },
            30,
        );
        assert_eq!(
            identify(&value),
            Some(RecordId {
                producer: 1,
                nth: 2
            })
        );
        let mut changed = value.to_vec();
        changed[20] ^= 1;
        assert_eq!(identify(&changed), None);
        assert_eq!(identify(b"other"), None);
    }

    #[test]
    fn a_truncated_batch_is_ignored() {
        let one = batch(&sample(), None, Compression::None);
        let block = Bytes::from([&one[..], &one[..one.len() - 1]].concat());
        assert_eq!(read(&block, 0).map(|records| records.len()), Ok(4));
    }
}

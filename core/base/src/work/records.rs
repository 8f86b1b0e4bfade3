//! Walks over the records of a batch as a stream, compressed or not, in a bounded window.
//!
//! Kafka's record layout (KIP-98): length, attributes, timestamp delta, offset delta, key, value, headers. Never holds more of a
//! batch than its window, never trusts a length beyond the bytes that are left.

use std::io::{self, Read};

use bytes::Bytes;
use trialog_wire::batch::varlong;

/// The fields of a record that validation and lookups need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordInfo {
    /// Relative to the batch's base timestamp, in ms.
    pub timestamp_delta: i64,
    /// Relative to the batch's base offset.
    pub offset_delta: i64,
    /// Whether its key is not null.
    pub has_key: bool,
}

/// The key and the value of a record. `None` is null.
pub type Fields = [Option<Bytes>; 2];

/// Why a record could not be parsed.
#[derive(Debug)]
pub enum RecordError {
    /// The record is malformed. Holds the reason.
    Malformed(&'static str),
    /// The codec failed.
    Codec(io::Error),
}

impl From<io::Error> for RecordError {
    fn from(error: io::Error) -> RecordError {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return RecordError::Malformed("the last record is truncated");
        }
        RecordError::Codec(error)
    }
}

/// Bytes of decompressed records that are held at a time.
const WINDOW: usize = 16 * 1024;

/// Where records come from: a slice, or a decoder behind a window.
pub trait Source {
    /// Returns the next bytes: at least `want`, or all that are left.
    fn fill(&mut self, want: usize) -> Result<&[u8], RecordError>;
    /// Drops the first `len` bytes that `fill` returned.
    fn consume(&mut self, len: usize);
}

impl Source for &[u8] {
    fn fill(&mut self, _want: usize) -> Result<&[u8], RecordError> {
        Ok(self)
    }

    fn consume(&mut self, len: usize) {
        *self = &self[len..];
    }
}

/// A decoder behind a window of fixed size.
pub struct Window<R> {
    reader: R,
    bytes: Box<[u8]>,
    start: usize,
    end: usize,
    ended: bool,
}

impl<R: Read> Window<R> {
    /// Reads through a window from `reader`.
    pub fn new(reader: R) -> Window<R> {
        Window {
            reader,
            bytes: vec![0; WINDOW].into_boxed_slice(),
            start: 0,
            end: 0,
            ended: false,
        }
    }
}

impl<R: Read> Source for Window<R> {
    fn fill(&mut self, want: usize) -> Result<&[u8], RecordError> {
        if self.end - self.start < want && !self.ended {
            self.bytes.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
            while self.end < want {
                match self.reader.read(&mut self.bytes[self.end..]) {
                    Ok(0) => {
                        self.ended = true;
                        break;
                    }
                    Ok(n) => self.end += n,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(&self.bytes[self.start..self.end])
    }

    fn consume(&mut self, len: usize) {
        self.start += len;
    }
}

/// A reader of records.
pub struct Records<S> {
    source: S,
    /// Bytes left of the record that is being read.
    left: u64,
}

impl<S: Source> Records<S> {
    /// Reads records from `source`.
    pub fn new(source: S) -> Records<S> {
        Records { source, left: 0 }
    }

    /// True if not a single byte is left.
    pub fn at_end(&mut self) -> Result<bool, RecordError> {
        Ok(self.source.fill(1)?.is_empty())
    }

    /// The length that the next record claims, without its length field; `None` if that field is
    /// malformed. Consumes nothing.
    pub fn next_len(&mut self) -> Result<Option<i64>, RecordError> {
        Ok(take_varint(&mut self.source.fill(10)?))
    }

    fn varint(&mut self) -> Result<i64, RecordError> {
        let (value, len) = varlong(self.source.fill(10)?)
            .ok_or(RecordError::Malformed("a varint is truncated or too long"))?;
        self.take(len as u64)?;
        self.source.consume(len);
        Ok(value)
    }

    fn take(&mut self, len: u64) -> Result<(), RecordError> {
        self.left = self.left.checked_sub(len).ok_or(RecordError::Malformed(
            "a field runs over the end of its record",
        ))?;
        Ok(())
    }

    fn skip(&mut self, len: u64) -> Result<(), RecordError> {
        self.read(len, |_| {})
    }

    /// Passes the next `len` bytes of the record to `visit`, a window at a time.
    fn read(&mut self, mut len: u64, mut visit: impl FnMut(&[u8])) -> Result<(), RecordError> {
        self.take(len)?;
        while len > 0 {
            let buffered = self.source.fill(1)?;
            if buffered.is_empty() {
                return Err(RecordError::Malformed("the last record is truncated"));
            }
            let step = len.min(buffered.len() as u64) as usize;
            visit(&buffered[..step]);
            self.source.consume(step);
            len -= step as u64;
        }
        Ok(())
    }

    /// Skips what is left of the current record, and stops before the key of the next one.
    /// Returns its offset delta.
    pub fn seek_next_key(&mut self) -> Result<i64, RecordError> {
        self.skip(self.left)?;
        self.start_record()?;
        let _timestamp_delta = self.varint()?;
        self.varint()
    }

    /// Copies the key and the value after [`Records::seek_next_key`]. Returns `None`, without
    /// decompressing the excess, if together they exceed `bytes_max`.
    pub fn copy_fields(&mut self, mut bytes_max: usize) -> Result<Option<Fields>, RecordError> {
        let mut fields = [None, None];
        for field in &mut fields {
            let Ok(len) = usize::try_from(self.varint()?) else {
                continue;
            };
            if len > bytes_max {
                return Ok(None);
            }
            bytes_max -= len;
            let mut copy = Vec::new();
            self.read(len as u64, |bytes| copy.extend_from_slice(bytes))?;
            *field = Some(copy.into());
        }
        Ok(Some(fields))
    }

    /// Reads the length and the attributes of a record.
    fn start_record(&mut self) -> Result<(), RecordError> {
        self.left = 10;
        let size = self.varint()?;
        if !(0..=i64::from(i32::MAX)).contains(&size) {
            return Err(RecordError::Malformed("a record's length is out of range"));
        }
        self.left = size.unsigned_abs();
        self.skip(1)
    }

    /// A length-prefixed field; false if it is null.
    fn skip_field(&mut self, nullable: bool) -> Result<bool, RecordError> {
        match self.varint()? {
            -1 if nullable => Ok(false),
            len => {
                let len = u64::try_from(len)
                    .map_err(|_| RecordError::Malformed("a length is negative"))?;
                self.skip(len)?;
                Ok(true)
            }
        }
    }

    /// Walks over the next record.
    #[inline(always)]
    pub fn next_record(&mut self) -> Result<RecordInfo, RecordError> {
        match parse_buffered(self.source.fill(10)?) {
            Some((record, len)) => {
                self.source.consume(len);
                Ok(record)
            }
            None => self.stream_record(),
        }
    }

    /// Handles a record that crosses the end of the window, and finds the cause of an error.
    #[inline(never)]
    fn stream_record(&mut self) -> Result<RecordInfo, RecordError> {
        self.start_record()?;
        let timestamp_delta = self.varint()?;
        let offset_delta = self.varint()?;
        let has_key = self.skip_field(true)?;
        self.skip_field(true)?;
        let headers = self.varint()?;
        if headers < 0 {
            return Err(RecordError::Malformed("the count of headers is negative"));
        }
        for _ in 0..headers {
            // Each header takes at least two bytes of the record, so the count cannot run away.
            self.skip_field(false)?;
            self.skip_field(true)?;
        }
        if self.left != 0 {
            return Err(RecordError::Malformed("a record is longer than its fields"));
        }
        Ok(RecordInfo {
            timestamp_delta,
            offset_delta,
            has_key,
        })
    }
}

/// The fast path: the first record of `bytes` and its length, if it is valid and complete.
#[inline(always)]
fn parse_buffered(bytes: &[u8]) -> Option<(RecordInfo, usize)> {
    let mut rest = bytes;
    let size = i32::try_from(take_varint(&mut rest)?).ok()?;
    let (record, rest) = rest.split_at_checked(usize::try_from(size).ok()?)?;
    let (_attributes, mut fields) = record.split_first()?;
    let record = RecordInfo {
        timestamp_delta: take_varint(&mut fields)?,
        offset_delta: take_varint(&mut fields)?,
        has_key: take_field(&mut fields)?,
    };
    take_field(&mut fields)?;
    for _ in 0..u64::try_from(take_varint(&mut fields)?).ok()? {
        take_field(&mut fields).filter(|has_name| *has_name)?;
        take_field(&mut fields)?;
    }
    fields
        .is_empty()
        .then_some((record, bytes.len() - rest.len()))
}

/// Removes a zigzag varint from the front of `bytes`.
#[inline(always)]
pub fn take_varint(bytes: &mut &[u8]) -> Option<i64> {
    let unzigzag = |bits: i64| (bits >> 1) ^ -(bits & 1);
    let (value, rest) = match **bytes {
        [low @ ..0x80, ref rest @ ..] => (unzigzag(low.into()), rest),
        [low, high @ ..0x80, ref rest @ ..] => {
            (unzigzag(i64::from(low & 0x7f) | i64::from(high) << 7), rest)
        }
        _ => {
            let (value, len) = varlong(bytes)?;
            (value, &bytes[len..])
        }
    };
    *bytes = rest;
    Some(value)
}

/// Skips a length-prefixed field. Returns false if it is null.
#[inline(always)]
fn take_field(bytes: &mut &[u8]) -> Option<bool> {
    let len = take_varint(bytes)?;
    if len != -1 {
        *bytes = bytes.get(usize::try_from(len).ok()?..)?;
    }
    Some(len != -1)
}

/// The key and value of a small record in an uncompressed batch.
pub struct SmallRecord {
    /// Null if `None`.
    pub key: Option<Bytes>,
    /// Null if `None`.
    pub value: Option<Bytes>,
}

/// Key and value of the first record of uncompressed `records`; `None` if malformed.
pub fn first_record(records: &Bytes) -> Option<SmallRecord> {
    parse_record(records).map(|(record, _)| record)
}

/// The first record of uncompressed `records` and the bytes that it takes; `None` if malformed.
pub fn parse_record(records: &Bytes) -> Option<(SmallRecord, usize)> {
    let mut at = 0;
    let varint = |at: &mut usize| -> Option<i64> {
        let (value, len) = varlong(records.get(*at..)?)?;
        *at += len;
        Some(value)
    };
    let len = usize::try_from(varint(&mut at)?).ok()?;
    let end = at.checked_add(len).filter(|end| *end <= records.len())?;
    at += 1;
    varint(&mut at)?;
    varint(&mut at)?;
    let field = |at: &mut usize| -> Option<Option<Bytes>> {
        let len = varint(at)?;
        if len == -1 {
            return Some(None);
        }
        let len = usize::try_from(len).ok()?;
        let end = at.checked_add(len)?;
        if end > records.len() {
            return None;
        }
        let field = records.slice(*at..end);
        *at = end;
        Some(Some(field))
    };
    let record = SmallRecord {
        key: field(&mut at)?,
        value: field(&mut at)?,
    };
    (at <= end).then_some((record, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fast_path_agrees_with_the_streaming_parser_after_any_changed_byte() {
        // Deltas of three and two bytes, a key, a null value and one header. Another record's bytes follow.
        let valid = [
            28, 0, 0x80, 0x80, 1, 0x82, 1, 2, b'k', 1, 2, 2, b'h', 2, b'v', 0, 0,
        ];
        assert!(matches!(parse_buffered(&valid), Some((_, 15))));
        for (index, byte) in
            (0..valid.len()).flat_map(|index| (0..=255).map(move |byte| (index, byte)))
        {
            let mut bytes = valid;
            bytes[index] = byte;
            let mut records = Records::new(&bytes[..]);
            let streamed = records
                .stream_record()
                .ok()
                .map(|record| (record, bytes.len() - records.source.len()));
            assert_eq!(parse_buffered(&bytes), streamed, "{bytes:?}");
        }
    }
}

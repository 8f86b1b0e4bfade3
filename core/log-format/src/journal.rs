//! `trialog-journal-N`: the batches that a log directory has committed before their segments are synced, and how far each log is synced.
//!
//! A file is reused without being erased. Its header has an unpredictable *salt*, which is new in each use, and every record repeats it. So neither
//! an older record nor the contents of a batch can pass for a record.
//!
//! Format, big-endian. The header and each table are stored twice, at multiples of [`SECTOR`], so that corruption of one copy loses nothing.
//!
//! | Part | Fields |
//! |---|---|
//! | header | magic, CRC, version, incarnation, salt, position of the first record |
//! | record | table, the batches of its entries, padding, table, padding |
//! | table | magic, CRC, salt, salt of the previous record, round, position, record length, mark count, entry count, marks, entries |
//! | mark | topic id, partition, truncation count, end offset |
//! | entry | the same, then start offset, segment, position in the segment, length, [`Digest`] |

use std::fmt;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use trialog_wire::Parts;
use trialog_wire::batch::crc32c;
use trialog_wire::ids::{LeaderEpoch, Lsn, Offset, PartitionIndex, Uuid};

use crate::LogKey;

/// Begins the name of every journal file.
pub const NAME_PREFIX: &str = "trialog-journal-";
/// The unit that a power loss leaves either old or new.
pub const SECTOR: usize = 512;
/// The bytes of a header or record that a running node reads back.
pub const PROBE_LEN: usize = HEADER_LEN;
/// The largest block size.
const PAGE: usize = 4096;

const HEADER_MAGIC: [u8; 4] = *b"TLJN";
const TABLE_MAGIC: [u8; 4] = *b"TLJR";
const VERSION: u16 = 1;
/// The magic and the CRC, which covers the rest of a header or table.
const PREFIX_LEN: usize = 8;
const HEADER_LEN: usize = PREFIX_LEN + 22;
const TABLE_HEAD_LEN: usize = PREFIX_LEN + 44;
const MARK_LEN: usize = 32;
const ENTRY_LEN: usize = MARK_LEN + 32;

static PADDING: [u8; PAGE] = [0; PAGE];

/// The name of file number `number`.
pub fn name(number: u64) -> String {
    format!("{NAME_PREFIX}{number:020}")
}

/// The inverse of [`name`].
pub fn number(text: &str) -> Option<u64> {
    let number = text.strip_prefix(NAME_PREFIX)?.parse().ok()?;
    (name(number) == text && number < u64::MAX / 2).then_some(number)
}

/// An offset in a log. It is void once the log has been truncated again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    pub key: LogKey,
    pub truncations: u32,
    pub end: Offset,
}

/// Identifies a sequence of batches by their headers, so that no step reads a payload. Each batch's own CRC covers the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Digest {
    offsets_and_epochs: u32,
    /// 0 if all CRCs are 0, as in a recording.
    crcs: u32,
}

impl Digest {
    #[inline]
    pub fn add(&mut self, base: Offset, epoch: LeaderEpoch, crc: u32) {
        // The factor is odd, so a change of any one word changes the result.
        let mix = |sum: u32, word: u32| (sum ^ word).wrapping_mul(0x9e37_79b1).rotate_left(13);
        let words = [
            (base.0 >> 32) as u32,
            base.0 as u32,
            epoch.0.cast_unsigned(),
        ];
        self.offsets_and_epochs = words.into_iter().fold(self.offsets_and_epochs, mix);
        self.crcs = mix(self.crcs, crc);
    }
}

/// Consecutive batches of one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub log: LogEnd,
    /// The log end before the first batch. Everything below was durable when the entry was written.
    pub start: Offset,
    pub segment: Offset,
    pub position: u32,
    pub len: u32,
    pub digest: Digest,
}

/// The description of one round's record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    pub salt: u64,
    /// Differs from `salt` in the first record of a file.
    pub previous_salt: u64,
    /// Counts from 1 in each incarnation. A record is written only when the previous one is durable.
    pub round: Lsn,
    pub position: u64,
    /// The segments of these logs are synced up to these offsets.
    pub marks: Vec<LogEnd>,
    pub entries: Vec<Entry>,
}

/// The start of a file whose writes are multiples of `block`.
pub fn encode_header(incarnation: u64, salt: u64, block: usize) -> Vec<u8> {
    header_of_version(VERSION, incarnation, salt, block)
}

pub(super) fn header_of_version(
    version: u16,
    incarnation: u64,
    salt: u64,
    block: usize,
) -> Vec<u8> {
    let mut out = Vec::from(HEADER_MAGIC);
    out.put_u32(0);
    out.put_u16(version);
    out.put_u64(incarnation);
    out.put_u64(salt);
    out.put_u32(header_len(block) as u32);
    set_crc(&mut out);
    out.resize(SECTOR, 0);
    out.extend_from_within(..);
    out.resize(header_len(block), 0);
    out
}

/// The position of a file's first record.
pub fn header_len(block: usize) -> usize {
    block.max(2 * SECTOR)
}

fn table_len(marks: usize, entries: usize) -> usize {
    TABLE_HEAD_LEN + marks * MARK_LEN + entries * ENTRY_LEN
}

/// The most bytes of batches with which a record has at most `len` bytes, a multiple of the block.
pub fn batch_capacity(len: u64, marks: usize, entries: usize) -> u64 {
    let table = table_len(marks, entries) as u64;
    let copy_at = len.saturating_sub(table) / SECTOR as u64 * SECTOR as u64;
    copy_at.saturating_sub(table)
}

impl Table {
    fn len(&self) -> usize {
        table_len(self.marks.len(), self.entries.len())
    }

    /// The record with the `batches` of all entries, padded to a multiple of `block`.
    pub fn encode_record(&self, batches: Parts, block: usize) -> Parts {
        let copy_at = (self.len() + batches.len()).next_multiple_of(SECTOR);
        let record_len = (copy_at + self.len()).next_multiple_of(block);
        let table = Bytes::from(self.encode(record_len));
        let mut record = Parts::from(table.clone());
        record.append(batches);
        record.push(Bytes::from_static(&PADDING[..copy_at - record.len()]));
        record.push(table);
        record.push(Bytes::from_static(&PADDING[..record_len - record.len()]));
        record
    }

    fn encode(&self, record_len: usize) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.len());
        out.put_slice(&TABLE_MAGIC);
        out.put_u32(0);
        for number in [self.salt, self.previous_salt, self.round.0, self.position] {
            out.put_u64(number);
        }
        for count in [record_len, self.marks.len(), self.entries.len()] {
            out.put_u32(u32::try_from(count).expect("a round is far below 4 GiB"));
        }
        for mark in &self.marks {
            mark.encode(&mut out);
        }
        for entry in &self.entries {
            entry.log.encode(&mut out);
            out.put_i64(entry.start.0);
            out.put_i64(entry.segment.0);
            out.put_u32(entry.position);
            out.put_u32(entry.len);
            out.put_u32(entry.digest.offsets_and_epochs);
            out.put_u32(entry.digest.crcs);
        }
        set_crc(&mut out);
        out
    }

    /// The table at the start of `bytes` and the length of its record, if it is intact and has this salt.
    fn decode(bytes: &[u8], salt: u64) -> Option<(Table, usize)> {
        let mut head = bytes.get(PREFIX_LEN..TABLE_HEAD_LEN)?;
        if head.get_u64() != salt {
            return None;
        }
        let [previous_salt, round, position] = [(); 3].map(|()| head.get_u64());
        let [record_len, marks, entries] = [(); 3].map(|()| head.get_u32() as usize);
        let len = marks
            .checked_mul(MARK_LEN)?
            .checked_add(entries.checked_mul(ENTRY_LEN)?)?
            .checked_add(TABLE_HEAD_LEN)?;
        let mut body = &verified(bytes, TABLE_MAGIC, len)?[TABLE_HEAD_LEN - PREFIX_LEN..];
        let marks = (0..marks).map(|_| LogEnd::decode(&mut body)).collect();
        let entries = (0..entries).map(|_| Entry {
            log: LogEnd::decode(&mut body),
            start: Offset(body.get_i64()),
            segment: Offset(body.get_i64()),
            position: body.get_u32(),
            len: body.get_u32(),
            digest: Digest {
                offsets_and_epochs: body.get_u32(),
                crcs: body.get_u32(),
            },
        });
        let table = Table {
            salt,
            previous_salt,
            round: Lsn(round),
            position,
            marks,
            entries: entries.collect(),
        };
        (record_len >= len).then_some((table, record_len))
    }
}

impl LogEnd {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_slice(&self.key.0.0);
        out.put_i32(self.key.1.0);
        out.put_u32(self.truncations);
        out.put_i64(self.end.0);
    }

    fn decode(bytes: &mut &[u8]) -> LogEnd {
        LogEnd {
            key: (
                Uuid(bytes.get_u128().to_be_bytes()),
                PartitionIndex(bytes.get_i32()),
            ),
            truncations: bytes.get_u32(),
            end: Offset(bytes.get_i64()),
        }
    }
}

fn set_crc(bytes: &mut [u8]) {
    let crc = crc32c(&bytes[PREFIX_LEN..]);
    bytes[4..PREFIX_LEN].copy_from_slice(&crc.to_be_bytes());
}

/// The fields of a header or table of `len` bytes, if its magic and CRC are right.
fn verified(bytes: &[u8], magic: [u8; 4], len: usize) -> Option<&[u8]> {
    let (prefix, fields) = bytes.get(..len)?.split_at(PREFIX_LEN);
    (prefix[..4] == magic && prefix[4..] == crc32c(fields).to_be_bytes()).then_some(fields)
}

/// The records of a file's current use. Their batches are not verified.
#[derive(Clone, Debug, Default)]
pub struct File {
    pub incarnation: u64,
    pub salt: u64,
    pub records: Vec<Record>,
    /// The position after the last record; 0 if the file has no header.
    pub end: u64,
}

/// A record that was read from a file.
#[derive(Clone, Debug)]
pub struct Record {
    pub table: Table,
    len: usize,
}

impl Record {
    /// Each entry with the range of its batches in the file. After a torn write, the file may be shorter.
    pub fn entries(&self) -> impl Iterator<Item = (&Entry, Range<usize>)> {
        let mut end = self.table.position as usize + self.table.len();
        self.table.entries.iter().map(move |entry| {
            let start = end;
            end = start.saturating_add(entry.len as usize);
            (entry, start..end)
        })
    }
}

/// Damage that no torn write explains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    Header,
    /// A later release has written the file.
    Version(u16),
    /// The record at this position is missing, although a later one exists.
    Record(usize),
}

impl fmt::Display for Defect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Defect::Header => f.write_str("its header is corrupt"),
            Defect::Version(version) => write!(f, "its version {version} is unknown"),
            Defect::Record(at) => write!(f, "the record at byte {at} is corrupt"),
        }
    }
}

/// Reads a file. One whose creation was interrupted has no records. The error describes damage that no torn write explains.
pub fn decode(content: &[u8]) -> Result<File, String> {
    match decode_prefix(content) {
        (file, None) => Ok(file),
        (_, Some(defect)) => Err(defect.to_string()),
    }
}

/// Reads a file up to its first defect.
pub fn decode_prefix(content: &[u8]) -> (File, Option<Defect>) {
    let mut copies = content.chunks(SECTOR).take(2);
    let Some(mut header) = copies.find_map(|copy| verified(copy, HEADER_MAGIC, HEADER_LEN)) else {
        let mut sectors = content.chunks(SECTOR);
        let has_records = sectors.any(|sector| sector.starts_with(&TABLE_MAGIC));
        return (File::default(), has_records.then_some(Defect::Header));
    };
    let version = header.get_u16();
    if version != VERSION {
        return (File::default(), Some(Defect::Version(version)));
    }
    let mut file = File {
        incarnation: header.get_u64(),
        salt: header.get_u64(),
        records: Vec::new(),
        end: header.get_u32().into(),
    };
    let mut at = file.end as usize;
    // The search goes on to the end of the file: a later record proves that an invalid one is not a torn tail.
    while at < content.len() {
        match Table::decode(&content[at..], file.salt) {
            Some((table, _)) if table.position > file.end => {
                let defect = Defect::Record(file.end as usize);
                return (file, Some(defect));
            }
            Some((table, len)) if table.position == file.end => {
                file.records.push(Record { table, len });
                file.end += len as u64;
                at = file.end as usize;
            }
            // A record that found the disk full may have left a table beyond the shorter one that replaced it.
            Some(_) | None => at += SECTOR,
        }
    }
    (file, None)
}

/// Every record with an intact table, also behind a defect or of an earlier use of the file. Only
/// the salts that `is_known` accepts count, so that the contents of a batch cannot pass for a record.
/// A record occurs once for each intact copy of its table.
pub fn salvage(content: &[u8], is_known: impl Fn(u64) -> bool) -> impl Iterator<Item = Record> {
    (0..content.len()).step_by(SECTOR).filter_map(move |at| {
        let salt = probed_salt(&content[at..]).filter(|salt| is_known(*salt))?;
        let (table, len) = Table::decode(&content[at..], salt)?;
        (table.position <= at as u64).then_some(Record { table, len })
    })
}

/// The salt in the first [`PROBE_LEN`] bytes of a header or record.
pub fn probed_salt(probe: &[u8]) -> Option<u64> {
    let at = match *probe.first_chunk()? {
        HEADER_MAGIC => PREFIX_LEN + 10,
        TABLE_MAGIC => PREFIX_LEN,
        _ => return None,
    };
    Some(u64::from_be_bytes(*probe.get(at..)?.first_chunk()?))
}

/// A copy of a probe with the same [`probed_salt`], for a recording.
#[must_use]
pub fn redact_probe(probe: &[u8]) -> Bytes {
    let mut copy = probe.to_vec();
    if probed_salt(probe).is_none() {
        copy.fill(0);
    } else if probe.starts_with(&TABLE_MAGIC) {
        copy[TABLE_MAGIC.len()..PREFIX_LEN].fill(0);
    }
    copy.into()
}

/// A copy of a file from which recovery takes the same decisions, for a recording. The CRC of a small batch would reveal its content.
#[must_use]
pub fn redact(content: &[u8], keep_batches: bool) -> Bytes {
    let mut copy = vec![0; content.len()];
    let (file, defect) = decode_prefix(content);
    match defect {
        Some(Defect::Header) => copy[..TABLE_MAGIC.len()].copy_from_slice(&TABLE_MAGIC),
        // An empty record of a later position takes the place of the corrupt one.
        Some(Defect::Record(at)) => {
            let later = Table {
                salt: file.salt,
                position: file.end + 1,
                ..Table::default()
            };
            copy[at..][..TABLE_HEAD_LEN].copy_from_slice(&later.encode(SECTOR));
        }
        Some(Defect::Version(_)) | None => {}
    }
    for (from, to) in content.chunks(SECTOR).zip(copy.chunks_mut(SECTOR)).take(2) {
        if verified(from, HEADER_MAGIC, HEADER_LEN).is_some() {
            to[..HEADER_LEN].copy_from_slice(&from[..HEADER_LEN]);
        }
    }
    for mut record in file.records {
        for (_, range) in record
            .entries()
            .filter(|(_, range)| keep_batches && range.end <= content.len())
        {
            copy[range.clone()].copy_from_slice(&content[range]);
        }
        for entry in &mut record.table.entries {
            entry.digest.crcs = 0;
        }
        let table = record.table.encode(record.len);
        copy[record.table.position as usize..][..table.len()].copy_from_slice(&table);
    }
    copy.into()
}

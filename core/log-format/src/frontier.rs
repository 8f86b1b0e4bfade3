//! The durable frontier: how far each log of a directory was synced. Releases up to 0.3.0 wrote these files in place of the journal.
//!
//! Each sync round appends a record, and syncs it with the data. The record has the round's number, the number of the last completed
//! round, and each log's end offset, epoch and last CRC. After a crash, a round counts as durable if a later record says that it
//! completed. Invalid data below its offsets is corruption; above them it is a torn tail.
//!
//! A log may have been truncated since. Each mark therefore says how often the log had been truncated, and one from before the last
//! [truncation](super::truncation) is void.
//!
//! Format, big-endian: a header (magic, version, incarnation, file number, boot id, CRC), then records (length, CRC, body). Version 1
//! has no truncation counts. Round numbers restart in each incarnation.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::{LeaderEpoch, Lsn, Offset, PartitionIndex, Uuid};

use crate::LogKey;

const MAGIC: [u8; 4] = *b"TLFR";
const VERSION: u16 = 2;
const NAME_PREFIX: &str = "trialog-frontier-";
/// The number of an empty file which shows that Apache Kafka used the directory last and crashed. Its compaction may have left gaps
/// above the recovery points. The file stays until every log has been opened and checkpointed.
pub const AFTER_KAFKA: u64 = 0;
/// Bytes of a file's header.
pub const HEADER_LEN: usize = 4 + 2 + 8 + 8 + 16 + 4;
const RECORD_HEAD: usize = 8;
const RECORD_BODY: usize = 20;
const ENTRY: usize = 40;
/// Without truncations.
const ENTRY_OF_VERSION_1: usize = 36;

/// One log in a record: it was written up to `end` when the round began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// How often the log had been truncated by then.
    pub truncations: u32,
    pub end: Offset,
    pub epoch: LeaderEpoch,
    /// CRC of the last batch before `end`.
    pub crc: u32,
}

/// One sync round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The round's number, which strictly increases.
    pub lsn: Lsn,
    /// The number of the last round that had completed when this one started.
    pub durable: Lsn,
    pub logs: Vec<(LogKey, Mark)>,
}

/// The name of file number `number`.
pub fn name(number: u64) -> String {
    format!("{NAME_PREFIX}{number:020}")
}

/// The number in a file's name; `None` if it is no frontier file.
pub fn number(name: &str) -> Option<u64> {
    name.strip_prefix(NAME_PREFIX)?.parse().ok()
}

/// The header of file `number` of a node's `incarnation`.
#[cfg(test)]
pub fn encode_header(incarnation: u64, number: u64, boot_id: [u8; 16]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_LEN);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&incarnation.to_be_bytes());
    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(&boot_id);
    out.extend_from_slice(&crc32c(&out).to_be_bytes());
    out
}

/// One record.
#[cfg(test)]
pub fn encode(record: &Record) -> Vec<u8> {
    let body_len = RECORD_BODY + record.logs.len() * ENTRY;
    let mut out = Vec::with_capacity(RECORD_HEAD + body_len);
    out.extend_from_slice(&u32::try_from(body_len).unwrap_or(u32::MAX).to_be_bytes());
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&record.lsn.0.to_be_bytes());
    out.extend_from_slice(&record.durable.0.to_be_bytes());
    let count = u32::try_from(record.logs.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&count.to_be_bytes());
    for ((topic, partition), mark) in &record.logs {
        out.extend_from_slice(&topic.0);
        out.extend_from_slice(&partition.0.to_be_bytes());
        out.extend_from_slice(&mark.end.0.to_be_bytes());
        out.extend_from_slice(&mark.epoch.0.to_be_bytes());
        out.extend_from_slice(&mark.crc.to_be_bytes());
        out.extend_from_slice(&mark.truncations.to_be_bytes());
    }
    let crc = crc32c(&out[RECORD_HEAD..]);
    out[4..8].copy_from_slice(&crc.to_be_bytes());
    out
}

/// A file whose records are still to be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    incarnation: u64,
    number: u64,
    /// Bytes per log in a record.
    entry: usize,
    records: Bytes,
}

/// Reads a file's header; `None` if it is damaged or of another version.
pub fn decode(mut file: Bytes) -> Option<File> {
    if file.len() < HEADER_LEN || file[..4] != MAGIC {
        return None;
    }
    let crc = crc32c(&file[..HEADER_LEN - 4]);
    file.advance(4);
    let entry = match file.get_u16() {
        1 => ENTRY_OF_VERSION_1,
        VERSION => ENTRY,
        _ => return None,
    };
    let (incarnation, number) = (file.get_u64(), file.get_u64());
    file.advance(16);
    if file.get_u32() != crc {
        return None;
    }
    Some(File {
        incarnation,
        number,
        entry,
        records: file,
    })
}

/// A copy of a frontier file that proves the same offsets, for a recording. The CRC of a small batch would reveal its content, so these
/// are zeroed, and so is everything after the last valid record.
#[must_use]
pub fn without_batch_checksums(content: &Bytes) -> Bytes {
    let mut copy = Vec::with_capacity(content.len());
    if let Some(mut file) = decode(content.clone()) {
        copy.extend_from_slice(&content[..HEADER_LEN]);
        while decode_record(&mut file.records, file.entry).is_some() {
            let start = copy.len();
            copy.extend_from_slice(&content[start..content.len() - file.records.len()]);
            let (head, body) = copy[start..].split_at_mut(RECORD_HEAD);
            for entry in body[RECORD_BODY..].chunks_exact_mut(file.entry) {
                entry[ENTRY_OF_VERSION_1 - 4..ENTRY_OF_VERSION_1].fill(0);
            }
            head[4..].copy_from_slice(&crc32c(body).to_be_bytes());
        }
    }
    copy.resize(content.len(), 0);
    copy.into()
}

fn decode_record(file: &mut Bytes, entry: usize) -> Option<Record> {
    if file.len() < RECORD_HEAD {
        return None;
    }
    let len = file.get_u32() as usize;
    let crc = file.get_u32();
    if len < RECORD_BODY || len > file.len() || crc32c(&file[..len]) != crc {
        return None;
    }
    let mut body = file.split_to(len);
    let (lsn, durable) = (Lsn(body.get_u64()), Lsn(body.get_u64()));
    let count = body.get_u32() as usize;
    if body.len() != count.checked_mul(entry)? {
        return None;
    }
    let logs = (0..count)
        .map(|_| {
            let mut topic = [0; 16];
            body.copy_to_slice(&mut topic);
            let partition = PartitionIndex(body.get_i32());
            let mut mark = Mark {
                truncations: 0,
                end: Offset(body.get_i64()),
                epoch: LeaderEpoch(body.get_i32()),
                crc: body.get_u32(),
            };
            if entry == ENTRY {
                mark.truncations = body.get_u32();
            }
            ((Uuid(topic), partition), mark)
        })
        .collect();
    Some(Record { lsn, durable, logs })
}

/// Finds the last durable mark of each log, in chunks. The first pass finds the last completed round of each incarnation, and the
/// second collects the marks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prover {
    /// By incarnation and number.
    files: Vec<File>,
    durable: BTreeMap<u64, Lsn>,
    second_pass: bool,
    /// The index of the current file, and its unread records.
    at: usize,
    left: Bytes,
    marks: BTreeMap<LogKey, Mark>,
}

impl Prover {
    /// Begins with all `files` of a directory.
    pub fn new(mut files: Vec<File>) -> Prover {
        files.sort_by_key(|file| (file.incarnation, file.number));
        let first = files.first();
        Prover {
            left: first.map_or_else(Bytes::new, |file| file.records.clone()),
            files,
            durable: BTreeMap::new(),
            second_pass: false,
            at: 0,
            marks: BTreeMap::new(),
        }
    }

    /// Reads records with about `limit` entries. Returns the marks when both passes are done.
    pub fn next_chunk(&mut self, limit: usize) -> Option<BTreeMap<LogKey, Mark>> {
        let mut looked_at = 0;
        while let Some(file) = self.files.get(self.at) {
            if looked_at >= limit {
                return None;
            }
            let known = self.durable.entry(file.incarnation).or_default();
            // A damaged or torn record ends a file.
            if let Some(record) = decode_record(&mut self.left, file.entry) {
                looked_at += 1 + record.logs.len();
                if !self.second_pass {
                    *known = (*known).max(record.durable);
                } else if record.lsn <= *known {
                    self.marks.extend(record.logs);
                }
                continue;
            }
            self.at += 1;
            if self.at == self.files.len() && !self.second_pass {
                self.second_pass = true;
                self.at = 0;
            }
            let next = self.files.get(self.at);
            self.left = next.map_or_else(Bytes::new, |file| file.records.clone());
        }
        Some(std::mem::take(&mut self.marks))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(lsn: u64, durable: u64, end: i64) -> Record {
        let mark = Mark {
            truncations: 2,
            end: Offset(end),
            epoch: LeaderEpoch(3),
            crc: 9,
        };
        Record {
            lsn: Lsn(lsn),
            durable: Lsn(durable),
            logs: vec![((Uuid([1; 16]), PartitionIndex(0)), mark)],
        }
    }

    fn file(incarnation: u64, number: u64, records: &[Record]) -> Vec<u8> {
        let mut bytes = encode_header(incarnation, number, [7; 16]);
        records.iter().for_each(|r| bytes.extend(encode(r)));
        bytes
    }

    fn proven_end(files: &[Vec<u8>]) -> Option<i64> {
        let files = files.iter().filter_map(|f| decode(f.clone().into()));
        let mut prover = Prover::new(files.collect());
        let at_once = prover.clone().next_chunk(usize::MAX);
        let proven = (0..100).find_map(|_| prover.next_chunk(1));
        assert_eq!(proven, at_once);
        proven?.values().next().map(|mark| mark.end.0)
    }

    #[test]
    fn only_what_a_later_record_calls_durable_is_proven() {
        let one = file(1, 1, &[record(5, 0, 50)]);
        assert_eq!(proven_end(std::slice::from_ref(&one)), None);
        let two = file(1, 1, &[record(5, 0, 50), record(8, 5, 80)]);
        assert_eq!(proven_end(std::slice::from_ref(&two)), Some(50));
        let rotated = file(1, 2, &[record(9, 8, 90)]);
        assert_eq!(proven_end(&[two.clone(), rotated]), Some(80));
        // A later incarnation restarts its round numbers, and proves nothing about the earlier one.
        let later = file(2, 3, &[record(1, 0, 100), record(2, 1, 110)]);
        assert_eq!(proven_end(&[one, later]), Some(100));
    }

    #[test]
    fn a_torn_record_ends_the_file() {
        let complete = file(
            1,
            1,
            &[record(5, 0, 50), record(8, 5, 80), record(9, 8, 90)],
        );
        assert_eq!(proven_end(std::slice::from_ref(&complete)), Some(80));
        for len in HEADER_LEN..complete.len() {
            assert!(
                proven_end(&[complete[..len].to_vec()]) < Some(80),
                "truncated at {len}"
            );
        }
        let mut bad = complete.clone();
        bad[HEADER_LEN - 1] ^= 1;
        assert_eq!(decode(bad.into()), None);
        assert_eq!(number(&name(17)), Some(17));
        assert_eq!(number("trialog-frontier-x"), None);
    }
}

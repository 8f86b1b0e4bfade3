//! `trialog-manifest`: the journal files and the logs that a log directory must have.
//!
//! Everything is listed only once it is durable, so what a start does not find was lost on the
//! disk. Format, big-endian, with a count before each list:
//!
//! | Part | Fields |
//! |---|---|
//! | file | version, journals, topics, generation of the log start offsets, CRC |
//! | journal | id, first and last file number, files |
//! | journal file | number, salt, length, end of its records |
//! | topic | id, length of the name, name, partitions |
//!
//! A start writes a damaged manifest again. That one start cannot detect a missing partition
//! directory, and can miss some damage to the journal.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};
use trialog_wire::batch::crc32c;
use trialog_wire::ids::{PartitionIndex, Uuid};

use super::journal_marker::JournalId;
use crate::LogKey;

pub const FILE: &str = "trialog-manifest";
const VERSION: u16 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The journal in use, and earlier ones that still have files.
    pub journals: Vec<ListedJournal>,
    /// Each log with the name of its topic.
    pub logs: BTreeMap<LogKey, String>,
    /// A `log-start-offset-checkpoint` of a lower generation may have entries that would delete
    /// records of these logs.
    pub start_generation: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedJournal {
    pub id: JournalId,
    /// The numbers of all files that it has had.
    pub numbers: RangeInclusive<u64>,
    /// The files that may have batches which recovery needs.
    pub files: Vec<ListedFile>,
}

/// A journal file. It may have grown, or have been reused with a later salt, since it was listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedFile {
    pub number: u64,
    pub salt: u64,
    pub len: u64,
    /// The end of its durable records.
    pub end: u64,
}

impl Manifest {
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u16(VERSION);
        put_count(&mut out, self.journals.len());
        for journal in &self.journals {
            out.put_u64(journal.id.0);
            out.put_u64(*journal.numbers.start());
            out.put_u64(*journal.numbers.end());
            put_count(&mut out, journal.files.len());
            for file in &journal.files {
                for number in [file.number, file.salt, file.len, file.end] {
                    out.put_u64(number);
                }
            }
        }
        let logs = Vec::from_iter(&self.logs);
        let topics = logs.chunk_by(|(left, _), (right, _)| left.0 == right.0);
        put_count(&mut out, topics.clone().count());
        for partitions in topics {
            let ((topic_id, _), name) = partitions[0];
            out.put_slice(&topic_id.0);
            put_count(&mut out, name.len());
            out.put_slice(name.as_bytes());
            put_count(&mut out, partitions.len());
            for ((_, partition), _) in partitions {
                out.put_i32(partition.0);
            }
        }
        out.put_i64(self.start_generation);
        out.put_u32(crc32c(&out));
        out.into()
    }

    /// `None` if the file is damaged or of another version.
    pub fn decode(file: &[u8]) -> Option<Manifest> {
        let (mut body, crc) = file.split_last_chunk()?;
        if crc32c(body) != u32::from_be_bytes(*crc) || body.try_get_u16().ok()? != VERSION {
            return None;
        }
        let mut manifest = Manifest::default();
        for _ in 0..body.try_get_u32().ok()? {
            manifest.journals.push(decode_journal(&mut body)?);
        }
        for _ in 0..body.try_get_u32().ok()? {
            let topic_id = Uuid(body.try_get_u128().ok()?.to_be_bytes());
            let len = body.try_get_u32().ok().filter(|len| *len <= 255)?;
            let name = str::from_utf8(body.split_off(..len as usize)?).ok()?;
            for _ in 0..body.try_get_u32().ok()? {
                let partition = PartitionIndex(body.try_get_i32().ok()?);
                manifest.logs.insert((topic_id, partition), name.to_owned());
            }
        }
        manifest.start_generation = body.try_get_i64().ok()?;
        body.is_empty().then_some(manifest)
    }
}

fn decode_journal(body: &mut &[u8]) -> Option<ListedJournal> {
    let mut journal = ListedJournal {
        id: JournalId(body.try_get_u64().ok()?),
        numbers: body.try_get_u64().ok()?..=body.try_get_u64().ok()?,
        files: Vec::new(),
    };
    for _ in 0..body.try_get_u32().ok()? {
        journal.files.push(ListedFile {
            number: body.try_get_u64().ok()?,
            salt: body.try_get_u64().ok()?,
            len: body.try_get_u64().ok()?,
            end: body.try_get_u64().ok()?,
        });
    }
    Some(journal)
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(u32::try_from(count).expect("a directory has fewer than 2^32 files"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_round_trips_and_damage_is_seen() {
        let log = |topic: u8, partition| {
            let key = (Uuid([topic; 16]), PartitionIndex(partition));
            (key, format!("topic-{topic}"))
        };
        let manifest = Manifest {
            journals: vec![ListedJournal {
                id: JournalId(u64::MAX),
                numbers: 3..=5,
                files: vec![ListedFile {
                    number: 4,
                    salt: 1,
                    len: 4096,
                    end: 1024,
                }],
            }],
            logs: BTreeMap::from([log(1, 0), log(1, 7), log(2, 0)]),
            start_generation: 9,
        };
        let file = manifest.encode();
        assert_eq!(Manifest::decode(&file), Some(manifest));
        for at in 0..file.len() {
            assert_eq!(Manifest::decode(&file[..at]), None, "{at} bytes");
            let mut damaged = file.to_vec();
            damaged[at] ^= 1;
            assert_eq!(Manifest::decode(&damaged), None, "byte {at}");
        }
    }
}

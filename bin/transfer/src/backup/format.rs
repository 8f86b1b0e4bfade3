//! The objects of a backup, in version 1. No object changes after it is written.
//!
//! - `data/N-RUN-K` has batches of many partitions, as their source stored them.
//! - `points/N` has the state of the entire backup, and the index of the data since point N - 1.
//!   It is written after that data, and only if it is absent. That alone commits the data, so a
//!   killed or second writer leaves at most unused data objects.
//! - `indexes/N` repeats that index, and stays while any point needs one of its extents. It is
//!   written after point N, and before point N + 1.
//!
//! Each object starts with the line `trialog-backup VERSION KIND`. In a point or an index, the line
//! also has the CRC-32C of the rest, which is JSON in a zstd frame. Extents have their own CRCs.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use trialog_core::wire::batch::crc32c;
use trialog_cursor::Cursor;

use super::access::Access;
use crate::groups::Groups;
use crate::topics::Topic;

pub const DATA_HEADER: &[u8] = b"trialog-backup 1 data\n";
/// The limit for one read, and for the JSON of a point or an index.
pub const OBJECT_BYTES_MAX: u64 = 512 << 20;

const MAGIC: &str = "trialog-backup";
const VERSION: &str = "1";

/// The state of a backup. Times are in ms since the epoch, by the clock of the writer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Point {
    /// Counts from 1.
    pub number: u64,
    /// Random, and the same in all points of a backup.
    pub backup_id: String,
    pub cluster_id: String,
    /// The point has no record from after this time.
    pub written_ms: i64,
    /// The newest complete point. An incomplete one only lets a backup that is behind continue.
    pub last_complete: Option<u64>,
    /// That point has all records from before this time.
    pub covers_ms: Option<i64>,
    pub topics: BTreeMap<String, SavedTopic>,
    pub groups: Groups,
    /// When the group offsets were read.
    pub groups_ms: Option<i64>,
    pub access: Access,
    /// The newest of the topics whose records only earlier points have, oldest first.
    pub ended: Vec<Ended>,
    /// The number of histories that the backup has started.
    pub histories: u64,
    pub index: Index,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedTopic {
    pub topic: Topic,
    /// By index.
    pub partitions: Vec<SavedPartition>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SavedPartition {
    /// The source's log start. Within a history, it never falls.
    pub start: i64,
    pub history: History,
    /// A new copy of a compacted partition, which replaces `history` once it has caught up.
    pub successor: Option<History>,
    /// The last offsets that the source deleted before they were copied.
    pub hole: Option<Range<i64>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryId(pub u64);

/// One continuous copy of a partition. Each of its extents begins where the previous one ends.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct History {
    pub id: HistoryId,
    /// No earlier index has an extent of it.
    pub first_point: u64,
    pub started_ms: i64,
    /// It has all records from before this time.
    pub covers_ms: Option<i64>,
    pub cursor: Cursor,
    /// The size of its extents, now and when it first caught up.
    pub bytes: u64,
    pub initial_bytes: u64,
}

/// A topic that has lost its records at the source.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ended {
    /// Its name.
    pub topic: String,
    /// What happened. It completes "the topic was".
    pub cause: String,
    /// When the backup noticed that, in ms since the epoch.
    pub time_ms: i64,
    /// The last complete point from before.
    pub last_point: u64,
}

/// The data objects of one point, in the order of their offsets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Index {
    pub backup_id: String,
    pub packs: Vec<Pack>,
}

/// A data object. It has at most one extent of each history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pack {
    pub name: String,
    pub extents: Vec<Extent>,
}

/// The `len` bytes at byte `at` of an object, which have the offsets `from..to` of a history.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Extent {
    pub history: HistoryId,
    pub from: i64,
    pub to: i64,
    pub at: u32,
    pub len: u32,
    pub crc: u32,
}

/// A numbered object with JSON.
pub trait Document: Serialize + DeserializeOwned {
    const FOLDER: &str;

    fn key(number: u64) -> String {
        format!("{}/{number:012}", Self::FOLDER)
    }

    fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("its keys are strings and numbers");
        let body = zstd::bulk::compress(&json, 1).expect("the level is valid");
        let header = format!("{MAGIC} {VERSION} {} {:08x}\n", Self::FOLDER, crc32c(&body));
        [header.as_bytes(), &body].concat()
    }

    /// The error follows the object's name.
    fn decode(object: &[u8]) -> Result<Self, String> {
        let line_len = object.iter().take(64).position(|byte| *byte == b'\n');
        let (line, body) = object.split_at(line_len.map_or(0, |len| len + 1));
        let line = String::from_utf8_lossy(line);
        match Vec::from_iter(line.split_ascii_whitespace())[..] {
            [MAGIC, VERSION, kind, crc]
                if kind == Self::FOLDER && crc == format!("{:08x}", crc32c(body)) => {}
            [MAGIC, version, ..] if version != VERSION && version.parse::<u32>().is_ok() => {
                return Err(format!(
                    "has format version {version}, but this release reads version {VERSION}"
                ));
            }
            _ => return Err("is damaged: its header or checksum is wrong".to_owned()),
        }
        let mut json = Vec::new();
        zstd::Decoder::with_buffer(body)
            .and_then(|decoder| decoder.take(OBJECT_BYTES_MAX).read_to_end(&mut json))
            .and_then(|_| Ok(serde_json::from_slice(&json)?))
            .map_err(|error| format!("is damaged: {error}"))
            .and_then(Self::checked)
    }

    /// Rejects the values that no backup writes.
    fn checked(self) -> Result<Self, String> {
        Ok(self)
    }
}

impl Document for Point {
    const FOLDER: &str = "points";

    /// A backup continues both counters, which must never repeat a value.
    fn checked(self) -> Result<Point, String> {
        if self.number.max(self.histories) > u64::MAX / 2 {
            return Err("is damaged: a counter is out of range".to_owned());
        }
        Ok(self)
    }
}

impl Document for Index {
    const FOLDER: &str = "indexes";
}

impl Point {
    pub fn is_complete(&self) -> bool {
        self.last_complete == Some(self.number)
    }

    /// Each partition, with its topic's name and its index.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &SavedPartition)> {
        self.topics.iter().flat_map(|(name, saved)| {
            (0..)
                .zip(&saved.partitions)
                .map(|(index, partition)| (name.as_str(), index, partition))
        })
    }
}

impl SavedPartition {
    /// The offsets that a restore gives it.
    pub fn offsets(&self) -> Range<i64> {
        let end = self.history.cursor.end().max(0);
        self.start.clamp(0, end)..end
    }
}

impl Pack {
    pub const FOLDER: &str = "data";

    pub fn key(name: &str) -> String {
        format!("{}/{name}", Pack::FOLDER)
    }

    /// The point that an object was written for.
    pub fn point_of(name: &str) -> Option<u64> {
        name.split_once('-')?.0.parse().ok()
    }
}

impl Extent {
    pub fn bytes(&self) -> Range<u64> {
        u64::from(self.at)..u64::from(self.at) + u64::from(self.len)
    }
}

#[cfg(test)]
mod tests;

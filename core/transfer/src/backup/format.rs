//! The objects of a backup, in version 2. It also reads version 1.
//!
//! - `data/N-RUN-K` is a *pack*: batches of many partitions, as their source stored them.
//! - `points/N` has the state of the entire backup, and index N. It is written after that data, and
//!   only if it is absent. That alone commits the data, so a killed or second writer leaves at most
//!   unused packs.
//! - `indexes/N` repeats that index: the packs since point N - 1, or since an earlier point if it
//!   merges other indexes. It is written after point N, and before point N + 1.
//! - `data/N-RUN-K.rest` stands in for a pack that was damaged, or mostly expired. See `packs`.
//! - `holds/N-DEADLINE-OWNER-DEADLINE` keeps point N from expiring during a restore.
//!
//! Each object starts with the line `trialog-backup VERSION KIND`. In a point or an index, the line
//! also has the CRC-32C of the rest, which is JSON in a zstd frame. Extents have their own CRCs.

use std::io::{BufReader, Read};
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize, Serializer};
use trialog_wire::batch::crc32c;

use crate::io::{Error, Found, Result, Store, Unusable};

pub const DATA_HEADER: &[u8] = b"trialog-backup 2 data\n";
/// The limit for one read.
pub const OBJECT_BYTES_MAX: u64 = 512 << 20;
pub const ENTIRE: Range<u64> = 0..OBJECT_BYTES_MAX;
/// The limit for the JSON of a document.
const JSON_BYTES_MAX: u64 = 1 << 30;
/// A larger one is parsed as a stream, which is slower.
const SLICE_BYTES_MAX: u64 = 16 << 20;

const MAGIC: &str = "trialog-backup";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HistoryId(pub u64);

/// Some packs, in the order of their offsets.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Index {
    pub backup_id: String,
    pub packs: Vec<Pack>,
}

/// A data object. It has at most one extent of each history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pack {
    pub name: String,
    /// An index may omit those that have expired.
    pub extents: Vec<Extent>,
    /// The size of the object.
    #[serde(default)]
    pub bytes: u64,
    /// Packs of one class have topics that expire alike.
    #[serde(default)]
    pub class: u8,
}

/// The `len` bytes at byte `at` of an object, which have the offsets `from..to` of a history.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize)]
pub struct Extent {
    pub history: HistoryId,
    pub from: i64,
    pub to: i64,
    pub at: u32,
    pub len: u32,
    pub crc: u32,
}

/// An object with JSON.
pub trait Document: Serialize + DeserializeOwned {
    const FOLDER: &str;

    fn key(number: u64) -> String {
        format!("{}/{number:012}", Self::FOLDER)
    }

    /// Fails rather than return what [`Document::decode`] would reject.
    fn encode(&self) -> Result<Vec<u8>> {
        let json = serde_json::to_vec(self).expect("its keys are strings and numbers");
        let body = zstd::bulk::compress(&json, 1).expect("the level is valid");
        if json.len() as u64 >= JSON_BYTES_MAX || body.len() as u64 >= OBJECT_BYTES_MAX / 2 {
            return Err(Error::fatal(
                "the metadata of the cluster is too large for a point. Leave out groups with --exclude-groups",
            ));
        }
        let header = format!("{MAGIC} 2 {} {:08x}\n", Self::FOLDER, crc32c(&body));
        Ok([header.as_bytes(), &body].concat())
    }

    fn decode(object: &[u8]) -> Found<Self> {
        let (line, body) = split_line(object);
        match Vec::from_iter(line.split_ascii_whitespace())[..] {
            [MAGIC, "1" | "2", kind, crc]
                if kind == Self::FOLDER && crc == format!("{:08x}", crc32c(body)) => {}
            _ if let Some(version) = later_version(object) => {
                return Err(Unusable::Damaged(format!(
                    "has format version {version}, but this release reads versions 1 and 2"
                )));
            }
            _ => return Err(Unusable::damaged("its header or checksum is wrong")),
        }
        let decoder = zstd::Decoder::with_buffer(body).map_err(Unusable::damaged)?;
        let (mut json, mut head) = (decoder.take(JSON_BYTES_MAX), Vec::new());
        (&mut json)
            .take(SLICE_BYTES_MAX)
            .read_to_end(&mut head)
            .map_err(Unusable::damaged)?;
        let parsed = if (head.len() as u64) < SLICE_BYTES_MAX {
            serde_json::from_slice(&head)
        } else {
            serde_json::from_reader(BufReader::new(head.chain(json)))
        };
        parsed.map_err(Unusable::damaged).and_then(Self::checked)
    }

    /// Rejects the values that no backup writes, and completes those of version 1.
    fn checked(self) -> Found<Self>;

    fn read(store: &mut dyn Store, number: u64) -> Result<Found<Self>> {
        let object = store.read(&Self::key(number), ENTIRE)?;
        Ok(object.and_then(|object| Self::decode(&object)))
    }

    /// The numbers in the store, in order.
    fn numbers(store: &mut dyn Store) -> Result<Vec<u64>> {
        let names = store.list(Self::FOLDER)?;
        let names = names.iter().filter(|name| name.len() == 12);
        Ok(names.filter_map(|name| name.parse().ok()).collect())
    }
}

/// The version in the header of an object, if this release cannot read it.
pub fn later_version(object: &[u8]) -> Option<u32> {
    match Vec::from_iter(split_line(object).0.split_ascii_whitespace())[..] {
        [MAGIC, version, ..] => version.parse().ok().filter(|version| *version > 2),
        _ => None,
    }
}

/// The first line of an object, and what follows it.
pub fn split_line(object: &[u8]) -> (&str, &[u8]) {
    let line_len = object.iter().take(64).position(|byte| *byte == b'\n');
    let (line, body) = object.split_at(line_len.map_or(0, |len| len + 1));
    (str::from_utf8(line).unwrap_or_default(), body)
}

impl Document for Index {
    const FOLDER: &str = "indexes";

    fn checked(mut self) -> Found<Index> {
        for pack in &mut self.packs {
            let ends = pack.extents.iter().map(|extent| extent.bytes().end);
            pack.bytes = ends.fold(pack.bytes, u64::max).min(OBJECT_BYTES_MAX);
        }
        Ok(self)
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

    /// The size of its listed extents.
    pub fn listed_bytes(&self) -> u64 {
        self.extents
            .iter()
            .map(|extent| u64::from(extent.len))
            .sum()
    }
}

impl Extent {
    pub fn bytes(&self) -> Range<u64> {
        u64::from(self.at)..u64::from(self.at) + u64::from(self.len)
    }
}

/// An array, because a week has millions. Version 1 has an object.
impl Serialize for Extent {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        (
            self.history,
            self.from,
            self.to,
            self.at,
            self.len,
            self.crc,
        )
            .serialize(serializer)
    }
}

//! The offsets of consumer groups, and the start offsets of share groups.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::io::TopicPartition;
use crate::topic::{self, Properties};

/// A transaction that is still open this long after a commit was not part of it. The value is the
/// default of `transaction.max.timeout.ms`.
pub const MARKER_DELAY_MAX_MS: i64 = 900_000;
/// A copy keeps deleted input while group offsets are held for less. Later, it names what is gone.
pub(crate) const INPUT_HOLD_MAX_MS: u64 = 24 * 3_600_000;
/// Longer metadata is kept compressed.
const PLAIN_BYTES_MAX: usize = 128;
/// Far above the 32 KiB of a string in the protocol.
const METADATA_BYTES_MAX: usize = 1 << 20;

/// Groups by id.
pub type Groups = BTreeMap<String, Group>;

/// How a group stores its position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Any group that commits offsets, also a streams group.
    Consumer,
    /// It has start offsets.
    Share,
}

/// What is copied of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Group {
    pub kind: Kind,
    pub commits: Vec<Commit>,
    /// Only of a share group, whose isolation level is among them.
    pub properties: Properties,
}

/// A group's offset in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs)]
pub struct Commit {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// Kafka Streams keeps its stream time here.
    pub metadata: Metadata,
    /// A copied commit has no leader epoch: a consumer would wait forever for the source's.
    #[serde(skip)]
    pub has_epoch: bool,
}

/// Input that a group will not read, because its offset is raised to the log start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[allow(missing_docs)]
pub struct SkippedInput {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub offsets: Range<i64>,
}

/// The text of a commit. A long one is compressed, in memory too: 4 KiB of zero bytes would take
/// 24 KiB of JSON for each offset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub struct Metadata(Stored);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Stored {
    Plain(String),
    /// A zstd frame in Base64.
    Compressed {
        zstd: String,
    },
}

impl Metadata {
    /// Compresses a long text.
    #[must_use]
    pub fn new(text: &str) -> Metadata {
        if text.len() <= PLAIN_BYTES_MAX {
            return Metadata(Stored::Plain(text.to_owned()));
        }
        let frame = zstd::bulk::compress(text.as_bytes(), 1).expect("the level is valid");
        Metadata(Stored::Compressed {
            zstd: STANDARD.encode(frame),
        })
    }

    /// The text. It is empty if a forged point has an invalid frame.
    #[must_use]
    pub fn text(&self) -> String {
        let expand = |encoded: &str| {
            let frame = STANDARD.decode(encoded).ok()?;
            String::from_utf8(zstd::bulk::decompress(&frame, METADATA_BYTES_MAX).ok()?).ok()
        };
        match &self.0 {
            Stored::Plain(text) => text.clone(),
            Stored::Compressed { zstd } => expand(zstd).unwrap_or_default(),
        }
    }

    pub(crate) fn compressed_len(&self) -> usize {
        match &self.0 {
            Stored::Plain(_) => 0,
            Stored::Compressed { zstd } => zstd.len(),
        }
    }
}

impl Default for Metadata {
    fn default() -> Metadata {
        Metadata::new("")
    }
}

impl From<Stored> for Metadata {
    fn from(stored: Stored) -> Metadata {
        match stored {
            Stored::Plain(text) => Metadata::new(&text),
            compressed => Metadata(compressed),
        }
    }
}

impl Commit {
    /// Its partition.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        topic::partition(&self.topic, self.partition)
    }
}

impl fmt::Display for SkippedInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SkippedInput {
            group,
            topic,
            partition,
            offsets,
        } = self;
        let (first, last) = (offsets.start, offsets.end.saturating_sub(1));
        write!(
            f,
            "group {group} skips offsets {first} to {last} of {topic}-{partition}"
        )
    }
}

impl Group {
    /// Its commits.
    #[must_use]
    pub fn by_partition(&self) -> BTreeMap<TopicPartition, &Commit> {
        let commits = self.commits.iter();
        commits
            .map(|commit| (commit.topic_partition(), commit))
            .collect()
    }
}

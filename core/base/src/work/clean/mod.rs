//! The jobs of log compaction: [`MapKeys`] finds the latest offset of each key, and [`Clean`] rewrites batches without their obsolete
//! records. The log makes every decision that needs only batch headers, so these jobs know nothing of producers or transactions.
//! [`MatchKeys`] checks afterwards whether compaction explains the records that a replica lacks.

mod decode;
mod key_map;
mod missing;
mod rewrite;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::Offset;

pub use key_map::KeyMap;
pub use missing::{KeySource, MatchKeys, Matched, MissingRecords, WitnessBlock};

/// Adds the keys of some batches to a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapKeys {
    /// Complete batches with valid CRCs.
    pub block: Bytes,
    /// The positions in `block` of the batches to map.
    pub batches: Vec<u32>,
    /// The job changes the map in place, unless it is shared.
    pub keys: KeyMap,
}

/// The result of [`MapKeys`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mapped {
    /// The map, with the new keys.
    pub keys: KeyMap,
    /// The first record that did not fit into the map. No later record was mapped.
    pub full_at: Option<Offset>,
}

/// Rewrites a block of batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clean {
    /// Complete batches with valid CRCs.
    pub block: Bytes,
    /// One rule for each batch.
    pub rules: Vec<BatchRule>,
    /// The latest offset of each key.
    pub keys: KeyMap,
    /// Records from this offset on were not mapped, so [`Retain::Latest`] keeps them.
    pub end: Offset,
}

impl Clean {
    /// A job that only frees the map. That takes about 0.1 ms per MiB, which is too long for a step.
    #[must_use]
    pub fn releasing(keys: KeyMap) -> Clean {
        Clean {
            block: Bytes::new(),
            rules: Vec::new(),
            keys,
            end: Offset(0),
        }
    }
}

/// How [`Clean`] treats one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchRule {
    /// The records that stay.
    pub retain: Retain,
    /// If no record stays, an empty batch does, with the same offsets, epoch and producer.
    pub keep_header: bool,
    /// A new delete horizon in ms, which is set if a tombstone or a control record stays. KIP-534.
    pub delete_horizon: Option<i64>,
}

/// The records of a batch that stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retain {
    /// Every record.
    All,
    /// The records whose key has no later offset in the map. As in Kafka, records without a key are removed.
    Latest,
    /// The same, without tombstones.
    LatestValues,
    /// No record.
    Nothing,
}

/// The result of [`Clean`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cleaned {
    /// The batches that stay.
    pub data: Bytes,
    /// Their headers.
    pub headers: Vec<BatchHeader>,
    /// Whether `data` differs from the block.
    pub is_changed: bool,
}

/// A batch whose records cannot be decoded, although its CRC is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidBatch {
    /// Its base offset.
    pub offset: Offset,
    /// The defect, for the operator.
    pub reason: String,
}

pub(super) use decode::DECOMPRESSED_BYTES_MAX;
pub(super) use key_map::map_keys;
pub(super) use missing::match_keys;
pub(super) use rewrite::clean;

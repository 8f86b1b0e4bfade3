//! Fetch sessions (KIP-227), and the per-partition types of a fetch request and its response.
//!
//! Owns the state that fetchers have sent in earlier requests. Never reads a log: `api` reads the partitions, and passes the results here.

pub mod session;

use std::collections::BTreeMap;

use trialog_base::indexed_map::Bucket;
use trialog_extension::message::Ages;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId, Uuid};
use trialog_wire::{ErrorCode, Parts, Str};

/// How a request names a topic: by id since version 13 (KIP-516), by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicRef {
    /// Topic id.
    Id(Uuid),
    /// Topic name.
    Name(Str),
}

/// A partition as a fetch request names it. A key by topic id never equals a key by topic name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FetchKey {
    /// The partition index. Keys compare it first, so that a long topic name that many partitions share is seldom compared.
    pub partition: PartitionIndex,
    /// The topic.
    pub topic: TopicRef,
}

impl Bucket for FetchKey {
    fn bucket(&self) -> usize {
        match &self.topic {
            TopicRef::Id(id) => (*id, self.partition).bucket(),
            TopicRef::Name(name) => {
                // The names of related topics usually differ in their length or at their end.
                let name = name.as_bytes();
                let mix =
                    |sum: usize, byte: &u8| (sum ^ usize::from(*byte)).wrapping_mul(0x9e37_79b1);
                let topic = name.iter().rev().take(4).fold(name.len(), mix);
                topic.wrapping_add(self.partition.0 as usize)
            }
        }
    }
}

/// Copies keys that outlive their request, so that they do not keep its frame alive. The partitions of a topic share one copy of its name: a
/// request may list a million partitions under a name of 32 KiB.
#[derive(Debug, Default)]
pub struct DetachedKeys {
    /// Each topic name of the request, with its copy.
    names: BTreeMap<Str, Str>,
}

impl DetachedKeys {
    /// A copy of `key` that does not refer to the request's frame.
    pub fn key(&mut self, key: &FetchKey) -> FetchKey {
        let topic = match &key.topic {
            TopicRef::Id(id) => TopicRef::Id(*id),
            TopicRef::Name(name) => {
                let copy = self.names.entry(name.clone());
                TopicRef::Name(copy.or_insert_with(|| name.detached()).clone())
            }
        };
        let partition = key.partition;
        FetchKey { partition, topic }
    }
}

/// A fetcher's position and limits in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    /// The fetch offset.
    pub offset: Offset,
    /// The most bytes to return. It may be negative on the wire; then only the batch that guarantees progress is returned.
    pub max_bytes: i32,
    /// The leader epoch that the client knows, if it sent one (KIP-320).
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The epoch of the client's last record, if it sent one (KIP-595).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// A follower's log start offset; -1 from a consumer.
    pub log_start: Offset,
}

/// The result of a fetch for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchResult {
    /// The partition.
    pub key: FetchKey,
    /// The position that was requested.
    pub position: FetchPosition,
    /// The partition's error code. A result with an error has no records.
    pub error: ErrorCode,
    /// High watermark; -1 with an error.
    pub high_watermark: Offset,
    /// Last stable offset; -1 with an error.
    pub last_stable_offset: Offset,
    /// Log start offset; -1 with an error.
    pub log_start: Offset,
    /// Set if the client's log has diverged from this one: the last common epoch and its end offset.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// Complete record batches.
    pub records: Parts,
    /// For a follower: how long ago `records` arrived.
    pub ages: Ages,
    /// For `read_committed`: the aborted transactions in `records`, each with its producer and first offset.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// There is, or may be, more to read than `records`.
    pub more: bool,
    /// The follower that the consumer should read instead (KIP-392).
    pub preferred_replica: Option<NodeId>,
}

impl FetchResult {
    /// A result that holds only an error.
    #[must_use]
    pub fn failed(key: FetchKey, position: FetchPosition, error: ErrorCode) -> FetchResult {
        FetchResult {
            key,
            position,
            error,
            high_watermark: Offset(-1),
            last_stable_offset: Offset(-1),
            log_start: Offset(-1),
            diverging: None,
            records: Parts::new(),
            ages: Ages::default(),
            aborted: Vec::new(),
            more: false,
            preferred_replica: None,
        }
    }

    /// True if there is nothing to return, and the same fetch would return nothing until the partition changes.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.records.is_empty() && self.is_complete()
    }

    /// True if it has all records that the fetcher may read.
    fn is_complete(&self) -> bool {
        let is_ok = self.error == ErrorCode::NONE && self.diverging.is_none();
        is_ok && !self.more && self.preferred_replica.is_none()
    }
}

//! Committed offsets: commit, fetch, deletion and expiry. A transactional offset takes effect when its transaction commits.

mod by_partition;
mod commit;
mod delete;
mod eviction;
mod expiry;
mod fetch;
mod footprint;
mod log_start;
mod resets;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::time::WallMs;
use trialog_wire::ids::{ProducerId, Uuid};
use trialog_wire::{OffsetCommitKey, OffsetCommitValue, Str};

use super::{Record, encode};

use by_partition::ByPartition;
pub use by_partition::OffsetKey;
use eviction::Evictable;
use expiry::Cleanup;
use footprint::BytesByGroup;

/// The `expire_timestamp` of an offset that uses the broker's retention.
const NO_EXPIRY: i64 = -1;

/// The offsets of all groups of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    committed: ByPartition<Committed>,
    /// The offsets of open transactions, by producer.
    pending: ByPartition<BTreeMap<ProducerId, Committed>>,
    /// The group, topic and partition of each entry of `pending`.
    transactions: BTreeMap<ProducerId, BTreeSet<(Str, Str, i32)>>,
    /// The number of offset records replayed since the partition began to load.
    replayed: u64,
    cleanup: Cleanup,
    /// As of the last expiry check or the load.
    evictable: Evictable,
    /// The sum of [`Committed::short_metadata_bytes`] over `committed`.
    short_metadata_bytes: BytesByGroup,
    /// The sum of [`Committed::pending_bytes`] over `pending`.
    pending_bytes: BytesByGroup,
}

/// One committed offset. It is kept small, as there may be a hundred thousand of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Committed {
    offset: i64,
    commit_timestamp: i64,
    /// An explicit expiry time, which overrides the broker's retention, or [`NO_EXPIRY`].
    expire_timestamp: i64,
    /// The sequence number of the record in replay order. Between a transactional and a plain commit, the one written last wins.
    sequence: u64,
    /// A slice of its record, which the latest and the committed state share. `None` if empty.
    metadata: Option<Box<Str>>,
    /// [`Uuid::ZERO`] if the record has none.
    topic_id: Uuid,
    leader_epoch: i32,
    /// The time of the first of the replayed commits that repeat `offset`, in seconds since 1970.
    /// Compaction can make it later. It only serves reports, and fits into the padding.
    unchanged_since_s: u32,
}

impl Committed {
    fn new(value: &OffsetCommitValue, sequence: u64) -> Committed {
        Committed {
            offset: value.offset,
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: value.expire_timestamp,
            sequence,
            metadata: (!value.metadata.is_empty()).then(|| Box::new(value.metadata.clone())),
            topic_id: value.topic_id,
            leader_epoch: value.leader_epoch,
            unchanged_since_s: u32::try_from(value.commit_timestamp / 1000).unwrap_or(u32::MAX),
        }
    }

    /// Whether this offset belongs to the topic `id`. [`Uuid::ZERO`] on either side matches any topic.
    fn matches_topic(&self, id: Uuid) -> bool {
        id == Uuid::ZERO || self.topic_id == Uuid::ZERO || self.topic_id == id
    }

    fn metadata(&self) -> Str {
        self.metadata.as_deref().cloned().unwrap_or_default()
    }

    fn value(&self) -> OffsetCommitValue {
        OffsetCommitValue {
            offset: self.offset,
            leader_epoch: self.leader_epoch,
            metadata: self.metadata(),
            commit_timestamp: self.commit_timestamp,
            expire_timestamp: self.expire_timestamp,
            topic_id: self.topic_id,
            ..Default::default()
        }
    }
}

/// The version in which Kafka writes `value`: only version 1 has an expiry timestamp.
fn version(value: &OffsetCommitValue) -> i16 {
    if value.expire_timestamp == NO_EXPIRY {
        4
    } else {
        1
    }
}

fn key(group: &Str, topic: &Str, partition: i32) -> OffsetCommitKey {
    OffsetCommitKey {
        group: group.clone(),
        topic: topic.clone(),
        partition,
        ..Default::default()
    }
}

impl Offsets {
    /// The number of committed offsets of all groups.
    pub(super) fn committed_count(&self) -> usize {
        self.committed.len()
    }

    /// The committed offsets after `after`, in key order.
    pub(super) fn committed_after(
        &self,
        after: &OffsetKey,
    ) -> impl Iterator<Item = (OffsetKey, i64)> {
        self.committed
            .after(after)
            .map(|(key, committed)| (key, committed.offset))
    }

    /// The topic, partition and committed offset of each of `group`'s, and since when it is that.
    pub(super) fn committed_since(
        &self,
        group: &str,
    ) -> impl Iterator<Item = (&Str, i32, i64, WallMs)> {
        let topics = self.committed.group(group).into_iter().flatten();
        topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(move |(partition, committed)| {
                let since = WallMs(i64::from(committed.unchanged_since_s) * 1000);
                (topic, *partition, committed.offset, since)
            })
        })
    }

    /// The topics in which `group` has a committed offset.
    pub(super) fn committed_topics(&self, group: &str) -> impl Iterator<Item = &Str> {
        self.committed
            .group(group)
            .into_iter()
            .flat_map(BTreeMap::keys)
    }

    /// Replays an offset record. `producer` is set for a transactional record, which takes effect only if the transaction commits.
    pub fn replay(
        &mut self,
        key: OffsetCommitKey,
        value: Option<OffsetCommitValue>,
        producer: Option<ProducerId>,
    ) {
        self.replayed += 1;
        let (group, topic, partition) = (&key.group, &key.topic, key.partition);
        match (value, producer) {
            (Some(value), None) => {
                self.set(
                    group,
                    topic,
                    partition,
                    Committed::new(&value, self.replayed),
                );
            }
            (Some(value), Some(producer)) => {
                let pending = self.pending.entry(group, topic, partition);
                let offset = Committed::new(&value, self.replayed);
                let after = offset.pending_bytes(group);
                let replaced = pending.insert(producer, offset);
                let before = replaced.map_or(0, |offset| offset.pending_bytes(group));
                self.pending_bytes.replace(group, before, after);
                let partition_key = (group.detached(), topic.detached(), partition);
                self.transactions
                    .entry(producer)
                    .or_default()
                    .insert(partition_key);
            }
            (None, _) => self.forget(key),
        }
    }

    fn set(&mut self, group: &Str, topic: &Str, partition: i32, mut offset: Committed) {
        let after = offset.short_metadata_bytes();
        let entry = self.committed.entry(group, topic, partition);
        let is_new = entry.sequence == 0;
        if !is_new && (entry.offset, entry.topic_id) == (offset.offset, offset.topic_id) {
            offset.unchanged_since_s = entry.unchanged_since_s;
        }
        let replaced = std::mem::replace(entry, offset);
        let before = replaced.short_metadata_bytes();
        self.short_metadata_bytes.replace(group, before, after);
    }

    /// Applies a tombstone, which also removes the partition's pending transactional offsets.
    fn forget(&mut self, key: OffsetCommitKey) {
        let key = (key.group, key.topic, key.partition);
        if let Some(removed) = self.committed.remove(&key.0, &key.1, key.2) {
            let before = removed.short_metadata_bytes();
            self.short_metadata_bytes.replace(&key.0, before, 0);
        }
        let pending = self.pending.remove(&key.0, &key.1, key.2);
        for (producer, offset) in pending.unwrap_or_default() {
            let before = offset.pending_bytes(&key.0);
            self.pending_bytes.replace(&key.0, before, 0);
            if let Some(keys) = self.transactions.get_mut(&producer) {
                keys.remove(&key);
                if keys.is_empty() {
                    self.transactions.remove(&producer);
                }
            }
        }
    }

    /// The transaction of `producer` has ended.
    pub fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        for (group, topic, partition) in self.transactions.remove(&producer).unwrap_or_default() {
            let all = self.pending.entry(&group, &topic, partition);
            let pending = all.remove(&producer);
            let before = pending
                .as_ref()
                .map_or(0, |offset| offset.pending_bytes(&group));
            self.pending_bytes.replace(&group, before, 0);
            if all.is_empty() {
                self.pending.remove(&group, &topic, partition);
            }
            let Some(pending) = pending.filter(|_| commit) else {
                continue;
            };
            // A commit that was written after the transaction's offset wins, although it took effect first (KAFKA-14505).
            let newer = self.committed.get(&group, &topic, partition);
            if newer.is_none_or(|other| other.sequence < pending.sequence) {
                self.set(&group, &topic, partition, pending);
            }
        }
    }

    /// For a mutant: makes the pending offsets of `producer` look newer than the next plain commits.
    fn postdate(&mut self, producer: ProducerId) {
        for (group, topic, partition) in self.transactions.get(&producer).into_iter().flatten() {
            if let Some(pending) = self
                .pending
                .entry(group, topic, *partition)
                .get_mut(&producer)
            {
                pending.sequence = self.replayed + 1_000;
            }
        }
    }

    /// Whether `group` has a committed offset for the partition.
    #[must_use]
    pub fn has_committed(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.committed.get(group, topic, partition).is_some()
    }

    /// Whether an open transaction has a pending offset for the partition.
    #[must_use]
    pub fn has_open_transaction(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.pending.get(group, topic, partition).is_some()
    }

    /// The topics and partitions for which `group` has a committed or pending offset.
    fn partitions(&self, group: &str) -> Vec<(Str, i32)> {
        let committed = self.committed.partitions(group);
        let pending = self.pending.partitions(group);
        let pending =
            pending.filter(|(topic, partition)| !self.has_committed(group, topic, *partition));
        let all = committed.chain(pending);
        all.map(|(topic, partition)| (topic.clone(), partition))
            .collect()
    }

    /// Whether `group` has any committed or pending offset.
    #[must_use]
    pub fn has_group(&self, group: &str) -> bool {
        self.committed.group(group).is_some() || self.pending.group(group).is_some()
    }

    /// The records whose replay rebuilds the committed offsets of `group`. Pending transactional offsets are not included.
    #[must_use]
    pub fn records(&self, group: &str) -> Vec<Record> {
        let topics = self.committed.group(group).into_iter().flatten();
        let group = Str::from(group.to_string());
        let all = topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, committed)| {
                let value = committed.value();
                let version = version(&value);
                encode(
                    &key(&group, topic, *partition).into(),
                    Some(&(value.into(), version)),
                )
            })
        });
        all.collect()
    }

    /// The first group after `after` that has offsets.
    #[must_use]
    pub fn next_group(&self, after: Option<&Str>) -> Option<&Str> {
        self.committed.next_group(after)
    }
}

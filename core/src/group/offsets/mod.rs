//! How far each group has read: commits, fetches, deletion and expiry. Offsets that a transaction brought count when it is committed.

mod by_partition;
mod commit;
mod delete;
mod expiry;
mod fetch;
#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::{Record, encode};
use crate::ids::{ProducerId, Uuid};
use crate::wire::{OffsetCommitKey, OffsetCommitValue, Str};

use by_partition::ByPartition;
pub use by_partition::OffsetKey;
use expiry::Cleanup;

/// In a record: the offset has no expiry of its own.
const NO_EXPIRY: i64 = -1;

/// The offsets of all groups of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    committed: ByPartition<Committed>,
    /// What transactions that have not ended brought, by producer.
    pending: ByPartition<BTreeMap<ProducerId, Committed>>,
    /// The group, topic and partition of each entry of `pending`.
    transactions: BTreeMap<ProducerId, BTreeSet<(Str, Str, i32)>>,
    /// How many records were replayed in this life of the coordinator.
    replayed: u64,
    cleanup: Cleanup,
}

/// One offset, as its record has it. There may be a hundred thousand of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Committed {
    offset: i64,
    commit_timestamp: i64,
    /// [`NO_EXPIRY`], or when it expires whatever the broker's retention is.
    expire_timestamp: i64,
    /// The how manieth record brought it. Of a transaction's offset and a plain one the one that was written last counts.
    nth: u64,
    metadata: Box<str>,
    /// [`Uuid::ZERO`] if the record has none.
    topic_id: Uuid,
    leader_epoch: i32,
}

impl Committed {
    fn new(value: &OffsetCommitValue, nth: u64) -> Committed {
        Committed {
            offset: value.offset,
            commit_timestamp: value.commit_timestamp,
            expire_timestamp: value.expire_timestamp,
            nth,
            metadata: value.metadata.as_str().into(),
            topic_id: value.topic_id,
            leader_epoch: value.leader_epoch,
        }
    }

    /// Is it an offset in the topic `id`? Both may be [`Uuid::ZERO`]: any topic.
    fn is_of(&self, id: Uuid) -> bool {
        id == Uuid::ZERO || self.topic_id == Uuid::ZERO || self.topic_id == id
    }

    fn metadata(&self) -> Str {
        if self.metadata.is_empty() {
            return Str::EMPTY;
        }
        Str::from(self.metadata.to_string())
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

/// The version in which Kafka writes `value`: only version 1 can tell when an offset expires.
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

    /// Replays a record. `producer` wrote it within a transaction: it counts when the transaction is committed.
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
                let own = self.committed.entry(group, topic, partition);
                *own = Committed::new(&value, self.replayed);
            }
            (Some(value), Some(producer)) => {
                let own = self.pending.entry(group, topic, partition);
                own.insert(producer, Committed::new(&value, self.replayed));
                let place = (group.detached(), topic.detached(), partition);
                self.transactions.entry(producer).or_default().insert(place);
            }
            (None, _) => self.forget(key),
        }
    }

    /// What open transactions brought for the partition is forgotten, too.
    fn forget(&mut self, key: OffsetCommitKey) {
        let place = (key.group, key.topic, key.partition);
        self.committed.remove(&place.0, &place.1, place.2);
        let pending = self.pending.remove(&place.0, &place.1, place.2);
        for producer in pending.unwrap_or_default().into_keys() {
            if let Some(places) = self.transactions.get_mut(&producer) {
                places.remove(&place);
                if places.is_empty() {
                    self.transactions.remove(&producer);
                }
            }
        }
    }

    /// The transaction of `producer` has ended.
    pub fn end_transaction(&mut self, producer: ProducerId, commit: bool) {
        for (group, topic, partition) in self.transactions.remove(&producer).unwrap_or_default() {
            let all = self.pending.entry(&group, &topic, partition);
            let own = all.remove(&producer);
            if all.is_empty() {
                self.pending.remove(&group, &topic, partition);
            }
            let Some(own) = own.filter(|_| commit) else {
                continue;
            };
            // An offset that was written after the transaction's stays, although it was committed before. (KAFKA-14505.)
            let newer = self.committed.get(&group, &topic, partition);
            if newer.is_none_or(|other| other.nth < own.nth) {
                *self.committed.entry(&group, &topic, partition) = own;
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
                pending.nth = self.replayed + 1_000;
            }
        }
    }

    /// Has `group` an offset in the partition?
    #[must_use]
    pub fn has_committed(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.committed.get(group, topic, partition).is_some()
    }

    /// Does an open transaction bring an offset for the partition?
    #[must_use]
    pub fn has_open_transaction(&self, group: &str, topic: &str, partition: i32) -> bool {
        self.pending.get(group, topic, partition).is_some()
    }

    /// The topics and partitions in which `group` has an offset, or one in an open transaction.
    fn places(&self, group: &str) -> Vec<(Str, i32)> {
        let committed = self.committed.partitions(group);
        let pending = self.pending.partitions(group);
        let pending =
            pending.filter(|(topic, partition)| !self.has_committed(group, topic, *partition));
        let all = committed.chain(pending);
        all.map(|(topic, partition)| (topic.clone(), partition))
            .collect()
    }

    /// Has `group` an offset, or one in an open transaction?
    #[must_use]
    pub fn has_group(&self, group: &str) -> bool {
        self.committed.group(group).is_some() || self.pending.group(group).is_some()
    }

    /// The records from which replay makes the offsets of `group`. What open transactions brought is not in them.
    #[must_use]
    pub fn records(&self, group: &str) -> Vec<Record> {
        let topics = self.committed.group(group).into_iter().flatten();
        let group = Str::from(group.to_string());
        let all = topics.flat_map(|(topic, partitions)| {
            partitions.iter().map(|(partition, own)| {
                let value = own.value();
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

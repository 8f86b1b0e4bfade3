//! Buffers the records of an open metadata transaction (KIP-868), which are not visible until it ends.
//!
//! New topics and partitions are kept in their final form, so that ending a transaction of thousands of partitions only moves them. Applies
//! nothing itself.

use std::collections::BTreeMap;

use trialog_wire::ids::Uuid;
use trialog_wire::{MetadataRecord, PartitionRecord};

use super::{Partition, Topic, Topics};

/// The changes of an open transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Transaction {
    /// Topics that it creates, by id.
    pub(super) created: BTreeMap<Uuid, Topic>,
    /// New partitions of existing topics, by topic.
    pub(super) added_partitions: BTreeMap<Uuid, BTreeMap<i32, Partition>>,
    /// Records to apply after those, in order: ConfigRecords, and every record from the first one of another type on.
    pub(super) deferred: Vec<MetadataRecord>,
    /// Set once a record of another type has arrived.
    mixed: bool,
}

impl Transaction {
    /// Buffers the next record. `topics` are those of the image, without the transaction.
    pub(super) fn take(&mut self, record: MetadataRecord, topics: &Topics) {
        if self.mixed {
            return self.deferred.push(record);
        }
        match record {
            MetadataRecord::Topic(record) if !self.created.contains_key(&record.topic_id) => {
                self.created.insert(record.topic_id, Topic::of(record));
            }
            MetadataRecord::Partition(record) => match self.partitions_for(&record, topics) {
                Some(partitions) => {
                    partitions.insert(record.partition_id, Partition::of(&record));
                }
                None => self.defer(record.into()),
            },
            // A ConfigRecord refers to its topic by name, so its order relative to the topic's records does not matter.
            MetadataRecord::Config(_) => self.deferred.push(record),
            other => self.defer(other),
        }
    }

    /// The map that a new partition belongs in. `None` if the partition already exists, or its topic does not.
    fn partitions_for(
        &mut self,
        record: &PartitionRecord,
        topics: &Topics,
    ) -> Option<&mut BTreeMap<i32, Partition>> {
        let id = record.topic_id;
        if let Some(topic) = self.created.get_mut(&id) {
            return Some(&mut topic.partitions);
        }
        let existing = topics.by_id(id)?;
        let new = !existing.partitions.contains_key(&record.partition_id);
        new.then(|| self.added_partitions.entry(id).or_default())
    }

    fn defer(&mut self, record: MetadataRecord) {
        self.mixed = true;
        self.deferred.push(record);
    }
}

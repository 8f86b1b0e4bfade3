//! Writes new topics and partitions: in one batch if they are few, otherwise in chunks inside a metadata transaction (KIP-868), so that a step
//! stays short and a crash leaves all of them or none.
//!
//! Decides nothing: validation and placement come before.

use std::collections::VecDeque;

use trialog_metadata::features;
use trialog_wire::ids::Uuid;
use trialog_wire::{BeginTransactionRecord, EndTransactionRecord, MetadataRecord};

use super::placement::Placed;
use super::{Controller, VersionedRecord};

/// New partitions, and the topic if it is new.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NewPartitions {
    /// The topic.
    pub(super) id: Uuid,
    /// The TopicRecord and ConfigRecords of a new topic.
    pub(super) head: VecDeque<MetadataRecord>,
    /// The partition index of the first entry of `placed`.
    pub(super) next: i32,
    /// The placement of each new partition.
    pub(super) placed: VecDeque<Placed>,
}

impl NewPartitions {
    /// The number of records left to write.
    pub(super) fn records(&self) -> usize {
        self.head.len() + self.placed.len()
    }

    fn weight(&self) -> usize {
        self.head.iter().map(weight).sum::<usize>() + self.placed.len()
    }
}

/// The unwritten remainder of a creation that takes several batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Creation {
    begun: bool,
    left: VecDeque<NewPartitions>,
}

/// How much a record counts towards a batch: 1, plus 1 for each KiB of a property's value, so that a batch is bounded in bytes too.
pub(super) fn weight(record: &MetadataRecord) -> usize {
    match record {
        MetadataRecord::Config(config) => 1 + config.value.as_ref().map_or(0, |v| v.len() >> 10),
        _ => 1,
    }
}

impl Controller {
    /// Writes `additions` at once, or starts a creation in chunks if they exceed one batch. A metadata version without transactions writes them
    /// at once.
    pub(super) fn write_new_partitions(
        &mut self,
        additions: Vec<NewPartitions>,
    ) -> Vec<VersionedRecord> {
        let weight: usize = additions.iter().map(NewPartitions::weight).sum();
        let mut left = VecDeque::from(additions);
        if weight > self.batch_records
            && self.image.metadata_version() >= features::TRANSACTIONS_FROM
        {
            self.creation = Some(Creation { begun: false, left });
            return Vec::new();
        }
        let records = std::iter::from_fn(|| self.next_record(&mut left)).collect();
        self.write(records)
    }

    /// Whether a creation in chunks is in progress.
    #[must_use]
    pub fn is_creating(&self) -> bool {
        self.creation.is_some()
    }

    /// The records of the next chunk of a large creation, at least one. `None` if no creation is in progress.
    pub fn resume_creating(&mut self) -> Option<Vec<VersionedRecord>> {
        let Creation { begun, mut left } = self.creation.take()?;
        let begin = (!begun).then(|| BeginTransactionRecord {
            name: Some("Large creation".into()),
            ..Default::default()
        });
        let mut records: Vec<_> = begin.into_iter().map(MetadataRecord::from).collect();
        let mut batch_weight = records.len();
        while batch_weight < self.batch_records {
            let Some(record) = self.next_record(&mut left) else {
                records.push(EndTransactionRecord::default().into());
                return Some(self.write(records));
            };
            batch_weight += weight(&record);
            records.push(record);
        }
        self.creation = Some(Creation { begun: true, left });
        Some(self.write(records))
    }

    fn next_record(&self, left: &mut VecDeque<NewPartitions>) -> Option<MetadataRecord> {
        while let Some(addition) = left.front_mut() {
            if let Some(record) = addition.head.pop_front() {
                return Some(record);
            }
            if let Some(placed) = addition.placed.pop_front() {
                let record = self.new_partition(addition.id, addition.next, placed);
                addition.next += 1;
                return Some(record);
            }
            left.pop_front();
        }
        None
    }
}

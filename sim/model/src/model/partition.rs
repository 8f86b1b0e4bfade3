//! The model of each partition: the record at each offset, and the offsets up to which records are guaranteed.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_sim_base::ids::{Bounds, TopicPartition};
use trialog_sim_base::records::RecordId;

use crate::Offsets;

/// The log of one partition, as clients know it.
///
/// `committed_end` never goes back, and `deleted_end` only after a lost deletion. Their accessors in
/// [`Partitions`] allow for rollbacks. A power loss resets `written_end` to `committed_end`.
#[derive(Clone, Debug, Default)]
pub struct PartitionModel {
    cells: BTreeMap<i64, RecordId>,
    /// Records below this offset survive every fault.
    pub committed_end: i64,
    /// Records below this offset survive a process crash.
    pub(super) written_end: i64,
    /// Records below this offset may be deleted.
    pub delete_limit: i64,
    /// Records below this offset must stay deleted, because a response confirmed their deletion.
    pub(super) deleted_end: i64,
    /// Eligible leader replicas that were fenced during a deletion, each with `deleted_end` before that deletion.
    pub(super) missed_deletions: BTreeMap<i32, i64>,
    /// The greatest log start offset of a leader that rejected a batch.
    pub start_at_rejection: i64,
    /// The offsets that permitted rollbacks may have reused. They have no cells.
    void: Offsets,
    /// A rollback may have undone the deletions up to this offset.
    undeleted_end: i64,
    /// The range of offsets that the final consumer read.
    pub final_range: Option<(i64, i64)>,
}

impl PartitionModel {
    /// Stores `id` at `offset` unless that offset has a record, and returns the previous record.
    pub(super) fn put(&mut self, offset: i64, id: RecordId) -> Option<RecordId> {
        let before = self.cells.get(&offset).copied();
        self.cells.entry(offset).or_insert(id);
        before
    }

    /// Removes and returns the records at and above `end`.
    pub(super) fn truncate(&mut self, end: i64) -> Vec<RecordId> {
        self.cells.split_off(&end).into_values().collect()
    }

    /// Forgets the records at these offsets, for good.
    pub(super) fn roll_back(&mut self, offsets: Range<i64>) {
        self.cells.retain(|offset, _| !offsets.contains(offset));
        self.undeleted_end = self.undeleted_end.max(offsets.end);
        self.void.insert(offsets);
    }

    /// The known records with their offsets, in order.
    pub fn known(&self) -> impl Iterator<Item = (i64, RecordId)> {
        self.cells.iter().map(|(offset, id)| (*offset, *id))
    }
}

/// The partitions that clients have used.
#[derive(Clone, Debug, Default)]
pub struct Partitions {
    logs: BTreeMap<TopicPartition, PartitionModel>,
    /// The leaders' log end offsets at the start of the final read; empty until then.
    final_ends: BTreeMap<TopicPartition, i64>,
    start_corruptions: u32,
}

impl Partitions {
    /// One past the last offset that must survive every fault.
    #[must_use]
    pub fn committed_end(&self, tp: TopicPartition) -> i64 {
        self.bounds(tp).committed
    }

    /// One past the last offset that is known to hold a record since the last power loss. The high watermark has reached it, or soon will.
    #[must_use]
    pub fn known_end(&self, tp: TopicPartition) -> i64 {
        self.logs.get(&tp).map_or(0, |partition| {
            let known = partition.known().last().map_or(0, |(offset, _)| offset + 1);
            known.max(self.final_ends.get(&tp).copied().unwrap_or(0))
        })
    }

    /// The bounds that the response to a request sent now must respect.
    #[must_use]
    pub fn bounds(&self, tp: TopicPartition) -> Bounds {
        let partition = self.logs.get(&tp);
        let bounds = Bounds {
            committed: partition.map_or(0, |partition| partition.committed_end),
            deleted: partition.map_or(0, |partition| partition.deleted_end),
        };
        self.revise(tp, bounds)
    }

    /// The final read of `tp` begins. It waits for the records below `log_end`, so that a late commit is not taken for a loss.
    pub fn begin_final_read(&mut self, tp: TopicPartition, log_end: i64) {
        self.final_ends.insert(tp, log_end);
    }

    /// The first offset that must still exist, unless retention has deleted it.
    #[must_use]
    pub fn kept_from(&self, tp: TopicPartition) -> i64 {
        self.logs
            .get(&tp)
            .map_or(0, |partition| partition.delete_limit)
    }

    /// The records below `offset` may be deleted, by a DeleteRecords request or by retention.
    pub fn may_delete(&mut self, tp: TopicPartition, offset: i64) {
        let partition = self.logs.entry(tp).or_default();
        partition.delete_limit = partition.delete_limit.max(offset);
    }

    /// A response confirmed that the records below `offset` are deleted.
    pub fn records_deleted(&mut self, tp: TopicPartition, offset: i64) {
        let partition = self.logs.entry(tp).or_default();
        partition.deleted_end = partition.deleted_end.max(offset);
    }

    /// What remains of earlier `bounds` after the rollbacks so far.
    #[must_use]
    pub fn revise(&self, tp: TopicPartition, bounds: Bounds) -> Bounds {
        self.logs.get(&tp).map_or(bounds, |partition| Bounds {
            committed: partition.void.trim(bounds.committed),
            deleted: if bounds.deleted > partition.undeleted_end {
                bounds.deleted
            } else {
                0
            },
        })
    }

    /// Whether a permitted rollback may have reused this offset.
    #[must_use]
    pub fn is_void(&self, tp: TopicPartition, offset: i64) -> bool {
        self.logs
            .get(&tp)
            .is_some_and(|partition| partition.void.contains(offset))
    }

    /// A fault corrupted a checkpoint of log start offsets, so deleted records may reappear.
    pub fn start_offsets_corrupted(&mut self) {
        self.start_corruptions += 1;
        for partition in self.logs.values_mut() {
            partition.deleted_end = 0;
        }
    }

    /// The number of corrupted checkpoints of log start offsets so far. Such a fault also undoes a
    /// deletion whose response is still in the network.
    #[must_use]
    pub fn start_corruptions(&self) -> u32 {
        self.start_corruptions
    }

    /// Whether the final read of `tp` has begun.
    pub fn is_in_final_read(&self, tp: TopicPartition) -> bool {
        self.final_ends.contains_key(&tp)
    }

    /// The model of a partition, if a client has used it.
    pub fn get(&self, tp: &TopicPartition) -> Option<&PartitionModel> {
        self.logs.get(tp)
    }

    /// As [`Partitions::get`], for a change.
    pub fn get_mut(&mut self, tp: &TopicPartition) -> Option<&mut PartitionModel> {
        self.logs.get_mut(tp)
    }

    /// The model of a partition, which is empty at its first use.
    pub fn entry(&mut self, tp: TopicPartition) -> &mut PartitionModel {
        self.logs.entry(tp).or_default()
    }

    /// The partitions with their models, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&TopicPartition, &PartitionModel)> {
        self.logs.iter()
    }

    /// The partitions, in order.
    pub fn keys(&self) -> impl Iterator<Item = &TopicPartition> {
        self.logs.keys()
    }
}

//! The model of one partition: the record at each offset, and the offsets up to which records are guaranteed.

use std::collections::BTreeMap;

use trialog_sim_base::records::RecordId;

/// The log of one partition, as clients know it.
///
/// `committed_end` and `deleted_end` go back only after a permitted rollback, or a lost deletion. A power loss resets `written_end` to
/// `committed_end`.
#[derive(Clone, Debug, Default)]
pub struct PartitionModel {
    cells: Vec<Option<RecordId>>,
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
    /// How often its committed records may have been rolled back.
    pub(super) rollbacks: u32,
    /// The range of offsets that the final consumer read.
    pub final_range: Option<(i64, i64)>,
}

fn cell(offset: i64) -> usize {
    usize::try_from(offset).unwrap_or(usize::MAX >> 1)
}

impl PartitionModel {
    /// Stores `id` at `offset` unless that offset has a record, and returns the previous record.
    pub(super) fn put(&mut self, offset: i64, id: RecordId) -> Option<RecordId> {
        let at = cell(offset);
        if self.cells.len() <= at {
            self.cells.resize(at + 1, None);
        }
        let before = self.cells[at];
        if before.is_none() {
            self.cells[at] = Some(id);
        }
        before
    }

    /// Removes and returns the records at and above `end`.
    pub(super) fn truncate(&mut self, end: i64) -> Vec<RecordId> {
        let end = cell(end).min(self.cells.len());
        self.cells.drain(end..).flatten().collect()
    }

    /// The known records with their offsets, in order.
    pub fn known(&self) -> impl Iterator<Item = (i64, RecordId)> {
        (0_i64..)
            .zip(&self.cells)
            .filter_map(|(offset, id)| Some((offset, (*id)?)))
    }
}

//! The model of one partition: the record at each offset, and the offsets up to which records are guaranteed.
//!
//! Owns no rule about clients. Timestamp lookups are checked here because they depend only on this list.

use std::collections::BTreeMap;

use super::{Bounds, RecordId, TopicPartition};

/// The log of one partition, as clients know it.
///
/// `committed_end` and `deleted_end` go back only after a permitted rollback, or a lost deletion. A power loss resets `written_end` to
/// `committed_end`.
#[derive(Clone, Debug, Default)]
pub(super) struct PartitionModel {
    cells: Vec<Option<RecordId>>,
    /// Records below this offset survive every fault.
    pub(super) committed_end: i64,
    /// Records below this offset survive a process crash.
    pub(super) written_end: i64,
    /// Records below this offset may be deleted.
    pub(super) delete_limit: i64,
    /// Records below this offset must stay deleted, because a response confirmed their deletion.
    pub(super) deleted_end: i64,
    /// Eligible leader replicas that were fenced during a deletion, each with `deleted_end` before that deletion.
    pub(super) missed_deletions: BTreeMap<i32, i64>,
    /// The greatest log start offset of a leader that rejected a batch.
    pub(super) start_at_rejection: i64,
    /// The first and the last offset that was read of each leader epoch.
    pub(super) epochs: BTreeMap<i32, (i64, i64)>,
    /// Lookups to check again when more records are known.
    pub(super) lookups: Vec<Lookup>,
    /// The range of offsets that the final consumer read.
    pub(super) final_range: Option<(i64, i64)>,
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
    pub(super) fn known(&self) -> impl Iterator<Item = (i64, RecordId)> {
        (0_i64..)
            .zip(&self.cells)
            .filter_map(|(offset, id)| Some((offset, (*id)?)))
    }
}

/// The target of a lookup by timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The first record that is not older than this, in milliseconds.
    AtLeast(i64),
    /// A record with the greatest timestamp. KIP-734.
    Greatest,
}

/// A lookup by timestamp and its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookup {
    /// The partition.
    pub tp: TopicPartition,
    /// The requested timestamp.
    pub target: Target,
    /// The returned offset and timestamp; `None` if no record was found.
    pub response: Option<(i64, i64)>,
    /// The bounds when the request was sent. The broker may ignore records that were not committed by then.
    pub bounds: Bounds,
    /// Records below this offset may have been deleted when the response arrived.
    pub delete_limit: i64,
}

impl Lookup {
    /// Checks the response against the `known` records, given as `(offset, timestamp)` in offset order.
    pub(super) fn violation(&self, known: impl Iterator<Item = (i64, i64)>) -> Option<String> {
        let returned_text = match self.response {
            Some((offset, timestamp)) => format!("offset {offset} with timestamp {timestamp}"),
            None => "no record".to_owned(),
        };
        let complain = |what: String| {
            Some(format!(
                "{}: ListOffsets for {:?} returned {returned_text}, but {what}",
                self.tp, self.target
            ))
        };
        // As in Kafka the greatest timestamp may be that of a deleted record.
        if let (Target::AtLeast(target), Some((offset, timestamp))) = (self.target, self.response) {
            if timestamp < target {
                return complain("that is older".to_owned());
            }
            if offset < self.bounds.deleted {
                return complain(format!("all below {} is deleted", self.bounds.deleted));
            }
        }
        for (offset, timestamp) in known {
            if let Some((_, returned)) = self.response.filter(|(at, _)| *at == offset) {
                if returned != timestamp {
                    return complain(format!("the record at {offset} has {timestamp}"));
                }
                continue;
            }
            if offset < self.delete_limit {
                continue;
            }
            let overlooked = match (self.target, self.response) {
                (Target::AtLeast(target), Some((returned, _))) => {
                    offset < returned && timestamp >= target
                }
                (Target::AtLeast(target), None) => {
                    offset < self.bounds.committed && timestamp >= target
                }
                (Target::Greatest, Some((_, greatest))) => {
                    offset < self.bounds.committed && timestamp > greatest
                }
                (Target::Greatest, None) => offset < self.bounds.committed,
            };
            if overlooked {
                return complain(format!("the record at {offset} has {timestamp}"));
            }
        }
        None
    }
}

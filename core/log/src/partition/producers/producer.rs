//! The state of one producer in one log.

use std::collections::VecDeque;

use trialog_wire::batch::{BatchHeader, NO_SEQUENCE, NO_TIMESTAMP, increment_sequence};
use trialog_wire::ids::{Offset, ProducerId};

use crate::types::ProducerState;

/// Batches of a producer that are remembered to recognise duplicates.
pub const BATCHES_REMEMBERED: usize = 5;
pub const NO_EPOCH: i16 = -1;
/// The bytes of one batch in a snapshot.
pub const SNAPSHOT_ENTRY: usize = 46;

/// One batch of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducedBatch {
    pub last_sequence: i32,
    pub last_offset: Offset,
    pub offset_delta: i32,
    pub timestamp: i64,
}

impl ProducedBatch {
    pub fn first_sequence(&self) -> i32 {
        increment_sequence(self.last_sequence, self.offset_delta.saturating_neg())
    }

    /// Offset of the batch's first record.
    pub fn base(&self) -> Offset {
        self.last_offset.plus(-i64::from(self.offset_delta))
    }
}

/// One producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Producer {
    pub epoch: i16,
    pub coordinator_epoch: i32,
    pub last_timestamp: i64,
    /// The first offset of the open transaction.
    pub transaction: Option<Offset>,
    /// At most five, oldest first; all of the present epoch.
    pub batches: VecDeque<ProducedBatch>,
    /// The last batches of earlier leader epochs that have left `batches`, oldest first. Not in snapshots.
    pub inherited: VecDeque<ProducedBatch>,
    /// See [`ProducerState::last_marker`]. Not in snapshots.
    pub last_marker: Option<Offset>,
}

impl Default for Producer {
    fn default() -> Producer {
        Producer {
            epoch: NO_EPOCH,
            coordinator_epoch: -1,
            last_timestamp: NO_TIMESTAMP,
            transaction: None,
            batches: VecDeque::new(),
            inherited: VecDeque::new(),
            last_marker: None,
        }
    }
}

impl Producer {
    pub fn last_sequence(&self) -> i32 {
        self.batches.back().map_or(NO_SEQUENCE, |b| b.last_sequence)
    }

    /// The last offset of its last batch, or -1. A marker does not count: its timestamp is a
    /// broker's, and so says when it has arrived.
    pub fn last_offset(&self) -> Offset {
        self.batches.back().map_or(Offset(-1), |b| b.last_offset)
    }

    pub fn state(&self, id: ProducerId) -> ProducerState {
        ProducerState {
            id,
            epoch: self.epoch,
            last_sequence: self.last_sequence(),
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            transaction: self.transaction,
            last_marker: self.last_marker,
        }
    }

    /// Returns the batch that leaves the window.
    pub fn remember(&mut self, batch: ProducedBatch) -> Option<ProducedBatch> {
        let is_full = self.batches.len() == BATCHES_REMEMBERED;
        let forgotten = self.batches.pop_front_if(|_| is_full);
        self.batches.push_back(batch);
        forgotten
    }

    /// Whether the batch changes neither the epoch nor the transaction.
    pub fn is_continued_by(&self, header: &BatchHeader) -> bool {
        !header.is_control()
            && self.epoch == header.producer_epoch
            && self.transaction.is_some() == header.is_transactional()
    }

    pub fn revert(&mut self, continuation: Continuation) {
        self.batches.pop_back();
        if let Some(batch) = continuation.forgotten {
            self.batches.push_front(batch);
        }
        self.last_timestamp = continuation.previous_timestamp;
    }

    pub fn enter_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.batches.clear();
            self.inherited.clear();
            self.epoch = epoch;
        }
    }
}

/// Reverts a batch that only continued the sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Continuation {
    /// The batch that left the window.
    pub forgotten: Option<ProducedBatch>,
    pub previous_timestamp: i64,
}

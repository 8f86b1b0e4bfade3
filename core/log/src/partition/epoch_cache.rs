//! A log's leader epochs, and which of their changes are in `leader-epoch-checkpoint`.

use std::ops::Deref;

use bytes::Bytes;
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::offsets::DurableStart;
use crate::format::epochs::Epochs;

#[derive(Clone, Debug, Default)]
pub struct EpochCache {
    epochs: Epochs,
    /// Counts the changes.
    version: u64,
    /// The file may be wrong about records from this offset on. `None` if it is up to date.
    unsynced_from: Option<Offset>,
    /// The [`start`](EpochCache::start) in the file.
    synced_start: Offset,
    /// The start in the file that is being written.
    writing: Option<Offset>,
    /// The log is unchanged since startup, and the file can only be wrong about an epoch without records.
    is_deferred: bool,
    /// See [`LogView::lost_start`](crate::LogView::lost_start).
    lost_start: Option<Offset>,
    /// The last epoch that this process has begun as the leader.
    led: Option<LeaderEpoch>,
}

impl Deref for EpochCache {
    type Target = Epochs;

    fn deref(&self) -> &Epochs {
        &self.epochs
    }
}

impl EpochCache {
    /// A corrupt file counts as empty: recovery learns the epochs that it needs from the batches.
    pub fn load(&mut self, file: &[u8]) {
        self.epochs = Epochs::decode(file).unwrap_or_default();
        self.synced_start = self.start();
    }

    /// The offset below which the epochs show no retained record. A tiered log finds its start by
    /// this if the checkpoint is lost.
    fn start(&self) -> Offset {
        self.epochs.start().unwrap_or_default()
    }

    /// Whether the file is about to show, for the first time, that the records below `end` are deleted.
    pub fn is_writing_trim(&self, end: Offset) -> bool {
        self.is_writing() && self.synced_start < end && end <= self.start()
    }

    pub fn has_unsynced_trim(&self) -> bool {
        self.synced_start < self.start()
    }

    /// Call after [`EpochCache::load`] if the checkpoint has no start offset for the log.
    pub fn note_start_lost(&mut self) {
        self.lost_start = self.epochs.entries().first().map(|entry| entry.1);
    }

    pub fn lost_start(&self) -> Option<Offset> {
        self.lost_start
    }

    /// Starts `epoch` at `start`. Like the other updates, returns whether anything changed.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        self.update(start, |epochs| epochs.assign(epoch, start))
    }

    /// Starts an epoch in which this replica leads.
    pub fn begin(&mut self, epoch: LeaderEpoch, log_end: Offset) -> bool {
        self.led = Some(epoch);
        self.assign(epoch, log_end)
    }

    /// Undoes the appends from `end` on. A leader keeps its epoch even without a record: it could
    /// otherwise not report the end of an earlier epoch that its log lacks.
    pub fn roll_back(&mut self, end: Offset) {
        let current = self.led.filter(|led| self.latest() == Some(*led));
        self.truncate_end(end);
        if let Some(epoch) = current {
            self.assign(epoch, end);
        }
    }

    pub fn truncate_end(&mut self, end: Offset) -> bool {
        self.update(end, |epochs| epochs.truncate_end(end))
    }

    /// Drops the epochs below `start`. A record that a power loss could bring back needs its epoch.
    pub fn trim(&mut self, start: DurableStart, log_end: Offset) -> bool {
        let changed = self.update(log_end, |epochs| epochs.truncate_start(start.offset()));
        self.is_deferred &= !changed;
        changed
    }

    pub fn clear(&mut self, log_end: Offset) -> bool {
        self.lost_start = None;
        self.update(log_end, |epochs| epochs.truncate_end(Offset(0)))
    }

    fn update(&mut self, from: Offset, change: impl FnOnce(&mut Epochs) -> bool) -> bool {
        let changed = change(&mut self.epochs);
        if changed {
            self.version += 1;
            self.unsynced_from = Some(self.unsynced_from.map_or(from, |known| known.min(from)));
        }
        changed
    }

    pub fn unsynced_from(&self) -> Option<Offset> {
        self.unsynced_from
    }

    /// Defers writes until the log, which ends at `log_end`, changes or closes. Each start begins an epoch in every log that the broker
    /// leads, and recovery drops an epoch without records anyway. A trim does not wait: the segments
    /// below the start are deleted next.
    pub fn defer_writes(&mut self, log_end: Offset) {
        self.is_deferred =
            self.unsynced_from.is_none_or(|from| from >= log_end) && !self.has_unsynced_trim();
    }

    /// Returns whether writes were deferred.
    pub fn resume_writes(&mut self) -> bool {
        std::mem::take(&mut self.is_deferred)
    }

    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Returns the version and contents to write, unless the file is up to date, being written or deferred.
    pub fn start_write(&mut self) -> Option<(u64, Bytes)> {
        if self.is_writing() || self.is_deferred || self.unsynced_from.is_none() {
            return None;
        }
        self.writing = Some(self.start());
        Some((self.version, self.epochs.encode().into()))
    }

    /// `synced` is the version on disk, or `None` if the write failed.
    pub fn end_write(&mut self, synced: Option<u64>) {
        if let Some(start) = self.writing.take().filter(|_| synced.is_some()) {
            self.synced_start = start;
        }
        if synced == Some(self.version) {
            self.unsynced_from = None;
        }
    }
}

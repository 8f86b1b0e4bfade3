//! The store's timers, and long work that resumes at the next wakeup.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::io::{Cx, Wake};
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// `flush.ms` has passed.
    Flush(LogId),
    Retention,
    /// `producer.id.expiration.check.interval.ms` has passed.
    Producers,
    Checkpoint,
    /// The high watermarks of this directory are due for their checkpoint.
    HighWatermarks(usize),
    /// The check for idle logs continues with this one.
    IdleLogs(LogId),
    /// The scrubber continues.
    Scrub,
    /// A log records its corrupt batches, or verifies those that were recorded.
    Corruption(LogId),
    /// `log.cleaner.backoff.ms` has passed.
    Cleaner,
    /// A throttled cleaning pass may continue.
    Throttle(LogId),
    /// `file.delete.delay.ms` has passed for a deleted log.
    Removal(u64),
    /// `file.delete.delay.ms` has passed for a deleted segment.
    Unlink(LogId, Offset),
    /// A full directory is checked for free space.
    DiskSpace(usize),
    /// The move with this number may continue.
    Move(u64),
    /// The batches in this directory's journal are due for their segments.
    Writeback(usize),
    /// The writeback of this directory fills the next segments.
    Sweep(usize),
    /// A journal round, or a group of batches that bypass the journal, has waited for more batches.
    Commit,
    /// The files of this directory's journal are checked.
    JournalWatch(usize),
}

/// Work that is done in chunks, in order of priority. A `usize` is an index in `log.dirs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Task {
    /// Takes the logs of a failed directory offline, starting with this one.
    Fence(usize, LogId),
    DecodeCheckpoints(usize),
    CheckEvidence(usize),
    BuildCheckpoints(usize),
    CheckpointStart(LogId),
    WriteIndexIntervals(usize),
    /// Only wakes the store, which then advances the writeback.
    Sweep,
    Retention,
    ExpireProducers(LogId),
    OpenLogs,
    TruncateLogs,
    CloseLogs,
    Clean,
}

#[derive(Clone, Debug, Default)]
pub struct Schedule {
    pub timers: BTreeSet<(Instant, Timer)>,
    pub tasks: BTreeSet<Task>,
}

impl Schedule {
    /// Sets a timer and returns its deadline. A negative delay counts as 0.
    pub fn after(&mut self, cx: &Cx<'_>, delay_ms: impl TryInto<u64>, timer: Timer) -> Instant {
        let deadline = cx.now.mono + Duration::from_millis(delay_ms.try_into().unwrap_or(0));
        self.timers.insert((deadline, timer));
        deadline
    }

    pub fn resume(&mut self, task: Task) {
        self.tasks.insert(task);
    }

    pub fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        self.timers
            .first()
            .filter(|(deadline, _)| *deadline <= now)?;
        self.timers.pop_first().map(|(_, timer)| timer)
    }

    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        if !self.tasks.is_empty() {
            return Some((Instant(0), Wake::Continue));
        }
        let (deadline, timer) = self.timers.first()?;
        let wake = match timer {
            Timer::Flush(_) | Timer::Writeback(_) | Timer::Sweep(_) | Timer::Commit => {
                Wake::SyncRound
            }
            Timer::Checkpoint | Timer::HighWatermarks(_) | Timer::IdleLogs(_) => Wake::Checkpoint,
            Timer::Retention
            | Timer::Producers
            | Timer::Cleaner
            | Timer::Scrub
            | Timer::Corruption(_)
            | Timer::Throttle(_)
            | Timer::Removal(_)
            | Timer::Unlink(..)
            | Timer::Move(_)
            | Timer::JournalWatch(_)
            | Timer::DiskSpace(_) => Wake::LogMaintenance,
        };
        Some((*deadline, wake))
    }
}

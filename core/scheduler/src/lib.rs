//! Shares one device among the [priorities](DiskPriority), for all log directories on it.
//!
//! A device serves its queue in order, so a commit waits for everything that was submitted before
//! it. The scheduler therefore keeps that queue short:
//!
//! - The syncs of the metadata log and of commits start at once, and so do their reads.
//! - Every other [`Transfer`] waits for its turn. The writes in flight are at most a *window*, which
//!   is what the device takes in 16 ms. The reads are limited too while producers are active.
//! - A transfer first lets a running sync of the metadata log end. One of the two lowest priorities
//!   also lets a commit end. It waits only as long as the previous transfer took, so transfers keep
//!   half of the time even beside syncs that run back to back.
//! - Beside producers, the writes of those two priorities are also spread over time, at slightly more
//!   than the measured rate. A volume with a limit is very fast until the bytes of a period are used up,
//!   and then stalls. With 125 MB/s, a burst would leave commits only the first 10 ms of each 100.
//! - Small operations that no request waits for are [spaced](Scheduler::pace), so that a thousand
//!   of them do not use up the operations that a cloud volume grants.
//!
//! Transfers start in the order of arrival, and every wait has a timeout. So no priority starves,
//! and one stalled file does not stop the others.
//!
//! The scheduler only says who waits, and until when. The threads of `net/disk` do the waiting, and
//! `sim/scheduler` runs it over a simulated device.
#![forbid(unsafe_code)]

mod instrumentation;
mod queue;
mod syncs;
mod window;

use std::time::Duration;

use trialog_base::io::DiskPriority;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;

pub use instrumentation::Mutant;
use queue::{Queue, Ticket};
use syncs::Syncs;
pub use syncs::{SyncWait, UrgentSync};
use window::Window;

/// Reads have a fixed limit, because those from the page cache say nothing about the device.
const READ_BYTES_MAX: u64 = 1 << 20;
/// The longest wait for a sync, and for other reads.
const SHORT_TIMEOUT: Duration = Duration::from_millis(20);
/// The longest wait for other writes.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
const PACE_INTERVAL: Duration = Duration::from_millis(2);

/// Reads and writes have separate queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the device.
    Read,
    /// To the device.
    Write,
}

/// The state of one device.
#[derive(Debug, Default)]
pub struct Scheduler {
    syncs: Syncs,
    /// By [`Direction`].
    queues: [Queue; 2],
    window: Window,
    next_paced: Instant,
    changes: u64,
}

/// A read or write, from [`Scheduler::request`] to [`Scheduler::complete`].
#[derive(Debug)]
pub struct Transfer {
    priority: DiskPriority,
    direction: Direction,
    bytes: u64,
    /// The limit of the bytes in flight when it was requested.
    bytes_max: u64,
    requested: Instant,
    stage: Stage,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Spreading { until: Instant },
    Queued { ticket: Ticket, deadline: Instant },
    Yielding(SyncWait),
    Started { at: Instant },
}

/// Why a transfer cannot start yet, and when to call [`Scheduler::advance`] again at the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// Only the time has to pass.
    Turn(Instant),
    /// Other transfers are ahead. Any of the [`changes`](Scheduler::changes) can end this wait.
    Transfers(Instant),
    /// An urgent sync runs. Any of the [`changes`](Scheduler::changes) can end this wait.
    Sync(Instant),
}

impl Scheduler {
    /// Counts the events that can end a wait early.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The bytes of writes that may be in flight. A larger write runs alone.
    #[must_use]
    pub fn window_bytes(&self) -> u64 {
        self.window.bytes()
    }

    /// The same for reads. `None` while they need not be requested.
    #[must_use]
    pub fn read_bytes_max(&self, now: Instant, priority: DiskPriority) -> Option<u64> {
        (priority > DiskPriority::Commit && self.syncs.has_producers(now)).then_some(READ_BYTES_MAX)
    }

    /// So many syncs of this kind have started.
    pub fn on_syncs_started(&mut self, kind: UrgentSync, count: u64) {
        self.syncs.on_started(kind, count);
    }

    /// One of them has ended.
    pub fn on_sync_ended(&mut self, now: Instant, kind: UrgentSync) {
        self.syncs.on_ended(now, kind);
        self.changes += 1;
    }

    /// Begins a transfer of so many `bytes`. It may start once [`Scheduler::advance`] allows it.
    pub fn request(
        &mut self,
        now: Instant,
        priority: DiskPriority,
        direction: Direction,
        bytes: u64,
    ) -> Transfer {
        let (bytes_max, turn) = match direction {
            Direction::Read => (READ_BYTES_MAX, now),
            Direction::Write => (self.window.bytes(), self.window.spread(now, bytes)),
        };
        let is_spread = priority >= DiskPriority::Bulk && self.syncs.has_producers(now);
        let until = if is_spread { turn } else { now };
        Transfer {
            priority,
            direction,
            bytes,
            bytes_max,
            requested: now,
            stage: Stage::Spreading { until },
        }
    }

    /// Moves a transfer on as far as it can go. `None`: it has started.
    pub fn advance(
        &mut self,
        now: Instant,
        transfer: &mut Transfer,
        mutants: &mut Mutants,
    ) -> Option<Wait> {
        loop {
            let queue = &mut self.queues[transfer.direction as usize];
            transfer.stage = match transfer.stage {
                Stage::Spreading { until } if now < until => return Some(Wait::Turn(until)),
                Stage::Spreading { .. } => Stage::Queued {
                    ticket: queue.join(),
                    deadline: now + transfer.direction.queue_timeout(),
                },
                Stage::Queued { ticket, deadline } => {
                    let is_blocked = queue.blocks(ticket, transfer, mutants);
                    mutate!(mutants, Mutant::AwaitStalledTransfer if is_blocked && now >= deadline
                        => return Some(Wait::Transfers(now + WRITE_TIMEOUT)));
                    if is_blocked && now < deadline {
                        return Some(Wait::Transfers(deadline));
                    }
                    queue.admit(ticket, transfer.bytes);
                    self.changes += 1;
                    self.yield_or_start(now, transfer)
                }
                Stage::Yielding(wait) => {
                    if let Some(deadline) = self.yields_until(now, wait) {
                        return Some(Wait::Sync(deadline));
                    }
                    mutate!(mutants, Mutant::YieldToEverySync
                        if self.syncs.running(transfer.priority).is_some()
                        => return Some(Wait::Sync(now + SHORT_TIMEOUT)));
                    Stage::Started { at: now }
                }
                Stage::Started { .. } => return None,
            };
        }
    }

    /// The device has finished a transfer.
    ///
    /// # Panics
    /// If it has not started.
    pub fn complete(&mut self, now: Instant, transfer: &Transfer, mutants: &mut Mutants) {
        let Stage::Started { at } = transfer.stage else {
            panic!("a transfer completes before it has started");
        };
        self.queues[transfer.direction as usize].complete(transfer.bytes, now - at);
        if transfer.direction == Direction::Write {
            self.window
                .on_written(now, transfer.requested, transfer.bytes, mutants);
        }
        self.changes += 1;
    }

    /// The running sync that an operation of `priority` lets end first, if there is one.
    #[must_use]
    pub fn sync_ahead(
        &self,
        now: Instant,
        priority: DiskPriority,
        direction: Direction,
    ) -> Option<SyncWait> {
        let timeout = self.queues[direction as usize].last_duration();
        let kind = self.syncs.running(priority)?;
        Some(self.syncs.wait_for(kind, now + timeout.min(SHORT_TIMEOUT)))
    }

    /// The deadline of that wait. `None` once the sync has ended, or the deadline has passed.
    #[must_use]
    pub fn yields_until(&self, now: Instant, wait: SyncWait) -> Option<Instant> {
        self.syncs.pending(now, wait)
    }

    /// Returns the turn of a small operation that no request waits for.
    pub fn pace(&mut self, now: Instant) -> Instant {
        if !self.syncs.has_producers(now) {
            return now;
        }
        let turn = self.next_paced.max(now);
        self.next_paced = turn + PACE_INTERVAL;
        turn
    }

    fn yield_or_start(&self, now: Instant, transfer: &Transfer) -> Stage {
        self.sync_ahead(now, transfer.priority, transfer.direction)
            .map_or(Stage::Started { at: now }, Stage::Yielding)
    }
}

impl Direction {
    fn queue_timeout(self) -> Duration {
        match self {
            Direction::Read => SHORT_TIMEOUT,
            Direction::Write => WRITE_TIMEOUT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant(0);

    #[test]
    fn only_reads_beside_commits_are_limited() {
        let mut scheduler = Scheduler::default();
        scheduler.on_syncs_started(UrgentSync::Metadata, 1);
        assert_eq!(UrgentSync::of(DiskPriority::Writeback), None);
        assert_eq!(scheduler.read_bytes_max(START, DiskPriority::Bulk), None);
        scheduler.on_syncs_started(UrgentSync::Commit, 1);
        assert_eq!(
            scheduler.read_bytes_max(START, DiskPriority::Bulk),
            Some(READ_BYTES_MAX)
        );
        assert_eq!(scheduler.read_bytes_max(START, DiskPriority::Commit), None);
    }

    #[test]
    fn a_transfer_waits_for_a_stalled_transfer_and_a_stalled_sync_and_then_starts() {
        for direction in [Direction::Read, Direction::Write] {
            let (mut scheduler, mut mutants) = (Scheduler::default(), Mutants::NONE);
            let mut start = |scheduler: &mut Scheduler, now| {
                let mut transfer = scheduler.request(now, DiskPriority::Bulk, direction, 64 << 20);
                assert_eq!(scheduler.advance(now, &mut transfer, &mut mutants), None);
                transfer
            };
            let (slow, now) = (start(&mut scheduler, START), START + 5 * SHORT_TIMEOUT);
            scheduler.complete(now, &slow, &mut Mutants::default());
            let _stalled = start(&mut scheduler, now);
            scheduler.on_syncs_started(UrgentSync::Commit, 1);

            let mut transfer = scheduler.request(now, DiskPriority::Bulk, direction, 1);
            let mut advance = |now| scheduler.advance(now, &mut transfer, &mut mutants);
            let admitted = now + direction.queue_timeout();
            assert_eq!(advance(now), Some(Wait::Transfers(admitted)));
            let started = admitted + SHORT_TIMEOUT;
            assert_eq!(advance(admitted), Some(Wait::Sync(started)));
            assert_eq!(advance(started), None);
        }
    }
}

//! Shares one device among the [priorities](DiskPriority), for all log directories on it.
//!
//! A device serves its queue in order, so a commit waits for everything that was submitted before
//! it. The scheduler therefore keeps that queue short:
//!
//! - The syncs of the metadata log and of commits start at once, and so do their reads.
//! - Every other transfer needs a [`Permit`]. The writes in flight are at most a *window*, which is
//!   what the device takes in [`WINDOW_TIME`]. The reads are limited too while producers are active.
//! - A transfer first lets a running sync of the metadata log end. One of the two lowest priorities
//!   also lets a commit end. It waits only as long as the previous transfer took, so transfers keep
//!   half of the time even beside syncs that run back to back.
//! - Beside producers, the writes of those two priorities are also spread over time, at slightly more
//!   than the measured rate. A volume with a limit is very fast until the bytes of a period are used up,
//!   and then stalls. With 125 MB/s, a burst would leave commits only the first 10 ms of each 100.
//! - Small operations that no request waits for are [spaced](Scheduler::pace), so that a thousand
//!   of them do not use up the operations that a cloud volume grants.
//!
//! Permits are granted in the order of arrival, and every wait has a timeout. So no priority
//! starves, and one stalled file does not stop the others.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use trialog_core::io::DiskPriority;

use crate::pool::lock;

/// A smaller write counts as this many bytes. That is about the price of an operation on a cloud volume.
pub(super) const OPERATION_BYTES: u64 = 32 << 10;
const WINDOW_TIME: Duration = Duration::from_millis(16);
const WINDOW_BYTES_MIN: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The window follows the rate over this much time with writes in flight.
const RATE_PERIOD: Duration = Duration::from_millis(200);
/// Spread writes take this long for a window, so the rate can grow by a seventh in each period.
const SPREAD_TIME: Duration = Duration::from_millis(14);
/// Reads have a fixed limit, because those from the page cache say nothing about the device.
const READ_BYTES_MAX: u64 = 1 << 20;
/// Producers count as active for this long after a commit.
const ACTIVE_PERIOD: Duration = Duration::from_millis(50);
/// The longest wait for a sync, and for other reads.
const SHORT_TIMEOUT: Duration = Duration::from_millis(20);
/// The longest wait for other writes.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);
const PACE_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Read,
    Write,
}

#[derive(Default)]
pub(super) struct Scheduler {
    /// The syncs that have started, of the metadata log and of commits. The stepping thread counts
    /// them, so it takes no lock that a thread with a low CPU priority may hold.
    started: [AtomicU64; 2],
    /// What the device takes in [`WINDOW_TIME`]; 0 before the first measurement.
    measured_bytes: AtomicU64,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// As [`Scheduler::started`].
    ended: [u64; 2],
    last_commit: Option<Instant>,
    /// By [`Direction`].
    transfers: [Transfers; 2],
    /// The threads that wait on [`Scheduler::changed`].
    waiting: usize,
    next_ticket: u64,
    next_paced: Option<Instant>,
    /// When the writes so far would end at the measured rate.
    spread_until: Option<Instant>,
    rate: Rate,
}

#[derive(Default)]
struct Transfers {
    bytes_in_flight: u64,
    tickets: VecDeque<u64>,
    last_duration: Duration,
}

/// The writes of the current period.
#[derive(Default)]
struct Rate {
    bytes: u64,
    busy: Duration,
    counted_until: Option<Instant>,
}

/// A sync that requests wait for. It ends when this is dropped.
pub(super) struct UrgentSync(Arc<Scheduler>, DiskPriority);

/// A transfer in flight. It ends when this is dropped.
pub(super) struct Permit<'a> {
    scheduler: &'a Scheduler,
    direction: Direction,
    bytes: u64,
    requested: Instant,
    started: Instant,
}

impl Scheduler {
    /// Counts a sync that transfers yield to. `None` for one of a lower priority.
    pub(super) fn start_sync(self: &Arc<Self>, priority: DiskPriority) -> Option<UrgentSync> {
        self.started
            .get(priority as usize)?
            .fetch_add(1, Ordering::SeqCst);
        Some(UrgentSync(Arc::clone(self), priority))
    }

    /// The bytes of writes that may be in flight. A larger write runs alone.
    pub(super) fn window_bytes(&self) -> u64 {
        let measured = self.measured_bytes.load(Ordering::Relaxed);
        measured.clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
    }

    /// The same for reads. `None` while they need no permit.
    pub(super) fn read_bytes_max(&self, priority: DiskPriority) -> Option<u64> {
        (priority > DiskPriority::Commit && self.has_producers(&lock(&self.state)))
            .then_some(READ_BYTES_MAX)
    }

    /// Waits until a transfer of so many `bytes` may start.
    pub(super) fn admit(
        &self,
        priority: DiskPriority,
        direction: Direction,
        bytes: u64,
    ) -> Permit<'_> {
        let (bytes_max, timeout) = match direction {
            Direction::Read => (READ_BYTES_MAX, SHORT_TIMEOUT),
            Direction::Write => (self.window_bytes(), WRITE_TIMEOUT),
        };
        let requested = Instant::now();
        if direction == Direction::Write {
            std::thread::sleep(self.spread(priority, bytes, requested));
        }
        let (index, mut state) = (direction as usize, lock(&self.state));
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.transfers[index].tickets.push_back(ticket);
        let mut state = self.wait_while(state, timeout, |state| {
            let Transfers {
                bytes_in_flight,
                tickets,
                ..
            } = &state.transfers[index];
            tickets[0] != ticket || (*bytes_in_flight > 0 && bytes_in_flight + bytes > bytes_max)
        });
        let transfers = &mut state.transfers[index];
        transfers.tickets.retain(|other| *other != ticket);
        transfers.bytes_in_flight += bytes;
        self.notify(&state);
        drop(state);
        self.yield_to_syncs(priority, direction);
        Permit {
            scheduler: self,
            direction,
            bytes,
            requested,
            started: Instant::now(),
        }
    }

    /// Lets a running sync end that `priority` yields to.
    pub(super) fn yield_to_syncs(&self, priority: DiskPriority, direction: Direction) {
        let state = lock(&self.state);
        let kinds = if priority < DiskPriority::Bulk { 1 } else { 2 };
        if let Some(kind) = (0..kinds).find(|kind| self.is_syncing(&state, *kind)) {
            let timeout = state.transfers[direction as usize]
                .last_duration
                .min(SHORT_TIMEOUT);
            let ended = state.ended[kind];
            drop(self.wait_while(state, timeout, |state| state.ended[kind] == ended));
        }
    }

    /// Waits for the turn of a small operation that no request waits for.
    pub(super) fn pace(&self) {
        let (mut state, now) = (lock(&self.state), Instant::now());
        if self.has_producers(&state) {
            let start = state.next_paced.map_or(now, |next| next.max(now));
            state.next_paced = Some(start + PACE_INTERVAL);
            drop(state);
            std::thread::sleep(start - now);
        }
    }

    /// Counts a write towards the rate, and returns how long it has to wait.
    fn spread(&self, priority: DiskPriority, bytes: u64, now: Instant) -> Duration {
        let measured = self.measured_bytes.load(Ordering::Relaxed);
        if measured == 0 {
            return Duration::ZERO;
        }
        let mut state = lock(&self.state);
        // The higher priorities do not wait, so they must not push the turn far ahead.
        let start = state
            .spread_until
            .unwrap_or(now)
            .clamp(now, now + 2 * WINDOW_TIME);
        state.spread_until = Some(start + SPREAD_TIME.mul_f64(bytes as f64 / measured as f64));
        if priority >= DiskPriority::Bulk && self.has_producers(&state) {
            start - now
        } else {
            Duration::ZERO
        }
    }

    fn is_syncing(&self, state: &State, kind: usize) -> bool {
        self.started[kind].load(Ordering::SeqCst) != state.ended[kind]
    }

    fn has_producers(&self, state: &State) -> bool {
        self.is_syncing(state, DiskPriority::Commit as usize)
            || state
                .last_commit
                .is_some_and(|end| end.elapsed() < ACTIVE_PERIOD)
    }

    fn wait_while<'a>(
        &self,
        mut state: MutexGuard<'a, State>,
        timeout: Duration,
        condition: impl FnMut(&mut State) -> bool,
    ) -> MutexGuard<'a, State> {
        state.waiting += 1;
        let waited = self.changed.wait_timeout_while(state, timeout, condition);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.waiting -= 1;
        state
    }

    fn notify(&self, state: &State) {
        if state.waiting > 0 {
            self.changed.notify_all();
        }
    }
}

impl Rate {
    /// Counts a write. At the end of a period, returns the bytes for [`WINDOW_TIME`].
    fn add(&mut self, bytes: u64, started: Instant, now: Instant) -> Option<u64> {
        let counted_until = self.counted_until.replace(now).unwrap_or(started);
        self.busy += now - started.max(counted_until);
        self.bytes += bytes;
        (self.busy >= RATE_PERIOD).then(|| {
            let windows = std::mem::take(&mut self.busy).div_duration_f64(WINDOW_TIME);
            (std::mem::take(&mut self.bytes) as f64 / windows) as u64
        })
    }
}

impl Drop for UrgentSync {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.ended[self.1 as usize] += 1;
        if self.1 == DiskPriority::Commit {
            state.last_commit = Some(Instant::now());
        }
        self.0.notify(&state);
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let (mut state, now) = (lock(&self.scheduler.state), Instant::now());
        let transfers = &mut state.transfers[self.direction as usize];
        transfers.bytes_in_flight -= self.bytes;
        transfers.last_duration = now - self.started;
        if self.direction == Direction::Write
            && let Some(measured) = state.rate.add(self.bytes, self.requested, now)
        {
            // One fast or slow moment must not change much.
            let window = self.scheduler.window_bytes();
            let bytes = measured.clamp(window / 4, 2 * window);
            self.scheduler
                .measured_bytes
                .store(bytes, Ordering::Relaxed);
        }
        self.scheduler.notify(&state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_beside_commits_are_limited() {
        let scheduler = Arc::<Scheduler>::default();
        let _metadata = scheduler.start_sync(DiskPriority::Metadata);
        assert!(scheduler.start_sync(DiskPriority::Writeback).is_none());
        assert_eq!(scheduler.read_bytes_max(DiskPriority::Bulk), None);
        let _commit = scheduler.start_sync(DiskPriority::Commit);
        assert_eq!(
            scheduler.read_bytes_max(DiskPriority::Bulk),
            Some(READ_BYTES_MAX)
        );
        assert_eq!(scheduler.read_bytes_max(DiskPriority::Commit), None);
    }

    #[test]
    fn a_transfer_waits_for_a_stalled_sync_and_a_stalled_transfer_and_then_passes() {
        for (direction, timeout) in [
            (Direction::Read, SHORT_TIMEOUT),
            (Direction::Write, WRITE_TIMEOUT),
        ] {
            let scheduler = Arc::<Scheduler>::default();
            let first = scheduler.admit(DiskPriority::Bulk, direction, WINDOW_BYTES_MAX);
            let _stalled = scheduler.start_sync(DiskPriority::Commit);
            lock(&scheduler.state).transfers[direction as usize].last_duration = Duration::MAX;
            let started = Instant::now();
            drop((scheduler.admit(DiskPriority::Bulk, direction, 1), first));
            assert!(started.elapsed() >= timeout + SHORT_TIMEOUT);
            assert_eq!(
                lock(&scheduler.state).transfers[direction as usize].bytes_in_flight,
                0
            );
        }
    }

    #[test]
    fn the_rate_counts_overlapping_time_once_and_idle_time_not_at_all() {
        let (mut rate, start) = (Rate::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(rate.add(8_000_000, at(0), at(100)), None);
        assert_eq!(rate.add(8_000_000, at(50), at(128)), None);
        assert_eq!(rate.add(16_000_000, at(5_000), at(5_128)), Some(2_000_000));
    }
}

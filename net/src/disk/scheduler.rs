//! Makes the threads of a device's log directories wait as its [scheduler](policy::Scheduler) says.
//!
//! This module has the lock and the clock, and decides nothing.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use trialog_base::io::DiskPriority;
use trialog_base::time::Instant;
use trialog_core::mutant::Mutants;
pub(super) use trialog_scheduler::Direction;
use trialog_scheduler::{self as policy, Transfer, Wait};

use crate::pool::lock;

/// A smaller write counts as this many bytes. That is about the price of an operation on a cloud volume.
pub(super) const OPERATION_BYTES: u64 = 32 << 10;

pub(super) struct Scheduler {
    /// By kind of sync.
    unreported: [UnreportedSyncs; 2],
    /// The threads that wait on [`Scheduler::changed`].
    waiting: AtomicUsize,
    /// The policy's window, for threads that hold another lock.
    window_bytes: AtomicU64,
    origin: std::time::Instant,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    policy: policy::Scheduler,
    /// The policy's count of changes when the waiting threads were last notified.
    notified_changes: u64,
}

/// The syncs that have started or ended since the lock was last taken. The stepping thread counts
/// them, so it takes no lock that a thread with a low CPU priority may hold.
#[derive(Default)]
struct UnreportedSyncs {
    started: AtomicU64,
    ended: AtomicU64,
    /// After [`Scheduler::origin`].
    last_end_micros: AtomicU64,
}

/// A sync that requests wait for. It ends when this is dropped.
pub(super) struct UrgentSync(Arc<Scheduler>, policy::UrgentSync);

/// A transfer in flight. It ends when this is dropped.
pub(super) struct Permit<'a>(&'a Scheduler, Transfer);

impl Default for Scheduler {
    fn default() -> Scheduler {
        let state = State::default();
        Scheduler {
            unreported: Default::default(),
            waiting: AtomicUsize::new(0),
            window_bytes: AtomicU64::new(state.policy.window_bytes()),
            origin: std::time::Instant::now(),
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }
}

impl Scheduler {
    /// Counts a sync that transfers yield to. `None` for one of a lower priority.
    pub(super) fn start_sync(self: &Arc<Self>, priority: DiskPriority) -> Option<UrgentSync> {
        let kind = policy::UrgentSync::of(priority)?;
        (self.unreported[kind as usize].started).fetch_add(1, Ordering::SeqCst);
        Some(UrgentSync(Arc::clone(self), kind))
    }

    /// The bytes of writes that may be in flight. A larger write runs alone.
    pub(super) fn window_bytes(&self) -> u64 {
        self.window_bytes.load(Ordering::Relaxed)
    }

    /// The same for reads. `None` while they need no permit.
    pub(super) fn read_bytes_max(&self, priority: DiskPriority) -> Option<u64> {
        // These reads never need one, so they need not wait for the lock either.
        if policy::UrgentSync::of(priority).is_some() {
            return None;
        }
        self.lock().policy.read_bytes_max(self.now(), priority)
    }

    /// Waits until a transfer of so many `bytes` may start.
    pub(super) fn admit(
        &self,
        priority: DiskPriority,
        direction: Direction,
        bytes: u64,
    ) -> Permit<'_> {
        let (mut state, mut mutants) = (self.lock(), Mutants::NONE);
        let mut transfer = state.policy.request(self.now(), priority, direction, bytes);
        loop {
            let wait = (state.policy).advance(self.now(), &mut transfer, &mut mutants);
            self.notify(&mut state);
            state = match wait {
                None => return Permit(self, transfer),
                Some(Wait::Turn(turn)) => {
                    drop(state);
                    std::thread::sleep(turn - self.now());
                    self.lock()
                }
                Some(Wait::Transfers(deadline) | Wait::Sync(deadline)) => {
                    self.await_change(state, deadline)
                }
            };
        }
    }

    /// Lets a running sync end that `priority` yields to.
    pub(super) fn yield_to_syncs(&self, priority: DiskPriority, direction: Direction) {
        let mut state = self.lock();
        let Some(wait) = state.policy.sync_ahead(self.now(), priority, direction) else {
            return;
        };
        while let Some(deadline) = state.policy.yields_until(self.now(), wait) {
            state = self.await_change(state, deadline);
        }
    }

    /// Waits for the turn of a small operation that no request waits for.
    pub(super) fn pace(&self) {
        let turn = self.lock().policy.pace(self.now());
        std::thread::sleep(turn - self.now());
    }

    fn now(&self) -> Instant {
        Instant(0) + self.origin.elapsed()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.report_syncs(lock(&self.state))
    }

    /// A sync ends without the lock. If it does so between the last look here and the wait itself,
    /// the wait lasts until its deadline, which for a sync is at most 20 ms away.
    fn await_change<'a>(
        &self,
        mut state: MutexGuard<'a, State>,
        deadline: Instant,
    ) -> MutexGuard<'a, State> {
        let timeout = deadline - self.now();
        self.waiting.fetch_add(1, Ordering::SeqCst);
        if (self.unreported.iter()).all(|syncs| syncs.ended.load(Ordering::SeqCst) == 0) {
            let waited = self.changed.wait_timeout(state, timeout);
            (state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        }
        self.waiting.fetch_sub(1, Ordering::SeqCst);
        self.report_syncs(state)
    }

    fn report_syncs<'a>(&self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        for kind in policy::UrgentSync::ALL {
            let syncs = &self.unreported[kind as usize];
            // In this order, the start of each sync that has ended is counted too.
            let ended = syncs.ended.swap(0, Ordering::SeqCst);
            let started = syncs.started.swap(0, Ordering::SeqCst);
            let last_end = Duration::from_micros(syncs.last_end_micros.load(Ordering::SeqCst));
            state.policy.on_syncs_started(kind, started);
            for _ in 0..ended {
                state.policy.on_sync_ended(Instant(0) + last_end, kind);
            }
        }
        state
    }

    fn notify(&self, state: &mut State) {
        let changes = state.policy.changes();
        if std::mem::replace(&mut state.notified_changes, changes) != changes {
            self.wake_waiting();
        }
    }

    fn wake_waiting(&self) {
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.changed.notify_all();
        }
    }
}

impl Drop for UrgentSync {
    fn drop(&mut self) {
        let UrgentSync(scheduler, kind) = self;
        let syncs = &scheduler.unreported[*kind as usize];
        let now_micros = scheduler.origin.elapsed().as_micros() as u64;
        syncs.last_end_micros.store(now_micros, Ordering::SeqCst);
        syncs.ended.fetch_add(1, Ordering::SeqCst);
        scheduler.wake_waiting();
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let Permit(scheduler, transfer) = self;
        let (mut state, mut mutants) = (scheduler.lock(), Mutants::NONE);
        (state.policy).complete(scheduler.now(), transfer, &mut mutants);
        let window_bytes = state.policy.window_bytes();
        (scheduler.window_bytes).store(window_bytes, Ordering::Relaxed);
        scheduler.notify(&mut state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_learns_of_a_sync_that_started_without_the_lock() {
        let scheduler = Arc::<Scheduler>::default();
        assert!(scheduler.start_sync(DiskPriority::Writeback).is_none());
        assert_eq!(scheduler.read_bytes_max(DiskPriority::Bulk), None);
        let _commit = scheduler.start_sync(DiskPriority::Commit);
        assert!(scheduler.read_bytes_max(DiskPriority::Bulk).is_some());
        assert_eq!(scheduler.read_bytes_max(DiskPriority::Commit), None);
    }

    #[test]
    fn a_sync_ends_while_another_thread_holds_the_lock_and_keeps_its_time() {
        let scheduler = Arc::<Scheduler>::default();
        let state = scheduler.lock();
        drop(scheduler.start_sync(DiskPriority::Commit));
        drop(state);
        // Producers count as active for 50 ms after the end, not after the report.
        std::thread::sleep(Duration::from_millis(60));
        assert_eq!(scheduler.read_bytes_max(DiskPriority::Bulk), None);
    }

    #[test]
    fn a_thread_waits_for_a_stalled_transfer_and_then_passes() {
        let scheduler = Scheduler::default();
        let _stalled = scheduler.admit(DiskPriority::Bulk, Direction::Read, 64 << 20);
        let started = std::time::Instant::now();
        drop(scheduler.admit(DiskPriority::Bulk, Direction::Read, 1));
        assert!(started.elapsed() >= Duration::from_millis(20));
    }
}

//! Lets background work use the device between the syncs that requests wait for.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::pool::lock;

/// Counts the syncs of a log directory that requests wait for.
#[derive(Default)]
pub(super) struct ForegroundSyncs {
    /// The stepping thread counts these, so it takes no lock that a thread with a low priority may hold.
    started: AtomicU64,
    /// Until the node is ready, the syncs are those of its recovery, which waits for reads too.
    is_ready: AtomicBool,
    counts: Mutex<Counts>,
    ended: Condvar,
}

#[derive(Default)]
struct Counts {
    ended: u64,
    last_end: Option<Instant>,
    /// Threads that wait on [`ForegroundSyncs::ended`].
    waiting: usize,
}

/// One of those syncs. It ends when this is dropped.
pub(super) struct ForegroundSync(Arc<ForegroundSyncs>);

impl ForegroundSyncs {
    pub(super) fn start(self: &Arc<Self>) -> ForegroundSync {
        self.started.fetch_add(1, Ordering::SeqCst);
        ForegroundSync(Arc::clone(self))
    }

    /// If any sync is in flight, waits until one ends. So background work proceeds even when the syncs run back to back.
    pub(super) fn wait_for_one(&self) {
        self.wait_for_one_within(Duration::MAX);
    }

    /// As [`ForegroundSyncs::wait_for_one`], but for at most `timeout`.
    pub(super) fn wait_for_one_within(&self, timeout: Duration) {
        let mut counts = lock(&self.counts);
        let ended = counts.ended;
        if self.started.load(Ordering::SeqCst) == ended {
            return;
        }
        counts.waiting += 1;
        let counts = self
            .ended
            .wait_timeout_while(counts, timeout, |counts| counts.ended == ended);
        counts.unwrap_or_else(PoisonError::into_inner).0.waiting -= 1;
    }

    pub(super) fn on_ready(&self) {
        self.is_ready.store(true, Ordering::Relaxed);
    }

    /// Whether a sync of a ready node is in flight, or has ended in the last `period`.
    pub(super) fn is_active_within(&self, period: Duration) -> bool {
        if !self.is_ready.load(Ordering::Relaxed) {
            return false;
        }
        let counts = lock(&self.counts);
        self.started.load(Ordering::SeqCst) != counts.ended
            || counts.last_end.is_some_and(|end| end.elapsed() < period)
    }
}

impl Drop for ForegroundSync {
    fn drop(&mut self) {
        let mut counts = lock(&self.0.counts);
        counts.ended += 1;
        counts.last_end = Some(Instant::now());
        if counts.waiting > 0 {
            drop(counts);
            self.0.ended.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn background_work_proceeds_when_any_sync_ends() {
        let syncs = Arc::<ForegroundSyncs>::default();
        syncs.wait_for_one();
        let (_stalled, other) = (syncs.start(), syncs.start());
        thread::scope(|scope| {
            let waiter = scope.spawn(|| syncs.wait_for_one());
            while lock(&syncs.counts).waiting == 0 {
                assert!(!waiter.is_finished());
                thread::yield_now();
            }
            drop(other);
        });
    }
}

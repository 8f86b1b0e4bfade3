//! Lets background work use the device between the syncs that requests wait for.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};

use crate::pool::lock;

/// Counts the syncs of a log directory that requests wait for.
#[derive(Default)]
pub(super) struct ForegroundSyncs {
    /// The stepping thread counts these, so it takes no lock that a thread with a low priority may hold.
    started: AtomicU64,
    counts: Mutex<Counts>,
    ended: Condvar,
}

#[derive(Default)]
struct Counts {
    ended: u64,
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
        let mut counts = lock(&self.counts);
        let ended = counts.ended;
        if self.started.load(Ordering::SeqCst) == ended {
            return;
        }
        counts.waiting += 1;
        let counts = self
            .ended
            .wait_while(counts, |counts| counts.ended == ended);
        counts.unwrap_or_else(PoisonError::into_inner).waiting -= 1;
    }
}

impl Drop for ForegroundSync {
    fn drop(&mut self) {
        let mut counts = lock(&self.0.counts);
        counts.ended += 1;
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

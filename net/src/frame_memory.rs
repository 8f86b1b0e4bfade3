//! The memory budget for incomplete frames.
//!
//! Any connection may buffer [`FREE`] bytes. The rest of a larger frame is read only after its full length is reserved, so every
//! reservation can complete. Waiters are served alternately by age and by size. While others wait, a frame that arrives too slowly loses
//! its reservation after a grace period, which shrinks as the demand grows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

/// The bytes of a frame that need no reservation; most requests fit. Every connection may buffer this many.
pub const FREE: usize = 16 * 1024;
/// Defines the expected transfer rate: a frame arrives completely within this time.
const COMPLETE_WITHIN: Duration = Duration::from_secs(10);
/// While others wait, a frame may lag behind the expected rate by this much; less if the demand exceeds the budget.
const GRACE_MAX: Duration = Duration::from_millis(500);
/// At least the time to retransmit a lost packet.
const GRACE_MIN: Duration = Duration::from_millis(200);

/// Shared by all connections.
#[derive(Clone, Debug)]
pub struct FrameMemory {
    ledger: Arc<Mutex<Ledger>>,
}

#[derive(Debug)]
struct Ledger {
    bytes_max: usize,
    free: usize,
    /// In the order of arrival.
    waiting: BTreeMap<u64, Waiter>,
    /// The same waiters, ordered by size.
    by_need: BTreeSet<(usize, u64)>,
    /// The sum of the waiters' sizes.
    demand: usize,
    enqueued: u64,
    /// The next reservation goes to the smallest waiter, not to the oldest.
    smallest_is_next: bool,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    give: oneshot::Sender<Grant>,
}

/// Bytes that are taken from the ledger until it is dropped.
#[derive(Debug)]
struct Grant {
    memory: FrameMemory,
    bytes: usize,
}

/// Memory for one frame, until it is dropped.
#[derive(Debug)]
pub struct Reservation {
    grant: Grant,
    frame_bytes: usize,
    /// When the received bytes would have arrived at the expected rate; never in the future.
    paid_until: Instant,
}

impl Reservation {
    fn new(grant: Grant, frame_bytes: usize) -> Reservation {
        Reservation {
            grant,
            frame_bytes: frame_bytes.max(1),
            paid_until: Instant::now(),
        }
    }

    /// So many bytes of the frame have come.
    pub fn received(&mut self, bytes: usize) {
        let worth = COMPLETE_WITHIN.mul_f64(bytes as f64 / self.frame_bytes as f64);
        self.paid_until = (self.paid_until + worth).min(Instant::now());
    }

    /// From then on it may be taken away if others wait.
    #[must_use]
    pub fn overdue_at(&self) -> Instant {
        self.paid_until + self.grant.memory.grace_period()
    }

    /// Restarts the grace period.
    pub fn renew(&mut self) {
        self.paid_until = Instant::now();
    }
}

impl FrameMemory {
    /// Memory for `bytes`, but for one frame in any case.
    #[must_use]
    pub fn new(bytes: u64) -> FrameMemory {
        let bytes_max = usize::try_from(bytes).unwrap_or(usize::MAX);
        let ledger = Ledger {
            bytes_max,
            free: bytes_max,
            waiting: BTreeMap::new(),
            by_need: BTreeSet::new(),
            demand: 0,
            enqueued: 0,
            smallest_is_next: false,
        };
        FrameMemory {
            ledger: Arc::new(Mutex::new(ledger)),
        }
    }

    /// Waits for the memory that a frame of `bytes` takes. May be cancelled.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        let (entry, given) = self.enqueue(bytes);
        let grant = given.await.expect("every waiter is served");
        drop(entry);
        Reservation::new(grant, bytes)
    }

    /// Reserves `bytes` at once, if there is no waiter and half of the budget stays free.
    pub(crate) fn reserve_if_plentiful(&self, bytes: usize) -> Option<Reservation> {
        let mut ledger = self.lock();
        if !ledger.waiting.is_empty() || ledger.free < bytes + ledger.bytes_max / 2 {
            return None;
        }
        ledger.free -= bytes;
        let memory = self.clone();
        Some(Reservation::new(Grant { memory, bytes }, bytes))
    }

    fn enqueue(&self, bytes: usize) -> (QueueEntry<'_>, oneshot::Receiver<Grant>) {
        let (give, given) = oneshot::channel();
        let mut ledger = self.lock();
        #[cfg(madsim)]
        let bytes = planted::unbounded(bytes);
        let bytes = bytes.min(ledger.bytes_max);
        ledger.demand += bytes;
        ledger.enqueued += 1;
        let nth = ledger.enqueued;
        ledger.by_need.insert((bytes, nth));
        ledger.waiting.insert(nth, Waiter { bytes, give });
        drop(ledger);
        self.serve();
        (QueueEntry { memory: self, nth }, given)
    }

    /// Grants memory to the next waiters until it runs out.
    fn serve(&self) {
        while let Some(waiter) = self.next() {
            let (memory, bytes) = (self.clone(), waiter.bytes);
            // If the waiter is gone, dropping the grant returns the memory.
            let _ = waiter.give.send(Grant { memory, bytes });
        }
    }

    fn next(&self) -> Option<Waiter> {
        let mut ledger = self.lock();
        let nth = if ledger.smallest_is_next {
            ledger.by_need.first()?.1
        } else {
            *ledger.waiting.first_key_value()?.0
        };
        if ledger.waiting[&nth].bytes > ledger.free {
            return None;
        }
        let waiter = ledger.take(nth)?;
        ledger.free -= waiter.bytes;
        ledger.smallest_is_next = !ledger.smallest_is_next;
        Some(waiter)
    }

    /// Whether any connection waits for memory.
    #[must_use]
    pub fn is_short(&self) -> bool {
        !self.lock().waiting.is_empty()
    }

    /// How far a frame may lag behind the expected rate.
    fn grace_period(&self) -> Duration {
        let ledger = self.lock();
        let rounds = 1 + ledger.demand / ledger.bytes_max.max(1);
        (GRACE_MAX / u32::try_from(rounds).unwrap_or(u32::MAX)).max(GRACE_MIN)
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("nothing panics while it is held")
    }
}

impl Ledger {
    /// Removes a waiter.
    fn take(&mut self, nth: u64) -> Option<Waiter> {
        let waiter = self.waiting.remove(&nth)?;
        self.by_need.remove(&(waiter.bytes, nth));
        self.demand -= waiter.bytes;
        Some(waiter)
    }
}

impl Drop for Grant {
    fn drop(&mut self) {
        self.memory.lock().free += self.bytes;
        self.memory.serve();
    }
}

/// One that waits, until it has got its memory or gives up.
struct QueueEntry<'a> {
    memory: &'a FrameMemory,
    nth: u64,
}

impl Drop for QueueEntry<'_> {
    fn drop(&mut self) {
        let waited = self.memory.lock().take(self.nth);
        if waited.is_some() {
            // It may have stood in the way of others.
            self.memory.serve();
        }
    }
}

/// Tracks the memory of incomplete frames, for a simulation to check.
#[cfg(madsim)]
pub mod observed {
    use std::cell::Cell;

    thread_local! {
        static HELD: Cell<usize> = const { Cell::new(0) };
        static HELD_MOST: Cell<usize> = const { Cell::new(0) };
    }

    /// The bytes of one connection's incomplete frame, once they exceed `FREE`.
    #[derive(Debug, Default)]
    pub struct Unfinished(usize);

    impl Unfinished {
        /// So many bytes of it have arrived.
        pub fn is(&mut self, bytes: usize) {
            let bytes = if bytes > super::FREE { bytes } else { 0 };
            let held = HELD.get() - self.0 + bytes;
            self.0 = bytes;
            HELD.set(held);
            HELD_MOST.set(held.max(HELD_MOST.get()));
        }
    }

    impl Drop for Unfinished {
        fn drop(&mut self) {
            HELD.set(HELD.get() - self.0);
        }
    }

    /// The most that all of this thread's simulation held together since the last call.
    pub fn take_held_most() -> usize {
        HELD_MOST.replace(HELD.get())
    }
}

/// A deliberate bug that the madsim test must find.
#[cfg(madsim)]
pub mod planted {
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Every frame has its reservation at once.
    pub static UNBOUNDED: AtomicBool = AtomicBool::new(false);

    pub(super) fn unbounded(bytes: usize) -> usize {
        if UNBOUNDED.load(Ordering::Relaxed) {
            0
        } else {
            bytes
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::pin::pin;

    #[test]
    fn grants_alternate_between_the_oldest_and_the_smallest_waiter() {
        let memory = FrameMemory::new(100);
        let first = memory.reserve(100).now_or_never().expect("memory is free");
        let mut large = pin!(memory.reserve(90));
        let mut larger = pin!(memory.reserve(95));
        let mut small = pin!(memory.reserve(10));
        for waiting in [&mut large, &mut larger, &mut small] {
            assert!(waiting.now_or_never().is_none());
        }
        // The first reservation went to the oldest waiter.
        drop(first);
        let small = small.now_or_never().expect("it needs least");
        let large = large.now_or_never().expect("it waited longest");
        assert!((&mut larger).now_or_never().is_none() && memory.is_short());
        drop((small, large));
        assert!(larger.now_or_never().is_some() && !memory.is_short());
    }

    #[test]
    fn a_cancelled_waiter_holds_no_memory() {
        let memory = FrameMemory::new(100);
        let first = memory.reserve(60).now_or_never().expect("memory is free");
        {
            let mut gives_up = pin!(memory.reserve(50));
            assert!((&mut gives_up).now_or_never().is_none());
            drop(first);
            // Its grant is on the way, and comes back.
        }
        assert!(!memory.is_short());
        assert!(memory.reserve(100).now_or_never().is_some());
        // More than there is: all of it.
        assert!(memory.reserve(1000).now_or_never().is_some());
        assert_eq!(memory.lock().free, 100);
    }

    #[test]
    fn the_grace_period_is_shorter_the_more_is_waited_for() {
        let memory = FrameMemory::new(100);
        let mut reservation = memory.reserve(100).now_or_never().expect("memory is free");
        assert_eq!(memory.grace_period(), GRACE_MAX);
        let before = reservation.overdue_at();
        reservation.received(100);
        let now = Instant::now();
        assert!(reservation.overdue_at() >= before && reservation.overdue_at() <= now + GRACE_MAX);
        let mut waiting: Vec<_> = (0..9).map(|_| Box::pin(memory.reserve(60))).collect();
        for one in &mut waiting {
            assert!(one.now_or_never().is_none());
        }
        assert_eq!(memory.grace_period(), GRACE_MIN);
    }
}

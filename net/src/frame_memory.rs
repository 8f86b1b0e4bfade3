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

/// Bytes of a frame that need no reservation: of the requests of most clients all. Every connection may hold so many.
pub const FREE: usize = 16 * 1024;
/// Good speed: so fast that a whole frame takes at most this long.
const COMPLETE_WITHIN: Duration = Duration::from_secs(10);
/// While others wait, a frame may be behind good speed by so much; less if they wait for more than all that there is.
const GRACE_MAX: Duration = Duration::from_millis(500);
/// Not less than it takes to send a lost packet again.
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
    /// The same, in the order of their need.
    by_need: BTreeSet<(usize, u64)>,
    /// What they need together.
    wanted: usize,
    enqueued: u64,
    /// The next reservation is for the one that needs least, not for the one that has waited longest.
    least_is_next: bool,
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
    /// When good speed would have brought what has come; never in the future.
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
            wanted: 0,
            enqueued: 0,
            least_is_next: false,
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

    /// Reserves `bytes` at once, if nobody waits and half of the budget stays free.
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
        ledger.wanted += bytes;
        ledger.enqueued += 1;
        let nth = ledger.enqueued;
        ledger.by_need.insert((bytes, nth));
        ledger.waiting.insert(nth, Waiter { bytes, give });
        drop(ledger);
        self.serve();
        (QueueEntry { memory: self, nth }, given)
    }

    /// Gives memory to those whose turn it is, as long as there is some.
    fn serve(&self) {
        while let Some(waiter) = self.next() {
            let (memory, bytes) = (self.clone(), waiter.bytes);
            // Nobody is there: then it comes back by itself.
            let _ = waiter.give.send(Grant { memory, bytes });
        }
    }

    fn next(&self) -> Option<Waiter> {
        let mut ledger = self.lock();
        let nth = if ledger.least_is_next {
            ledger.by_need.first()?.1
        } else {
            *ledger.waiting.first_key_value()?.0
        };
        if ledger.waiting[&nth].bytes > ledger.free {
            return None;
        }
        let waiter = ledger.take(nth)?;
        ledger.free -= waiter.bytes;
        ledger.least_is_next = !ledger.least_is_next;
        Some(waiter)
    }

    /// Does anybody wait for memory?
    #[must_use]
    pub fn is_short(&self) -> bool {
        !self.lock().waiting.is_empty()
    }

    /// How far a frame may be behind good speed.
    fn grace_period(&self) -> Duration {
        let ledger = self.lock();
        let rounds = 1 + ledger.wanted / ledger.bytes_max.max(1);
        (GRACE_MAX / u32::try_from(rounds).unwrap_or(u32::MAX)).max(GRACE_MIN)
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("nothing panics while it is held")
    }
}

impl Ledger {
    /// It waits no more.
    fn take(&mut self, nth: u64) -> Option<Waiter> {
        let waiter = self.waiting.remove(&nth)?;
        self.by_need.remove(&(waiter.bytes, nth));
        self.wanted -= waiter.bytes;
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

/// What unfinished frames hold at any time, for a simulation to check.
#[cfg(madsim)]
pub mod observed {
    use std::cell::Cell;

    thread_local! {
        static HELD: Cell<usize> = const { Cell::new(0) };
        static HELD_MOST: Cell<usize> = const { Cell::new(0) };
    }

    /// What the unfinished frame of one connection holds, once that is more than is free.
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
    fn turns_go_to_who_waits_longest_and_to_who_needs_least() {
        let memory = FrameMemory::new(100);
        let first = memory.reserve(100).now_or_never().expect("memory is free");
        let mut large = pin!(memory.reserve(90));
        let mut larger = pin!(memory.reserve(95));
        let mut small = pin!(memory.reserve(10));
        for waiting in [&mut large, &mut larger, &mut small] {
            assert!(waiting.now_or_never().is_none());
        }
        // The first reservation was a turn of who waits longest.
        drop(first);
        let small = small.now_or_never().expect("it needs least");
        let large = large.now_or_never().expect("it waited longest");
        assert!((&mut larger).now_or_never().is_none() && memory.is_short());
        drop((small, large));
        assert!(larger.now_or_never().is_some() && !memory.is_short());
    }

    #[test]
    fn who_gives_up_leaves_no_trace() {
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

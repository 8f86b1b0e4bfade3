//! The link from the application to the brokers, which all connections share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// An idle link saves up the bytes of this time.
const BURST: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct Link(Arc<Mutex<State>>);

struct State {
    bytes_per_second: u64,
    /// When the bytes so far have passed.
    busy_until: Instant,
    /// The time in which some bytes have waited, and the end of the latest wait.
    throttled: Duration,
    throttled_until: Instant,
}

impl Link {
    pub fn new(bytes_per_second: u64) -> Link {
        Link(Arc::new(Mutex::new(State {
            bytes_per_second,
            busy_until: Instant::now(),
            throttled: Duration::ZERO,
            throttled_until: Instant::now(),
        })))
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.lock().bytes_per_second = bytes_per_second;
    }

    /// The size of a read that delays the other connections only briefly.
    pub fn chunk_bytes(&self) -> usize {
        (self.lock().bytes_per_second / 32) as usize
    }

    /// Blocks until these bytes have passed.
    pub fn pass(&self, len: usize) {
        let started = Instant::now();
        let delay = self.reserve(len);
        if delay.is_zero() {
            return;
        }
        thread::sleep(delay);
        let mut state = self.lock();
        let since = started.max(state.throttled_until);
        state.throttled += since.elapsed();
        state.throttled_until = Instant::now();
    }

    /// The total time in which some connection has waited.
    pub fn throttled(&self) -> Duration {
        self.lock().throttled
    }

    /// How long these bytes must wait.
    fn reserve(&self, len: usize) -> Duration {
        let mut state = self.lock();
        let now = Instant::now();
        let time = Duration::from_secs_f64(len as f64 / state.bytes_per_second as f64);
        state.busy_until = now.max(state.busy_until) + time;
        state.busy_until.saturating_duration_since(now + BURST)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

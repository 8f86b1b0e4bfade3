//! The link from the application to the brokers, which all connections share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// An idle link saves up the bytes of this time.
const BURST: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub struct Link(Arc<Mutex<State>>);

struct State {
    bytes_per_second: u64,
    /// When the bytes so far have passed.
    busy_until: Instant,
}

impl Link {
    pub fn new(bytes_per_second: u64) -> Link {
        Link(Arc::new(Mutex::new(State {
            bytes_per_second,
            busy_until: Instant::now(),
        })))
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.lock().bytes_per_second = bytes_per_second;
    }

    /// The size of a read that delays the other connections only briefly.
    pub fn chunk_bytes(&self) -> usize {
        (self.lock().bytes_per_second / 32) as usize
    }

    /// How long these bytes must wait.
    pub fn reserve(&self, len: usize) -> Duration {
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

//! Makes the reads of a log directory yield to its commits.
//!
//! A commit waits behind the reads in the device's queue, once for its write and once for its flush.
//! So while producers are active, the gate keeps that queue short, and delays reads during a sync.
//!
//! A follower that catches up reads through the same gate, and must not starve behind syncs that run
//! back to back. So a read waits for a sync only as long as the previous read took. The readers together
//! thus keep at least half of the time.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::foreground_syncs::ForegroundSyncs;
use crate::pool::lock;

/// The bytes of the reads in flight beside producers. A larger read runs alone.
const BYTES_MAX: usize = 1 << 20;
/// Producers count as active for this long after a sync.
const ACTIVE_PERIOD: Duration = Duration::from_millis(50);
/// The longest wait for other reads or for a sync, so that one stalled read does not stop the others.
const WAIT_MAX: Duration = Duration::from_millis(20);

pub(super) struct ReadGate {
    syncs: Arc<ForegroundSyncs>,
    state: Mutex<State>,
    has_space: Condvar,
}

#[derive(Default)]
struct State {
    bytes_in_flight: usize,
    last_duration: Duration,
}

impl ReadGate {
    pub(super) fn new(syncs: Arc<ForegroundSyncs>) -> ReadGate {
        ReadGate {
            syncs,
            state: Mutex::default(),
            has_space: Condvar::new(),
        }
    }

    /// The bytes that one call of [`ReadGate::pass`] should read. `None` without producers, when reads
    /// need not pass the gate.
    pub(super) fn bytes_max(&self) -> Option<usize> {
        (self.syncs.is_active_within(ACTIVE_PERIOD)).then_some(BYTES_MAX)
    }

    /// Calls `read`, which reads so many `bytes`, when it is its turn.
    pub(super) fn pass<T>(&self, bytes: usize, read: impl FnOnce() -> T) -> T {
        let is_full = |state: &mut State| {
            state.bytes_in_flight > 0 && state.bytes_in_flight + bytes > BYTES_MAX
        };
        let waited = (self.has_space).wait_timeout_while(lock(&self.state), WAIT_MAX, is_full);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.bytes_in_flight += bytes;
        let timeout = state.last_duration.min(WAIT_MAX);
        drop(state);
        self.syncs.wait_for_one_within(timeout);

        let started = Instant::now();
        let result = read();
        let mut state = lock(&self.state);
        state.bytes_in_flight -= bytes;
        state.last_duration = started.elapsed();
        drop(state);
        self.has_space.notify_all();
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_are_limited_only_beside_the_syncs_of_a_ready_node() {
        let [recovering, idle] = [(); 2].map(|()| Arc::<ForegroundSyncs>::default());
        drop(recovering.start());
        idle.on_ready();
        for syncs in [&recovering, &idle] {
            assert_eq!(ReadGate::new(Arc::clone(syncs)).bytes_max(), None);
        }
        let _in_flight = idle.start();
        assert_eq!(ReadGate::new(idle).bytes_max(), Some(BYTES_MAX));
    }

    #[test]
    fn a_read_passes_a_stalled_sync_and_a_stalled_read() {
        let syncs = Arc::<ForegroundSyncs>::default();
        let _stalled = syncs.start();
        let gate = ReadGate::new(syncs);
        lock(&gate.state).last_duration = Duration::from_secs(3600);
        let started = Instant::now();
        let in_flight = gate.pass(BYTES_MAX, || {
            gate.pass(1, || lock(&gate.state).bytes_in_flight)
        });
        assert_eq!(in_flight, BYTES_MAX + 1);
        assert!(started.elapsed() >= 3 * WAIT_MAX, "each read has yielded");
        assert_eq!(lock(&gate.state).bytes_in_flight, 0);
    }
}

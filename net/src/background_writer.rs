//! Writes the log or a recording on its own thread, so that a full pipe or a stalled file cannot stop the node.
//!
//! A caller waits briefly for its write, which keeps the output complete up to a crash. Those waits share a budget. Beyond it, writes are
//! queued, and fail when the queue is full.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::pool::lock;

/// How long callers may wait in total during one [`BUDGET_PERIOD`].
const WAIT_BUDGET: Duration = Duration::from_millis(20);
const BUDGET_PERIOD: Duration = Duration::from_secs(1);

/// A queue of writes. Each reaches the destination as one write, so lines stay intact on a shared pipe.
pub struct BackgroundWriter {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    queued: VecDeque<Vec<u8>>,
    free_bytes: usize,
    /// The next write returns it.
    error: Option<io::Error>,
    writing: bool,
    dropped: u64,
    period_start: Instant,
    waited: Duration,
}

impl BackgroundWriter {
    /// Starts the thread, which runs until the process ends.
    ///
    /// # Errors
    /// If the thread cannot start.
    pub fn start(
        name: &'static str,
        capacity_bytes: usize,
        sink: impl Write + Send + 'static,
    ) -> io::Result<Arc<BackgroundWriter>> {
        let state = State {
            queued: VecDeque::new(),
            free_bytes: capacity_bytes,
            error: None,
            writing: false,
            dropped: 0,
            period_start: Instant::now(),
            waited: Duration::ZERO,
        };
        let writer = Arc::new(BackgroundWriter {
            state: Mutex::new(state),
            changed: Condvar::new(),
        });
        let shared = Arc::clone(&writer);
        std::thread::Builder::new()
            .name(format!("trialog-{name}"))
            .spawn(move || shared.copy_to(name, sink))?;
        Ok(writer)
    }

    /// Waits up to `timeout` until everything is written.
    pub fn drain(&self, timeout: Duration) {
        drop(self.wait(lock(&self.state), timeout));
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        let busy = |state: &mut State| state.writing || !state.queued.is_empty();
        self.changed
            .wait_timeout_while(state, timeout, busy)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }

    fn copy_to(&self, name: &str, mut sink: impl Write) {
        loop {
            let mut state = lock(&self.state);
            state.writing = false;
            self.changed.notify_all();
            state = self
                .changed
                .wait_while(state, |state| state.queued.is_empty())
                .unwrap_or_else(PoisonError::into_inner);
            state.writing = true;
            let chunk = state.queued.pop_front().unwrap_or_default();
            state.free_bytes += chunk.len();
            let dropped = if state.queued.is_empty() {
                std::mem::take(&mut state.dropped)
            } else {
                0
            };
            drop(state);
            if let Err(error) = sink.write_all(&chunk) {
                lock(&self.state).error = Some(error);
            }
            if dropped > 0 {
                tracing::warn!(
                    "Dropped {dropped} writes to the {name}, because its destination was too slow."
                );
            }
        }
    }
}

impl Write for &BackgroundWriter {
    fn write(&mut self, chunk: &[u8]) -> io::Result<usize> {
        let mut state = lock(&self.state);
        if let Some(error) = state.error.take() {
            return Err(error);
        }
        if chunk.len() > state.free_bytes {
            state.dropped += 1;
            return Err(io::Error::other("the destination is too slow"));
        }
        state.free_bytes -= chunk.len();
        state.queued.push_back(chunk.to_vec());
        self.changed.notify_all();
        let now = Instant::now();
        if now >= state.period_start + BUDGET_PERIOD {
            (state.period_start, state.waited) = (now, Duration::ZERO);
        }
        if let Some(budget) = WAIT_BUDGET.checked_sub(state.waited) {
            let mut state = self.wait(state, budget);
            state.waited += now.elapsed();
        }
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};

    #[test]
    fn a_full_pipe_drops_lines_instead_of_blocking() {
        let (reader, pipe) = io::pipe().unwrap();
        let writer = BackgroundWriter::start("log", 4 << 20, pipe).unwrap();
        let rejected = (0..10_000).position(|number| {
            (&*writer)
                .write_all(format!("{number:1000}\n").as_bytes())
                .is_err()
        });
        assert!(rejected > Some(4000));
        for (number, line) in (0..4000).zip(BufReader::new(reader).lines()) {
            assert_eq!(line.unwrap().trim().parse(), Ok(number));
        }
    }
}

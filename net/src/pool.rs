//! A FIFO task queue with its own threads. Tasks are submitted in batches, and threads start on demand.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use trialog_platform::allocator::{TRIM_INTERVAL, trim_thread};

/// The state of one thread of a [`Pool`]. It is created on that thread.
pub(crate) trait Worker<T> {
    /// How many of `queued` tasks to take at once. The queue is locked, so this must not block.
    fn batch_size(&self, queued: &VecDeque<T>) -> usize;
    /// Runs `tasks`, or returns them to `queue`.
    fn run(&mut self, tasks: Vec<T>, queue: &Arc<Queue<T>>);
}

/// Owns the threads. Dropping it waits for the running tasks and discards the queued ones.
pub(crate) struct Pool<T> {
    pub(crate) queue: Arc<Queue<T>>,
}

pub(crate) struct Queue<T> {
    name: &'static str,
    new_worker: Box<dyn Fn() -> Box<dyn Worker<T>> + Send + Sync>,
    state: Mutex<State<T>>,
    filled: Condvar,
}

struct State<T> {
    tasks: VecDeque<T>,
    threads: Vec<JoinHandle<()>>,
    threads_max: usize,
    /// Threads that wait on `filled`.
    idle: usize,
    /// A thread was started or notified, and has not looked at `tasks` yet. It wakes the next one if it leaves any.
    waking: bool,
    closed: bool,
}

impl<T: Send + 'static> Pool<T> {
    /// Starts the first of up to `threads_max` threads.
    pub(crate) fn start<W: Worker<T> + 'static>(
        name: &'static str,
        threads_max: usize,
        new_worker: impl Fn() -> W + Send + Sync + 'static,
    ) -> io::Result<Pool<T>> {
        let queue = Arc::new(Queue {
            name,
            new_worker: Box::new(move || Box::new(new_worker())),
            state: Mutex::new(State {
                tasks: VecDeque::new(),
                threads: Vec::new(),
                threads_max,
                idle: 0,
                waking: false,
                closed: false,
            }),
            filled: Condvar::new(),
        });
        queue.spawn(&mut lock(&queue.state))?;
        Ok(Pool { queue })
    }
}

impl<T: Send + 'static> Queue<T> {
    /// Adds `tasks` with at most one wakeup.
    pub(crate) fn push(self: &Arc<Self>, tasks: impl IntoIterator<Item = T>) {
        let mut state = lock(&self.state);
        state.tasks.extend(tasks);
        self.wake_one(state);
    }

    /// Adds `task`, unless a thread holds the queue's lock. A thread with a low priority may hold it for long.
    #[cfg(not(madsim))]
    pub(crate) fn try_push(self: &Arc<Self>, task: T) -> bool {
        let Ok(mut state) = self.state.try_lock() else {
            return false;
        };
        state.tasks.push_back(task);
        self.wake_one(state);
        true
    }

    /// The number of tasks that no thread has taken yet.
    pub(crate) fn len(&self) -> usize {
        lock(&self.state).tasks.len()
    }

    /// Whether the pool is being dropped.
    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.state).closed
    }

    fn wake_one(self: &Arc<Self>, mut state: MutexGuard<'_, State<T>>) {
        if state.tasks.is_empty() || state.waking || state.closed {
            return;
        }
        if state.idle > 0 {
            state.waking = true;
            drop(state);
            self.filled.notify_one();
        } else if state.threads.len() < state.threads_max
            && let Err(error) = self.spawn(&mut state)
        {
            state.threads_max = state.threads.len();
            drop(state);
            tracing::warn!(
                "Cannot start another {} thread: {error}. Raise the thread limit (`ulimit -u`) and restart the node.",
                self.name
            );
        }
    }

    fn spawn(self: &Arc<Self>, state: &mut State<T>) -> io::Result<()> {
        let queue = Arc::clone(self);
        let builder = std::thread::Builder::new().name(self.name.into());
        state.threads.push(builder.spawn(move || queue.serve())?);
        state.waking = true;
        Ok(())
    }

    fn serve(self: &Arc<Self>) {
        let mut worker = (self.new_worker)();
        let mut trimmed_at = Instant::now();
        let mut state = lock(&self.state);
        state.waking = false;
        while !state.closed {
            let queued = state.tasks.len();
            if queued == 0 && trimmed_at.elapsed() >= TRIM_INTERVAL {
                drop(state);
                trim_thread();
                trimmed_at = Instant::now();
                state = lock(&self.state);
                continue;
            }
            if queued == 0 {
                state.idle += 1;
                (state, _) = self
                    .filled
                    .wait_timeout(state, TRIM_INTERVAL)
                    .unwrap_or_else(PoisonError::into_inner);
                state.idle -= 1;
                state.waking = false;
                continue;
            }
            let count = worker.batch_size(&state.tasks).clamp(1, queued);
            let tasks = state.tasks.drain(..count).collect();
            self.wake_one(state);
            worker.run(tasks, self);
            state = lock(&self.state);
        }
    }
}

impl<T> Drop for Pool<T> {
    fn drop(&mut self) {
        let mut state = lock(&self.queue.state);
        state.closed = true;
        let threads = std::mem::take(&mut state.threads);
        drop(state);
        self.queue.filled.notify_all();
        for thread in threads {
            // The thread has reported its own panic.
            let _ = thread.join();
        }
    }
}

/// How many of the first `sizes` fit into `total_max` together. The first always fits.
pub(crate) fn count_within(sizes: impl Iterator<Item = u64>, total_max: u64) -> usize {
    let mut total = 0;
    let fitting = sizes.enumerate().take_while(|(index, size)| {
        total += size;
        *index == 0 || total <= total_max
    });
    fitting.count()
}

/// Ignores poisoning, because a panic ends the process.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

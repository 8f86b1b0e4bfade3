//! Overlaps requests to the store, each of which waits for tens of milliseconds.

use std::collections::VecDeque;
use std::thread::JoinHandle;

/// Jobs on a thread each, whose results are taken in order.
pub struct Jobs<T>(VecDeque<JoinHandle<T>>);

impl<T: Send + 'static> Jobs<T> {
    pub fn new() -> Jobs<T> {
        Jobs(VecDeque::new())
    }

    pub fn start(&mut self, job: impl FnOnce() -> T + Send + 'static) {
        self.0.push_back(std::thread::spawn(job));
    }

    /// Waits for the oldest job if there are more than `limit`.
    pub fn finish_beyond(&mut self, limit: usize) -> Option<T> {
        let is_beyond = self.0.len() > limit;
        let job = self.0.pop_front_if(|_| is_beyond)?;
        Some(job.join().expect("a panic ends the process"))
    }
}

/// The results of `jobs` in order. Up to `ahead` later ones run while the caller uses a result.
pub fn run_ahead<T, F>(ahead: usize, mut jobs: impl Iterator<Item = F>) -> impl Iterator<Item = T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let mut running = Jobs::new();
    std::iter::from_fn(move || {
        for job in jobs.by_ref() {
            running.start(job);
            if let Some(result) = running.finish_beyond(ahead) {
                return Some(result);
            }
        }
        running.finish_beyond(0)
    })
}

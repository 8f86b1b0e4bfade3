//! Runs one job at a time for each broker, each on a thread, so that a frozen one delays no other.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

/// A worker `W`, such as a client, for each lane. Its jobs return `T`.
pub struct Lanes<W, T> {
    /// `None` while a job has the worker.
    workers: BTreeMap<String, Option<W>>,
    sender: Sender<(String, W, T)>,
    results: Receiver<(String, W, T)>,
}

impl<W: Send + 'static, T: Send + 'static> Lanes<W, T> {
    pub fn new() -> Lanes<W, T> {
        let (sender, results) = mpsc::channel();
        Lanes {
            workers: BTreeMap::new(),
            sender,
            results,
        }
    }

    pub fn is_busy(&self, lane: &str) -> bool {
        self.workers.get(lane).is_some_and(Option::is_none)
    }

    /// Starts a job in an idle lane. Its end unparks the calling thread.
    pub fn start(
        &mut self,
        lane: &str,
        new: impl FnOnce() -> W,
        job: impl FnOnce(&mut W) -> T + Send + 'static,
    ) {
        let worker = self.workers.insert(lane.to_owned(), None);
        let mut worker = worker.map_or_else(new, |worker| worker.expect("the lane is idle"));
        let (lane, sender, caller) = (lane.to_owned(), self.sender.clone(), thread::current());
        thread::spawn(move || {
            let result = job(&mut worker);
            drop(sender.send((lane, worker, result)));
            caller.unpark();
        });
    }

    /// The results of the jobs that have ended.
    pub fn finished(&mut self) -> Vec<T> {
        let finished = self.results.try_iter().map(|(lane, worker, result)| {
            self.workers.insert(lane, Some(worker));
            result
        });
        finished.collect()
    }

    /// Waits for all jobs.
    pub fn finish(&mut self) -> Vec<T> {
        let mut results = self.finished();
        while self.workers.values().any(Option::is_none) {
            thread::park();
            results.extend(self.finished());
        }
        results
    }
}

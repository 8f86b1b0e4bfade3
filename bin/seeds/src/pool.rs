//! Runs on several threads, results in the order of the seeds.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Instant;

use indicatif::{ProgressBar, ProgressStyle};
use trialog_platform::allocator::ThreadCache;
use trialog_terminal::exit;

/// A run and what it took.
pub struct Timed<Report> {
    /// The report of the run.
    pub report: Report,
    /// Wall time of its thread.
    pub wall_ms: f64,
}

thread_local! {
    /// The last panic of this thread.
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// A panic of the node is a verdict, not a message on the terminal.
pub fn silence_panics() {
    std::panic::set_hook(Box::new(|panic| {
        PANIC.with(|last| *last.borrow_mut() = panic.to_string());
    }));
}

/// Runs the simulator. A panic outside a node ends the process, because the simulator's results can no longer be trusted.
pub fn or_exit<T>(location: &str, run: impl FnOnce() -> T) -> T {
    let _cache = ThreadCache::enable();
    caught(run).unwrap_or_else(|panic| {
        exit::say(format_args!("the simulator failed {location}: {panic}"));
        std::process::exit(70)
    })
}

/// Runs the simulator. The error describes a panic outside a node.
pub fn caught<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    std::panic::catch_unwind(AssertUnwindSafe(run)).map_err(|_| PANIC.with(|last| last.take()))
}

/// One run.
pub fn timed<Report>(seed: u64, run: impl FnOnce() -> Report) -> Timed<Report> {
    let from = Instant::now();

    let report = or_exit(&format!("with seed {seed}"), run);
    let wall_ms = from.elapsed().as_secs_f64() * 1000.0;
    Timed { report, wall_ms }
}

/// Maps `inputs` on `jobs` threads, and passes the results to `receive` in input order until it returns false.
pub fn ordered<I, T: Send>(
    inputs: impl Iterator<Item = I> + Send,
    jobs: usize,
    run: impl Fn(I) -> T + Sync,
    mut receive: impl FnMut(T) -> bool,
) {
    if jobs == 1 {
        inputs.map(run).all(receive);
        return;
    }
    let inputs = Mutex::new(inputs.enumerate());
    let stopped = AtomicBool::new(false);
    let next = || {
        inputs
            .lock()
            .ok()
            .filter(|_| !stopped.load(Ordering::Relaxed))?
            .next()
    };
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for _ in 0..jobs {
            let (sender, next, run) = (sender.clone(), &next, &run);
            scope.spawn(move || {
                std::iter::from_fn(next)
                    .all(|(index, input)| sender.send((index, run(input))).is_ok())
            });
        }
        drop(sender);
        let (mut early, mut expected) = (BTreeMap::new(), 0);
        for (index, result) in results {
            early.insert(index, result);
            while let Some(result) = early.remove(&expected) {
                expected += 1;
                if !receive(result) {
                    return stopped.store(true, Ordering::Relaxed);
                }
            }
        }
    });
}

/// The value of `--jobs`, or the number of cores.
pub fn jobs(flag: Option<u16>) -> usize {
    flag.map_or_else(
        || std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        usize::from,
    )
}

/// A progress line on stderr, if that is a terminal.
pub fn progress(len: u64, template: &str) -> ProgressBar {
    ProgressBar::new(len)
        .with_style(ProgressStyle::with_template(template).expect("a valid template"))
}

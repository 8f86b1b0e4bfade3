//! Figures from the operating system. Each is `None` where `/proc` or the file system does not provide it.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use trialog_platform as platform;

/// `USER_HZ`, the unit of CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;
/// A shorter window has too few ticks for a useful ratio.
const LOAD_WINDOW_MIN: Duration = Duration::from_secs(1);

/// Derives a thread's idle ratio from successive readings of its CPU time.
pub struct LoadMeter {
    window_start: Instant,
    cpu_seconds: f64,
    idle_ratio: f64,
}

impl LoadMeter {
    pub fn start() -> LoadMeter {
        LoadMeter {
            window_start: Instant::now(),
            cpu_seconds: 0.0,
            idle_ratio: 1.0,
        }
    }

    /// The share of the last window in which the thread did not run.
    pub fn idle_ratio(&mut self, cpu_seconds: f64) -> f64 {
        let window = self.window_start.elapsed();
        if window >= LOAD_WINDOW_MIN {
            let busy = (cpu_seconds - self.cpu_seconds) / window.as_secs_f64();
            *self = LoadMeter {
                window_start: Instant::now(),
                cpu_seconds,
                idle_ratio: (1.0 - busy).clamp(0.0, 1.0),
            };
        }
        self.idle_ratio
    }
}

/// User and system time of the process.
pub fn process_cpu_seconds() -> Option<f64> {
    cpu_seconds("self/stat")
}

/// User and system time of one thread.
pub fn thread_cpu_seconds(thread: Pid) -> Option<f64> {
    cpu_seconds(&format!("self/task/{}/stat", thread.as_raw_nonzero()))
}

fn cpu_seconds(path: &str) -> Option<f64> {
    let stat = platform::read_proc(path)?;
    // Field 2 is the command in parentheses, and may contain spaces. Fields 14 and 15 are utime and stime.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    Some(
        times
            .map(|ticks| ticks.parse::<f64>().ok())
            .sum::<Option<f64>>()?
            / TICKS_PER_SECOND,
    )
}

/// The number after `label` in `/proc/self/FILE`.
pub fn process_field(file: &str, label: &str) -> Option<u64> {
    let text = platform::read_proc(&format!("self/{file}"))?;
    text.lines()
        .find_map(|line| line.strip_prefix(label))?
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

/// The number of open file descriptors.
pub fn open_descriptors() -> Option<usize> {
    let directory = platform::current().procfs()?.join("self/fd");
    fs::read_dir(directory).ok().map(Iterator::count)
}

/// The available and the total bytes of the file system that holds `path`.
pub fn disk_space(path: &str) -> Option<(f64, f64)> {
    let usage = crate::disk_usage::measure(path)?;
    Some((usage.usable_bytes as f64, usage.total_bytes as f64))
}

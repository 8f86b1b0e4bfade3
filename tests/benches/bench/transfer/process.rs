//! Meters a command of `trialog` from its start, and reads its metrics.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use trialog_tests::broker::free_address;
use trialog_tests::cli::Process;
use trialog_tests::metrics;
use trialog_tests::wait::Wait;

use crate::Line;
use crate::meter::task_seconds;

/// Dropping it kills the process.
pub struct Metered {
    process: Process,
    metrics_address: String,
    timeout: Duration,
    started: Instant,
    /// As of the last sample.
    cpu_seconds: f64,
    pub peak_rss_mb: f64,
}

impl Metered {
    pub fn start(command: &mut Command, timeout: Duration) -> Metered {
        let metrics_address = free_address();
        command.args(["--metrics", &metrics_address]);
        Metered {
            started: Instant::now(),
            process: Process::spawn(command),
            metrics_address,
            timeout,
            cpu_seconds: 0.0,
            peak_rss_mb: 0.0,
        }
    }

    /// The value of the first series with this name, once the command serves one.
    pub fn metric(&self, name: &str) -> Option<f64> {
        let (_, body) = metrics::get(&self.metrics_address, "/metrics")?;
        let line = body
            .lines()
            .find(|line| line.split([' ', '{']).next() == Some(name))?;
        line.rsplit_once(' ')?.1.parse().ok()
    }

    /// Panics if the command ends first.
    pub fn run_until(&mut self, what: &str, mut holds: impl FnMut(&Metered) -> bool) {
        Wait::within(self.timeout).until(what, || {
            self.sample();
            let status = self.process.exit_status();
            assert_eq!(status, None, "the command must run until {what}");
            holds(self)
        });
    }

    /// Panics if the command fails.
    pub fn run_to_end(&mut self) {
        Wait::within(self.timeout).until("the command ends", || {
            self.sample();
            self.process.exit_status().is_some()
        });
        assert_eq!(self.process.wait(), 0);
    }

    /// The figures of a command that has just finished copying `bytes`.
    pub fn into_lines(self, what: &str, bytes: f64) -> [Line; 3] {
        let seconds = self.started.elapsed().as_secs_f64();
        [
            Line::new(what, "MB/s", bytes / 1e6 / seconds),
            Line::new(what, "CPU s/GB", self.cpu_seconds / (bytes / 1e9)),
            Line::new(what, "peak RSS MB", self.peak_rss_mb),
        ]
    }

    /// A process that has exited shows its CPU time until it is reaped, but not its memory. The
    /// peak that `wait4` returns would include the memory of this program before the `exec`.
    fn sample(&mut self) {
        let task = PathBuf::from(format!("/proc/{}", self.process.pid()));
        self.cpu_seconds = task_seconds(&task, ")").expect("the child is not reaped");
        let status = std::fs::read_to_string(task.join("status")).expect("its status");
        if let Some(peak) = status.lines().find_map(|line| line.strip_prefix("VmHWM:")) {
            let kib: f64 = peak.trim_end_matches("kB").trim().parse().expect("a size");
            self.peak_rss_mb = kib * 1024.0 / 1e6;
        }
    }
}

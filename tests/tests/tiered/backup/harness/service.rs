//! A continuous backup, observed through its events and metrics.

use serde_json::Value;
use trialog_tests::broker::free_address;
use trialog_tests::cli::Process;
use trialog_tests::metrics;
use trialog_tests::wait::until_some;

use super::{Backup, now_ms};

/// Dropping it sends SIGKILL.
pub struct Service {
    pub process: Process,
    pub metrics: Metrics,
}

impl Service {
    pub fn start(backup: &Backup, source: &str, flags: &str) -> Service {
        let metrics = Metrics::on_free_port();
        let process = backup.spawn(&format!(
            "backup run -b {source} {} {flags}",
            metrics.flag()
        ));
        Service { process, metrics }
    }

    /// Waits for a point with all records from before this call, and returns its number.
    pub fn await_point(&self) -> u64 {
        self.await_progress("covers_ms")
    }

    /// The same for a point that has the group offsets too.
    pub fn await_group_offsets(&self) -> u64 {
        self.await_progress("groups_ms")
    }

    pub fn await_warning(&self, text: &str) {
        self.await_event(&format!("the backup warns: {text}"), |event| {
            event["event"] == "warning" && event["message"].to_string().contains(text)
        });
    }

    fn await_progress(&self, field: &str) -> u64 {
        let time_ms = now_ms();
        let event = self.await_event(&format!("{field} exceeds {time_ms}"), |event| {
            event["event"] == "progress" && event[field].as_i64() > Some(time_ms)
        });
        event["point"].as_u64().expect("a point")
    }

    fn await_event(&self, what: &str, is_awaited: impl Fn(&Value) -> bool) -> Value {
        until_some(what, || {
            let stdout = self.process.stdout();
            let lines = stdout
                .split_inclusive('\n')
                .filter(|line| line.ends_with('\n'));
            lines
                .map(|line| serde_json::from_str::<Value>(line).expect("an event"))
                .find(&is_awaited)
        })
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // With `--json`, the warnings are on stdout.
        if std::thread::panicking() {
            eprintln!("{}", self.process.stdout());
        }
    }
}

/// The metrics endpoint of a command.
pub struct Metrics(String);

impl Metrics {
    pub fn on_free_port() -> Metrics {
        Metrics(free_address())
    }

    pub fn flag(&self) -> String {
        format!("--metrics {}", self.0)
    }

    pub fn value(&self, series: &str) -> Option<f64> {
        metrics::read(&self.0, series)
    }

    pub fn await_value(&self, series: &str, expected: f64) {
        metrics::await_value(&self.0, series, expected);
    }
}

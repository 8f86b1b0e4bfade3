//! The options of the data path benchmark.

use std::num::NonZeroUsize;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::table::Column;

#[derive(clap::Args)]
#[command(next_help_heading = "Options of the part datapath (--size and --time also of transfer)")]
pub struct Settings {
    /// Only the rows whose first two cells contain this, such as "3, TLS" or "local | 16 KiB".
    /// Repeatable. The rows "burst", "cold reads", "production day" and "instructions", and those
    /// of the slow disk, run only if a part of their load is named.
    #[arg(long = "row")]
    rows: Vec<String>,
    /// Each figure is the median of so many runs.
    #[arg(long, default_value = "3")]
    runs: NonZeroUsize,
    /// Measure only Trialog at its defaults, for example to compare two values of TRIALOG_BINARY.
    #[arg(long)]
    without_kafka: bool,
    /// A factor for the durations of measurements and warm-ups.
    #[arg(long, default_value_t = 1.0)]
    time: f64,
    /// A factor for the amounts of data and the partition counts.
    #[arg(long, default_value_t = 1.0)]
    size: f64,
    #[arg(skip)]
    started: OnceLock<Instant>,
}

/// When the table has a row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Always,
    /// Only if `--row` names a part of its load.
    OnRequest,
}

impl Settings {
    pub fn selects(&self, label: &str, presence: Presence) -> bool {
        let mut matching = self.rows.iter().filter(|row| label.contains(*row));
        match presence {
            Presence::Always => self.rows.is_empty() || matching.next().is_some(),
            Presence::OnRequest => {
                let (group, _) = label.split_once('|').unwrap_or_default();
                matching.any(|row| !group.contains(row))
            }
        }
    }

    pub fn has_column(&self, column: Column) -> bool {
        column == Column::Trialog || !self.without_kafka
    }

    pub fn runs(&self) -> usize {
        self.runs.get()
    }

    pub fn duration(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds * self.time)
    }

    pub fn scaled(&self, amount: u64) -> u64 {
        (amount as f64 * self.size).ceil() as u64
    }

    /// The flags of `trialog perf` for these seconds.
    pub fn durations(&self, warm_up: f64, measured: f64) -> String {
        let [warm_up, measured] =
            [warm_up, measured].map(|seconds| (seconds * self.time * 1e3).ceil());
        format!("--warm-up {warm_up}ms --duration {measured}ms")
    }

    /// Since the first call.
    pub fn elapsed(&self) -> Duration {
        self.started.get_or_init(Instant::now).elapsed()
    }

    /// The timeout of one step, so that a step that hangs leaves time for the other rows.
    pub fn timeout(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds * self.time.max(self.size).max(1.0))
    }
}

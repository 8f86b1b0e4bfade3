//! The options of the data path benchmark, and its time limit.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use super::sustained::Load;
use crate::generator::quantile;

#[derive(clap::Args)]
#[command(next_help_heading = "Options of the part datapath (--size and --time also of transfer)")]
pub struct Settings {
    /// The tables to measure (default: all).
    #[arg(long, value_delimiter = ',')]
    tables: Vec<Subject>,
    /// Only the rows with these partition counts.
    #[arg(long, value_delimiter = ',')]
    partitions: Vec<u64>,
    /// Only the sustained rows with these loads.
    #[arg(long, value_delimiter = ',')]
    loads: Vec<Load>,
    /// A cloud volume, or one of `tests/chore limited-disk`. Two tables need it.
    #[arg(long, required_if_eq_any = [("tables", "limited"), ("tables", "journal-volume")])]
    pub limited_dir: Option<PathBuf>,
    /// A second such volume, for the journal.
    #[arg(
        long,
        requires = "limited_dir",
        required_if_eq("tables", "journal-volume")
    )]
    pub journal_dir: Option<PathBuf>,
    /// Each figure is the median of so many runs.
    #[arg(long, default_value = "3")]
    runs: NonZeroUsize,
    /// Measure only Trialog.
    #[arg(long)]
    pub without_kafka: bool,
    /// A factor for the durations of measurements. The first warm-up keeps its length.
    #[arg(long, default_value_t = 1.0)]
    time: f64,
    /// A factor for the amounts of data and the partition counts.
    #[arg(long, default_value_t = 1.0)]
    size: f64,
    /// Skip what is left after this many seconds.
    #[arg(long, default_value_t = 10_800)]
    limit: u64,
    #[arg(skip)]
    started: OnceLock<Instant>,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq)]
pub enum Subject {
    Disk,
    Limited,
    JournalVolume,
    Local,
    Sustained,
    Latency,
    Instructions,
    Recovery,
    Idle,
    SustainedReplicas,
}

impl Settings {
    pub fn selects(&self, subject: Subject) -> bool {
        self.tables.is_empty() || self.tables.contains(&subject)
    }

    pub fn selects_row(&self, partitions: u64, load: Load) -> bool {
        self.selects_partitions(partitions) && (self.loads.is_empty() || self.loads.contains(&load))
    }

    pub fn selects_partitions(&self, partitions: u64) -> bool {
        self.partitions.is_empty() || self.partitions.contains(&partitions)
    }

    pub fn runs(&self) -> usize {
        self.runs.get()
    }

    /// The median of each figure that `run` returns.
    pub fn medians(&self, run: impl FnMut() -> Vec<f64>) -> Vec<f64> {
        let runs = Vec::from_iter(std::iter::repeat_with(run).take(self.runs()));
        let median =
            |column: usize| quantile(&Vec::from_iter(runs.iter().map(|run| run[column])), 0.5);
        (0..runs[0].len()).map(median).collect()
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

    pub fn remaining(&self) -> Duration {
        Duration::from_secs(self.limit).saturating_sub(self.elapsed())
    }

    /// The timeout of one step, so that a step that hangs leaves time for the other rows.
    pub fn timeout(&self, seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds * self.time.max(self.size).max(1.0)).min(self.remaining())
    }
}

//! The workloads of the data path benchmark, and their durations.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use trialog_tests::broker::{Kind, Setup};

use crate::generator::{GIB, Load};
use crate::replicas::DEFAULTS;

#[derive(clap::Args)]
#[command(next_help_heading = "Options of the part datapath")]
pub struct Settings {
    /// The rows to measure.
    #[arg(long, value_delimiter = ',', default_values_t = Row::value_variants().to_vec())]
    pub rows: Vec<Row>,
    /// The brokers to measure.
    #[arg(long, value_delimiter = ',', default_values_t = Target::value_variants().to_vec())]
    pub targets: Vec<Target>,
    /// Measured rounds of each row.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    repeats: u32,
    /// The length of a round. Warm-ups are multiples of it.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// A factor for the amounts of data and the large partition counts.
    #[arg(long, default_value_t = 1.0)]
    size: f64,
    /// Run the row `scale` on Kafka too, which takes many minutes.
    #[arg(long)]
    pub scale_kafka: bool,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    Produce,
    SmallRecords,
    SmallRequests,
    Fetch,
    ColdRead,
    Java,
    Partitions,
    Replicas,
    Scale,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Uring,
    Tokio,
    Kafka,
}

impl Settings {
    pub fn scaled(&self, amount: u64) -> u64 {
        (amount as f64 * self.size).ceil() as u64
    }

    pub fn repeat<T>(&self, round: impl FnMut() -> T) -> Vec<T> {
        std::iter::repeat_with(round)
            .take(self.repeats as usize)
            .collect()
    }

    pub fn round(&self) -> Load {
        Load {
            bytes: (self.seconds * GIB as f64 / 2.0) as u64,
            time_max: Duration::from_secs_f64(self.seconds),
            core: None,
        }
    }

    /// Half a round for Trialog. Kafka gets three rounds times `jvm_factor`.
    pub fn warm_up(&self, target: Target, jvm_factor: u32) -> Load {
        let halves = if target == Target::Kafka {
            6 * jvm_factor
        } else {
            1
        };
        let round = self.round();
        Load {
            bytes: round.bytes * u64::from(halves) / 2,
            time_max: round.time_max * halves / 2,
            core: None,
        }
    }

    pub fn fill(&self, bytes: u64) -> Load {
        Load {
            bytes: self.scaled(bytes),
            time_max: Duration::from_secs(3600),
            core: None,
        }
    }
}

impl Target {
    pub fn kind(self) -> Kind {
        if self == Target::Kafka {
            Kind::Kafka
        } else {
            Kind::Trialog
        }
    }

    pub fn configure(self, setup: Setup) -> Setup {
        let setup = DEFAULTS
            .iter()
            .fold(setup, |setup, (name, value)| setup.with(name, value));
        setup
            .measured()
            .with_variable("TRIALOG_IO", &self.to_string())
            .with_variable("TRIALOG_LOG", "info,step_time=trace")
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

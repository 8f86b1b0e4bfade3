//! The flags of `trialog perf`.

use std::time::Duration;

use clap::value_parser;
use trialog_base::config::units;
use trialog_terminal::exit::Failure;
use trialog_wire::wire::Str;
use trialog_wire::wire::batch::Compression;

use super::phase::Extent;
use crate::options::{Options, name};
use crate::tools::produce;

/// A producer does not read while it writes, so the responses to all its batches must fit in the socket's buffers.
const BATCHES_IN_FLIGHT_MAX: u32 = 1024;

/// The arguments of `trialog perf`.
#[derive(clap::Args)]
pub struct Args {
    /// The number of partitions of the temporary topic.
    #[arg(short, long, value_name = "COUNT", default_value_t = 100, value_parser = value_parser!(i32).range(1..=1_000_000))]
    pub(super) partitions: i32,
    /// Its number of replicas. Default: the cluster's default.replication.factor.
    #[arg(short, long, visible_alias = "replicas", value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    pub(super) replication_factor: Option<i16>,
    /// Do not delete the temporary topic.
    #[arg(long)]
    pub(super) keep_topic: bool,
    /// Append the random records to this topic instead. They stay there, and its consumers receive them.
    #[arg(long, value_name = "TOPIC", value_parser = name, conflicts_with_all = ["partitions", "replication_factor", "keep_topic"])]
    pub(super) existing_topic: Option<Str>,
    /// Write nothing: read the existing topic from its start, to its end or for --duration.
    #[arg(long, conflicts_with_all = ["batch_size", "record_size", "compression", "producers", "in_flight", "batches_per_request", "warm_up", "size", "rate"])]
    pub(super) read_only: bool,
    /// The bytes of values in a batch, rounded down to entire records.
    #[arg(long, value_name = "BYTES", default_value = "16KiB", value_parser = payload_bytes)]
    pub(super) batch_size: usize,
    /// The bytes of a record's value, up to the batch size.
    #[arg(long, value_name = "BYTES", default_value = "1000", value_parser = payload_bytes)]
    pub(super) record_size: usize,
    /// Send JSON events, compressed with gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = produce::compression)]
    pub(super) compression: Compression,
    /// Producers for each broker. Each has a connection, a producer id and a thread.
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = value_parser!(u16).range(1..=256))]
    pub(super) producers: u16,
    /// Requests in flight for each producer. It never has more than five batches in flight for one partition.
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = value_parser!(u16).range(1..))]
    pub(super) in_flight: u16,
    /// The most batches in a request. They are for different partitions, and at most 1 MiB together.
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = value_parser!(u16).range(1..))]
    pub(super) batches_per_request: u16,
    /// The consumer's connections to each broker. With 0, nothing is consumed or checked.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = value_parser!(u16).range(0..=256))]
    pub(super) fetchers: u16,
    /// How long to measure.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(super) duration: Duration,
    /// How long the same load runs before the measurement.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = duration)]
    pub(super) warm_up: Duration,
    /// End the measurement early after this many bytes, such as 2GB.
    #[arg(long, value_name = "BYTES", value_parser = |text: &str| units::bytes(text).ok_or("expected a size such as 2GB"))]
    pub(super) size: Option<u64>,
    /// Produce this many bytes a second in total, such as 20MB. Default: as many as the cluster accepts.
    #[arg(long, value_name = "BYTES", value_parser = |text: &str| units::bytes_per_second(text).ok_or("expected a rate such as 20MB"))]
    pub(super) rate: Option<u64>,
    #[command(flatten)]
    pub(super) options: Options,
}

impl Args {
    pub(super) fn validate(&self) -> Result<(), Failure> {
        if self.duration.is_zero() {
            return Err(Failure::usage("--duration must be above zero."));
        }
        if self.read_only && (self.existing_topic.is_none() || self.fetchers == 0) {
            return Err(Failure::usage(
                "--read-only needs --existing-topic, and at least one fetcher.",
            ));
        }
        if u32::from(self.in_flight) * u32::from(self.batches_per_request) > BATCHES_IN_FLIGHT_MAX {
            return Err(Failure::usage(format_args!(
                "--in-flight times --batches-per-request is above {BATCHES_IN_FLIGHT_MAX}. Raise --producers instead."
            )));
        }
        Ok(())
    }

    pub(super) fn extent(&self, duration: Duration, bytes: Option<u64>) -> Extent {
        Extent::Timed {
            duration,
            bytes,
            rate: self.rate,
        }
    }
}

fn payload_bytes(text: &str) -> Result<usize, &'static str> {
    let bytes = units::bytes(text).and_then(|bytes| usize::try_from(bytes).ok());
    bytes
        .filter(|bytes| (8..=16 << 20).contains(bytes))
        .ok_or("expected 8 bytes to 16MiB, such as 1000 or 16KiB")
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    humantime::parse_duration(text)
        .ok()
        .filter(|duration| *duration <= Duration::from_hours(24))
        .ok_or("expected a duration up to 24h, such as 500ms or 30s")
}

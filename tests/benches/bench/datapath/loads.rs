//! One run of each load on running nodes.
//!
//! Each rate includes a final sync. Without it, a broker that only fills the page cache would
//! "write" at several times the speed of its disk. The kernel would leave the disk idle during a
//! short run, unlike under a lasting load, so Kafka without syncs gets one in the background.

use trialog_tests::cli::Cli;

use super::rates::Generator;
use super::table::{Column, Sample};
use super::target::Target;
use super::{backlog, clients, cold_reads, commits, device, logins, moves};
use crate::meter::Usage;

/// About 500 records a second, each in a request of its own.
pub const LIGHT_LOAD: &str = "--producers 1 --batch-size 1KiB --rate 535kB";
const WARM_UP_SECONDS: f64 = 2.0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Load {
    /// As fast as possible.
    Saturating(Batches),
    /// librdkafka with idempotence, and so with five requests in flight, each a batch of 16 KiB.
    IdempotentKcat,
    /// Batches of 16 KiB at this many MB/s.
    Megabytes(u32),
    /// Compressed records over TLS at this many MB/s.
    Offered(Generator, u32),
    /// So many records a second, each in a request of its own.
    Records(u32),
    /// A light load, while another topic without syncs is saturated.
    BesideBurst,
    /// A light load, while a consumer reads from the disk.
    BesideColdReads,
    /// Consumers read 1 GB from the page cache.
    Backlog,
    /// So many clients log in repeatedly.
    Logins(u32),
    /// A client commits the offsets of all partitions.
    Commits,
    /// The partitions move to other brokers, with so many MB.
    Move(u64),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Batches {
    Large,
    Small,
    /// JSON events, 4 KiB in a batch before compression.
    Zstd,
}

impl Load {
    pub fn label(self) -> String {
        match self {
            Load::Saturating(Batches::Large) => "16 KiB batches".to_owned(),
            Load::Saturating(Batches::Small) => "1 KiB batches".to_owned(),
            Load::Saturating(Batches::Zstd) => "4 KiB batches with zstd".to_owned(),
            Load::IdempotentKcat => "Idempotent kcat".to_owned(),
            Load::Megabytes(rate) => format!("{rate} MB/s"),
            Load::Offered(generator, rate) => format!("{}, {rate} MB/s", generator.label()),
            Load::Records(rate) => format!("{rate} records/s"),
            Load::BesideBurst => "Records beside a burst".to_owned(),
            Load::BesideColdReads => "Records beside cold reads".to_owned(),
            Load::Backlog => "A backlog of 1 GB".to_owned(),
            Load::Logins(clients) => format!("TLS and SCRAM logins, {clients} at a time"),
            Load::Commits => "A commit of all offsets".to_owned(),
            Load::Move(megabytes) => format!("A move of {megabytes} MB"),
        }
    }

    /// Each run has a topic of its own, because the disk may not hold two.
    pub fn sample(self, target: &Target, partitions: u64, column: Column) -> Sample {
        let topic = match self {
            Load::Move(_) => target.create_topic_with(partitions, 1),
            _ => target.create_topic(partitions),
        };
        match column {
            Column::Trialog | Column::Kafka => {}
            Column::KafkaWithSyncs => configure(target, &topic, "flush.messages=1"),
            Column::TrialogWithoutSyncs => configure(target, &topic, RELAXED),
        }
        target.settle();
        let run = || self.run(target, &topic, partitions);
        let (mut sample, usage) = if column == Column::Kafka && self.is_saturating() {
            device::beside_writeback(run)
        } else {
            run()
        };
        sample.is_cold = usage.is_cold();
        target.delete_topic(&topic);
        sample
    }

    fn is_saturating(self) -> bool {
        matches!(self, Load::Saturating(_) | Load::IdempotentKcat)
    }

    fn run(self, target: &Target, topic: &str, partitions: u64) -> (Sample, Usage) {
        let durations = target
            .settings
            .durations(WARM_UP_SECONDS, target.run_seconds());
        match self {
            Load::Saturating(batches) => saturate(target, topic, batches),
            Load::IdempotentKcat => clients::idempotent_kcat(target, topic),
            Load::Megabytes(rate) => {
                let run = target.perf(topic, &format!("--rate {rate}MB {durations}"));
                let [p50, p99] = run.latencies_ms();
                let cpu = run.usage.broker_cpu;
                let figures = [("p50 ms", p50), ("p99 ms", p99), ("CPU s/GB", cpu)];
                (Sample::of(figures), run.usage)
            }
            Load::Offered(generator, rate) => generator.run(target, topic, rate),
            Load::Records(rate) => single_records(target, topic, rate, &durations),
            Load::BesideBurst => beside_burst(target, topic),
            Load::BesideColdReads => cold_reads::run(target, topic),
            Load::Backlog => backlog::run(target, topic),
            Load::Logins(clients) => logins::run(target, clients),
            Load::Commits => commits::run(target, topic, partitions),
            Load::Move(megabytes) => moves::run(target, topic, megabytes),
        }
    }
}

/// The setting that turns Trialog's syncs off. For Kafka it changes little.
const RELAXED: &str = "flush.ms=30000";

fn configure(target: &Target, topic: &str, setting: &str) {
    Cli(target.bootstrap()).text(&format!("topic alter {topic} --config {setting}"));
}

fn saturate(target: &Target, topic: &str, batches: Batches) -> (Sample, Usage) {
    let flags = match batches {
        Batches::Large => "--batch-size 16KiB",
        Batches::Small => "--batch-size 1KiB",
        Batches::Zstd => "--batch-size 4KiB --compression zstd",
    };
    let flags = format!("{flags} {}", target.saturation_flags());
    let before = device::written_bytes(target.volume());
    let run = target.perf(topic, &flags);
    let rate = device::with_final_sync(run.produced_bytes() / 1e6, run.mb_per_second());
    let written = device::written_bytes(target.volume()) - before;
    let mut figures = vec![("MB/s", rate)];
    if target.is_local() {
        figures.push(("CPU s/GB", run.usage.broker_cpu));
        figures.push(("% in `step`", run.usage.step_percent));
    }
    if batches == Batches::Small {
        let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
        let busy = run.usage.machine_cpu * run.mb_per_second() / 1e3 / cores;
        figures.push(("% of the cores busy", 100.0 * busy));
    }
    if batches == Batches::Large {
        figures.push(("Disk bytes per byte", written / run.stored_bytes()));
        figures.push(("Peak RSS MB", run.usage.peak_rss_mb));
    }
    (Sample::of(figures), run.usage)
}

fn single_records(target: &Target, topic: &str, rate: u32, durations: &str) -> (Sample, Usage) {
    let flags = format!("--batch-size 1KiB --batches-per-request 1 --rate {rate}KiB {durations}");
    let (run, bare) = device::beside_synced_writes(target.volume(), || target.perf(topic, &flags));
    let [p50, p99] = run.latencies_ms();
    let gigabytes = run.produced_bytes() / 1e9;
    let cpu_ms = 1e3 * run.usage.broker_cpu * gigabytes / run.records();
    let figures = [
        ("p50 ms", p50),
        ("p99 ms", p99),
        ("Bare write, p50 ms", bare[0]),
        ("Bare write, p99 ms", bare[1]),
        ("CPU ms per record", cpu_ms),
    ];
    (Sample::of(figures), run.usage)
}

fn beside_burst(target: &Target, topic: &str) -> (Sample, Usage) {
    let burst = target.create_topic(12);
    if target.kind() == Column::Trialog.kind() {
        configure(target, &burst, RELAXED);
    }
    let flags = format!(
        "{LIGHT_LOAD} {}",
        target.settings.durations(0.0, target.run_seconds())
    );
    let light = std::thread::scope(|scope| {
        let light = scope.spawn(|| target.perf(topic, &flags));
        let saturation = target.saturation_flags();
        target.perf(&burst, &format!("--fetchers 0 {saturation}"));
        rustix::fs::sync();
        light.join().expect("the light load runs")
    });
    target.delete_topic(&burst);
    (
        Sample::of([("p99 ms", light.latencies_ms()[1])]),
        light.usage,
    )
}

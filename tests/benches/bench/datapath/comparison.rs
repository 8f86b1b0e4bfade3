//! Both brokers with syncs and without, on the machine's disk and on a limited one.
//!
//! Each rate includes a final sync. Without it, a broker that only fills the page cache would
//! "write" at several times the speed of its disk. The kernel would leave the disk idle during a
//! short run, unlike under a lasting load, so Kafka without syncs gets one in the background.

use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use trialog_tests::broker::{self, Kind};
use trialog_tests::cli::Cli;

use super::latency::LIGHT_LOAD;
use super::settings::Settings;
use super::table::Tables;
use super::target::{Placement, Target};

pub const COLUMNS: &str = "Disk | Load | Figure | Trialog with syncs | Kafka with syncs | Trialog without | Kafka without";
const RUN_SECONDS: f64 = 30.0;
/// A run writes at most what the limited disk takes in its time, or Kafka's final sync would take minutes.
const LIMITED_MB_PER_SECOND: f64 = 125.0;
const WRITEBACK_INTERVAL: Duration = Duration::from_secs(1);
const JAVA_RECORDS_PER_SECOND: f64 = 50_000.0;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// Batches of this many KiB, as fast as possible.
    Saturating(u32),
    /// Kafka's `ProducerPerformance` at its defaults, without a consumer.
    Java,
    /// Batches of 16 KiB at this many MB/s.
    Rate(u32),
    /// A light load, while another topic without syncs is saturated.
    BesideBurst,
}

#[derive(Clone, Copy)]
enum Syncs {
    With,
    Without,
}

/// The partitions and the load of each row.
const MACHINE: &[(u64, Load)] = &[
    (100, Load::Saturating(16)),
    (1_000, Load::Saturating(16)),
    (1_000, Load::Saturating(1)),
    (100, Load::Java),
    (100, Load::Rate(30)),
];
const LIMITED: &[(u64, Load)] = &[
    (12, Load::Saturating(16)),
    (1_000, Load::Saturating(16)),
    (100, Load::Rate(30)),
    (1_000, Load::Rate(30)),
    (1, Load::BesideBurst),
];

pub fn on_machine(settings: &Settings, tables: &mut Tables, targets: &mut [Target]) {
    table(settings, tables, targets, "Local", MACHINE, "");
}

pub fn on_limited_disk(settings: &Settings, tables: &mut Tables, placement: &Placement) {
    let seconds = settings.duration(RUN_SECONDS).as_secs_f64();
    let size = format!("--size {:.0}MB", seconds * LIMITED_MB_PER_SECOND);
    let mut targets = Target::both(settings, 1, placement);
    table(settings, tables, &mut targets, "Limited", LIMITED, &size);
}

fn table(
    settings: &Settings,
    tables: &mut Tables,
    targets: &mut [Target],
    disk: &str,
    rows: &[(u64, Load)],
    size_flag: &str,
) {
    tables.begin("Like with like", COLUMNS);
    for &(partitions, load) in rows.iter().filter(|row| settings.selects_partitions(row.0)) {
        let partitions = settings.scaled(partitions);
        tables.row(&format!("{disk} | {}", load.label(partitions)), || {
            Target::prepare_all(targets);
            settings.medians(|| {
                let mut figures = vec![f64::NAN; 4];
                for (column, target) in targets.iter().enumerate() {
                    let topic = target.create_topic(partitions);
                    for (column, syncs) in [(column, Syncs::With), (column + 2, Syncs::Without)] {
                        syncs.apply(target, &topic);
                        target.settle();
                        let measure = || load.measure(settings, target, &topic, size_flag);
                        figures[column] = match (target.kind(), syncs, load) {
                            (Kind::Kafka, Syncs::Without, Load::Saturating(_) | Load::Java) => {
                                beside_writeback(measure)
                            }
                            _ => measure(),
                        };
                    }
                    target.delete_topic(&topic);
                }
                figures
            })
        });
    }
}

impl Syncs {
    fn apply(self, target: &Target, topic: &str) {
        let change = match (target.kind(), self) {
            (Kind::Trialog, Syncs::With) => "--delete-config flush.ms",
            (Kind::Trialog, Syncs::Without) => "--config flush.ms=30000",
            (Kind::Kafka, Syncs::With) => "--config flush.messages=1",
            (Kind::Kafka, Syncs::Without) => "--delete-config flush.messages",
        };
        Cli(target.bootstrap()).text(&format!("topic alter {topic} {change}"));
    }
}

impl Load {
    fn label(self, partitions: u64) -> String {
        match self {
            Load::Saturating(kib) => format!("{kib} KiB batches, {partitions} partitions | MB/s"),
            Load::Java => format!("Java's producer, {partitions} partitions | MB/s"),
            Load::Rate(rate) => format!("{rate} MB/s, {partitions} partitions | p99 ms"),
            Load::BesideBurst => "single records beside a burst | p99 ms".to_owned(),
        }
    }

    fn measure(self, settings: &Settings, target: &Target, topic: &str, size_flag: &str) -> f64 {
        let saturating = format!("{} {size_flag}", settings.durations(0.0, RUN_SECONDS));
        match self {
            Load::Saturating(kib) => {
                let run = target.perf(topic, &format!("--batch-size {kib}KiB {saturating}"));
                with_final_sync(run.stored_bytes() / 1e6, run.mb_per_second())
            }
            Load::Java => java_producer(settings, target, topic),
            Load::Rate(rate) => {
                let flags = format!("--rate {rate}MB {}", settings.durations(6.0, RUN_SECONDS));
                target.perf(topic, &flags).latencies_ms()[1]
            }
            Load::BesideBurst => {
                let burst = target.create_topic(12);
                Syncs::Without.apply(target, &burst);
                let flags = format!("{LIGHT_LOAD} {}", settings.durations(0.0, RUN_SECONDS));
                let light = std::thread::scope(|scope| {
                    let light = scope.spawn(|| target.perf(topic, &flags));
                    target.perf(&burst, &format!("--fetchers 0 {saturating}"));
                    rustix::fs::sync();
                    light.join().expect("the light load runs")
                });
                target.delete_topic(&burst);
                light.latencies_ms()[1]
            }
        }
    }
}

/// Syncs the disks once a second during `measure`.
fn beside_writeback(measure: impl FnOnce() -> f64) -> f64 {
    std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut pause = WRITEBACK_INTERVAL;
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let started = Instant::now();
                rustix::fs::sync();
                pause = WRITEBACK_INTERVAL.saturating_sub(started.elapsed());
            }
        });
        measure()
    })
}

/// Syncs the disks, and returns the rate of a run that has just ended, including that time.
pub fn with_final_sync(megabytes: f64, mb_per_second: f64) -> f64 {
    let started = Instant::now();
    rustix::fs::sync();
    megabytes / (megabytes / mb_per_second + started.elapsed().as_secs_f64())
}

fn java_producer(settings: &Settings, target: &Target, topic: &str) -> f64 {
    let records = (settings.duration(RUN_SECONDS).as_secs_f64() * JAVA_RECORDS_PER_SECOND).ceil();
    let flags = format!(
        "org.apache.kafka.tools.ProducerPerformance --topic {topic} --num-records {records} --record-size 1000 --throughput -1 --bootstrap-server {}",
        target.bootstrap()
    );
    let mut java = Command::new("java");
    java.args(["-Xmx512m", "-cp"])
        .arg(broker::kafka_jars().join("*"));
    let output = broker::run(java.args(flags.split(' ')), settings.timeout(600.0));
    let rate = || {
        output
            .lines()
            .last()?
            .split(' ')
            .nth(3)?
            .parse::<f64>()
            .ok()
    };
    let records_per_second = rate().unwrap_or_else(|| panic!("no rate in: {output}"));
    with_final_sync(records / 1e3, records_per_second / 1e3)
}

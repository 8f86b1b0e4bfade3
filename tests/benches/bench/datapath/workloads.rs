//! The tables that compare Trialog with Kafka.

use trialog_tests::broker::{self, Kind};

use super::settings::Settings;
use super::table::Tables;
use super::target::Target;
use crate::generator::quantile;
use crate::meter::Usage;

/// The columns of [`throughput`].
const THROUGHPUT: &str =
    "Broker | MB/s | Machine CPU s/GB | Broker CPU s/GB | JIT CPU s/GB | % in `step` | Peak RSS MB";
/// About 500 records a second, each in a request of its own.
const LIGHT_LOAD: &str = "--producers 1 --batch-size 1KiB --rate 535kB";

pub struct Matrix {
    title: &'static str,
    partitions_max: u64,
    /// The fixed rate at which latency is measured.
    batches_per_second: u64,
}

pub const ONE_REPLICA: Matrix = Matrix {
    title: "One replica",
    partitions_max: u64::MAX,
    batches_per_second: 1_000,
};
pub const THREE_REPLICAS: Matrix = Matrix {
    title: "Three replicas",
    partitions_max: 1_000,
    batches_per_second: 250,
};

/// The defaults of `trialog perf`: first saturating, then at a fixed rate.
pub fn matrix(settings: &Settings, tables: &mut Tables, targets: &mut [Target], matrix: &Matrix) {
    tables.begin(
        matrix.title,
        &format!("Partitions | Batch | {THROUGHPUT} | p50 ms | p99 ms"),
    );
    let counts = settings
        .partitions()
        .iter()
        .filter(|count| **count <= matrix.partitions_max);
    for partitions in counts.map(|count| settings.scaled(*count)) {
        for kib in [1, 16] {
            tables.compare(&format!("{partitions} | {kib} KiB"), targets, |target| {
                let topic = target.topic(partitions);
                let mut figures = saturate(
                    settings,
                    target,
                    &topic,
                    &format!("--batch-size {kib}KiB"),
                    2.5,
                );
                rustix::fs::sync();
                let (rate, durations) = (
                    kib * matrix.batches_per_second,
                    settings.durations(0.3, 2.0),
                );
                let flags = format!("--batch-size {kib}KiB --rate {rate}KiB {durations}");
                figures.extend(target.perf(&topic, &flags).latencies_ms());
                figures
            });
        }
    }
}

/// One batch in each request.
pub fn pipelined(settings: &Settings, tables: &mut Tables, targets: &mut [Target]) {
    tables.begin(
        "Pipelined requests",
        &format!("Partitions | Batch | In flight | {THROUGHPUT}"),
    );
    for (partitions, kib, producers, in_flight) in
        [(1_000, 1, 8, 32), (1_000, 16, 8, 32), (1, 64, 1, 5)]
    {
        let partitions = settings.scaled(partitions);
        let flags = format!(
            "--batch-size {kib}KiB --producers {producers} --in-flight {in_flight} --batches-per-request 1"
        );
        tables.compare(
            &format!("{partitions} | {kib} KiB | {}", producers * in_flight),
            targets,
            |target| {
                let topic = target.topic(partitions);
                saturate(settings, target, &topic, &flags, 4.0)
            },
        );
    }
}

pub fn light_load(settings: &Settings, tables: &mut Tables, targets: &mut [Target]) {
    tables.begin(
        "Latency at a light load",
        "Records/s | Broker | p50 ms | p99 ms",
    );
    tables.compare("500", targets, |target| {
        let topic = target.topic(1);
        rustix::fs::sync();
        let flags = format!("{LIGHT_LOAD} {}", settings.durations(1.0, 4.0));
        target.perf(&topic, &flags).latencies_ms().to_vec()
    });
}

/// A consumer reads a topic that is not in the page cache, again and again, beside the light load.
pub fn cold_reads(settings: &Settings, tables: &mut Tables, targets: &mut [Target]) {
    tables.begin(
        "Cold reads",
        "Topic | Broker | MB/s | Light load's p50 ms | p99 ms",
    );
    let megabytes = settings.scaled(1_000);
    tables.compare(&format!("{megabytes} MB"), targets, |target| {
        let (cold, live) = (target.topic(4), target.topic(1));
        let target = &*target;
        let fill = |topic, megabytes| {
            target.perf(topic, &format!("--batch-size 64KiB --fetchers 0 --warm-up 0s --duration 1h --size {megabytes}MB"))
        };
        fill(&cold, megabytes);
        // This displaces the topic from Trialog's own cache.
        fill(&live, settings.scaled(200));
        rustix::fs::sync();
        let read = || {
            target.evict(&cold);
            target.perf(&cold, "--read-only").mb_per_second()
        };
        // A warm-up.
        read();
        std::thread::scope(|scope| {
            let light = scope.spawn(|| target.perf(&live, &format!("{LIGHT_LOAD} {}", settings.durations(0.3, 3.0))));
            let mut rates = vec![read()];
            while !light.is_finished() {
                rates.push(read());
            }
            let [p50, p99] = light.join().expect("the light load runs").latencies_ms();
            vec![quantile(&rates, 0.5), p50, p99]
        })
    });
}

/// `kafka-producer-perf-test.sh` with the producer's defaults: `acks=all`, idempotence and batches of 16 KiB.
pub fn java_producer(settings: &Settings, tables: &mut Tables, targets: &mut [Target]) {
    tables.begin("Java's producer", &format!("Partitions | {THROUGHPUT}"));
    let partitions = settings.scaled(100);
    tables.compare(&partitions.to_string(), targets, |target| {
        let topic = target.topic(partitions);
        if target.kind() == Kind::Kafka {
            run_java(settings, target, &topic, settings.scaled(100_000));
        }
        target.settle();
        run_java(settings, target, &topic, settings.scaled(300_000))
    });
}

fn run_java(settings: &Settings, target: &Target, topic: &str, records: u64) -> Vec<f64> {
    // Random payloads would make the tool itself the bottleneck.
    let payload = tempfile::NamedTempFile::new().expect("a payload file");
    std::fs::write(&payload, [b'a'; 1000]).expect("a payload file");
    let flags = format!(
        "--bootstrap-server {} --topic {topic} --throughput -1 --num-records {records} --payload-file",
        target.bootstrap()
    );
    let mut command = broker::java("org.apache.kafka.tools.ProducerPerformance");
    command.args(flags.split(' ')).arg(payload.path());
    let meter = target.meter();
    let output = broker::run(&mut command, settings.timeout(60.0));
    let summary = output
        .lines()
        .rfind(|line| line.starts_with(&format!("{records} records sent")));
    let rate = summary.and_then(|line| line.split(' ').nth(3)?.parse::<f64>().ok());
    let records_per_second = rate.unwrap_or_else(|| panic!("no summary in: {output}"));
    throughput(records_per_second / 1e3, &meter.finish(records * 1000))
}

fn saturate(
    settings: &Settings,
    target: &Target,
    topic: &str,
    flags: &str,
    seconds: f64,
) -> Vec<f64> {
    target.settle();
    let run = target.perf(
        topic,
        &format!("{flags} {}", settings.durations(seconds / 4.0, seconds)),
    );
    throughput(run.mb_per_second(), &run.usage)
}

fn throughput(mb_per_second: f64, usage: &Usage) -> Vec<f64> {
    vec![
        mb_per_second,
        usage.machine_cpu,
        usage.broker_cpu,
        usage.jit_cpu,
        usage.step_percent,
        usage.peak_rss_mb,
    ]
}

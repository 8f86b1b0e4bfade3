//! The data path with both I/O drivers, beside a warmed Apache Kafka. docs/performance.md describes the rows and the method.

mod cold;
pub mod meter;
mod scale;
mod settings;
mod table;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use trialog_tests::broker::{self, Broker, Setup};
use trialog_tests::cluster::{Cluster, NODES};

use self::meter::{Meter, Sample};
pub use self::settings::Settings;
use self::settings::{Row, Target};
use self::table::Table;
use crate::generator::{self, GIB, Route, Workload};
use crate::replicas;

/// Prints the table. Returns false if a row failed; the others still run.
pub fn run(settings: &Settings) -> bool {
    let (mut table, mut complete) = (Table::default(), true);
    let started = Instant::now();
    let mut attempt = |what: &str, measure: &mut dyn FnMut()| {
        eprintln!("{:4} s: {what}", started.elapsed().as_secs());
        complete &= catch_unwind(AssertUnwindSafe(measure)).is_ok();
    };
    for &target in &settings.targets {
        // The rows share a process, so the JVM stays warm.
        let mut node = None;
        for &row in settings.rows.iter().filter(|row| **row != Row::Scale) {
            attempt(&format!("{row}, {target}"), &mut || {
                let samples = if row == Row::Replicas {
                    node = None;
                    replicated(settings, target)
                } else {
                    let running = node.take().unwrap_or_else(|| Node::start(settings, target));
                    let samples = running.measure(settings, row);
                    node = Some(running);
                    samples
                };
                table.add(row, target, samples);
            });
        }
    }
    if settings.rows.contains(&Row::Scale) {
        attempt("scale", &mut || scale::measure(settings, &mut table));
    }
    table.print();
    eprintln!("It took {} s.", started.elapsed().as_secs());
    complete
}

struct Node {
    target: Target,
    broker: Broker,
    home: tempfile::TempDir,
}

impl Node {
    fn start(settings: &Settings, target: Target) -> Node {
        let home = tempfile::tempdir().expect("a temporary directory");
        let setup = target.configure(Setup::new(
            target.kind(),
            home.path(),
            &home.path().join("data"),
        ));
        setup.format();
        let node = Node {
            target,
            broker: setup.start(),
            home,
        };
        if target == Target::Kafka {
            // Small requests reach the JIT compiler's thresholds soonest.
            let small = Workload {
                records: 10,
                record_bytes: 100,
                ..Workload::PRODUCE
            };
            generator::run(
                &node.create("warm-up", 4),
                small,
                "warm-up",
                settings.warm_up(target, 3),
            );
        }
        node
    }

    /// Creates a topic, and returns four connections' routes to it.
    fn create(&self, topic: &str, partitions: i32) -> Vec<Route> {
        self.broker
            .client()
            .create_topic(topic, partitions, &[])
            .expect("a topic");
        Route::deal(&vec![self.broker.bootstrap(); 4], partitions)
    }

    fn measure(&self, settings: &Settings, row: Row) -> Vec<Sample> {
        // Every row starts with free memory.
        cold::evict(self.home.path());
        let topic = &row.to_string();
        let partitions = if row == Row::Partitions {
            settings.scaled(1000) as i32
        } else {
            4
        };
        let routes = self.create(topic, partitions);
        let fill =
            |bytes| generator::run(&routes, Workload::PRODUCE_ALL, topic, settings.fill(bytes));
        let workload = match row {
            Row::Produce => Workload::PRODUCE,
            Row::SmallRecords => Workload {
                records: 600,
                record_bytes: 100,
                ..Workload::PRODUCE
            },
            Row::SmallRequests => Workload {
                records: 1,
                ..Workload::PRODUCE
            },
            Row::Partitions => Workload::WIDE,
            Row::Fetch => {
                fill(GIB / 2);
                Workload::FETCH
            }
            Row::ColdRead => {
                fill(GIB);
                return cold::measure(settings, &self.broker, self.home.path(), topic);
            }
            Row::Java => {
                if self.target == Target::Kafka {
                    self.java_producer(settings, topic);
                }
                return settings.repeat(|| self.java_producer(settings, topic));
            }
            Row::Replicas | Row::Scale => unreachable!("these rows start their own nodes"),
        };
        generator::run(&routes, workload, topic, settings.warm_up(self.target, 1));
        settings
            .repeat(|| meter::round(&[&self.broker], &routes, workload, topic, settings.round()))
    }

    /// `kafka-producer-perf-test.sh` with the producer's defaults: `acks=all`, idempotence and batches of 16 KiB.
    fn java_producer(&self, settings: &Settings, topic: &str) -> Sample {
        let records = settings.scaled(200_000);
        let mut command = broker::java("org.apache.kafka.tools.ProducerPerformance");
        let payload = self.home.path().join("payload");
        // Random payloads would make the tool itself the bottleneck.
        std::fs::write(&payload, [b'a'; 1000]).expect("a payload file");
        command.args([
            "--topic",
            topic,
            "--throughput",
            "-1",
            "--num-records",
            &records.to_string(),
        ]);
        command
            .args([
                "--bootstrap-server",
                &self.broker.bootstrap(),
                "--payload-file",
            ])
            .arg(payload);
        let meter = Meter::start(&[&self.broker], 2 * records * 1000);
        let output = broker::run(&mut command, Duration::from_secs(120));
        let summary = output
            .lines()
            .rfind(|line| line.starts_with(&format!("{records} records sent")));
        let rate = summary.and_then(|line| line.split(' ').nth(3)?.parse::<f64>().ok());
        let records_per_second = rate.unwrap_or_else(|| panic!("no summary in: {output}"));
        let mut sample = vec![("MB/s", records_per_second / 1e3)];
        sample.extend(meter.finish(records * 1000));
        sample
    }
}

fn replicated(settings: &Settings, target: Target) -> Vec<Sample> {
    let cluster = Cluster::start_with(target.kind(), &[], |setup| target.configure(setup));
    replicas::create(&cluster, "t", 100, &[]);
    let routes = Route::deal(&cluster.bootstraps(), 100);
    let workload = Workload {
        in_flight: 64 / NODES,
        ..Workload::WIDE
    };
    generator::run(&routes, workload, "t", settings.warm_up(target, 6));
    settings.repeat(|| {
        meter::round(
            &cluster.all_running(),
            &routes,
            workload,
            "t",
            settings.round(),
        )
    })
}

//! A node with 9,000 partitions and 20 GB against one with a tenth of both: throughput, and recovery after `kill -9`.

use std::time::{Duration, Instant};

use trialog_tests::broker::Setup;

use super::meter::{self, Sample};
use super::settings::{Row, Settings, Target};
use super::table::Table;
use crate::generator::{self, Load, Route, Workload};

/// One repeat on one node.
struct Round {
    ready_seconds: f64,
    throughput: Sample,
}

pub fn measure(settings: &Settings, table: &mut Table) {
    let targets = settings
        .targets
        .iter()
        .copied()
        .filter(|target| *target != Target::Kafka || settings.scale_kafka);
    // Filling takes longest, so the drivers share their data.
    for targets in targets
        .collect::<Vec<_>>()
        .chunk_by(|a, b| a.kind() == b.kind())
    {
        let [small, large] = [1, 10].map(|factor| measure_node(settings, targets, factor));
        for ((target, small), large) in targets.iter().zip(small).zip(large) {
            table.add(
                Row::Scale,
                *target,
                small.iter().zip(&large).map(compare).collect(),
            );
        }
    }
}

fn compare((small, large): (&Round, &Round)) -> Sample {
    let [small_rate, large_rate] = [small, large].map(|round| round.throughput[0].1);
    let mut sample = vec![
        ("MB/s, small", small_rate),
        ("MB/s, large", large_rate),
        ("MB/s, large / small", large_rate / small_rate),
        ("s until ready, small", small.ready_seconds),
        ("s until ready, large", large.ready_seconds),
        (
            "s until ready, large / small",
            large.ready_seconds / small.ready_seconds,
        ),
    ];
    sample.extend(&large.throughput[1..]);
    sample
}

/// The rounds of each target.
fn measure_node(settings: &Settings, targets: &[Target], factor: u64) -> Vec<Vec<Round>> {
    let home = tempfile::tempdir().expect("a temporary directory");
    let setup = Setup::new(targets[0].kind(), home.path(), &home.path().join("data"));
    setup.format();
    let start = |target: Target| {
        target
            .configure(setup.clone())
            .try_start(Duration::from_secs(900))
            .expect("the broker starts")
    };
    let (mut broker, started) = (start(targets[0]), Instant::now());
    let partitions = settings.scaled(900 * factor);
    broker
        .client()
        .create_topic("t", partitions as i32, &[])
        .expect("a topic");
    let routes = Route::deal(&vec![broker.bootstrap(); 4], partitions as i32);
    let fill = settings.fill(2_000_000_000 * factor);
    generator::run(
        &routes,
        Workload {
            records: 65,
            ..Workload::WIDE
        },
        "t",
        fill,
    );
    eprintln!(
        "        filled {partitions} partitions in {:.0?}",
        started.elapsed()
    );
    let write_everywhere = || {
        generator::run(
            &routes,
            Workload::WIDE,
            "t",
            Load {
                bytes: partitions << 14,
                ..fill
            },
        )
    };
    // All recoveries come first, because the throughput rounds add much data.
    let recoveries = targets.iter().map(|&target| {
        settings.repeat(|| {
            write_everywhere();
            broker.kill();
            broker = start(target);
            broker.started_in().as_secs_f64()
        })
    });
    let recoveries: Vec<Vec<f64>> = recoveries.collect();
    let rounds = targets.iter().zip(recoveries).map(|(&target, recoveries)| {
        broker.kill();
        broker = start(target);
        write_everywhere();
        generator::run(&routes, Workload::WIDE, "t", settings.warm_up(target, 3));
        let round = |ready_seconds| Round {
            ready_seconds,
            throughput: meter::round(&[&broker], &routes, Workload::WIDE, "t", settings.round()),
        };
        recoveries.into_iter().map(round).collect()
    });
    rounds.collect()
}

//! Produce and fetch beside Apache Kafka, and what a recording adds: the broker on one core, the load on another.

use std::time::{Duration, Instant};

use trialog_tests::broker::{Broker, Kind, Setup};

use crate::Line;
use crate::generator::{GIB, Load, Route, Workload, quantile, run, warm_memory};

const BROKER_CORE: usize = 0;
const LOAD_CORE: usize = 1;
/// The bytes of the warm-up, and of the measurement.
const WARM: u64 = GIB / 2;
const BYTES: u64 = 2 * GIB;
/// The longest that either may take; what has moved until then counts.
const LONGEST: Duration = Duration::from_secs(30);
/// Each with a partition of its own.
const CONNECTIONS: i32 = 4;

/// The subject of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    /// Produce, 64 KiB batches, acks=1.
    ProduceWritten,
    /// Produce, 64 KiB batches, acks=all and durable (Apache Kafka: `flush.messages=1`).
    ProduceDurable,
    /// Fetch of 64 KiB a request from warm memory.
    Fetch,
}

const WORKS: [(Work, &str); 3] = [
    (Work::ProduceWritten, "produce, acks=1"),
    (Work::ProduceDurable, "produce, acks=all and synced"),
    (Work::Fetch, "fetch"),
];

/// Figures of one work, in the order of [`FIGURES`].
type Measured = [f64; 5];

const FIGURES: [&str; 5] = ["MB/s", "CPU s/GB", "p50 ms", "p99 ms", "RSS MB"];

/// Each work beside Apache Kafka, then with a recording.
pub fn measure() -> Vec<Line> {
    warm_memory(6 * GIB);
    let (kafka, ours) = (works(Kind::Kafka, &[]), works(Kind::Trialog, &[]));
    let mut lines = Vec::new();
    for (((_, name), ours), kafka) in WORKS.iter().zip(ours).zip(kafka) {
        for ((unit, ours), kafka) in FIGURES.iter().zip(ours).zip(kafka) {
            lines.push(Line::beside(*name, unit, ours, kafka));
        }
    }
    for flags in [&["--record"][..], &["--record", "--record-payloads"]] {
        for ((_, name), measured) in WORKS.iter().zip(works(Kind::Trialog, flags)) {
            let what = format!("{name}, {}", flags.join(" "));
            lines.push(Line::new(what, FIGURES[1], measured[1]));
        }
    }
    lines
}

/// Starts a fresh broker on its core and measures each work in turn. `--record` is followed by a directory.
fn works(kind: Kind, flags: &[&str]) -> Vec<Measured> {
    let home = tempfile::tempdir().expect("a home");
    let recordings = home.path().join("recordings");
    let recordings = recordings.to_str().expect("text");
    let mut arguments = flags.to_vec();
    if !flags.is_empty() {
        arguments.insert(1, recordings);
    }
    let setup = Setup::new(kind, home.path(), &home.path().join("data"))
        .on_core(BROKER_CORE)
        .with_arguments(&arguments)
        .measured();
    setup.format();
    let broker = setup.start();
    let works = WORKS.iter();
    works.map(|(work, _)| one(kind, &broker, *work)).collect()
}

fn one(kind: Kind, broker: &Broker, work: Work) -> Measured {
    let topic = format!("{work:?}");
    let durable: &[(&str, &str)] = if work == Work::ProduceDurable && kind == Kind::Kafka {
        &[("flush.messages", "1")]
    } else {
        &[]
    };
    let created = broker.client().create_topic(&topic, CONNECTIONS, durable);
    created.expect("a topic");
    let leaders = vec![broker.bootstrap(); CONNECTIONS as usize];
    let load = |work, bytes| {
        let load = Load {
            bytes,
            time_max: LONGEST,
            core: Some(LOAD_CORE),
        };
        let workload = match work {
            Work::ProduceWritten => Workload::PRODUCE,
            Work::ProduceDurable => Workload::PRODUCE_ALL,
            Work::Fetch => Workload::FETCH,
        };
        run(&Route::deal(&leaders, CONNECTIONS), workload, &topic, load)
    };
    if work == Work::Fetch {
        load(Work::ProduceWritten, WARM);
    }
    load(work, WARM);
    let (cpu, began) = (broker.cpu_seconds(), Instant::now());
    let (bytes, latencies) = load(work, BYTES);
    let (seconds, cpu) = (began.elapsed().as_secs_f64(), broker.cpu_seconds() - cpu);
    let at = |share| quantile(&latencies, share);
    let gigabytes = bytes as f64 / 1e9;
    [
        gigabytes * 1e3 / seconds,
        cpu / gigabytes,
        at(0.5),
        at(0.99),
        broker.resident_bytes() as f64 / 1e6,
    ]
}

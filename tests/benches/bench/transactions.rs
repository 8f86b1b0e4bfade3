//! Producers that each commit transactions of one record back to back, with the protocol of transaction version 2.

use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use trialog_tests::broker::{Kind, Setup};
use trialog_tests::cli::Cli;
use trialog_tests::cluster::Cluster;
use trialog_tests::transactional::Transactional;
use trialog_wire::wire::ErrorCode;

use crate::Line;
use crate::replicas::DEFAULTS;

const PARTITIONS: usize = 6;
const PRODUCERS: [usize; 2] = [1, 100];
/// Lets the JVMs compile their hot paths.
const WARM_UP: Duration = Duration::from_secs(20);
const MEASURED: Duration = Duration::from_secs(5);
const FIGURES: [(&str, &str); 4] = [
    ("commits", "1/s"),
    ("EndTxn p50", "ms"),
    ("EndTxn p99", "ms"),
    ("whole transaction p50", "ms"),
];

/// The [`FIGURES`] for each number of [`PRODUCERS`].
type Figures = [[f64; 4]; 2];

pub fn measure_single() -> Vec<Line> {
    lines("1 node", |kind| {
        let home = tempfile::tempdir().expect("a home");
        let setup = Setup::new(kind, home.path(), &home.path().join("data")).measured();
        setup.format();
        let broker = setup.start();
        let created = broker.client().create_topic("t", PARTITIONS as i32, &[]);
        created.expect("a topic");
        figures(kind, &vec![broker.bootstrap(); PARTITIONS])
    })
}

pub fn measure_replicated() -> Vec<Line> {
    let replicated = [
        ("default.replication.factor", "3"),
        ("min.insync.replicas", "2"),
        ("transaction.state.log.replication.factor", "3"),
        ("transaction.state.log.min.isr", "2"),
    ];
    lines("3 nodes", |kind| {
        let cluster = Cluster::start_measured(kind, &[&DEFAULTS[..], &replicated].concat());
        let brokers = cluster.bootstraps();
        let cli = Cli(brokers[0].clone());
        cli.text(&format!("topic create t --partitions {PARTITIONS}"));
        // This waits until every partition has a leader.
        cli.text("consume t --exit");
        let leaders = cluster.topics(0)["t"].clone().into_iter();
        let leaders = leaders.map(|id| brokers[id as usize - 1].clone());
        figures(kind, &Vec::from_iter(leaders))
    })
}

fn lines(cluster: &str, measure: impl Fn(Kind) -> Figures) -> Vec<Line> {
    let (ours, kafka) = (measure(Kind::Trialog), measure(Kind::Kafka));
    let mut lines = Vec::new();
    for (row, producers) in PRODUCERS.into_iter().enumerate() {
        for (column, (figure, unit)) in FIGURES.into_iter().enumerate() {
            let what = format!("{cluster}, {producers} transactional producers: {figure}");
            lines.push(Line::beside(
                what,
                unit,
                ours[row][column],
                kafka[row][column],
            ));
        }
    }
    lines
}

/// `leaders` has the address of each partition's leader.
fn figures(kind: Kind, leaders: &[String]) -> Figures {
    let warm_up = if kind == Kind::Kafka {
        WARM_UP
    } else {
        WARM_UP / 10
    };
    load(leaders, PRODUCERS[1], warm_up);
    PRODUCERS.map(|producers| {
        let (mut ends, mut wholes): (Vec<_>, Vec<_>) =
            load(leaders, producers, MEASURED).into_iter().unzip();
        let rate = ends.len() as f64 / MEASURED.as_secs_f64();
        [
            rate,
            percentile(&mut ends, 50),
            percentile(&mut ends, 99),
            percentile(&mut wholes, 50),
        ]
    })
}

/// Returns the duration of each transaction's EndTxn request, and of the transaction itself.
fn load(leaders: &[String], producers: usize, duration: Duration) -> Vec<(Duration, Duration)> {
    let (start, value) = (Barrier::new(producers), "x".repeat(100));
    let produce = |nth: usize| {
        let partition = nth % PARTITIONS;
        let mut producer =
            Transactional::connect(&leaders[partition], &format!("bench-{nth}"), "t");
        assert_eq!(producer.init(5, false), ErrorCode::NONE);
        start.wait();
        let (end, mut times) = (Instant::now() + duration, Vec::new());
        loop {
            let began = Instant::now();
            assert_eq!(
                producer.produce(12, partition as i32, 0, &value),
                ErrorCode::NONE
            );
            let written = Instant::now();
            assert_eq!(producer.end(5, true), ErrorCode::NONE);
            if Instant::now() > end {
                return times;
            }
            times.push((written.elapsed(), began.elapsed()));
        }
    };
    thread::scope(|scope| {
        let produce = &produce;
        let threads = Vec::from_iter((0..producers).map(|nth| scope.spawn(move || produce(nth))));
        let times = threads
            .into_iter()
            .map(|thread| thread.join().expect("no panic"));
        times.flatten().collect()
    })
}

/// In milliseconds.
fn percentile(times: &mut [Duration], percent: usize) -> f64 {
    times.sort_unstable();
    let time = times.get(times.len() * percent / 100);
    time.map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
}

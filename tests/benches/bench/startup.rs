//! How long a broker takes to start, to stop and to recover, with nothing and with many partitions.

use std::process::Command;
use std::time::{Duration, Instant};

use kafka_protocol::records::Compression;
use trialog_tests::broker::{Kind, Setup, binary};
use trialog_tests::cli::start_dev;
use trialog_tests::client::{Client, PLAIN, batch};

use crate::Line;

/// Apache Kafka opens its logs one after the other.
const TIMEOUT: Duration = Duration::from_secs(600);
const TOPICS: i32 = 6;
/// Partitions of a topic.
const A_TOPIC: i32 = 1000;

/// The phases that are measured with many partitions, in the order in which [`time_phases`] returns them.
const PHASES: [&str; 5] = [
    "create them",
    "stop after a record in each of 1,000",
    "start",
    "start after kill -9",
    "stop, nothing written",
];

/// Measures `trialog dev`, and a broker with many partitions.
pub fn measure() -> Vec<Line> {
    let dev = (0..5)
        .map(|_| first_produce())
        .fold(f64::INFINITY, f64::min);
    let mut lines = vec![Line::new(
        "`trialog dev` until a record is produced",
        "s",
        dev,
    )];
    let phases = PHASES
        .iter()
        .zip(time_phases(Kind::Trialog))
        .zip(time_phases(Kind::Kafka));
    lines.extend(phases.map(|((phase, ours), kafka)| {
        let what = format!("{} partitions: {phase}", TOPICS * A_TOPIC);
        Line::beside(what, "s", ours, kafka)
    }));
    lines
}

fn first_produce() -> f64 {
    let began = Instant::now();
    let mut command = Command::new(binary());
    let (mut dev, greeting) = start_dev(command.args(["dev", "--port", "0"]));
    let mut client = Client::connect(&greeting.bootstrap).expect("it listens");
    client.create_topic("first", 1, &[]).expect("a topic");
    let record = batch(&[b"hello".to_vec()], PLAIN, Compression::None);
    let produced = client.produce("first", 0, -1, record);
    assert_eq!(produced.expect("an answer"), (0, 0));
    let took = began.elapsed().as_secs_f64();
    dev.stop();
    took
}

fn time_phases(kind: Kind) -> [f64; 5] {
    let home = tempfile::tempdir().expect("a home");
    let setup = Setup::new(kind, home.path(), &home.path().join("data")).measured();
    setup.format();
    let start = || {
        setup
            .try_start(TIMEOUT)
            .unwrap_or_else(|why| panic!("{why}"))
    };
    let mut running = start();
    let began = Instant::now();
    for nth in 0..TOPICS {
        let topic = format!("many-{nth}");
        let created = running.client().create_topic(&topic, A_TOPIC, &[]);
        created.expect("a topic");
    }
    let created = began.elapsed();
    running.client().touch("many-0", A_TOPIC).expect("answered");
    let (_, stopped) = running.stop();
    running = start();
    let started = running.started_in();
    running.client().touch("many-0", A_TOPIC).expect("answered");
    running.kill();
    running = start();
    let recovered = running.started_in();
    let (_, idle) = running.stop();
    [created, stopped, started, recovered, idle].map(|time| time.as_secs_f64())
}

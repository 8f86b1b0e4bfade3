//! How a node's restart after `kill -9` grows with its partitions. Kafka would take many minutes, so it does not run.

use std::process::Command;

use trialog_tests::broker::{self, Broker, Kind, Setup};

use super::perf::{Run, TOUCH};
use super::settings::{Presence, Settings};
use super::table::{Column, Sample, Table};
use super::target::configure;

const ACTIVE_PARTITIONS: u64 = 1_000;
const IDLE_TOPICS: u64 = 11;
/// Before each kill, the active partitions get this much.
const MEGABYTES: u64 = 500;

pub fn add_rows(settings: &Settings, table: &mut Table) {
    for partitions_per_idle_topic in [0, settings.scaled(9_000)] {
        let total = settings.scaled(ACTIVE_PARTITIONS) + IDLE_TOPICS * partitions_per_idle_topic;
        let label = format!("1, local | A start after `kill -9`, {total} partitions");
        if !settings.selects(&label, Presence::Always) {
            continue;
        }
        let mut prepared = None;
        table.add(&label, &[Column::Trialog], |_| {
            let (node, topic) =
                prepared.get_or_insert_with(|| prepare(settings, partitions_per_idle_topic));
            restart(settings, node, topic)
        });
    }
}

/// Returns the node and its active topic, whose logs are created after all others.
fn prepare(settings: &Settings, partitions_per_idle_topic: u64) -> (Broker, String) {
    let node = configure(Setup::temporary(Kind::Trialog)).format_and_start();
    for index in (0..IDLE_TOPICS).filter(|_| partitions_per_idle_topic > 0) {
        let (topic, address) = (format!("idle-{index}"), node.bootstrap());
        let flags = format!(
            "topic create --timeout 5m -p {partitions_per_idle_topic} -b {address} {topic}"
        );
        let mut create = Command::new(broker::binary());
        broker::run(create.args(flags.split(' ')), settings.timeout(300.0));
    }
    let partitions = settings.scaled(ACTIVE_PARTITIONS);
    let flags = format!("--keep-topic -p {partitions} {TOUCH}");
    let topic = perf(settings, &node, &flags).topic();
    (node, topic)
}

/// The seconds from a start until the node serves, and until a new batch has passed through each partition of `topic`.
fn restart(settings: &Settings, node: &mut Broker, topic: &str) -> Sample {
    let megabytes = settings.scaled(MEGABYTES);
    let fill =
        format!("--batch-size 64KiB --fetchers 0 --warm-up 0s --duration 1h --size {megabytes}MB");
    perf(settings, node, &format!("--existing-topic {topic} {fill}"));
    node.kill();
    let started = node.setup().try_start(settings.timeout(300.0));
    *node = started.unwrap_or_else(|why| panic!("{why}"));
    let run = perf(settings, node, &format!("--existing-topic {topic} {TOUCH}"));
    let ready = node.started_in();
    Sample::of([
        ("Ready, s", ready.as_secs_f64()),
        (
            "Written and read, s",
            (ready + run.setup_time).as_secs_f64(),
        ),
        ("Peak RSS MB", node.peak_resident_bytes() as f64 / 1e6),
    ])
}

fn perf(settings: &Settings, node: &Broker, flags: &str) -> Run {
    Run::new(&[node], &[], flags, settings.timeout(300.0))
}

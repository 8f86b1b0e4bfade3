//! How a node's restart grows with its partitions and bytes. Kafka would take many minutes, so it does not run.

use std::process::Command;

use trialog_tests::broker::{self, Broker, Kind, Setup};

use super::perf::{Run, TOUCH};
use super::settings::Settings;
use super::table::Tables;
use super::target::configure;
use crate::generator::quantile;

/// The columns of [`restart`].
const RESTART: &str = "Ready, s | Written and read, s";

/// The medians of three restarts. The first follows the saturating load that has filled the node.
pub fn recovery(settings: &Settings, tables: &mut Tables) {
    tables.begin(
        "Recovery",
        &format!("Partitions | MB | {RESTART} | Ready after the first kill, s | Peak RSS MB"),
    );
    let [partitions, megabytes] = [1_000, 2_000].map(|amount| settings.scaled(amount));
    tables.row(&format!("{partitions} | {megabytes}"), || {
        let mut node = start();
        let fill = format!("--keep-topic -p {partitions} --batch-size 64KiB --fetchers 0 --warm-up 0s --duration 1h --size {megabytes}MB");
        let topic = perf(settings, &node, &fill, 180.0).topic();
        let restarts = [(); 3].map(|()| restart(settings, &mut node, &topic));
        let [ready, served] = [0, 1].map(|column| quantile(&restarts.map(|times| times[column]), 0.5));
        vec![ready, served, restarts[0][0], peak_rss_mb(&node)]
    });
}

/// 100,000 partitions, of which 1,000 are active.
pub fn idle_partitions(settings: &Settings, tables: &mut Tables) {
    const IDLE_TOPICS: u64 = 11;
    tables.begin(
        "Idle partitions",
        &format!("Partitions | Active | {RESTART} | Peak RSS MB"),
    );
    let (active, per_topic) = (settings.scaled(1_000), settings.scaled(9_000));
    tables.row(
        &format!("{} | {active}", active + IDLE_TOPICS * per_topic),
        || {
            let mut node = start();
            let flags = format!(
                "topic create --timeout 5m -p {per_topic} -b {}",
                node.bootstrap()
            );
            let mut create = Command::new(broker::binary());
            create
                .args(flags.split(' '))
                .args((0..IDLE_TOPICS).map(|index| format!("idle-{index}")));
            broker::run(&mut create, settings.timeout(100.0));
            let topic = perf(
                settings,
                &node,
                &format!("--keep-topic -p {active} {}", settings.durations(0.0, 1.0)),
                45.0,
            )
            .topic();
            let mut figures = settings.medians(|| restart(settings, &mut node, &topic).to_vec());
            figures.push(peak_rss_mb(&node));
            figures
        },
    );
}

fn start() -> Broker {
    configure(Setup::temporary(Kind::Trialog)).format_and_start()
}

fn perf(settings: &Settings, node: &Broker, flags: &str, timeout_seconds: f64) -> Run {
    Run::new(&[node], &[], flags, settings.timeout(timeout_seconds))
}

/// The seconds from a start after `kill -9` until the node serves, and until a new batch has passed through each partition of `topic`.
fn restart(settings: &Settings, node: &mut Broker, topic: &str) -> [f64; 2] {
    node.kill();
    let started = node.setup().try_start(settings.timeout(60.0));
    *node = started.unwrap_or_else(|why| panic!("{why}"));
    let run = perf(
        settings,
        node,
        &format!("--existing-topic {topic} {TOUCH}"),
        45.0,
    );
    let ready = node.started_in();
    [ready, ready + run.setup_time].map(|time| time.as_secs_f64())
}

/// Since the last start.
fn peak_rss_mb(node: &Broker) -> f64 {
    node.peak_resident_bytes() as f64 / 1e6
}

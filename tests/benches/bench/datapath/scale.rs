//! How a node's restart grows with its partitions and bytes. Kafka would take many minutes, so it does not run.

use std::process::Command;

use trialog_tests::broker::{self, Broker, Kind, Setup};

use super::perf::{Run, TOUCH};
use super::settings::Settings;
use super::table::Tables;
use super::target::format_node;
use crate::generator::quantile;

/// The columns of [`Node::restart`].
const RESTART: &str = "Ready, s | Written and read, s";

struct Node<'a> {
    settings: &'a Settings,
    setup: Setup,
    broker: Broker,
    // Declared last, so that the process ends before its files are deleted.
    _home: tempfile::TempDir,
}

/// The medians of three restarts. The first follows the saturating load that has filled the node.
pub fn recovery(settings: &Settings, tables: &mut Tables) {
    tables.begin(
        "Recovery",
        &format!("Partitions | MB | {RESTART} | Ready after the first kill, s | Peak RSS MB"),
    );
    let [partitions, megabytes] = [1_000, 2_000].map(|amount| settings.scaled(amount));
    tables.row(&format!("{partitions} | {megabytes}"), || {
        let mut node = Node::start(settings);
        let fill = format!("--keep-topic -p {partitions} --batch-size 64KiB --fetchers 0 --warm-up 0s --duration 1h --size {megabytes}MB");
        let topic = node.perf(&fill, 180.0).topic();
        let restarts = [(); 3].map(|()| node.restart(&topic));
        let [ready, served] = [0, 1].map(|column| quantile(&restarts.map(|times| times[column]), 0.5));
        vec![ready, served, restarts[0][0], node.peak_rss_mb()]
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
            let mut node = Node::start(settings);
            let flags = format!(
                "topic create --timeout 5m -p {per_topic} -b {}",
                node.setup.bootstrap()
            );
            let mut create = Command::new(broker::binary());
            create
                .args(flags.split(' '))
                .args((0..IDLE_TOPICS).map(|index| format!("idle-{index}")));
            broker::run(&mut create, settings.timeout(100.0));
            let topic = node
                .perf(
                    &format!("--keep-topic -p {active} {}", settings.durations(0.0, 1.0)),
                    45.0,
                )
                .topic();
            let mut figures = settings.medians(|| node.restart(&topic).to_vec());
            figures.push(node.peak_rss_mb());
            figures
        },
    );
}

impl Node<'_> {
    fn start(settings: &Settings) -> Node<'_> {
        let home = tempfile::tempdir().expect("a temporary directory");
        let setup = format_node(Kind::Trialog, &home);
        Node {
            settings,
            broker: setup.start(),
            setup,
            _home: home,
        }
    }

    fn perf(&self, flags: &str, timeout_seconds: f64) -> Run {
        Run::new(
            &[&self.broker],
            &[],
            flags,
            self.settings.timeout(timeout_seconds),
        )
    }

    /// The seconds from a start after `kill -9` until the node serves, and until a new batch has passed through each partition of `topic`.
    fn restart(&mut self, topic: &str) -> [f64; 2] {
        self.broker.kill();
        let started = self.setup.try_start(self.settings.timeout(60.0));
        self.broker = started.unwrap_or_else(|why| panic!("{why}"));
        let run = self.perf(&format!("--existing-topic {topic} {TOUCH}"), 45.0);
        let ready = self.broker.started_in();
        [ready, ready + run.setup_time].map(|time| time.as_secs_f64())
    }

    /// Since the last start.
    fn peak_rss_mb(&self) -> f64 {
        self.broker.peak_resident_bytes() as f64 / 1e6
    }
}

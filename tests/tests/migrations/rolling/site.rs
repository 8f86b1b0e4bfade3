//! A cluster of combined nodes under the load of `tests/java/MigrationLoad.java`, whose nodes can change their software.

use std::collections::BTreeMap;
use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use trialog_tests::broker::{Broker, Kind, Setup, finish, java, root};
use trialog_tests::cli::Process;
use trialog_tests::cluster::{TIMEOUT, until};
use trialog_tests::guide;

use super::{GUIDE, NODES};

const PROPERTIES: [(&str, &str); 18] = [
    // Kafka's controller admits the next process only after this time, even after a clean stop.
    ("broker.session.timeout.ms", "4000"),
    ("broker.heartbeat.interval.ms", "500"),
    ("group.consumer.heartbeat.interval.ms", "500"),
    ("group.consumer.min.heartbeat.interval.ms", "500"),
    ("group.share.heartbeat.interval.ms", "500"),
    ("group.share.min.heartbeat.interval.ms", "500"),
    ("group.streams.heartbeat.interval.ms", "500"),
    ("group.streams.min.heartbeat.interval.ms", "500"),
    ("log.cleaner.dedupe.buffer.size", "4000000"),
    ("min.insync.replicas", "2"),
    ("offsets.topic.num.partitions", "3"),
    ("offsets.topic.replication.factor", "3"),
    ("share.coordinator.state.topic.min.isr", "2"),
    ("share.coordinator.state.topic.num.partitions", "3"),
    ("share.coordinator.state.topic.replication.factor", "3"),
    ("transaction.state.log.min.isr", "2"),
    ("transaction.state.log.num.partitions", "3"),
    ("transaction.state.log.replication.factor", "3"),
];
const VOTERS: &str = "controller.quorum.voters";

#[derive(Clone, Copy)]
pub enum Quorum {
    Static,
    Dynamic,
}

pub struct Site {
    load: Process,
    /// The number of commands that the load has been sent.
    commands: usize,
    nodes: BTreeMap<i32, (Setup, Broker)>,
    // Declared last, so that the processes end before their files are deleted.
    home: tempfile::TempDir,
}

impl Site {
    /// Formats and starts three nodes with the software that `choose` selects, and the load without its transactions.
    pub fn start(quorum: Quorum, choose: impl Fn(Setup) -> Setup + Sync) -> Site {
        let home = tempfile::tempdir().expect("a directory");
        let setups = NODES.map(|id| (id, setup(&home, id)));
        let list = |item: fn(i32, String) -> String| {
            Vec::from_iter(
                setups
                    .iter()
                    .map(|(id, setup)| item(*id, setup.controllers())),
            )
            .join(",")
        };
        let start = |(id, setup): &(i32, Setup)| {
            let setup = choose(match quorum {
                Quorum::Static => setup
                    .clone()
                    .with(VOTERS, &list(|id, address| format!("{id}@{address}"))),
                Quorum::Dynamic => {
                    let voters =
                        list(|id, address| format!("{id}@{address}:dHJpYWxvZy1kaXJlY3Rv{id}A"));
                    setup.clone().with_dynamic_quorum(
                        &format!("--initial-controllers={voters}"),
                        &list(|_, address| address),
                    )
                }
            });
            setup.format();
            let broker = start(&setup);
            (*id, (setup, broker))
        };
        let nodes: BTreeMap<_, _> = thread::scope(|scope| {
            let starts = setups.each_ref().map(|node| scope.spawn(|| start(node)));
            starts
                .map(|start| start.join().expect("the node starts"))
                .into()
        });
        let bootstrap = bootstrap(&nodes);
        until("all brokers are up", || {
            nodes.values().all(|(_, broker)| {
                broker
                    .client()
                    .metadata()
                    .is_ok_and(|metadata| metadata.brokers.len() == NODES.len())
            })
        });
        let source = root().join("tests/java/MigrationLoad.java");
        let load = Process::spawn(
            java(source.to_str().expect("a path in UTF-8"))
                .arg(bootstrap)
                .arg(home.path().join("streams")),
        );
        Site {
            load,
            commands: 0,
            nodes,
            home,
        }
    }

    /// The addresses of the running brokers.
    pub fn bootstrap(&self) -> String {
        bootstrap(&self.nodes)
    }

    /// A command of the manual, aimed at this cluster.
    pub fn line(&self, page: &str, prefix: &str) -> String {
        guide::line(page, prefix, &self.bootstrap())
    }

    /// Sends the load a command, and returns its report.
    pub fn load(&mut self, command: &str) -> String {
        self.check_load();
        self.load.write(format!("{command}\n"));
        self.commands += 1;
        let mut report = None;
        until(&format!("the load has done `{command}`"), || {
            self.check_load();
            let stdout = self.load.stdout();
            report = stdout
                .lines()
                .filter(|line| line.starts_with("done"))
                .nth(self.commands - 1)
                .map(str::to_owned);
            report.is_some()
        });
        report.expect("a report")
    }

    fn check_load(&self) {
        let stderr = self.load.stderr();
        assert!(!stderr.contains("\tat "), "the load has failed:\n{stderr}");
    }

    /// Stops a node, and starts `kind` with the same properties and log directory.
    pub fn replace(&mut self, id: i32, kind: Kind) {
        self.replace_with(id, |setup| setup.as_kind(kind));
    }

    /// The same with the software that `choose` selects.
    pub fn replace_with(&mut self, id: i32, choose: impl Fn(Setup) -> Setup) {
        let setup = choose(self.retire(id));
        let broker = start(&setup);
        self.nodes.insert(id, (setup, broker));
        self.await_health();
    }

    /// Kills all nodes, and starts `kind` in their log directories.
    pub fn kill_and_replace_all(&mut self, kind: Kind) {
        for (_, broker) in self.nodes.values_mut() {
            broker.kill();
        }
        thread::scope(|scope| {
            for (setup, broker) in self.nodes.values_mut() {
                *setup = setup.clone().as_kind(kind);
                scope.spawn(move || *broker = start(setup));
            }
        });
        self.await_health();
    }

    /// Waits until each replica of the tiered topic `in` has deleted a segment that it has now. The
    /// object store then has the only copy.
    pub fn await_uploads(&self) {
        let first_segments = || {
            let setups = self.nodes.values().map(|(setup, _)| setup);
            let logs = setups
                .flat_map(|setup| (0..3).map(|index| setup.data().join(format!("in-{index}"))));
            Vec::from_iter(logs.map(|log| {
                let files = fs::read_dir(log).expect("a partition").flatten();
                let paths = files.map(|file| file.path());
                paths
                    .filter(|path| path.extension().is_some_and(|suffix| suffix == "log"))
                    .min()
            }))
        };
        let before = first_segments();
        until(
            "a segment of each replica is only in the object store",
            || {
                first_segments()
                    .iter()
                    .zip(&before)
                    .all(|(now, before)| now > before)
            },
        );
    }

    /// Starts an empty Trialog node that is no voter yet.
    pub fn add(&mut self, id: i32) {
        let servers = Vec::from_iter(self.nodes.values().map(|(setup, _)| setup.controllers()));
        let setup = setup(&self.home, id)
            .with_dynamic_quorum("--no-initial-controllers", &servers.join(","));
        setup.format();
        let broker = start(&setup);
        self.nodes.insert(id, (setup, broker));
    }

    /// Stops a node cleanly.
    pub fn retire(&mut self, id: i32) -> Setup {
        let (setup, mut broker) = self.nodes.remove(&id).expect("a running node");
        let (status, _) = broker.stop();
        // A JVM that SIGTERM has stopped exits with 143.
        assert!(
            matches!(status.code(), Some(0 | 143)),
            "node {id}: {status}\n{}",
            broker.log_tail()
        );
        setup
    }

    /// Waits as the guide says. Then every broker leads its share of partitions and coordinators, and records pass through them.
    pub fn await_health(&mut self) {
        until_it_succeeds(&self.line(GUIDE, "trialog status"));
        self.load("elect");
        self.load("progress");
    }

    /// Ends the load, which verifies both topics.
    pub fn finish(mut self) {
        let report = self.load("finish");
        assert!(
            !report.contains(" 0 commits") && !report.contains(" 0 aborts"),
            "{report}"
        );
        assert_eq!(self.load.wait(), 0);
        println!("{report}");
    }
}

fn succeeds(line: &str) -> bool {
    finish(&mut guide::command(line), TIMEOUT).0.success()
}

pub fn until_it_succeeds(line: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        if succeeds(line) {
            return;
        }
        thread::sleep(Duration::from_millis(200));
    }
    // The last attempt shows the output.
    guide::execute(line);
}

fn setup(home: &tempfile::TempDir, id: i32) -> Setup {
    let home = home.path().join(id.to_string());
    let setup = Setup::new(Kind::Trialog, &home, &home.join("data"));
    let setup = setup.with("node.id", &id.to_string());
    PROPERTIES
        .iter()
        .fold(setup, |setup, (name, value)| setup.with(name, value))
}

fn start(setup: &Setup) -> Broker {
    setup
        .try_start(TIMEOUT)
        .unwrap_or_else(|why| panic!("{why}"))
}

fn bootstrap(nodes: &BTreeMap<i32, (Setup, Broker)>) -> String {
    Vec::from_iter(nodes.values().map(|(setup, _)| setup.bootstrap())).join(",")
}

//! A cluster of combined nodes under the load of `tests/java/MigrationLoad.java`, whose nodes can change their software.

use std::collections::BTreeMap;
use std::fs;

use trialog_tests::broker::{Broker, Kind, Setup, java, root, start_together};
use trialog_tests::cli::{Outcome, Process};
use trialog_tests::guide;
use trialog_tests::wait::{Wait, until, until_some};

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
    nodes: BTreeMap<i32, Broker>,
    // Declared last, so that the processes end before their files are deleted.
    home: tempfile::TempDir,
}

impl Site {
    /// Formats and starts three nodes with the software that `choose` selects, and the load without its transactions.
    pub fn start(quorum: Quorum, choose: impl Fn(Setup) -> Setup) -> Site {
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
        let format = |(_, setup): &(i32, Setup)| {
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
            setup
        };
        let brokers = start_together(setups.each_ref().map(format).each_ref());
        let nodes = BTreeMap::from_iter(NODES.into_iter().zip(brokers));
        let bootstrap = bootstrap(&nodes);
        until("all brokers are up", || {
            nodes.values().all(|broker| {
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
        until_some(&format!("the load has done `{command}`"), || {
            self.check_load();
            let stdout = self.load.stdout();
            let mut reports = stdout.lines().filter(|line| line.starts_with("done"));
            reports.nth(self.commands - 1).map(str::to_owned)
        })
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
        self.nodes.insert(id, setup.start());
        self.await_health();
    }

    /// Kills all nodes, and starts `kind` in their log directories.
    pub fn kill_and_replace_all(&mut self, kind: Kind) {
        self.nodes.values_mut().for_each(Broker::kill);
        let setups = NODES.map(|id| self.nodes[&id].setup().clone().as_kind(kind));
        self.nodes = NODES
            .into_iter()
            .zip(start_together(setups.each_ref()))
            .collect();
        self.await_health();
    }

    /// Waits until each replica of the tiered topic `in` has deleted a segment that it has now. The
    /// object store then has the only copy.
    pub fn await_uploads(&self) {
        let first_segments = || {
            let setups = self.nodes.values().map(Broker::setup);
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
        let servers = Vec::from_iter(self.nodes.values().map(Broker::controllers));
        let setup = setup(&self.home, id)
            .with_dynamic_quorum("--no-initial-controllers", &servers.join(","));
        self.nodes.insert(id, setup.format_and_start());
    }

    /// Stops a node cleanly.
    pub fn retire(&mut self, id: i32) -> Setup {
        let mut broker = self.nodes.remove(&id).expect("a running node");
        broker.stop_cleanly();
        broker.setup().clone()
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

pub fn until_it_succeeds(line: &str) {
    Wait::SLOW.until_ok(&format!("`{line}` succeeds"), || {
        let outcome = Outcome::of(&mut guide::command(line));
        if outcome.code == 0 {
            Ok(())
        } else {
            Err(outcome)
        }
    });
}

fn setup(home: &tempfile::TempDir, id: i32) -> Setup {
    let home = home.path().join(id.to_string());
    let setup = Setup::new(Kind::Trialog, &home, &home.join("data"));
    setup.with("node.id", &id.to_string()).with_all(&PROPERTIES)
}

fn bootstrap(nodes: &BTreeMap<i32, Broker>) -> String {
    Vec::from_iter(nodes.values().map(Broker::bootstrap)).join(",")
}

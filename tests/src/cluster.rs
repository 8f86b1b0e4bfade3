//! Processes that are one cluster: three combined nodes, or three brokers and separate controllers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;

use crate::broker::{self, Broker, Kind, Setup, free_address};
use crate::cli::Cli;
use crate::client::Client;
use crate::links::Links;

pub use crate::wait::{TIMEOUT, until};

/// All clusters here start with so many brokers.
pub const NODES: usize = 3;

/// The nodes, which end when this is dropped.
pub struct Cluster {
    setups: Vec<Setup>,
    brokers: Vec<Option<Broker>>,
    /// `controller.quorum.voters`.
    voters: String,
    // Declared last: the processes end before their files do.
    home: tempfile::TempDir,
}

impl Cluster {
    /// Formats and starts all nodes.
    pub fn start(properties: &[(&str, &str)]) -> Cluster {
        let home = tempfile::tempdir().expect("a home");
        let data = home.path().join("data");
        let setups = setups(broker::target(), home.path(), &data, properties);
        Cluster::linked(setups, home)
    }

    /// Three brokers, and at the places after them so many controllers, each in a process of its own.
    pub fn start_separate(controllers: usize, properties: &[(&str, &str)]) -> Cluster {
        Cluster::start_separate_with(controllers, |setup| setup.with_all(properties))
    }

    /// The same, and applies `adjust` to each node's setup.
    pub fn start_separate_with(controllers: usize, adjust: impl Fn(Setup) -> Setup) -> Cluster {
        let home = tempfile::tempdir().expect("a home");
        let data = home.path().join("data");
        let node = |id| adjust(setup(broker::target(), home.path(), &data, &[], id));
        let mut setups: Vec<Setup> = (1..=NODES).map(|id| node(id).only_broker()).collect();
        setups.extend((1..=controllers).map(|nth| node(NODES + nth).only_controller()));
        let voters: Vec<String> = setups[NODES..].iter().map(Setup::controllers).collect();
        Cluster::of(setups, &voters, home)
    }

    /// Nodes whose speed is measured.
    pub fn start_measured(kind: Kind, properties: &[(&str, &str)]) -> Cluster {
        Cluster::start_with(kind, properties, Setup::measured)
    }

    /// Applies `adjust` to each node's setup.
    pub fn start_with(
        kind: Kind,
        properties: &[(&str, &str)],
        adjust: impl Fn(Setup) -> Setup,
    ) -> Cluster {
        let home = tempfile::tempdir().expect("a home");
        let data = home.path().join("data");
        let setups = setups(kind, home.path(), &data, properties).into_iter();
        let setups = setups.map(adjust);
        Cluster::linked(setups.collect(), home)
    }

    /// Three Trialog nodes whose log directories are in `disk`.
    pub fn start_on(
        disk: &Path,
        properties: &[(&str, &str)],
        adjust: impl Fn(Setup) -> Setup,
    ) -> Cluster {
        Cluster::start_kind_on(Kind::Trialog, disk, properties, adjust)
    }

    /// The same for either broker.
    pub fn start_kind_on(
        kind: Kind,
        disk: &Path,
        properties: &[(&str, &str)],
        adjust: impl Fn(Setup) -> Setup,
    ) -> Cluster {
        let home = tempfile::tempdir().expect("a home");
        let setups = setups(kind, home.path(), disk, properties);
        Cluster::linked(setups.into_iter().map(adjust).collect(), home)
    }

    /// Three Trialog nodes on the existing log directories `1` to `3` in `disk`.
    pub fn start_formatted(disk: &Path, properties: &[(&str, &str)]) -> Cluster {
        let home = tempfile::tempdir().expect("a home");
        let setups = setups(Kind::Trialog, home.path(), disk, properties);
        let voters: Vec<String> = setups.iter().map(Setup::controllers).collect();
        let mut cluster = Cluster::stopped(setups, &voters, home);
        cluster.start_all();
        cluster
    }

    /// Formats and starts a broker with the next id. It inherits no properties. [`Cluster::restart`]
    /// and [`Cluster::start_all`] expect three brokers, so use [`Cluster::start_node`] from now on.
    pub fn add_broker(&mut self, properties: &[(&str, &str)]) {
        let at = self.format_broker(properties);
        self.start_node(at);
    }

    /// The same without starting it. Returns its index.
    pub fn format_broker(&mut self, properties: &[(&str, &str)]) -> usize {
        let at = self.setups.len();
        let home = self.home.path();
        let added = setup(
            self.setups[0].kind(),
            home,
            &home.join("data"),
            properties,
            at + 1,
        );
        let added = added
            .only_broker()
            .with("controller.quorum.voters", &self.voters);
        added.format();
        self.setups.push(added);
        self.brokers.push(None);
        at
    }

    /// Kills a node, and restarts it with an empty log directory.
    pub fn replace_disk(&mut self, at: usize) {
        self.lose_disk(at);
        self.restart(at);
    }

    /// Kills a node, and gives it an empty log directory.
    pub fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        fs::remove_dir_all(self.data(at)).expect("a log directory");
        self.setups[at].format();
    }

    /// Nodes that reach each other where they listen.
    fn linked(setups: Vec<Setup>, home: tempfile::TempDir) -> Cluster {
        let voters: Vec<String> = setups.iter().map(Setup::controllers).collect();
        Cluster::of(setups, &voters, home)
    }

    /// The same as [`Cluster::start`] with their data on `disk`, and with links that can isolate a node.
    pub fn start_apart(disk: &Path, links: &mut Links, properties: &[(&str, &str)]) -> Cluster {
        let home = tempfile::tempdir().expect("a home");
        let setups = setups(broker::target(), home.path(), disk, properties);
        let mut link = |node: usize, address: &str| {
            let (_, port) = address.rsplit_once(':').expect("a port");
            let port = links.add(node, port.parse().expect("a number"));
            format!("127.0.0.1:{}", port.expect("a relay"))
        };
        let mut voters = Vec::new();
        let linked = setups.into_iter().zip(1..).map(|(setup, node)| {
            let (clients, controllers) = (setup.bootstrap(), setup.controllers());
            let brokers = free_address();
            voters.push(link(node, &controllers));
            let listeners =
                format!("PLAINTEXT://{clients},BROKERS://{brokers},CONTROLLER://{controllers}");
            let advertised = format!("PLAINTEXT://{clients},BROKERS://{}", link(node, &brokers));
            let protocols = "PLAINTEXT:PLAINTEXT,BROKERS:PLAINTEXT,CONTROLLER:PLAINTEXT";
            setup
                .with("listeners", &listeners)
                .with("advertised.listeners", &advertised)
                .with("listener.security.protocol.map", protocols)
                .with("inter.broker.listener.name", "BROKERS")
        });
        let linked: Vec<Setup> = linked.collect();
        Cluster::of(linked, &voters, home)
    }

    /// Formats and starts the nodes.
    fn of(setups: Vec<Setup>, voters: &[String], home: tempfile::TempDir) -> Cluster {
        let mut cluster = Cluster::stopped(setups, voters, home);
        cluster.setups.iter().for_each(Setup::format);
        cluster.start_all();
        cluster
    }

    /// The last nodes are the controllers, which the others reach at `voters`.
    fn stopped(setups: Vec<Setup>, voters: &[String], home: tempfile::TempDir) -> Cluster {
        let voters = voters.iter().zip(1 + setups.len() - voters.len()..);
        let voters: Vec<String> = voters
            .map(|(address, id)| format!("{id}@{address}"))
            .collect();
        let voters = voters.join(",");
        let setups = setups.into_iter();
        let setups: Vec<Setup> = setups
            .map(|setup| setup.with("controller.quorum.voters", &voters))
            .collect();
        Cluster {
            brokers: setups.iter().map(|_| None).collect(),
            setups,
            voters,
            home,
        }
    }

    /// Starts them together: one alone cannot elect a controller or serve clients.
    pub fn start_all(&mut self) {
        let all = Vec::from_iter(0..self.setups.len());
        if let Some((_, why)) = self.try_start(&all).first() {
            panic!("{why}");
        }
        until("all brokers are there", || {
            (0..NODES).all(|at| self.brokers_seen_by(at) == NODES)
        });
    }

    /// Starts these nodes together. Returns those that have exited or do not serve, each with the end of its log.
    pub fn try_start(&mut self, nodes: &[usize]) -> Vec<(usize, String)> {
        let results = broker::try_start_together(nodes.iter().map(|at| &self.setups[*at]));
        let mut failures = Vec::new();
        for (at, result) in nodes.iter().zip(results) {
            match result {
                Ok(broker) => self.brokers[*at] = Some(broker),
                Err(why) => failures.push((*at, why)),
            }
        }
        failures
    }

    /// kill -9 of the node at this place; its id is one more.
    pub fn kill(&mut self, at: usize) {
        self.brokers[at] = None;
    }

    /// All of them at once.
    pub fn kill_all(&mut self) {
        // Otherwise a controller could fence the first nodes before its own end.
        for at in 0..self.setups.len() {
            if self.brokers[at]
                .as_mut()
                .is_some_and(|broker| broker.exit_status().is_none())
            {
                self.signal(at, Signal::STOP);
            }
        }
        (0..self.setups.len()).for_each(|at| self.kill(at));
    }

    /// As an operator stops it.
    pub fn stop(&mut self, at: usize) {
        self.running(at).stop_cleanly();
        self.brokers[at] = None;
    }

    /// SIGSTOP or SIGCONT.
    pub fn signal(&mut self, at: usize, signal: Signal) {
        self.running(at).signal(signal);
    }

    /// The processes of all running nodes.
    pub fn all_running(&self) -> Vec<&Broker> {
        self.brokers.iter().flatten().collect()
    }

    /// The node's process.
    pub fn running(&mut self, at: usize) -> &mut Broker {
        self.brokers[at].as_mut().expect("it runs")
    }

    /// Starts a node that was killed or stopped, while other brokers may stay down.
    pub fn start_node(&mut self, at: usize) {
        let started = self.setups[at].try_start(TIMEOUT);
        self.brokers[at] = Some(started.unwrap_or_else(|why| panic!("{why}")));
    }

    /// Starts a node that was killed or stopped, and waits until it sees all brokers.
    pub fn restart(&mut self, at: usize) {
        self.start_node(at);
        until("the node is a broker again", || {
            at >= NODES || self.brokers_seen_by(at) == NODES
        });
    }

    /// Changes the setup of a node from its next start on.
    pub fn change(&mut self, at: usize, change: impl FnOnce(Setup) -> Setup) {
        self.setups[at] = change(self.setups[at].clone());
    }

    /// Where clients connect to each node.
    pub fn bootstraps(&self) -> Vec<String> {
        self.setups[..NODES].iter().map(Setup::bootstrap).collect()
    }

    /// The client commands for all nodes.
    pub fn cli(&self) -> Cli {
        Cli(self.bootstraps().join(","))
    }

    fn brokers_seen_by(&self, at: usize) -> usize {
        let metadata = Client::connect(&self.setups[at].bootstrap()).and_then(|mut c| c.metadata());
        metadata.map_or(0, |metadata| metadata.brokers.len())
    }

    /// The leaders of the partitions of each topic, as a node reports them.
    pub fn topics(&self, at: usize) -> BTreeMap<String, Vec<i32>> {
        let metadata = Client::connect(&self.setups[at].bootstrap()).and_then(|mut c| c.metadata());
        let topics = metadata.map(|metadata| metadata.topics).unwrap_or_default();
        let topics = topics.into_iter().filter_map(|topic| {
            let leaders = topic
                .partitions
                .iter()
                .map(|partition| partition.leader_id.0);
            Some((topic.name?.0.to_string(), leaders.collect()))
        });
        topics.collect()
    }

    /// The log directory of a node.
    pub fn data(&self, at: usize) -> &Path {
        self.setups[at].data()
    }

    /// Files of a node's metadata log.
    pub fn metadata_files(&self, at: usize, extension: &str) -> Vec<PathBuf> {
        let log = self.setups[at].data().join("__cluster_metadata-0");
        let files = fs::read_dir(log).expect("a metadata log");
        let files = files.map(|file| file.expect("a file").path());
        let mut files: Vec<PathBuf> = files
            .filter(|path| path.extension().is_some_and(|found| found == extension))
            .collect();
        files.sort();
        files
    }
}

fn setups(kind: Kind, home: &Path, data: &Path, properties: &[(&str, &str)]) -> Vec<Setup> {
    (1..=NODES)
        .map(|id| setup(kind, home, data, properties, id))
        .collect()
}

fn setup(kind: Kind, home: &Path, data: &Path, properties: &[(&str, &str)], id: usize) -> Setup {
    let id = id.to_string();
    let setup = Setup::new(kind, &home.join(&id), &data.join(&id));
    setup.with("node.id", &id).with_all(properties)
}

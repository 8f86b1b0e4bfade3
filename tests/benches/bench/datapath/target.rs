//! One or three warmed nodes of Trialog or Kafka. The rows share them, so the JVMs stay warm.

use std::collections::BTreeMap;
use std::fs::{self, DirEntry, File};
use std::path::PathBuf;

use trialog_tests::broker::{Broker, Kind, Setup, free_address};
use trialog_tests::cli::Cli;
use trialog_tests::client::Client;
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::tls;
use trialog_tests::wait::Wait;

use super::perf::{Run, TOUCH};
use super::settings::Settings;
use crate::generator::{self, GIB};
use crate::meter;
use crate::replicas::DEFAULTS;

/// Smaller segments stay cached, or the next append to each would first read its last page.
const EVICTED_BYTES_MIN: u64 = 256 << 10;

pub struct Target<'a> {
    settings: &'a Settings,
    kind: Kind,
    replicas: usize,
    placement: Placement,
    nodes: Nodes,
    /// By partition count. None is deleted, because that would run in the background of later rows.
    topics: BTreeMap<u64, String>,
    /// The nodes of the other target.
    idle_pids: Vec<u32>,
    /// Only a single node listens there.
    tls_address: String,
}

/// Where a single node has its files, and its further properties.
#[derive(Clone)]
pub struct Placement {
    parent: PathBuf,
    pub properties: Vec<(&'static str, String)>,
}

impl Placement {
    pub fn new(parent: PathBuf) -> Placement {
        Placement {
            parent,
            properties: Vec::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    Plaintext,
    Tls,
}

enum Nodes {
    Stopped,
    One(Box<Broker>, tempfile::TempDir),
    Three(Cluster),
}

/// A formatted single node with its files in `home`.
fn format_node(kind: Kind, home: &tempfile::TempDir) -> Setup {
    let setup = configure(Setup::new(kind, home.path(), &home.path().join("data")));
    setup.format();
    setup
}

pub fn configure(setup: Setup) -> Setup {
    setup
        .with_all(&DEFAULTS)
        .measured()
        .with("log.segment.delete.delay.ms", "1000")
        .with("log.initial.task.delay.ms", "1000")
        .with_variable("TRIALOG_LOG", "info,step_time=trace")
}

impl Target<'_> {
    /// Trialog and Kafka. Each starts with its first row.
    pub fn both<'a>(
        settings: &'a Settings,
        replicas: usize,
        placement: &Placement,
    ) -> Vec<Target<'a>> {
        let kinds = [
            Some(Kind::Trialog),
            (!settings.without_kafka).then_some(Kind::Kafka),
        ];
        Vec::from_iter(kinds.into_iter().flatten().map(|kind| Target {
            settings,
            kind,
            replicas,
            placement: placement.clone(),
            nodes: Nodes::Stopped,
            topics: BTreeMap::new(),
            idle_pids: Vec::new(),
            tls_address: free_address(),
        }))
    }

    pub fn kind(&self) -> Kind {
        self.kind
    }

    pub fn pids(&self) -> Vec<u32> {
        self.brokers().into_iter().map(Broker::pid).collect()
    }

    pub fn bootstrap(&self) -> String {
        self.brokers()[0].bootstrap()
    }

    pub fn prepare_all(targets: &mut [Target]) {
        for index in 0..targets.len() {
            let pids = Vec::from_iter(targets.iter().flat_map(Target::pids));
            targets[index].prepare(pids);
        }
    }

    /// Starts the nodes, also if an earlier row has crashed one. `all_pids` are those of both targets.
    pub fn prepare(&mut self, mut all_pids: Vec<u32>) {
        all_pids.retain(|pid| !self.pids().contains(pid));
        self.idle_pids = all_pids;
        let listening = self.brokers().into_iter().filter(|broker| {
            Client::connect(&broker.bootstrap())
                .inspect_err(|_| eprintln!("{}", broker.log_tail()))
                .is_ok()
        });
        if listening.count() < self.replicas {
            self.start();
            self.warm_up();
        }
    }

    /// A topic with this many partitions, each of which has been written.
    pub fn topic(&mut self, partitions: u64) -> String {
        if !self.topics.contains_key(&partitions) {
            self.topics
                .insert(partitions, self.create_topic(partitions));
        }
        self.topics[&partitions].clone()
    }

    /// The same for a single run.
    pub fn create_topic(&self, partitions: u64) -> String {
        let flags = format!(
            "--keep-topic -p {partitions} -r {} --batch-size 1KiB --fetchers 0 {TOUCH}",
            self.replicas
        );
        Run::new(&self.brokers(), &[], &flags, self.settings.timeout(90.0)).topic()
    }

    /// Returns when the topic's files are gone.
    pub fn delete_topic(&self, topic: &str) {
        Cli(self.bootstrap()).text(&format!("topic delete {topic}"));
        Wait::within(self.settings.timeout(120.0))
            .until("the logs are deleted", || self.logs(topic).next().is_none());
    }

    pub fn perf(&self, topic: &str, flags: &str) -> Run {
        self.perf_on(Listener::Plaintext, topic, flags)
    }

    pub fn perf_on(&self, listener: Listener, topic: &str, flags: &str) -> Run {
        let mut flags = format!("--existing-topic {topic} {flags}");
        let mut address = self.bootstrap();
        if listener == Listener::Tls {
            address.clone_from(&self.tls_address);
            flags += " -X security.protocol=SSL";
            flags.extend(
                tls::client_properties(None)
                    .lines()
                    .map(|line| format!(" -X {line}")),
            );
        }
        Run::through(
            &address,
            &self.brokers(),
            &self.idle_pids,
            &flags,
            self.settings.timeout(120.0),
        )
    }

    /// Gives a saturating load the same start in every row: no writeback under way, and free memory that is mapped.
    pub fn settle(&self) {
        rustix::fs::sync();
        self.evict("trialog-perf-");
        generator::warm_memory(self.settings.scaled(GIB));
        meter::reset_peak_rss(&self.brokers());
    }

    /// Drops the clean pages of the topics that start with `prefix` from the page cache.
    pub fn evict(&self, prefix: &str) {
        for entry in self.logs(prefix).flat_map(|log| list(log.path())) {
            if entry.file_name().as_encoded_bytes().ends_with(b".log")
                && entry
                    .metadata()
                    .is_ok_and(|file| file.len() >= EVICTED_BYTES_MIN)
                && let Ok(file) = File::open(entry.path())
            {
                rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)
                    .expect("a regular file");
            }
        }
    }

    fn logs(&self, prefix: &str) -> impl Iterator<Item = DirEntry> {
        let logs = self.log_directories().into_iter().flat_map(list);
        logs.filter(move |log| log.file_name().to_string_lossy().starts_with(prefix))
    }

    fn brokers(&self) -> Vec<&Broker> {
        match &self.nodes {
            Nodes::Stopped => Vec::new(),
            Nodes::One(broker, _) => vec![broker],
            Nodes::Three(cluster) => cluster.all_running(),
        }
    }

    fn log_directories(&self) -> Vec<PathBuf> {
        match &self.nodes {
            Nodes::Stopped => Vec::new(),
            Nodes::One(_, home) => vec![home.path().join("data")],
            Nodes::Three(cluster) => (0..NODES).map(|at| cluster.data(at).to_owned()).collect(),
        }
    }

    fn start(&mut self) {
        self.nodes = Nodes::Stopped;
        self.topics.clear();
        self.nodes = if self.replicas == NODES {
            Nodes::Three(Cluster::start_with(self.kind, &[], configure))
        } else {
            let home = tempfile::tempdir_in(&self.placement.parent).expect("a temporary directory");
            let setup = tls::with_stores(format_node(self.kind, &home)).with_listener(
                "SECURE",
                "SSL",
                &self.tls_address,
            );
            let properties = self.placement.properties.iter();
            let setup = properties.fold(setup, |setup, (name, value)| setup.with(name, value));
            Nodes::One(Box::new(setup.start()), home)
        };
    }

    /// Small requests reach the JIT compiler's thresholds soonest. A fixed rate adds the waiting fetches, and leaves the compiler a core.
    fn warm_up(&mut self) {
        let seconds = match (self.kind, self.replicas) {
            (Kind::Trialog, _) => 0.5,
            (Kind::Kafka, 1) => 15.0,
            (Kind::Kafka, _) => 22.0,
        };
        let topic = self.topic(self.settings.scaled(100));
        let durations = format!("--warm-up 0s --duration {}ms", seconds * 1e3);
        for flags in [
            "--batches-per-request 2",
            "--rate 1MB",
            "--rate 1MB",
            "--rate 4MB",
            "",
        ] {
            self.perf(
                &topic,
                &format!("--batch-size 1KiB --record-size 250 {flags} {durations}"),
            );
        }
    }
}

fn list(directory: PathBuf) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

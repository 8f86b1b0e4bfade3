//! One or three warmed nodes of Trialog or Kafka. The rows share them, so the JVMs stay warm.

use std::cell::RefCell;
use std::fs::{self, DirEntry, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use trialog_tests::broker::{Broker, Kind, Setup, free_address};
use trialog_tests::cli::Cli;
use trialog_tests::client::Client;
use trialog_tests::cluster::{Cluster, NODES};
use trialog_tests::tls;
use trialog_tests::wait::Wait;

use super::loads::Load;
use super::logins;
use super::perf::{Run, TOUCH};
use super::rows::Group;
use super::settings::Settings;
use super::table::Sample;
use super::volume::{self, Disk, Volume, Volumes};
use crate::generator::{self, GIB};
use crate::meter::{self, Meter};
use crate::replicas::DEFAULTS;

/// Smaller segments stay cached, or the next append to each would first read its last page.
const EVICTED_BYTES_MIN: u64 = 256 << 10;

/// The longest warm-up of Kafka, and that on a disk whose limit decides the result.
const WARM_UP_SECONDS_MAX: f64 = 600.0;
const LIMITED_WARM_UP_SECONDS_MAX: f64 = 60.0;

pub struct Target<'a> {
    pub settings: &'a Settings,
    kind: Kind,
    group: &'a Group,
    volumes: &'a Volumes,
    nodes: Nodes,
    /// The nodes' directories. Declared after them, because the processes must end first.
    directories: Vec<TempDir>,
    /// The nodes of the other target.
    idle_pids: Vec<u32>,
    /// The first node's listener with TLS.
    tls_address: String,
    /// A single node's listener with TLS and SCRAM.
    scram_address: String,
    /// The time that is left for warming up.
    warm_up_left: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Listener {
    Plaintext,
    Tls,
}

enum Nodes {
    Stopped,
    One(Box<Broker>),
    Three(Cluster),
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
        group: &'a Group,
        volumes: &'a Volumes,
    ) -> [Target<'a>; 2] {
        [Kind::Trialog, Kind::Kafka].map(|kind| Target {
            settings,
            kind,
            group,
            volumes,
            nodes: Nodes::Stopped,
            directories: Vec::new(),
            idle_pids: Vec::new(),
            tls_address: free_address(),
            scram_address: free_address(),
            warm_up_left: Duration::ZERO,
        })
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

    pub fn tls_address(&self) -> &str {
        &self.tls_address
    }

    pub fn scram_address(&self) -> &str {
        &self.scram_address
    }

    /// The volume of the first node's logs.
    pub fn volume(&self) -> &Path {
        self.volumes.logs[0].path()
    }

    pub fn is_local(&self) -> bool {
        self.group.disk == Disk::Local
    }

    pub fn meter(&self) -> Meter<'_> {
        Meter::start(&self.brokers(), &self.idle_pids)
    }

    /// The duration of a run. A limited disk needs longer, or the cache would take much of the load.
    pub fn run_seconds(&self) -> f64 {
        if self.is_local() { 10.0 } else { 20.0 }
    }

    /// A run writes at most what a limited disk takes in its time, or Kafka's final sync would take minutes.
    pub fn bytes_max(&self) -> u64 {
        let seconds = self.settings.duration(self.run_seconds()).as_secs_f64();
        let limit = (seconds * 1e6) as u64 * volume::MB_PER_SECOND;
        if self.is_local() { 1 << 40 } else { limit }
    }

    /// The flags of `trialog perf` that end a saturating run.
    pub fn saturation_flags(&self) -> String {
        let durations = self.settings.durations(0.0, self.run_seconds());
        format!("{durations} --size {}", self.bytes_max())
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
        if listening.count() < self.group.nodes {
            self.start();
            self.warm_up();
        }
    }

    /// A row may use code that the warm-up has not, so a cold run counts as more of the warm-up, and
    /// is repeated until that time is used up.
    pub fn warm_sample(&mut self, run: impl Fn(&Target) -> Sample) -> Sample {
        loop {
            let started = Instant::now();
            let sample = run(self);
            if !sample.is_cold || self.warm_up_left.is_zero() {
                return sample;
            }
            self.warm_up_left = self.warm_up_left.saturating_sub(started.elapsed());
        }
    }

    /// A topic with this many partitions, each of which has been written.
    pub fn create_topic(&self, partitions: u64) -> String {
        self.create_topic_with(partitions, self.group.nodes)
    }

    pub fn create_topic_with(&self, partitions: u64, replicas: usize) -> String {
        let flags = format!(
            "--keep-topic -p {partitions} -r {replicas} --batch-size 1KiB --fetchers 0 {TOUCH}"
        );
        Run::new(&self.brokers(), &[], &flags, self.settings.timeout(90.0)).topic()
    }

    /// Returns when the topic's files are gone.
    pub fn delete_topic(&self, topic: &str) {
        Cli(self.bootstrap()).text(&format!("topic delete {topic}"));
        Wait::within(self.settings.timeout(120.0))
            .until("the logs are deleted", || self.logs(topic).next().is_none());
    }

    /// Writes so many MB, and syncs them.
    pub fn fill(&self, topic: &str, megabytes: u64) {
        let flags = format!("--fetchers 0 --warm-up 0s --duration 1h --size {megabytes}MB");
        self.perf(topic, &flags);
        rustix::fs::sync();
    }

    pub fn perf(&self, topic: &str, flags: &str) -> Run {
        let mut flags = format!("--existing-topic {topic} {flags}");
        let mut address = self.bootstrap();
        if self.group.listener == Listener::Tls {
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
            Nodes::One(broker) => vec![broker],
            Nodes::Three(cluster) => cluster.all_running(),
        }
    }

    fn log_directories(&self) -> Vec<PathBuf> {
        match &self.nodes {
            Nodes::Stopped => Vec::new(),
            Nodes::One(broker) => vec![broker.setup().data().to_owned()],
            Nodes::Three(cluster) => (0..NODES).map(|at| cluster.data(at).to_owned()).collect(),
        }
    }

    fn start(&mut self) {
        self.nodes = Nodes::Stopped;
        let new_directory =
            |volume: &Volume| tempfile::tempdir_in(volume.path()).expect("a temporary directory");
        self.directories = self.volumes.logs.iter().map(new_directory).collect();
        let home = tempfile::tempdir().expect("a temporary directory");
        self.nodes = if self.group.nodes == NODES {
            for (directory, id) in self.directories.iter().zip(1..) {
                let link = home.path().join(format!("{id}"));
                std::os::unix::fs::symlink(directory, link).expect("a link");
            }
            let first = RefCell::new(Some(self.tls_address.clone()));
            let adjust = |setup| {
                let address = first.take().unwrap_or_else(free_address);
                self.with_tls(configure(setup), &address)
            };
            Nodes::Three(Cluster::start_kind_on(self.kind, home.path(), &[], adjust))
        } else {
            let mut setup = configure(Setup::new(
                self.kind,
                home.path(),
                self.directories[0].path(),
            ));
            setup = with_scram(setup, &self.scram_address);
            setup.format();
            if let Some(journal) = self.volumes.journal.as_ref().map(new_directory) {
                setup = setup.with("trialog.journal.dir", &journal.path().to_string_lossy());
                self.directories.push(journal);
            }
            Nodes::One(Box::new(self.with_tls(setup, &self.tls_address).start()))
        };
        self.directories.push(home);
    }

    fn with_tls(&self, setup: Setup, address: &str) -> Setup {
        let setup = tls::with_stores(setup).with_listener("SECURE", "SSL", address);
        match self.group.listener {
            Listener::Plaintext => setup,
            Listener::Tls => setup.with("inter.broker.listener.name", "SECURE"),
        }
    }

    /// Warms Kafka up until its compiler is quiet for a whole round.
    ///
    /// Small requests reach the compiler's thresholds soonest. A fixed rate adds the waiting fetches,
    /// and leaves the compiler a core. A codec has code of its own.
    fn warm_up(&mut self) {
        let seconds = match self.kind {
            Kind::Trialog => 0.5,
            Kind::Kafka => 10.0,
        };
        let mut loads = vec!["--batches-per-request 2", "--rate 1MB", "--rate 4MB", ""];
        let mut rows = self.group.rows.iter();
        if rows.any(|row| matches!(row.load, Load::Offered(..))) {
            loads.extend(["--rate 1MB -z lz4", "--rate 1MB -z zstd"]);
        }
        let topic = self.create_topic(self.settings.scaled(100));
        let durations = self.settings.durations(0.0, seconds);
        let seconds_max = if self.is_local() {
            WARM_UP_SECONDS_MAX
        } else {
            LIMITED_WARM_UP_SECONDS_MAX
        };
        let deadline = Instant::now() + self.settings.duration(seconds_max);
        let mut warm_runs = 0;
        for flags in loads.iter().cycle() {
            let flags = format!("--batch-size 1KiB --record-size 250 {flags} {durations}");
            let run = self.perf(&topic, &flags);
            warm_runs = if run.usage.is_cold() {
                0
            } else {
                warm_runs + 1
            };
            if warm_runs == loads.len() || Instant::now() >= deadline {
                break;
            }
        }
        self.delete_topic(&topic);
        self.warm_up_left = deadline.saturating_duration_since(Instant::now());
    }
}

fn with_scram(setup: Setup, address: &str) -> Setup {
    let jaas = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
    setup
        .with_listener("LOGIN", "SASL_SSL", address)
        .with("sasl.enabled.mechanisms", logins::MECHANISM)
        .with("listener.name.login.scram-sha-256.sasl.jaas.config", jaas)
        .with_scram(logins::CREDENTIAL)
}

fn list(directory: PathBuf) -> impl Iterator<Item = DirEntry> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

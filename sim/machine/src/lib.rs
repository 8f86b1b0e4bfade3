//! One machine: its disk, its clocks, and the process of the node on it, if there is one.
//!
//! Each start of the process is a new incarnation, and events for an earlier one are dropped. This module never decides when a fault occurs.
#![forbid(unsafe_code)]

pub mod voter_set;
mod wakeup_check;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::{Deserialize, Serialize};
use trialog_base::collect::map_of;
use trialog_base::config::{BrokerKey, Config, ConfigErrors, Roles};
use trialog_base::io::{Boot, DiskError, Effect, Effects, Input, ListenerBoot, LogDirBoot, Wake};
use trialog_base::keyring::Keyring;
use trialog_base::time::{ExpiryTime, Instant, Now};
use trialog_coordinator::Trace;
use trialog_core::mutant::{Mutant, Mutants};
use trialog_core::node::Node;
use trialog_format::{Format, InitialController, InitialVoters};
use trialog_group::Groups;
use trialog_log::Sizes;
use trialog_wire::ids::{NodeId, Uuid};

use crate::voter_set::{Replica, VoterSet};
use crate::wakeup_check::{InputKind, WakeupCheck};
use trialog_sim_base::choice::{Choices, Subsystem};
use trialog_sim_base::clock::{Clock, EPOCH_MS};
use trialog_sim_base::disk::Disk;
use trialog_sim_base::disk::stall::Stall;
use trialog_sim_base::hardware::{Hardware, Pace};
use trialog_sim_base::net::{MachineId, PORTS};
use trialog_sim_base::users::scram_credentials;

/// The id of every simulated cluster.
pub const CLUSTER_ID: &str = "c2ltdWxhdGlvbi1jbHVzdA";
/// The name of the controller listener.
pub const CONTROLLER_LISTENER: &str = "CONTROLLER";
/// The property that makes controllers add themselves to the voters.
const AUTO_JOIN: &str = "controller.quorum.auto.join.enable";
const STATIC_VOTERS: &str = "controller.quorum.voters";
const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";
/// The listeners of a node, in the order of their ports.
const LISTENERS: [&str; 2] = ["PLAINTEXT", CONTROLLER_LISTENER];
/// The path prefix of the log directories. Their index follows it.
const DATA: &str = "/data/";
/// The [`Target`] that selects a chunk of long work.
pub const CHUNK: &str = "piece";

/// Selects the operations that a fault applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// Their kind, as in [`OpSubject`](trialog_sim_base::disk::OpSubject), or the file that they create, as `<directory>/<name>`.
    pub what: String,
    /// The log directory that they are in; `None`: any.
    pub root: Option<usize>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.root {
            Some(root) => write!(f, "{} in {}", self.what, path(root)),
            None => f.write_str(&self.what),
        }
    }
}

/// A pending failure of one disk operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failing {
    /// The operations that can fail.
    pub target: Target,
    /// How many of them succeed first.
    pub passes: u64,
    /// The error to return.
    pub error: DiskError,
}

/// A delay of the next operation of a kind. All other operations complete as usual.
#[derive(Clone, Debug)]
pub struct Held {
    /// The operations that can be delayed. It may be [`CHUNK`], which is not a disk operation.
    pub target: Target,
    /// The delay in nanoseconds.
    pub duration: u64,
}

impl Held {
    /// A delay of one second.
    #[must_use]
    pub fn briefly(target: Target) -> Held {
        let duration = trialog_sim_base::clock::SECOND;
        Held { target, duration }
    }
}

/// The path of a log directory.
#[must_use]
pub fn path(root: usize) -> String {
    format!("{DATA}{root}")
}

/// The log directory of a path.
#[must_use]
pub fn root_at(path: &str) -> Option<usize> {
    path.strip_prefix(DATA)?.parse().ok()
}

/// The machine of a node id: ids count from 1.
#[must_use]
pub fn machine_of(node: i32) -> Option<MachineId> {
    usize::try_from(node).ok()?.checked_sub(1)
}

/// The node id of a machine.
#[must_use]
pub fn node_id(machine: MachineId) -> i32 {
    i32::try_from(machine + 1).unwrap_or(i32::MAX)
}

/// The names that `count` machines have in the network: one alone is `broker`, others are `node-1` and so on.
#[must_use]
pub fn names(count: usize) -> Vec<String> {
    match count {
        1 => vec!["broker".to_owned()],
        _ => (1..=count).map(|id| format!("node-{id}")).collect(),
    }
}

/// The host of a node's controller listener; empty if it has none.
#[must_use]
pub fn controller_host(config: &Config) -> &str {
    let mut listeners = config.listeners().iter();
    let listener = listeners.find(|listener| listener.name == CONTROLLER_LISTENER);
    listener.map_or("", |listener| &listener.host)
}

/// A machine and its process.
#[derive(Clone, Debug)]
pub struct Machine {
    /// Its own random choices.
    pub choices: Choices,
    /// How fast it is.
    pub pace: Pace,
    /// Its disk.
    pub disk: Disk,
    /// The fingerprint of its log directories, which changes when they are replaced, or restored from a file copy.
    pub fingerprint: u64,
    /// Stands for the birth time of their files. A change of the inode numbers alone keeps it.
    created_ns: u64,
    /// Its clocks.
    pub clock: Clock,
    /// The number of the current incarnation. Events for an earlier one are dropped.
    pub incarnation: u64,
    /// Nothing reaches the process before this simulated time.
    pub paused_until: u64,
    /// The disk is slow until this simulated time.
    pub slow_until: u64,
    /// The disk blocks some operations until it is repaired.
    pub stall: Option<Stall>,
    /// In this incarnation, a disk operation has blocked, or has taken about as long as the node waits before it reports a stall.
    pub has_stalled: bool,
    /// Until this simulated time, jobs are slow and the gaps between chunks of long work are long.
    pub starved_until: u64,
    /// Until this simulated time, the disk is full and another process takes the space of the node's reserve.
    pub contended_until: u64,
    /// Until this simulated time, its network traffic is delayed or stalled.
    pub unreachable_until: u64,
    /// When the latest process started.
    pub started_at: u64,
    /// When the process that runs began to serve; 0 before that.
    pub ready_at: u64,
    /// The process was serving, and has just completed a requested shutdown.
    pub halted: bool,
    /// The pending failure of a disk operation.
    pub failing: Option<Failing>,
    /// The pending delay of one operation.
    pub held: Option<Held>,
    /// The disk failed in this incarnation: the node may have fenced it.
    pub has_disk_failure: bool,
    /// A shutdown was requested.
    pub stopping: bool,
    /// How long the node stays down after a clean shutdown, in nanoseconds.
    pub restart_delay: u64,
    /// When the node's wakeup is scheduled.
    pub wakeup: Option<u64>,
    /// When the node runs its next chunk of long work.
    pub chunk: Option<u64>,
    /// About one input in this many begins a batch; 0: none does.
    pub batch_interval: u64,
    /// When the open batch of inputs ends.
    pub batch_end: Option<u64>,
    /// Its driver decodes and checks Produce requests.
    pub prepares: bool,
    /// Steps check the node's invariants and wake-ups. A hosted cluster turns that off.
    pub is_checked: bool,
    /// Its incarnations so far, if the run captures them.
    pub captured: Option<Vec<Incarnation>>,
    /// The SASL credentials of its configuration.
    pub keyring: Keyring,
    node: Option<Node>,
    powered: bool,
    boots: u64,
    index: MachineId,
    config: Config,
    /// Steps since its node was last checked.
    unchecked: u32,
    wakeup_check: WakeupCheck,
    /// The node's `fetch.max.bytes`. Each fetch response is checked against it.
    pub fetch_max_bytes: i64,
    sizes: Sizes,
    mutants: Mutants,
    disks_replaced: u8,
    features: Features,
    /// The voters in its configuration or in the snapshot that it was formatted with.
    initial_voters: VoterSet,
    /// The addresses of all controllers, if the quorum is or may become dynamic.
    bootstrap_servers: Option<String>,
}

/// Feature levels that differ from those of a new cluster.
pub type Features = &'static [(&'static str, i16)];

/// One node process, from its start to its end.
#[derive(Clone, Debug)]
pub struct Incarnation {
    /// Its configuration.
    pub config: Config,
    /// The seed of its random choices.
    pub seed: [u8; 32],
    /// The log directories, listeners and boot id that it started with.
    pub boot: Boot,
    /// The sizes of its caches and batches.
    pub sizes: Sizes,
    /// Its inputs, in order.
    pub inputs: Vec<(Now, Input)>,
    /// The effects of each input. Those of a step that panicked are missing.
    pub effects: Vec<Vec<Effect>>,
    /// The simulated time of its start.
    pub started_at: u64,
}

/// A quorum whose voters can change (KIP-853).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DynamicQuorum {
    /// The first so many controllers are the initial voters, and the others start as observers. A single one is formatted as standalone.
    pub voters: usize,
    /// The quorum is static until it is upgraded.
    pub starts_static: bool,
    /// The operator sends half of its requests to brokers, which forward them.
    pub via_brokers: bool,
    /// Controllers add themselves, and replace the voter that had their previous disk.
    pub auto_join: bool,
}

/// A machine's address, roles and quorum.
#[derive(Clone, Debug)]
pub struct Identity<'a> {
    /// Its index among the machines.
    pub index: MachineId,
    /// The names of all machines.
    pub names: &'a [String],
    /// The machines whose nodes are controllers.
    pub controllers: Range<MachineId>,
    /// `None`: all controllers are the voters of a static quorum.
    pub dynamic_quorum: Option<DynamicQuorum>,
    /// Is its node a broker? If not, it must be a controller.
    pub is_broker: bool,
}

impl Identity<'_> {
    /// The configuration of its node: the properties that follow from its identity, plus `properties`.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn config(
        &self,
        properties: &BTreeMap<String, String>,
        log_dirs: usize,
    ) -> Result<Config, ConfigErrors> {
        let name = &self.names[self.index];
        let [clients, controllers] = [0, 1].map(|nth| {
            let (listener, port) = (LISTENERS[nth], PORTS[nth]);
            format!("{listener}://{name}:{port}")
        });
        let voters = self
            .voters()
            .map(|index| format!("{}@{}", index + 1, self.address(index)));
        let quorum = match self
            .bootstrap_servers()
            .filter(|_| !self.has_static_voters())
        {
            Some(servers) => (BOOTSTRAP_SERVERS, servers),
            None => (STATIC_VOTERS, Vec::from_iter(voters).join(",")),
        };
        let dirs: Vec<String> = (0..log_dirs).map(path).collect();
        let (roles, listeners) = match (self.is_broker, self.controllers.contains(&self.index)) {
            (true, true) => ("broker,controller", format!("{clients},{controllers}")),
            (true, false) => ("broker", clients.clone()),
            (false, _) => ("controller", controllers.clone()),
        };
        let advertised = if self.is_broker { clients } else { controllers };
        let base = [
            ("process.roles", roles.to_owned()),
            ("node.id", (self.index + 1).to_string()),
            quorum,
            ("controller.listener.names", LISTENERS[1].to_owned()),
            ("listeners", listeners),
            ("advertised.listeners", advertised),
            ("log.dirs", dirs.join(",")),
        ];
        let mut all: BTreeMap<String, String> =
            map_of(base.map(|(name, value)| (name.to_owned(), value)));
        if self.dynamic_quorum.is_some_and(|quorum| quorum.auto_join)
            && self.controllers.contains(&self.index)
        {
            all.insert(AUTO_JOIN.to_owned(), "true".to_owned());
        }
        all.extend(properties.iter().map(|(k, v)| (k.clone(), v.clone())));
        Config::parse(&all)
    }

    /// The machines of the first voters.
    fn voters(&self) -> Range<MachineId> {
        let Range { start, end } = self.controllers;
        start
            ..self
                .dynamic_quorum
                .map_or(end, |quorum| start + quorum.voters)
    }

    /// A spare controller cannot list static voters, because it would have to be one of them.
    fn has_static_voters(&self) -> bool {
        let is_spare = (self.voters().end..self.controllers.end).contains(&self.index);
        self.dynamic_quorum
            .is_none_or(|quorum| quorum.starts_static && !is_spare)
    }

    fn initial_voters(&self) -> VoterSet {
        let is_static = self.has_static_voters();
        let known = self
            .voters()
            .filter(|_| is_static || self.voters().contains(&self.index));
        let voters = known.map(|index| Replica {
            id: node_id(index),
            directory: if is_static {
                Uuid::ZERO
            } else {
                directory_id(index, 0, 0)
            },
        });
        VoterSet(voters.collect())
    }

    fn bootstrap_servers(&self) -> Option<String> {
        let addresses = self.controllers.clone().map(|index| self.address(index));
        self.dynamic_quorum
            .map(|_| Vec::from_iter(addresses).join(","))
    }

    fn address(&self, controller: MachineId) -> String {
        format!("{}:{}", self.names[controller], PORTS[1])
    }
}

/// The node's invariants are checked once in this many steps.
const CHECK_EVERY: u32 = 8;

/// The id of a machine's log directory after its disks were replaced so many times.
fn directory_id(machine: MachineId, root: usize, replaced: u8) -> Uuid {
    let mut id = [u8::try_from(machine * 16 + root + 1).unwrap_or(255); 16];
    id[15] ^= replaced;
    Uuid::random_from(id)
}

/// The disk of a machine as the format command leaves it. Each has other directory ids.
fn formatted(
    config: &Config,
    index: MachineId,
    replaced: u8,
    features: Features,
    voters: &VoterSet,
) -> Disk {
    let log_dirs = config.log_dirs().len();
    let directory_ids =
        Vec::from_iter((0..log_dirs).map(|root| directory_id(index, root, replaced)));
    let listed = Vec::from_iter(voters.0.iter().map(|voter| InitialController {
        id: NodeId(voter.id),
        host: format!("node-{}", voter.id),
        port: PORTS[1],
        directory: voter.directory,
    }));
    let format = Format {
        voters: match listed.len() {
            0 => InitialVoters::None,
            _ if !voters.is_dynamic() => InitialVoters::Static,
            1 => InitialVoters::Standalone,
            _ => InitialVoters::Listed(&listed),
        },
        now_ms: EPOCH_MS,
        features,
        scram: &scram_credentials(config),
        ..Format::new(config, CLUSTER_ID, &directory_ids)
    };
    let files = format.files().unwrap_or_else(|error| panic!("{error}"));
    let mut disk = Disk::new(log_dirs as u64);
    for (root, files) in files.iter().enumerate() {
        for file in files {
            disk.install(root, file.dir.as_ref(), &file.name, &file.content);
        }
    }
    disk
}

impl Machine {
    /// The formatted machine of this identity; its process has not started.
    ///
    /// # Panics
    /// If the properties are not a valid configuration.
    #[must_use]
    pub fn new(
        identity: &Identity<'_>,
        properties: &BTreeMap<String, String>,
        sizes: Sizes,
        log_dirs: usize,
        hardware: Hardware,
        mutant: Option<Mutant>,
        choices: Choices,
    ) -> Machine {
        let config = identity.config(properties, log_dirs);
        let config = config.unwrap_or_else(|errors| panic!("{errors}"));
        let initial_voters = identity.initial_voters();
        Machine {
            choices,
            pace: hardware.pace,
            disk: formatted(&config, identity.index, 0, &[], &initial_voters),
            initial_voters,
            bootstrap_servers: identity.bootstrap_servers(),
            features: &[],
            clock: Clock::new(hardware.skew_ms, hardware.drift_ppm),
            fingerprint: 1,
            created_ns: 1,
            incarnation: 0,
            paused_until: 0,
            slow_until: 0,
            stall: None,
            has_stalled: false,
            starved_until: 0,
            contended_until: 0,
            unreachable_until: 0,
            started_at: 0,
            ready_at: 0,
            halted: false,
            failing: None,
            held: None,
            has_disk_failure: false,
            stopping: false,
            restart_delay: 0,
            disks_replaced: 0,
            wakeup: None,
            batch_interval: 0,
            batch_end: None,
            prepares: false,
            is_checked: true,
            chunk: None,
            captured: None,
            keyring: Keyring::new(&config, &BTreeMap::new(), &[0; 24])
                .unwrap_or_else(|error| panic!("{error}")),
            node: None,
            powered: true,
            boots: 0,
            index: identity.index,
            fetch_max_bytes: config.fetch_max_bytes(),
            config,
            unchecked: 0,
            wakeup_check: WakeupCheck::default(),
            sizes,
            mutants: mutant.map_or(Mutants::NONE, Mutants::only),
        }
    }

    /// It has new disks, which are formatted. If the quorum `is_dynamic` by now, the node joins it as an observer.
    pub fn replace_disks(&mut self, is_dynamic: bool) {
        if let Some(servers) = self.bootstrap_servers.clone().filter(|_| is_dynamic) {
            self.initial_voters = VoterSet::default();
            self.reconfigure(|properties| {
                properties.remove(STATIC_VOTERS);
                properties.insert(BOOTSTRAP_SERVERS.to_owned(), servers);
            });
        }
        self.disks_replaced += 1;
        self.renew_files();
        self.format(self.features);
        self.disk.note_fault();
    }

    /// Its files get new inodes and birth times, as by a format or a file copy.
    pub fn renew_files(&mut self) {
        self.fingerprint += 1;
        self.created_ns += 1;
    }

    /// Its disks are emptied, and formatted with the same flags and directory ids as before.
    pub fn reformat(&mut self) {
        self.renew_files();
        self.format(self.features);
        self.disk.note_fault();
    }

    /// Formats its disks with `--standalone`, although the cluster has another first voter.
    pub fn format_standalone(&mut self) {
        self.initial_voters = VoterSet([self.replica()].into());
        self.format(self.features);
    }

    /// Formats its disks with these feature levels.
    pub fn format(&mut self, features: Features) {
        self.features = features;
        self.disk = formatted(
            &self.config,
            self.index,
            self.disks_replaced,
            features,
            &self.initial_voters,
        );
    }

    /// From the next start on its controller listener has another host name, which this returns.
    pub fn rename_controller_host(&mut self) -> String {
        let old = controller_host(&self.config).to_owned();
        let new = format!("node-{}.zone-{}", self.index + 1, self.incarnation);
        let address = |host| format!("{CONTROLLER_LISTENER}://{host}:");
        self.reconfigure(|properties| {
            for value in properties.values_mut() {
                *value = value.replace(&address(&old), &address(&new));
            }
        });
        new
    }

    /// From the next start on, its broker advertises this address.
    pub fn advertise(&mut self, host: &str, port: u16) {
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        };
        self.reconfigure(|properties| {
            properties.insert(
                "advertised.listeners".to_owned(),
                format!("{}://{host}:{port}", LISTENERS[0]),
            );
        });
    }

    /// From the next start on, its file lacks this property.
    pub fn omit(&mut self, name: &str) {
        self.reconfigure(|properties| drop(properties.remove(name)));
    }

    fn reconfigure(&mut self, edit: impl FnOnce(&mut BTreeMap<String, String>)) {
        let mut properties = self.config.set().clone();
        edit(&mut properties);
        self.config = Config::parse(&properties).unwrap_or_else(|errors| panic!("{errors}"));
    }

    /// Its replica of the metadata log.
    #[must_use]
    pub fn replica(&self) -> Replica {
        Replica {
            id: node_id(self.index),
            directory: directory_id(self.index, 0, self.disks_replaced),
        }
    }

    /// The voters that its node uses while its log has no voters record.
    #[must_use]
    pub fn initial_voters(&self) -> &VoterSet {
        &self.initial_voters
    }

    /// Is the quorum dynamic, or planned to become so?
    #[must_use]
    pub fn has_dynamic_quorum(&self) -> bool {
        self.bootstrap_servers.is_some()
    }

    /// Were its disks ever replaced?
    #[must_use]
    pub fn has_new_disks(&self) -> bool {
        self.disks_replaced > 0
    }

    /// Does it have power?
    #[must_use]
    pub fn is_powered(&self) -> bool {
        self.powered
    }

    /// Is there a process?
    #[must_use]
    pub fn runs(&self) -> bool {
        self.node.is_some()
    }

    /// Sets how many bytes of recent batches stay in memory, from the next start on.
    pub fn set_hot_bytes(&mut self, bytes: u64) {
        self.sizes.hot_bytes = bytes;
    }

    /// Sets how many bytes of old batches and indexes stay in memory, from the next start on.
    pub fn set_cold_bytes(&mut self, bytes: u64) {
        self.sizes.cold_bytes = bytes;
    }

    /// From the next start on, no batch goes through the journal.
    pub fn bypass_journal(&mut self) {
        self.sizes.journal_bypass_bytes = 0;
    }

    /// Limits the records in the metadata batch of one request, from the next start on.
    pub fn set_metadata_records(&mut self, records: usize) {
        self.sizes.metadata_records = records;
    }

    /// Is there a process that serves?
    #[must_use]
    pub fn serves(&self) -> bool {
        self.node.as_ref().is_some_and(Node::is_ready)
    }

    /// The process, if there is one.
    #[must_use]
    pub fn node(&self) -> Option<&Node> {
        self.node.as_ref()
    }

    /// The times that its node works with at simulated time `at`; without a node, its clock's.
    #[must_use]
    pub fn times(&self, at: u64) -> (Now, ExpiryTime) {
        let now = self.clock.now(at);
        match &self.node {
            Some(node) => node.times(now),
            None => (now, ExpiryTime::trusting(now.wall)),
        }
    }

    /// The properties of its node, as they were written.
    #[must_use]
    pub fn properties(&self) -> &BTreeMap<String, String> {
        self.config.set()
    }

    /// A property of its configuration that is a number.
    #[must_use]
    pub fn property(&self, key: BrokerKey<i64>) -> i64 {
        self.config.get(key)
    }

    /// The configuration of its node.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// `process.roles` of its node.
    #[must_use]
    pub fn roles(&self) -> Roles {
        self.config.roles()
    }

    /// Its node will note which mutants would change what it does.
    pub fn probe(&mut self) {
        self.mutants = Mutants::PROBE;
    }

    /// The mutant of its node, with the counts of all incarnations so far.
    #[must_use]
    pub fn mutants(&self) -> Mutants {
        self.node.as_ref().map_or(self.mutants, Node::mutants)
    }

    /// The process starts; it has not been stepped yet.
    pub fn start(&mut self, now: u64) {
        self.started_at = now;
        if !self.powered || self.boots == 0 {
            self.powered = true;
            self.boots += 1;
            self.clock.boot(now);
        }
        self.stopping = false;
        self.restart_delay = 0;
        self.ready_at = 0;
        self.halted = false;
        self.has_disk_failure = self.disk.needs_repair();
        self.has_stalled = false;
        self.wakeup = None;
        self.batch_end = None;
        self.chunk = None;
        let log_dirs = self
            .disk
            .open_roots()
            .into_iter()
            .enumerate()
            .map(|(nth, dir)| LogDirBoot {
                dir,
                path: path(nth),
                fingerprint: self.fingerprint,
                created_ns: self.created_ns,
                copied: false,
            })
            .collect();
        let mut boot_id = [0; 16];
        boot_id[..8].copy_from_slice(&self.boots.to_be_bytes());
        boot_id[8..].copy_from_slice(&(self.index as u64).to_be_bytes());
        let listeners = self.config.listeners().iter().map(|listener| ListenerBoot {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
        });
        let boot = Boot {
            boot_id,
            log_dirs,
            listeners: listeners.collect(),
            journal_dir: self
                .config
                .journal_dir()
                .map(|path| self.disk.open_journal_volume(path)),
        };
        let mut seed = [0; 32];
        for word in seed.as_chunks_mut().0 {
            let drawn = self.choices.word(Subsystem::NodeSeed, self.incarnation);
            *word = drawn.to_le_bytes();
        }
        if let Some(captured) = &mut self.captured {
            captured.push(Incarnation {
                config: self.config.clone(),
                seed,
                boot: boot.clone(),
                sizes: self.sizes,
                inputs: Vec::new(),
                effects: Vec::new(),
                started_at: now,
            });
        }
        let node = Node::with_mutants(self.config.clone(), seed, boot, self.mutants);
        self.node = Some(node.with_sizes(self.sizes));
    }

    /// The process has ended, for any reason.
    pub fn end_process(&mut self, power_cut: bool) {
        self.mutants = self.mutants();
        self.node = None;
        self.failing = None;
        self.incarnation += 1;
        self.wakeup = None;
        self.batch_end = None;
        self.paused_until = 0;
        self.powered &= !power_cut;
    }

    /// Gives the node one input.
    ///
    /// # Errors
    /// The node panicked. Holds the panic message.
    pub fn step(&mut self, now: u64, input: Input, out: &mut Effects) -> Result<(), String> {
        let now = self.clock.now(now);
        let Some(node) = &mut self.node else {
            return Ok(());
        };
        if let Some(incarnation) = self.captured.as_mut().and_then(|all| all.last_mut()) {
            incarnation.inputs.push((now, input.clone()));
        }
        let stepped = catch_unwind(AssertUnwindSafe(|| {
            let kind = InputKind::of(&input);
            let begins_batch = matches!(input, Input::BeginBatch);
            node.step(now, input, out);
            if let Some(incarnation) = self.captured.as_mut().and_then(|all| all.last_mut()) {
                incarnation.effects.push(out.effects.clone());
            }
            if !self.is_checked {
                return;
            }
            if let Err(lost) = self.wakeup_check.after_step(node, now, kind) {
                panic!("lost wake-up: {lost}");
            }
            // A check costs a quarter of a step, and still finds a broken invariant a few steps later.
            self.unchecked += 1;
            if self.unchecked >= CHECK_EVERY && !begins_batch {
                self.unchecked = 0;
                node.check();
            }
        }));
        stepped.map_err(|panic| {
            let message = panic.downcast_ref::<String>().cloned().or_else(|| {
                panic
                    .downcast_ref::<&str>()
                    .map(|message| (*message).to_owned())
            });
            message.unwrap_or_else(|| "a panic without a message".to_owned())
        })
    }

    /// The trace of the group coordinator, while the node runs.
    pub fn group_trace(&mut self) -> Option<&mut Trace<Groups>> {
        self.node.as_mut().map(Node::group_trace)
    }

    /// When and why the node wants to be woken, in simulated time.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(u64, Wake)> {
        let (at, why): (Instant, Wake) = self.node.as_ref()?.next_wakeup()?;
        Some((self.clock.simulated(at), why))
    }
}

impl Replica {
    /// Has the disk of this replica been replaced?
    pub fn is_lost(self, machines: &[Machine]) -> bool {
        let machine = machine_of(self.id).and_then(|at| machines.get(at));
        machine.is_none_or(|machine| !self.matches(machine.replica()))
    }
}

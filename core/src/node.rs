//! The state machine that a driver steps. It owns the components, routes each input to its owner, and then runs the tasks that are ready.
//!
//! `tasks` lists those and `scheduler` runs them. `api_table` and `pipeline` route requests, `log_events` the events of the logs, `wakeups`
//! their progress to the waiters, and `metadata` the metadata records. `lifecycle` starts and stops the node.

// These are macros because a method would borrow the entire node.

/// Lends the local partitions and their logs.
macro_rules! logs {
    ($node:expr) => {
        trialog_partition::LocalLogs {
            store: &mut $node.store,
            partitions: &mut $node.partitions,
            image: &$node.image,
            config: &$node.config,
        }
    };
}

/// Lends the controller and the metadata log.
macro_rules! writer {
    ($node:expr) => {
        $crate::controller_client::MetadataWriter {
            controller: &mut $node.controller,
            quorum: &mut $node.quorum,
            store: &mut $node.store,
        }
    };
}

/// Lends the components of [`Env`](crate::api::env::Env).
macro_rules! handler_env {
    ($node:expr) => {
        $crate::api::env::Env {
            conns: &mut $node.conns,
            logs: logs!($node),
            quorum: &mut $node.quorum,
            coordinators: &mut $node.coordinators,
            verifier: &mut $node.outbound.verifier,
            handlers: &mut $node.api,
        }
    };
}

/// The rights of the sender of a request.
macro_rules! access {
    ($node:expr, $ctx:expr) => {
        $ctx.client.access(
            &$node.config,
            $node.has_loaded_acls.then_some(&$node.image.acls),
        )
    };
}

/// Lends a read-only view of the cluster, as the sender of a request sees it.
macro_rules! view {
    ($node:expr, $ctx:expr) => {
        $crate::api::cluster::metadata::View {
            image: &$node.image,
            config: &$node.config,
            cluster_id: $node.store.cluster_id().unwrap_or_default(),
            listener: $ctx.listener_name(&$node.config),
            node: $node.id,
            partitions: &$node.partitions,
            access: access!($node, $ctx),
        }
    };
}

pub mod api_table;

mod batch;
mod commits;
pub mod gauges;
mod inspect;
mod lifecycle;
mod log_events;
mod lost_wakeups;
mod memory;
mod metadata;
mod peer_files;
mod pipeline;
mod quotas;
mod replica_limit;
mod replication;
pub mod reports;
mod scheduler;
mod share;
mod tasks;
mod tiering;
mod transactions;
mod wakeups;

use std::collections::VecDeque;

use trialog_base::acl::AclCache;
use trialog_base::chunk::ChunkLimits;
use trialog_base::config::Config;
use trialog_base::config::memory::BudgetUsage;
use trialog_base::io::{Boot, Component, Cx, Effect, Effects, Halt, Input, Wake};
use trialog_base::mutant::Mutants;
use trialog_base::peer::PeerInput;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now};
use trialog_base::trigger::Trigger;
use trialog_base::work::Received;
use trialog_controller::{Controller, Healer};
use trialog_log::{DiskUsage, LogStore, Sizes};
use trialog_metadata::{ChangeReporter, Image};
use trialog_partition::follower::Followers;
use trialog_partition::{Partitions, Replicas};
use trialog_producer::InternalProducer;
use trialog_quorum::{Outage, Quorum, QuorumConfig};
use trialog_remote::RemoteStorage;
use trialog_wire::ids::{ConnId, NodeId};

use crate::api::Handlers;
use crate::api::connection::Connections;
use crate::api::context::Incoming;
use crate::api::controller::Purpose;
use crate::api::delayed::DelayedOperations;
use crate::api::sasl::Credentials;
use crate::broker::{Broker, Shutdown};
use crate::broker_monitor::BrokerMonitor;
use crate::clock::Clock;
use crate::controller_client::{ControllerClient, StandbyRegistration};
use crate::coordinators::Coordinators;
use crate::leader_offsets::LeaderOffsets;

pub use crate::api::response_memory::MemoryUse;
pub use lost_wakeups::Comparison;

/// A broker, a controller, or both.
#[derive(Debug)]
pub struct Node {
    id: NodeId,
    rng: Rng,
    mutants: Mutants,
    chunks: ChunkLimits,
    /// `server.properties`, with the defaults that it has adopted from other brokers.
    file: Config,
    /// `file` with the dynamic properties of the committed metadata applied.
    config: Config,
    phase: Phase,
    /// Set from a stop request until the logs begin to close. The node still serves meanwhile.
    shutdown: Option<Shutdown>,
    /// The time of the last step.
    now: Instant,
    clock: Clock,
    scheduler: scheduler::Scheduler,
    batch: batch::Batch,
    commits: commits::Commits,

    quorum: Quorum,
    outage: Outage,
    controller: Controller,
    healer: Healer,
    monitor: BrokerMonitor,
    standby: StandbyRegistration,
    /// The committed metadata.
    image: Image,
    /// The image has once included everything that was committed. Until then its ACLs may be outdated.
    has_loaded_acls: bool,
    acl_cache: AclCache,
    replay: metadata::Replay,
    changes: ChangeReporter,
    /// The log has said that the node is near `trialog.max.replicas`.
    has_warned_of_replicas: bool,

    broker: Broker,
    store: LogStore,
    partitions: Partitions,
    replicas: Replicas,
    /// `None` without tiered storage.
    remote: Option<Box<RemoteStorage>>,
    followers: Followers,
    coordinators: Coordinators,
    leader_offsets: LeaderOffsets,
    outbound: transactions::Outbound,
    producer: InternalProducer,

    conns: Connections,
    /// The last [`Input::DriverMemory`].
    driver_memory: Vec<BudgetUsage>,
    lending: memory::Lending,
    api: Handlers,
    delayed: DelayedOperations,
    /// Requests that wait until the local controller is free.
    blocked_writes: VecDeque<Incoming>,
    /// The handlers' channel to the active controller.
    forwarding: ControllerClient<Purpose>,
}

// A derived `clone` is `#[inline]`, so each package that clones a node would compile the clones of
// all its components and their maps again.
impl Clone for Node {
    fn clone(&self) -> Node {
        Node {
            id: self.id,
            rng: self.rng.clone(),
            mutants: self.mutants,
            chunks: self.chunks,
            file: self.file.clone(),
            config: self.config.clone(),
            phase: self.phase,
            shutdown: self.shutdown,
            now: self.now,
            clock: self.clock.clone(),
            scheduler: self.scheduler.clone(),
            batch: self.batch.clone(),
            commits: self.commits.clone(),
            quorum: self.quorum.clone(),
            outage: self.outage.clone(),
            controller: self.controller.clone(),
            healer: self.healer.clone(),
            monitor: self.monitor.clone(),
            standby: self.standby.clone(),
            image: self.image.clone(),
            has_loaded_acls: self.has_loaded_acls,
            acl_cache: self.acl_cache.clone(),
            replay: self.replay.clone(),
            changes: self.changes.clone(),
            has_warned_of_replicas: self.has_warned_of_replicas,
            broker: self.broker.clone(),
            store: self.store.clone(),
            partitions: self.partitions.clone(),
            replicas: self.replicas.clone(),
            remote: self.remote.clone(),
            followers: self.followers.clone(),
            coordinators: self.coordinators.clone(),
            leader_offsets: self.leader_offsets.clone(),
            outbound: self.outbound.clone(),
            producer: self.producer.clone(),
            conns: self.conns.clone(),
            driver_memory: self.driver_memory.clone(),
            lending: self.lending,
            api: self.api.clone(),
            delayed: self.delayed.clone(),
            blocked_writes: self.blocked_writes.clone(),
            forwarding: self.forwarding.clone(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The node opens its logs, replays the metadata and registers.
    Starting,
    /// It serves clients.
    Ready,
    /// It closes its logs.
    Stopping,
    Halted,
}

impl Node {
    /// A node that has not started: the first step must carry [`Input::Start`].
    ///
    /// `seed` feeds every random choice: from the run in simulation, from the operating system in production.
    #[must_use]
    pub fn new(config: Config, seed: [u8; 32], boot: Boot) -> Node {
        Node::with_mutants(config, seed, boot, Mutants::NONE)
    }

    /// A node in which a rule may be broken. For the simulator.
    #[must_use]
    pub fn with_mutants(config: Config, seed: [u8; 32], boot: Boot, mutants: Mutants) -> Node {
        let config = config.with_absolute_dirs(boot.log_dirs.iter().map(|dir| dir.path.clone()));
        let id = NodeId(config.node_id());
        Node {
            id,
            rng: Rng::new(seed),
            mutants,
            chunks: ChunkLimits::NONE,
            phase: Phase::Starting,
            shutdown: None,
            now: Instant::default(),
            clock: Clock::new(&config),
            scheduler: scheduler::Scheduler::new(),
            batch: batch::Batch::default(),
            commits: commits::Commits::default(),
            store: LogStore::new(trialog_partition::replicas::store_config(&config), &boot),
            quorum: Quorum::new(QuorumConfig::of(&config, &boot.listeners)),
            standby: StandbyRegistration::default(),
            controller: Controller::new(&config),
            healer: Healer::default(),
            monitor: BrokerMonitor::new(&config),
            image: Image::default(),
            partitions: Partitions::default(),
            coordinators: Coordinators::new(),
            leader_offsets: LeaderOffsets::new(&config),
            outbound: transactions::Outbound::new(&config),
            producer: InternalProducer::new(&config),
            outage: Outage::default(),
            has_loaded_acls: false,
            acl_cache: AclCache::default(),
            replay: metadata::Replay::default(),
            changes: ChangeReporter::default(),
            has_warned_of_replicas: false,
            broker: Broker::new(&config, boot),
            replicas: Replicas::new(id),
            remote: RemoteStorage::new(&config),
            followers: Followers::new(&config),
            conns: Connections::new(&config),
            driver_memory: Vec::new(),
            lending: memory::Lending::new(&config),
            api: Handlers::new(&config),
            delayed: DelayedOperations::default(),
            blocked_writes: VecDeque::new(),
            forwarding: ControllerClient::new(&config, Component::Forward),
            file: config.clone(),
            config,
        }
    }

    /// Changes the sizes of caches and chunks. For the simulator, before the first step.
    #[must_use]
    pub fn with_sizes(mut self, sizes: Sizes) -> Node {
        self.chunks = sizes.chunk_limits();
        self.controller.limit_chunks(self.chunks);
        self.store.resize(sizes);
        if let Some(bytes) = sizes.response_bytes {
            self.conns.memory.resize(bytes);
        }
        self.controller.resize(sizes.metadata_records);
        self.api.produce.appends_per_step = sizes.appends;
        let epochs = i16::try_from(sizes.producer_epochs).unwrap_or(i16::MAX);
        self.api.producer_ids.first_epoch = i16::MAX - epochs.max(1);
        self
    }

    /// Takes one input at one moment and appends what must be done to `out`. Never fails. After [`Effect::Halt`] it does nothing.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        if self.phase == Phase::Halted {
            return;
        }
        let rng = self.rng.clone();
        let mut mutants = self.mutants;
        let mut cx = Cx::new(now, out, &rng, &mut mutants);
        cx.chunks = self.chunks;
        self.clock.advance(&mut cx, self.quorum.latest_timestamp());
        // The start of a batch has no effects.
        if !matches!(input, Input::BeginBatch) && self.clock.take_late_start() {
            self.store.date_arrivals_again(&mut cx);
        }
        // An input within a batch may run no tasks.
        self.scheduler.wake(&mut cx.triggers);
        self.replay.records = 0;
        self.now = now.mono;
        let is_traced = cx.out.decisions.is_enabled();
        if is_traced {
            self.controller.decisions().enable();
        }
        self.step_in_batch(&mut cx, input);
        if is_traced {
            for decision in self.controller.decisions().take() {
                cx.out.decisions.push(decision);
            }
        }
        self.mutants = mutants;
    }

    fn route_input(&mut self, cx: &mut Cx, input: Input) {
        let now = cx.now.mono;
        match input {
            Input::Start => {
                self.report_log_level(cx, None);
                self.store.start(cx);
            }
            Input::Opened {
                conn,
                listener,
                peer,
            } => {
                cx.wake(Trigger::Requests);
                let login_limit = self.api.logins.opened(now, conn, listener);
                self.conns
                    .opened(now, conn, listener, peer, login_limit, cx.out);
            }
            Input::Certified { conn, principal } => self.conns.certified(conn, principal),
            Input::Sasl { conn, outcome } => match self.outbound_owner(conn) {
                Some(owner) => self.route_to_peers(cx, owner, PeerInput::Sasl(conn, outcome)),
                None => {
                    cx.wake(Trigger::Requests);
                    let credentials = Credentials {
                        image: &self.image,
                        is_starting: (self.phase == Phase::Starting
                            && !self.has_current_metadata())
                            || self.image.metadata_version() == 0,
                    };
                    let logins = &mut self.api.logins;
                    logins.on_outcome(cx, &mut self.conns, credentials, conn, outcome);
                }
            },
            Input::Frame { conn, frame } => match self.outbound_owner(conn) {
                Some(owner) => self.route_to_peers(cx, owner, PeerInput::Frame(conn, frame)),
                None => {
                    cx.wake(Trigger::Requests);
                    self.conns.frame(now, conn, Received::Frame(frame), cx.out);
                }
            },
            Input::Produce { conn, produce } => {
                cx.wake(Trigger::Requests);
                self.conns
                    .frame(now, conn, Received::Produce(produce), cx.out);
            }
            Input::BeginBatch | Input::EndBatch => {}
            Input::Sent { conn, bytes } => {
                cx.wake(Trigger::Requests);
                self.conns.sent(now, conn, bytes, cx.out);
            }
            Input::HalfClosed { conn } => {
                cx.wake(Trigger::Requests);
                self.conns.half_closed(cx, conn);
            }
            Input::Closed { conn, reason: _ } => match self.outbound_owner(conn) {
                Some(owner) => self.route_to_peers(cx, owner, PeerInput::Closed(conn)),
                None => {
                    cx.wake(Trigger::Requests);
                    self.on_disconnect(cx, conn);
                }
            },
            Input::Connected { token, conn } => {
                self.route_to_peers(cx, token.component, PeerInput::Connected(token, conn))
            }
            Input::ConnectFailed { token, reason } => {
                self.route_to_peers(cx, token.component, PeerInput::ConnectFailed(token, reason))
            }
            Input::Disk { token, result } => match token.component {
                Component::Log => self.store.on_disk(cx, token, result),
                Component::Quorum
                | Component::Remote
                | Component::Monitor
                | Component::Clock
                | Component::LeaderOffsets
                | Component::Controller
                | Component::Api
                | Component::Group
                | Component::Broker
                | Component::Forward
                | Component::Follow
                | Component::Producer
                | Component::Share
                | Component::ShareState
                | Component::Transaction => {}
            },
            Input::Worked { token, result } => match token.component {
                Component::Log => self.store.on_worked(cx, token, result),
                Component::Remote => self.with_remote(|remote| remote.on_worked(cx, token, result)),
                Component::Controller => self.healer.on_worked(cx, token, result),
                Component::Api => self.api.produce.on_validated(
                    cx,
                    &mut self.conns,
                    &mut logs!(self),
                    &mut self.delayed,
                    token,
                    result,
                ),
                Component::Share => {
                    self.api
                        .share
                        .leaders
                        .on_worked(cx, &logs!(self), token, result)
                }
                Component::Group | Component::Transaction | Component::ShareState => {
                    self.coordinators.on_worked(cx, token, result)
                }
                Component::LeaderOffsets => {
                    (self.leader_offsets.searches()).on_worked(cx, token, result)
                }
                Component::Producer => self.producer.on_worked(cx, &mut logs!(self), token, result),
                // The logs accept no more appends. The replica fetches these records again after its restart.
                Component::Follow if self.phase == Phase::Stopping => {}
                Component::Follow => {
                    let (store, partitions) = (&mut self.store, &mut self.partitions);
                    self.followers
                        .on_worked(cx, store, partitions, token, result);
                }
                Component::Quorum
                | Component::Broker
                | Component::Forward
                | Component::Monitor
                | Component::Clock => {}
            },
            Input::Object { token, result } => {
                self.with_remote(|remote| remote.on_object(cx, token, result))
            }
            Input::DiskUsage {
                dir,
                total_bytes,
                usable_bytes,
            } => {
                let usage = DiskUsage {
                    total_bytes,
                    usable_bytes,
                };
                self.store.note_usage(dir as usize, usage);
                let repairs = &mut self.partitions.repairs;
                repairs.on_usage(cx.now.mono, &self.store, dir as usize);
                self.review_healing_targets(cx);
            }
            Input::DriverMemory { budgets } => self.driver_memory = budgets,
            Input::OffsetQueries { queries } => self.leader_offsets.on_scrape(cx, queries),
            Input::Wakeup => {
                self.store.on_wakeup(cx);
                self.review_loans(cx);
                self.fire_timers(cx);
            }
            Input::Shutdown => self.on_stop_request(cx),
        }
    }

    /// The module that opened a connection; `None` for an inbound one.
    fn outbound_owner(&mut self, conn: ConnId) -> Option<Component> {
        if self.quorum.peers().has(conn) {
            Some(Component::Quorum)
        } else if self.followers.peers().has(conn) {
            Some(Component::Follow)
        } else if self
            .remote
            .as_mut()
            .is_some_and(|remote| remote.peers().has(conn))
        {
            Some(Component::Remote)
        } else if self.broker.client.peers.has(conn) {
            Some(Component::Broker)
        } else if self.outbound.channels.peers.has(conn) {
            Some(Component::Transaction)
        } else if self.producer.peers.has(conn) {
            Some(Component::Producer)
        } else if self.api.share.client.peers.has(conn) {
            Some(Component::Share)
        } else if self.monitor.has(conn) {
            Some(Component::Monitor)
        } else if self.clock.peers.client.has(conn) {
            Some(Component::Clock)
        } else if self.leader_offsets.peers.has(conn) {
            Some(Component::LeaderOffsets)
        } else {
            self.forwarding
                .peers
                .has(conn)
                .then_some(Component::Forward)
        }
    }

    fn route_to_peers(&mut self, cx: &mut Cx, owner: Component, input: PeerInput) {
        match owner {
            Component::Quorum => self
                .quorum
                .on_peers(cx, &mut self.store, |peers, cx| peers.on_input(cx, input)),
            Component::Remote => self.with_remote(|remote| remote.peers().on_input(cx, input)),
            Component::Follow => self.followers.peers().on_input(cx, input),
            Component::Broker => self.broker.on_peer_input(cx, &self.config, input),
            Component::Monitor => self.monitor.on_input(cx, &mut self.controller, &input),
            Component::Clock => self.clock.peers.client.on_input(cx, input),
            Component::LeaderOffsets => self.leader_offsets.peers.on_input(cx, input),
            Component::Forward => self.forwarding.peers.on_input(cx, input),
            Component::Transaction => self.outbound.channels.peers.on_input(cx, input),
            Component::Producer => self.producer.peers.on_input(cx, input),
            Component::Share => self.api.share.client.peers.on_input(cx, input),
            Component::Log
            | Component::Api
            | Component::Group
            | Component::ShareState
            | Component::Controller => {}
        }
    }

    fn halt(&mut self, cx: &mut Cx, halt: Halt) {
        self.phase = Phase::Halted;
        cx.out.push(Effect::Halt { halt });
    }

    /// When and why the node wants [`Input::Wakeup`], if nothing else happens before.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<(Instant, Wake)> {
        if self.phase == Phase::Halted {
            return None;
        }
        if !self.is_idle() {
            return Some((Instant(0), Wake::Continue));
        }
        let timers = [self.scheduler.first_timer(), self.store.next_wakeup()];
        timers.into_iter().flatten().min()
    }

    fn has_current_metadata(&self) -> bool {
        self.controller.is_active() || self.quorum.is_caught_up()
    }

    /// Is this node the only controller and the only registered broker?
    fn is_only_node(&self) -> bool {
        let mut brokers = self.controller.image().brokers.keys();
        self.is_broker() && self.quorum.is_alone() && brokers.all(|id| *id == self.id.0)
    }
}

#[cfg(test)]
mod tests;

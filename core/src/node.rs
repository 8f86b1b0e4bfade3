//! The state machine that a driver steps. It owns the modules, and routes inputs and events between them until none is left.
//!
//! `api_table` and `pipeline` route requests, `wakeups` routes progress to waiting requests, and `metadata` routes metadata records.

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
mod coordinators;
mod digest;
pub mod gauges;
mod inspect;
mod metadata;
mod pipeline;
mod quotas;
mod transactions;
mod wakeups;

use std::collections::VecDeque;

use trialog_base::acl::AclCache;
use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::{
    Boot, CloseWhy, Component, Cx, DiskDone, Effect, Effects, Halt, Input, Wake,
};
use trialog_base::mutant::Mutants;
use trialog_base::peer::PeerInput;
use trialog_base::rng::Rng;
use trialog_base::time::{Instant, Now};
use trialog_controller::Controller;
use trialog_log::{DiskUsage, LogEvent, LogStore, Sizes};
use trialog_metadata::{ChangeReporter, Image};
use trialog_partition::follower::Followers;
use trialog_partition::{Partition, Partitions, Replicas};
use trialog_quorum::{Outage, Quorum, QuorumConfig};
use trialog_wire::ids::{ConnId, LogId, NodeId, Offset};

use crate::api::Handlers;
use crate::api::connection::{Connections, Serving};
use crate::api::context::Incoming;
use crate::api::controller::Purpose;
use crate::api::sasl::Credentials;
use crate::broker::{self, Broker, Shutdown, ShutdownStep};
use crate::controller_client::{ControllerClient, StandbyRegistration};
use crate::instrumentation::Mutant;

/// The most rounds of routing in one step. Remaining work continues in the next step.
const ROUNDS: usize = 8;

/// A broker, a controller, or both.
#[derive(Clone, Debug)]
pub struct Node {
    id: NodeId,
    rng: Rng,
    mutants: Mutants,
    /// `server.properties`.
    file: Config,
    /// `file` with the dynamic properties of the committed metadata applied.
    config: Config,
    phase: Phase,
    /// Set from a stop request until the logs begin to close. The node still serves meanwhile.
    shutdown: Option<Shutdown>,
    /// The time of the last step.
    now: Instant,
    /// The next step should follow at once.
    more: bool,
    /// So far, the current step has only advanced Produce requests. No other module has gained work, so [`Node::settle`] polls none.
    is_produce_only: bool,

    quorum: Quorum,
    outage: Outage,
    controller: Controller,
    standby: StandbyRegistration,
    /// The committed metadata.
    image: Image,
    /// The image has once included everything that was committed. Until then its ACLs may be outdated.
    has_loaded_acls: bool,
    acl_cache: AclCache,
    replay: metadata::Replay,
    changes: ChangeReporter,

    broker: Broker,
    store: LogStore,
    partitions: Partitions,
    replicas: Replicas,
    followers: Followers,
    coordinators: coordinators::Coordinators,
    outbound: transactions::Outbound,

    conns: Connections,
    api: Handlers,
    /// Requests that wait until the local controller is free.
    blocked_writes: VecDeque<Incoming>,
    /// The handlers' channel to the active controller.
    forwarding: ControllerClient<Purpose>,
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
            phase: Phase::Starting,
            shutdown: None,
            now: Instant::default(),
            more: false,
            is_produce_only: false,
            store: LogStore::new(trialog_partition::replicas::store_config(&config), &boot),
            quorum: Quorum::new(QuorumConfig::of(&config, &boot.listeners)),
            standby: StandbyRegistration::default(),
            controller: Controller::new(&config),
            image: Image::default(),
            partitions: Partitions::default(),
            coordinators: coordinators::Coordinators::new(),
            outbound: transactions::Outbound::new(&config),
            outage: Outage::default(),
            has_loaded_acls: false,
            acl_cache: AclCache::default(),
            replay: metadata::Replay::default(),
            changes: ChangeReporter::default(),
            broker: Broker::new(&config, boot),
            replicas: Replicas::new(id),
            followers: Followers::new(&config),
            conns: Connections::new(&config),
            api: Handlers::new(&config),
            blocked_writes: VecDeque::new(),
            forwarding: ControllerClient::new(&config, Component::Forward),
            file: config.clone(),
            config,
        }
    }

    /// Changes the sizes of caches and chunks. For the simulator, before the first step.
    #[must_use]
    pub fn with_sizes(mut self, sizes: Sizes) -> Node {
        self.store.resize(sizes);
        self.controller.resize(sizes.metadata_records);
        self.api.produce.appends_per_step = sizes.appends;
        let epochs = i16::try_from(sizes.producer_epochs).unwrap_or(i16::MAX);
        self.api.transactions.first_epoch = i16::MAX - epochs.max(1);
        self
    }

    /// Takes one input at one moment and appends what must be done to `out`. Never fails. After [`Effect::Halt`] it does nothing.
    pub fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        if self.phase == Phase::Halted {
            return;
        }
        let rng = self.rng.clone();
        let mut mutants = self.mutants;
        let mut cx = Cx {
            now,
            out,
            rng: &rng,
            mutants: &mut mutants,
        };
        self.is_produce_only = self.may_be_produce_only(&input);
        self.more = false;
        self.replay.records = 0;
        self.now = now.mono;
        self.route_input(&mut cx, input);
        self.is_produce_only &= !self.watch_disks(&mut cx);
        self.settle(&mut cx);
        if self.phase != Phase::Halted {
            self.resume_shutdown(&mut cx);
            self.more |= self.resume_requests(&mut cx);
            self.write_snapshot(&mut cx);
            // A node that cannot write does not fetch, so it cannot know whether the quorum has a leader.
            if !self.store.is_metadata_dir_stalled() {
                self.outage.observe(&mut cx, &self.quorum);
            }
        }
        self.mutants = mutants;
    }

    /// Lets the broker react to full and stalled disks. True if that may have given other modules work.
    fn watch_disks(&mut self, cx: &mut Cx) -> bool {
        let was_withdrawn = self.broker.is_withdrawn();
        let has_work = self
            .broker
            .watch_disk_space(cx, &logs!(self), &mut self.quorum)
            | self.broker.watch_stall(cx, &logs!(self), &mut self.quorum);
        if self.broker.is_withdrawn()
            && !was_withdrawn
            && !cx.mutants.has(Mutant::ServeOnStalledDisk)
        {
            self.conns
                .close_waiting_clients(&CloseWhy::DiskStalled, cx.out);
        }
        has_work
    }

    /// Whether `input` may only advance a Produce request: its frame, validation, write or sent response. False if other work is pending.
    fn may_be_produce_only(&mut self, input: &Input) -> bool {
        let is_stage = match input {
            Input::Frame { conn, .. } => self.outbound_owner(*conn).is_none(),
            Input::Worked { token, .. } => token.component == Component::Api,
            Input::Disk { result, .. } => matches!(result, Ok(DiskDone::Written)),
            Input::Sent { .. } => true,
            Input::Start
            | Input::Opened { .. }
            | Input::Certified { .. }
            | Input::Sasl { .. }
            | Input::Closed { .. }
            | Input::Connected { .. }
            | Input::ConnectFailed { .. }
            | Input::DiskUsage { .. }
            | Input::Wakeup
            | Input::Shutdown => false,
        };
        is_stage && !self.more && self.phase == Phase::Ready && self.shutdown.is_none()
    }

    fn route_input(&mut self, cx: &mut Cx, input: Input) {
        let now = cx.now.mono;
        match input {
            Input::Start => self.store.start(cx),
            Input::Opened {
                conn,
                listener,
                peer,
            } => {
                let login_limit = self.api.logins.opened(now, conn, listener);
                self.conns
                    .opened(now, conn, listener, peer, login_limit, cx.out);
            }
            Input::Certified { conn, principal } => self.conns.certified(conn, principal),
            Input::Sasl { conn, outcome } => match self.outbound_owner(conn) {
                Some(owner) => self.route_to_peers(cx, owner, PeerInput::Sasl(conn, outcome)),
                None => {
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
                None => self.conns.frame(now, conn, frame, cx.out),
            },
            Input::Sent { conn, bytes } => self.conns.sent(now, conn, bytes, cx.out),
            Input::Closed { conn, reason: _ } => match self.outbound_owner(conn) {
                Some(owner) => self.route_to_peers(cx, owner, PeerInput::Closed(conn)),
                None => self.on_disconnect(cx, conn),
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
                | Component::Api
                | Component::Group
                | Component::Broker
                | Component::Forward
                | Component::Follow
                | Component::Transaction => {}
            },
            Input::Worked { token, result } => match token.component {
                Component::Log => self.store.on_worked(cx, token, result),
                Component::Api => self.api.produce.on_validated(
                    cx,
                    &mut self.conns,
                    &mut logs!(self),
                    token,
                    result,
                ),
                Component::Group | Component::Transaction => {
                    self.coordinators.on_worked(cx, token, result)
                }
                // The logs accept no more appends. The replica fetches these records again after its restart.
                Component::Follow if self.phase == Phase::Stopping => {}
                Component::Follow => {
                    let (store, partitions) = (&mut self.store, &mut self.partitions);
                    self.followers
                        .on_worked(cx, store, partitions, token, result);
                }
                Component::Quorum | Component::Broker | Component::Forward => {}
            },
            Input::DiskUsage {
                dir,
                total_bytes,
                usable_bytes,
            } => self.store.note_usage(
                dir as usize,
                DiskUsage {
                    total_bytes,
                    usable_bytes,
                },
            ),
            Input::Wakeup => {
                self.controller.expire_sessions(now);
                self.broker.client.peers.on_wakeup(cx);
                self.forwarding.peers.on_wakeup(cx);
                self.followers.peers().on_wakeup(cx);
                self.store.on_wakeup(cx);
                self.quorum.on_wakeup(cx, &mut self.store);
                self.expire_requests(cx);
                self.coordinators.on_wakeup(cx, &mut logs!(self));
                self.outbound.on_wakeup(cx);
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
        } else if self.broker.client.peers.has(conn) {
            Some(Component::Broker)
        } else if self.outbound.channels.peers.has(conn) {
            Some(Component::Transaction)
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
            Component::Follow => self.followers.peers().on_input(cx, input),
            Component::Broker => self.broker.client.peers.on_input(cx, input),
            Component::Forward => self.forwarding.peers.on_input(cx, input),
            Component::Transaction => self.outbound.channels.peers.on_input(cx, input),
            Component::Log | Component::Api | Component::Group => {}
        }
    }

    /// Routes events and runs requests until nothing progresses. Does at most one chunk of long work.
    fn settle(&mut self, cx: &mut Cx) {
        let mut did_chunk = false;
        for _ in 0..ROUNDS {
            let mut progressed = self.route_events(cx);
            if !self.is_produce_only {
                self.note_loaded_acls();
                self.take_controller_replies(cx);
                if !did_chunk && self.phase != Phase::Halted {
                    did_chunk = self.do_chunk(cx);
                    progressed |= did_chunk;
                }
                if self.phase == Phase::Halted {
                    return;
                }
                progressed |= self.replicate(cx);
                progressed |= (self.broker.client).poll(cx, &mut writer!(self), self.image.offset);
                self.wake_metadata_waits(cx);
            }
            progressed |= self.start_requests(cx);
            self.is_produce_only &= !self.api.produce.has_verifications();
            if !self.is_produce_only {
                progressed |= self.resume_handlers(cx);
            }
            if !progressed {
                self.more = did_chunk || self.replay.is_step_full();
                return;
            }
        }
        self.more = true;
    }

    /// Passes the results of coordinators and controllers to the requests that wait for them. True if anything progressed.
    fn resume_handlers(&mut self, cx: &mut Cx) -> bool {
        self.poll_transactions(cx)
            | self.poll_forwarding(cx)
            | self.api.groups.collect(
                cx,
                &mut self.conns,
                &logs!(self),
                &mut self.coordinators.groups,
            )
            | self.api.fetch.retire_sessions(&mut logs!(self))
    }

    /// Does one chunk of the most urgent long work. True if there was any.
    fn do_chunk(&mut self, cx: &mut Cx) -> bool {
        if self.replicas.has_work() {
            self.assign_partitions(cx);
            return true;
        }
        if self.resume_controller_jobs(cx) {
            return true;
        }
        // The broker reports its state only when its partitions reflect the metadata.
        self.update_status(cx);
        if self.resume_large_changes(cx) || self.controller.forget_removed() {
            return true;
        }
        self.coordinators.do_chunk(cx, &mut logs!(self))
    }

    /// Routes the events of the logs and the quorum. True if there were any.
    fn route_events(&mut self, cx: &mut Cx) -> bool {
        let mut progressed = false;
        while self.phase != Phase::Halted {
            if let Some(event) = self.store.next_event() {
                self.is_produce_only &=
                    matches!(event, LogEvent::Written(log, _) if self.partitions.of(log).is_some());
                self.on_log_event(cx, event);
            } else if !self.replay.is_paused()
                && let Some(event) = self.quorum.next_event()
            {
                self.is_produce_only = false;
                self.on_quorum_event(cx, event);
            } else {
                break;
            }
            progressed = true;
        }
        progressed
    }

    fn on_log_event(&mut self, cx: &mut Cx, event: LogEvent) {
        // A stop does not wait for free space. The metadata records or the vote that did not fit were never acknowledged.
        let too_late = self.phase == Phase::Stopping
            && matches!(
                event,
                LogEvent::AppendsLost(..) | LogEvent::FileReplaced(_, Err(_))
            )
            && !cx.mutants.has(Mutant::StopFailsWithoutRoom);
        if !too_late && self.quorum.on_log_event(cx, &mut self.store, &event) {
            return;
        }
        match event {
            LogEvent::MetadataLogOpened(log) => {
                self.quorum.start(cx, &mut self.store, log);
                // A node without static voters learns from its log whether it is alone.
                if !self.quorum.is_alone() && !self.file.voters().is_empty() {
                    self.conns.serving = Serving::ControllerListeners;
                }
            }
            LogEvent::Opened(log) => {
                let partitions = &mut self.partitions;
                self.replicas.open(cx, &mut self.store, partitions, log);
                self.coordinators.note();
                self.on_log_opened(cx, log);
                self.broker.directories.review(log);
            }
            LogEvent::AllOpened => {
                self.broker.incarnation.logs_recovered = true;
                self.compare_logs();
            }
            LogEvent::Offline(log, _) => self.on_log_offline(cx, log),
            LogEvent::Written(log, end) => self.on_written(cx, log, end),
            LogEvent::Durable(log, end) => {
                self.on_durable(cx, log, end);
                self.followers.on_synced(cx, &self.store, log);
            }
            LogEvent::AppendsLost(log, from, message) => {
                self.followers.on_lost(cx, log);
                self.on_appends_lost(cx, log, from, &message);
                cx.out.event(Event::Note {
                    level: Level::Error,
                    message,
                });
            }
            LogEvent::ReadDone(read, outcome) => match read.component {
                Component::Group | Component::Transaction => {
                    self.coordinators.on_read(cx, read, outcome)
                }
                Component::Api if self.api.metadata_fetch.awaits(read) => self
                    .api
                    .metadata_fetch
                    .on_read(cx, &mut self.conns, read, outcome),
                Component::Api => {
                    self.api
                        .fetch
                        .on_read(cx, &mut self.conns, &mut logs!(self), read, outcome)
                }
                // The quorum has taken its reads above, and the log completes its own without an event.
                Component::Quorum
                | Component::Log
                | Component::Broker
                | Component::Forward
                | Component::Follow => {}
            },
            LogEvent::LookupDone(read, outcome) => {
                self.api
                    .list_offsets
                    .on_lookup(cx, &mut self.conns, read, outcome)
            }
            LogEvent::StartMoved(log, start) => {
                self.on_start_moved(cx, log, start);
                self.followers.on_start_moved(log);
            }
            LogEvent::FileRead(read, content) => self.api.metadata_fetch.on_snapshot_read(
                cx,
                &mut self.conns,
                &self.quorum,
                read,
                content,
            ),
            LogEvent::Truncated(log, end) => {
                let (store, partitions) = (&mut self.store, &mut self.partitions);
                Replicas::truncated(cx, store, partitions, log, end);
                self.coordinators.note();
                self.followers.on_truncated(cx, log);
            }
            LogEvent::Cleanable(log) => {
                // A follower's high watermark may come from a smaller ISR than its outdated metadata shows.
                let is_current = self.quorum.is_current(cx.now.mono) && !self.replicas.has_work();
                let replica = self.partitions.of(log);
                let replica = replica.filter(|replica| replica.leads() || is_current);
                let replicated = replica.map_or(Offset(0), Partition::fully_replicated);
                self.store.clean(cx, log, replicated);
            }
            LogEvent::Deleted(log) => {
                if let Some(released) = self.replicas.on_log_deleted(&mut self.partitions, log) {
                    self.on_partition_changed(cx, log, released);
                }
            }
            LogEvent::StorageChanged(log) => self.broker.directories.review(log),
            LogEvent::FileReplaced(..) => {}
            LogEvent::DirectoryFailed(..) => {
                // A single node sends no heartbeats, so its controller is notified directly.
                let online = self.broker.incarnation.online_directories(&self.store);
                self.controller.lose_directories(self.id, online);
                self.broker.lifecycle.expedite(cx.now.mono);
            }
            LogEvent::Fatal(message) => self.halt(cx, Halt::Fatal(message)),
            LogEvent::Stopped => {
                self.conns.close_all(cx.out);
                self.halt(cx, Halt::Clean);
            }
        }
    }

    fn on_log_offline(&mut self, cx: &mut Cx, log: LogId) {
        self.replicas
            .open(cx, &mut self.store, &mut self.partitions, log);
        let Some(partition) = self.partitions.of_mut(log) else {
            return;
        };
        let released = partition.release_all();
        self.broker.directories.review(log);
        self.coordinators.note();
        self.on_partition_changed(cx, log, released);
    }

    fn take_controller_replies(&mut self, cx: &mut Cx) {
        self.broker
            .client
            .locate(cx, &self.quorum, &self.controller);
        match self.broker.take_replies(cx, &mut self.partitions) {
            Ok(moved) => moved
                .into_iter()
                .for_each(|log| self.on_high_watermark(cx, log)),
            Err(message) => self.halt(cx, Halt::Fatal(message)),
        }
    }

    /// Runs the replica fetchers and the leaders' ISR checks. True if anything progressed.
    fn replicate(&mut self, cx: &mut Cx) -> bool {
        for log in self.partitions.take_reassigned() {
            self.broker.directories.review(log);
            let replica = self.partitions.of_mut(log);
            if let Some(replica) =
                replica.filter(|replica| replica.follows().is_some() && !replica.is_truncating())
                && self
                    .store
                    .view(log)
                    .is_some_and(|view| view.end > replica.high_watermark())
                && cx.mutants.has(Mutant::CutToHighWatermark)
            {
                let to = replica.high_watermark();
                replica.on_truncation();
                self.store.truncate(cx, log, to);
            }
            self.followers.review(cx, &self.partitions, log);
        }
        let (store, partitions) = (&mut self.store, &mut self.partitions);
        let moved = self
            .followers
            .resume(cx, store, partitions, &self.config, &self.image);
        let mut progressed = !moved.is_empty();
        for log in moved {
            self.on_high_watermark(cx, log);
        }
        for log in self.followers.catch_up.take_reached() {
            self.broker.directories.on_caught_up(log);
        }
        self.broker.report_replicas(cx, &mut logs!(self));
        progressed |= self.store.has_events();
        progressed | self.review_follower_waits(cx)
    }

    /// Lets the broker register or send its heartbeat, and starts serving once the node is ready.
    fn update_status(&mut self, cx: &mut Cx) {
        if self.phase == Phase::Starting
            && self.quorum.is_caught_up()
            && let Err(message) = broker::check_features(&self.image)
        {
            return self.halt(cx, Halt::Fatal(message));
        }
        // A broker that sees its registration has current metadata, and leads nothing yet.
        let is_current = |node: &Node| match node.is_broker() {
            true => node.broker.lifecycle.entry(&node.image).is_some(),
            false => node.has_current_metadata(),
        };
        if self.phase == Phase::Starting
            && is_current(self)
            && let Err(message) = broker::check_stored_security(&self.file, &self.image)
        {
            return self.halt(cx, Halt::Fatal(message));
        }
        if self.is_broker() {
            let (settled, alone) = (self.replicas.is_settled(), self.is_only_node());
            if let Err(message) =
                self.broker
                    .report_status(cx, &mut logs!(self), &self.quorum, settled, alone)
            {
                return self.halt(cx, Halt::Fatal(message));
            }
        }
        let becomes_ready = self.phase == Phase::Starting
            && match self.is_broker() {
                true => broker::can_serve(
                    &self.broker.lifecycle,
                    &self.replicas,
                    &self.image,
                    &self.controller,
                ),
                false => self.has_current_metadata(),
            };
        if becomes_ready {
            self.phase = Phase::Ready;
            self.has_loaded_acls = true;
            self.conns.serving = Serving::AllListeners;
            let partitions = self.partitions.len() as u64;
            cx.out.event(Event::Ready { partitions });
            self.changes = ChangeReporter::start(cx, &self.image);
            broker::warn_of_stored_security(cx, &self.file, &self.image);
            if self.is_broker() {
                broker::warn_of_overridden_settings(cx, &self.file, &self.config, &self.image);
                broker::report_unsupported(cx, &self.config, &self.image);
            }
        }
    }

    /// A second stop request skips the handover.
    fn on_stop_request(&mut self, cx: &mut Cx) {
        if self.phase == Phase::Stopping {
            return;
        }
        if self.shutdown.is_some() {
            return self.close_logs(cx);
        }
        cx.out.event(Event::Stopping);
        let can_hand_over = self.is_ready()
            && self.is_broker()
            && !self.is_only_node()
            && self.broker.client.active().is_some();
        self.shutdown = Shutdown::start(
            cx,
            &self.config,
            &mut self.broker.lifecycle,
            &self.quorum,
            can_hand_over,
        );
        if self.shutdown.is_none() {
            self.close_logs(cx);
        }
    }

    fn resume_shutdown(&mut self, cx: &mut Cx) {
        let Some(shutdown) = &mut self.shutdown else {
            return;
        };
        match shutdown.resume(
            cx,
            &self.broker.lifecycle,
            &mut self.quorum,
            &self.controller,
            &self.image,
        ) {
            ShutdownStep::Wait => return,
            ShutdownStep::Resigned => {}
            ShutdownStep::CloseLogs => self.close_logs(cx),
        }
        self.more = true;
    }

    fn close_logs(&mut self, cx: &mut Cx) {
        self.shutdown = None;
        self.phase = Phase::Stopping;
        self.conns.serving = Serving::Nothing;
        self.broker.report_stop(&self.image);
        self.broker
            .client
            .poll(cx, &mut writer!(self), self.image.offset);
        self.quorum.stop(cx);
        self.coordinators.stop(cx, &mut logs!(self));
        // A broker that has not registered cannot vouch for the logs of its previous incarnation.
        let entry = self.broker.lifecycle.entry(&self.image);
        let epoch = entry.map_or(-1, |broker| broker.broker_epoch);
        self.store.shutdown(cx, epoch);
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
        if self.more {
            return Some((Instant(0), Wake::Continue));
        }
        let alone = self.is_only_node();
        let session_expiry = (!alone).then(|| self.controller.next_expiry()).flatten();
        let wakeups = [
            self.store.next_wakeup(),
            self.quorum.next_wakeup(),
            self.api.next_wakeup(),
            self.coordinators.next_wakeup(),
            self.outbound.next_wakeup(),
            self.followers.next_wakeup(),
            self.forwarding.peers.next_wakeup(),
            self.broker
                .next_wakeup(self.now, &self.partitions, &self.image, alone),
            self.conns
                .next_check()
                .map(|at| (at, Wake::IdleConnections)),
            self.conns
                .next_throttle_expiry()
                .map(|at| (at, Wake::Throttle)),
            session_expiry.map(|at| (at, Wake::Broker)),
            self.shutdown.map(Shutdown::next_wakeup),
        ];
        wakeups.into_iter().flatten().min()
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

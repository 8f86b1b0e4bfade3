//! The broker's side of cluster membership: registration, heartbeats, readiness and shutdown (KIP-500, KIP-631).
//!
//! A controller response matters only if it is an error or permits a shutdown. The committed metadata says whether the broker is
//! registered and may lead.

mod access_check;
mod availability;
mod conflict;
mod cordons;
mod directories;
mod disk_space;
mod healing_targets;
mod incarnation;
mod lifecycle;
mod peer_files;
mod previous_epoch;
mod readiness;
mod relaxed_replicas;
mod repair;
mod shutdown;
mod stall;
mod state;
mod timeouts;
mod unsupported;

use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::event::{Event, Level};
use trialog_base::io::{Boot, Component, Cx, Wake};
use trialog_base::mutate;
use trialog_base::peer::{PeerInput, Versions};
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_metadata::Image;
use trialog_partition::{IsrChanges, LocalLogs, Partitions};
use trialog_quorum::Quorum;
use trialog_wire::ids::LogId;
use trialog_wire::{
    AlterPartitionRequest, AssignReplicasToDirsRequest, BrokerHeartbeatRequest,
    BrokerRegistrationRequest, ErrorCode, Str,
};

use directories::DirectoryReports;
use incarnation::Incarnation;
use lifecycle::{Lifecycle, LifecycleRequest, Status};
use peer_files::PeerFiles;
use previous_epoch::PreviousEpoch;

use crate::controller_client::ControllerClient;
use crate::instrumentation::Mutant;

pub use access_check::AccessCheck;
pub use readiness::{
    can_serve, check_stored_security, warn_of_overridden_settings, warn_of_stored_security,
};
pub use shutdown::{Shutdown, ShutdownStep};
pub use stall::is_served_while_withdrawn;
pub use unsupported::{
    check_features, check_tiered_logs, report_tiered_topics, report_unsupported,
};

/// The kinds of request that a broker sends about itself. At most one of each is in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Registration,
    Heartbeat,
    IsrChanges,
    Directories,
    RelaxedReplicas,
}

/// Connects the state machines that report to the controller with their shared channel.
#[derive(Clone, Debug)]
pub struct Broker {
    pub client: ControllerClient<Call>,
    pub incarnation: Incarnation,
    pub lifecycle: Lifecycle,
    pub isr_changes: IsrChanges,
    pub directories: DirectoryReports,
    pub peer_files: PeerFiles,
    pub access_check: AccessCheck,
    /// The features that report the settings of `server.properties`.
    reported_settings: Vec<(Str, i16, i16)>,
    request_timeout: Duration,
    timeouts: timeouts::Timeouts,
    is_withdrawn: bool,
}

impl Broker {
    pub fn new(config: &Config, boot: Boot) -> Broker {
        let lifecycle = Lifecycle::new(config);
        Broker {
            client: ControllerClient::new(config, Component::Broker),
            peer_files: PeerFiles::default(),
            access_check: AccessCheck::default(),
            reported_settings: peer_files::reported_settings(config),
            request_timeout: lifecycle.interval * 2,
            timeouts: timeouts::Timeouts::new(config),
            is_withdrawn: false,
            lifecycle,
            isr_changes: IsrChanges::default(),
            directories: DirectoryReports::new(boot.log_dirs.len()),
            incarnation: Incarnation::new(config, boot),
        }
    }

    /// Handles an input for the connection to the controller. The controller suspects a broker
    /// without a connection, so a heartbeat follows each close.
    pub fn on_peer_input(&mut self, cx: &mut Cx, config: &Config, input: PeerInput) {
        if matches!(input, PeerInput::Closed(_)) && config.trialog_fast_failover_enable() {
            self.lifecycle.expedite(cx.now.mono);
        }
        self.client.peers.on_input(cx, input);
    }

    /// The API versions of the active controller, if it is another node and connected.
    pub fn controller_versions(&self) -> Option<&Versions> {
        self.client.peers.versions(self.client.active()?)
    }

    /// Sends the registration or heartbeat that is due. `settled`: every local partition is open or offline. `alone`: this node is the
    /// entire cluster. An error is fatal.
    pub fn report_status(
        &mut self,
        cx: &mut Cx,
        logs: &mut LocalLogs,
        quorum: &Quorum,
        settled: bool,
        alone: bool,
    ) -> Result<(), String> {
        let Some(controller) = self.client.active() else {
            return Ok(());
        };
        let (now, image) = (cx.now.mono, logs.image);
        self.lifecycle.follow(now, controller);
        if !self.lifecycle.has_begun() {
            let mut identity = self
                .incarnation
                .identity(cx, logs.config, logs.store, quorum)
                .clone();
            identity.features.extend_from_slice(&self.reported_settings);
            self.lifecycle
                .begin(identity.request(logs.store.cluster_id().unwrap_or_default()));
        }
        if self.lifecycle.is_idle(now, image, alone) {
            return Ok(());
        }
        // A new broker that exits must leave no registration, which would get replicas.
        let is_waiting = self.access_check.is_waiting();
        let previous = if is_waiting && !image.brokers.contains_key(&logs.config.node_id()) {
            PreviousEpoch::Unknown
        } else {
            self.incarnation.previous_epoch(cx, logs, quorum)?
        };
        let cordoned = cordons::cordoned_directories(logs);
        mutate!(cx.mutants, Mutant::HideCordons
            => let cordoned = cordoned.clone().filter(Vec::is_empty));
        let status = Status {
            previous,
            is_successor: self.incarnation.is_successor(logs),
            online: &self.incarnation.online_directories(logs.store),
            offline: &self.incarnation.offline_directories(logs.store),
            cordoned: &cordoned,
            image,
            settled: settled && !is_waiting,
        };
        let timeout = self.request_timeout;
        if let Some(request) = self.incarnation.relaxed_replicas.take_request() {
            self.client
                .send(cx, Call::RelaxedReplicas, request, timeout);
        }
        match self.lifecycle.next_request(now, status, alone) {
            Some(LifecycleRequest::Registration(request)) => {
                self.client.send(cx, Call::Registration, request, timeout)
            }
            Some(LifecycleRequest::Heartbeat(request)) => {
                self.client.send(cx, Call::Heartbeat, request, timeout)
            }
            None => {}
        }
        if let Some(deadline) = self.incarnation.conflict.next_deadline(now, logs.config) {
            self.lifecycle.expedite(deadline);
        }
        Ok(())
    }

    /// Sends the ISR changes and directory assignments that are due.
    pub fn report_replicas(&mut self, cx: &mut Cx, logs: &mut LocalLogs) {
        self.isr_changes.schedule_checks(cx, logs);
        if self.client.active().is_none() {
            return;
        }
        if let Some(request) = self.isr_changes.next_request(cx, logs) {
            self.client
                .send(cx, Call::IsrChanges, request, self.request_timeout);
        }
        if let Some(request) = self.directories.next_request(cx, logs) {
            self.client
                .send(cx, Call::Directories, request, self.request_timeout);
        }
    }

    /// Requests to be fenced, so that a controller that keeps running need not wait for the session to expire.
    pub fn report_stop(&mut self, cx: &mut Cx, image: &Image) {
        if self
            .client
            .active()
            .is_some_and(|controller| controller != self.client.node())
            && let Some(request) = self.lifecycle.last_heartbeat(image)
        {
            self.client
                .send(cx, Call::Heartbeat, request, self.request_timeout);
        }
    }

    /// Handles the controller's replies. Returns the logs whose high watermark moved. An error is fatal.
    pub fn take_replies(
        &mut self,
        cx: &mut Cx,
        partitions: &mut Partitions,
    ) -> Result<Vec<LogId>, String> {
        let (now, mut moved) = (cx.now.mono, Vec::new());
        while let Some((call, reply)) = self.client.next_reply() {
            cx.wake(Trigger::Broker);
            match call {
                Call::Registration => {
                    let code = reply
                        .decode::<BrokerRegistrationRequest>()
                        .map(|response| response.error_code);
                    match self.lifecycle.on_result(now, code) {
                        // No retry can change what a node's own controller thinks of it.
                        Some(code) if self.client.active() == Some(self.client.node()) => {
                            return Err(format!("this broker cannot be registered: {code:?}"));
                        }
                        Some(code) => log_rejection(cx, "registration", code),
                        None => {}
                    }
                }
                Call::Heartbeat => {
                    if let Some(code) = self
                        .lifecycle
                        .on_heartbeat_response(now, reply.decode::<BrokerHeartbeatRequest>())
                    {
                        log_rejection(cx, "heartbeat", code);
                    }
                }
                Call::IsrChanges => moved.extend(self.isr_changes.on_response(
                    cx,
                    partitions,
                    reply.decode::<AlterPartitionRequest>(),
                )),
                Call::RelaxedReplicas => self.incarnation.relaxed_replicas.on_response(now),
                Call::Directories => self
                    .directories
                    .on_response(now, reply.decode::<AssignReplicasToDirsRequest>()),
            }
        }
        Ok(moved)
    }

    /// Reacts to log directories that have filled up or stalled, or accept writes again.
    pub fn watch_disk_space(&mut self, cx: &mut Cx, logs: &LocalLogs, quorum: &mut Quorum) {
        if self.directories.watch_disk_space(cx, logs) {
            self.lifecycle.is_suspended =
                disk_space::check_metadata_log(cx, logs.store, quorum, self.client.node());
        }
    }

    /// When the replicas in a full directory are due for a review.
    pub fn next_disk_review(&self, image: &Image) -> Option<(Instant, Wake)> {
        Some((self.directories.next_disk_review(image)?, Wake::Replicas))
    }

    /// Reacts to a stall of the metadata directory, and to its end.
    pub fn watch_stall(&mut self, cx: &mut Cx, logs: &LocalLogs, quorum: &mut Quorum) {
        let must_withdraw = stall::must_withdraw(cx, logs, quorum);
        if must_withdraw != self.is_withdrawn {
            cx.wake(Trigger::Broker);
            self.is_withdrawn = must_withdraw;
            mutate!(cx.mutants, Mutant::StayUnfencedOnStalledDisk => let must_withdraw = false);
            self.lifecycle.request_fence(cx.now.mono, must_withdraw);
        }
    }

    /// Whether the broker turns clients away, because its metadata directory has stalled.
    pub fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// When [`Broker::report_status`] is due. `now` is the time of the last step.
    pub fn next_status(&self, now: Instant, image: &Image, alone: bool) -> Option<(Instant, Wake)> {
        self.client.active()?;
        let lifecycle = self.lifecycle.next_deadline(now, image, alone);
        let withdrawal = self.incarnation.relaxed_replicas.next_deadline(now);
        let deadlines = lifecycle.into_iter().chain(withdrawal);
        Some((deadlines.min()?, Wake::Broker))
    }

    /// When [`Broker::report_replicas`] is due.
    pub fn next_report(&self, partitions: &Partitions, image: &Image) -> Option<(Instant, Wake)> {
        let has_controller = self.client.active().is_some();
        let directories = self.directories.next_deadline(image, self.client.node());
        let isr_changes = self.isr_changes.next_deadline(partitions, has_controller);
        let deadlines = directories
            .filter(|_| has_controller)
            .into_iter()
            .chain(isr_changes);
        Some((deadlines.min()?, Wake::Replicas))
    }
}

fn log_rejection(cx: &mut Cx, request: &str, code: ErrorCode) {
    let (level, advice) = match code {
        // Apache Kafka's controller keeps the session even after a clean stop.
        ErrorCode::DUPLICATE_BROKER_REGISTRATION => (
            Level::Info,
            ". The broker retries until the session of the previous process has expired (broker.session.timeout.ms)",
        ),
        ErrorCode::INVALID_REGISTRATION => (
            Level::Error,
            ". Another broker may be registered with one of its log directories; the controller's log has the reason",
        ),
        _ => (Level::Error, ""),
    };
    let message = format!("the controller rejected this broker's {request}: {code:?}{advice}");
    cx.out.event(Event::Note { level, message });
}

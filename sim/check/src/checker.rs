//! The list of checkers, and the observations that all of them receive.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_sim_base::Subject;
use trialog_sim_base::damage::Damage;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_check_cluster::{
    causes, cluster, commits, epoch_starts, expansions, fencing, protection, quorum, registrations,
    replicas, restarted_voters, synced_logs, voter_changes, witnesses,
};
use trialog_sim_check_coordinator::{groups::Coordinators, transactions::TransactionModel};
use trialog_sim_machine::Machine;
use trialog_sim_model::observation::{Check, Checks, NodeAudit, PeerRequest, Poll, Step};
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, Parts, Reader, RequestHeader};

use crate::{
    compaction, final_read, flushed, groups, log_properties, order, reads, responses, retained,
    risk, share, single_node, transactions,
};

/// Defines [`Checker`] with a field for each checker, and `notify!`, which calls one method of [`Check`] on each of them in order.
///
/// The calls are static, so an observation that a checker ignores costs nothing.
macro_rules! checkers {
    ($($name:ident: $type:ty,)+) => {
        /// All checkers of a run. Dereferences to the [`Model`] that they share.
        #[derive(Clone, Debug, Default)]
        pub struct Checker {
            pub(crate) model: Model,
            /// See [`moves_single_replicas`](crate::healing::moves_single_replicas).
            pub moves_single_replicas: bool,
            $(pub(crate) $name: $type,)+
        }

        macro_rules! notify {
            ($checker:ident.$method:ident $arguments:tt) => {
                $($checker.$name.$method $arguments;)+
            };
        }
    };
}

// Only the first violation is kept, so the order decides which of two simultaneous ones is reported.
checkers! {
    responses: responses::Responses,
    quorum: quorum::Quorum,
    registrations: registrations::Registrations,
    replicas: replicas::Replicas,
    single_node: single_node::SingleNode,
    commits: commits::Commits,
    fencing: fencing::Fencing,
    expansions: expansions::Expansions,
    epoch_starts: epoch_starts::EpochStarts,
    voter_changes: voter_changes::VoterChanges,
    witnesses: witnesses::Witnesses,
    restarted_voters: restarted_voters::RestartedVoters,
    synced_logs: synced_logs::SyncedLogs,
    cluster: cluster::ClusterChecker,
    coordinators: Coordinators,
    retention: retained::Retention,
    removals: crate::removals::Removals,
    log_properties: log_properties::LogProperties,
    flushes: flushed::Flushes,
    compaction: compaction::Compaction,
    order: order::Order,
    reads: reads::Reads,
    final_read: final_read::FinalRead,
    groups: groups::Groups,
    transaction_model: TransactionModel,
    transactions: transactions::Transactions,
    shares: share::Shares,
    risk: risk::Ledger,
    protection: protection::Protection,
    causes: causes::Causes,
    assumptions: crate::assumptions::Assumptions,
}

impl Deref for Checker {
    type Target = Model;

    fn deref(&self) -> &Model {
        &self.model
    }
}

impl DerefMut for Checker {
    fn deref_mut(&mut self) -> &mut Model {
        &mut self.model
    }
}

impl Checker {
    /// Checkers with an empty history.
    #[must_use]
    pub fn new() -> Checker {
        Checker::default()
    }

    /// A node is about to receive `input`.
    pub fn before_step(&mut self, step: &Step<'_>, input: &Input) {
        let clock = &step.machines[step.machine].clock;
        self.model.clocks.note_wall(clock.expiry_ms_max(step.now));
        notify!(self.on_input(step, input, &mut self.model));
        if let Input::Closed { conn, .. } = input {
            self.connection_ends(*conn);
        }
    }

    /// The node of `machine` is about to receive a request from a client.
    pub fn request_received(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        frame: &Bytes,
        image: &Image,
    ) {
        notify!(self.on_client_request(machine, conn, frame, image, &mut self.model));
    }

    /// The node of `machine` is about to receive a request from another node. Returns the request's API.
    pub fn peer_request_received(
        &mut self,
        machine: MachineId,
        node: &Node,
        conn: ConnId,
        frame: &Bytes,
    ) -> Option<ApiKey> {
        let mut body = Reader::new(frame.clone());
        let header = RequestHeader::decode(&mut body).ok()?;
        let request = PeerRequest {
            machine,
            node,
            conn,
            header,
            body,
        };
        notify!(self.on_peer_request(&request, &mut self.model));
        Some(request.header.api)
    }

    /// A node has made a step, whose `effects` are not carried out yet.
    pub fn after_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        mut group_events: Vec<TraceEvent<Groups>>,
    ) {
        let machine = &step.machines[step.machine];
        let correction_ms = machine.times(step.now).0.wall.0 - machine.clock.now(step.now).wall.0;
        (self.model.clocks).note_correction(step.machine, correction_ms, step.now);
        if step.machines.len() == 1
            && let Some(node) = machine.node()
        {
            self.model.observe_assignments(node.image());
            for change in self.model.observe_replicas(step.machine, step.machines) {
                self.single_node.replica_changed(&change, &mut self.model);
            }
        }
        notify!(self.on_step(step, effects, &mut group_events, &mut self.model));
    }

    /// A node responds to a client, or to the fetch of a follower.
    pub fn response_sent(&mut self, conn: ConnId, parts: &Parts, node_view: &NodeView<'_>) {
        notify!(self.on_response(conn, parts, node_view, &mut self.model));
    }

    /// The node of `machine` responds to another node.
    pub fn peer_response_sent(
        &mut self,
        machine: MachineId,
        disk: &Disk,
        conn: ConnId,
        parts: &Parts,
    ) {
        notify!(self.on_peer_response(machine, disk, conn, parts, &mut self.model));
    }

    /// A node of a cluster has an `image` that is newer than any before.
    pub fn metadata_changed(&mut self, image: &Image, machines: &[Machine]) {
        self.model.observe_assignments(image);
        self.model.observe_metadata(image);
        notify!(self.on_metadata(image, machines, &mut self.model));
    }

    /// A node in a cluster has made a step, whose metadata is reported, but not yet its responses.
    pub fn step_ended(&mut self, machine: MachineId, machines: &[Machine]) {
        let Some(node) = machines[machine].node() else {
            return;
        };
        for change in self.model.observe_replicas(machine, machines) {
            notify!(self.on_replica_change(&change, &mut self.model));
        }
        notify!(self.on_step_end(machine, node, &mut self.model));
    }

    /// A connection has closed.
    pub fn connection_ends(&mut self, conn: ConnId) {
        notify!(self.on_close(conn, &mut self.model));
    }

    /// The process of a machine crashes: written records survive.
    pub fn process_crashed(&mut self, machine: MachineId) {
        notify!(self.on_process_end(machine, &mut self.model));
        self.model.forget_unwritten(machine);
    }

    /// A machine loses power: only committed records must survive.
    pub fn power_failed(&mut self, machine: MachineId) {
        notify!(self.on_process_end(machine, &mut self.model));
        self.model.forget_uncommitted(machine);
    }

    /// The process of a machine that has lost power is gone.
    pub fn after_power_loss(&mut self, machine: MachineId, machines: &[Machine]) {
        notify!(self.on_power_loss(machine, machines, &mut self.model));
    }

    /// A broker's monotonic clock leaps.
    pub fn clock_leaps(&mut self) {
        self.model.clocks.note_leap();
    }

    /// A broker's wall clock jumps.
    pub fn clock_is_set(&mut self) {
        self.model.clocks.note_jump(self.model.now);
        notify!(self.on_clock_jump(&mut self.model));
    }

    /// The log that replaces a corrupt one has caught up.
    pub fn repaired(&mut self, machine: MachineId, dir: &str) {
        if let Some(tp) = self.model.complete_repair(machine, dir) {
            notify!(self.on_repair(machine, tp, &mut self.model));
        }
    }

    /// Files of the log with this name are damaged on a machine that is down.
    pub fn replica_damaged(&mut self, machine: MachineId, log: &str, damage: &Damage) {
        self.model.note_damage(machine, log, damage);
        // It may have missed tombstones, like a new replica.
        if let Subject::Partition(tp, _) = self.model.topics.subject_of_dir(log, None) {
            notify!(self.on_repair(machine, tp, &mut self.model));
        }
    }

    /// Whether the log with this name must keep its committed records when `machine` loses them.
    #[must_use]
    pub fn is_protected(&self, machine: MachineId, log: &str) -> bool {
        self.protection.is_protected(machine, log, &self.model)
    }

    /// A client has received a successful Fetch response for one partition. `consumer` names it in violation messages.
    pub fn polled(&mut self, consumer: &str, poll: &Poll) {
        notify!(self.on_poll(consumer, poll, &mut self.model));
    }

    /// As [`Checker::polled`], for a consumer that continues at `next`.
    pub fn polled_up_to(&mut self, consumer: &str, poll: &Poll, next: i64) {
        self.polled(consumer, poll);
        (self.model.consumers).note_position(consumer, poll.tp, next, self.model.now);
        let end = poll
            .records
            .last()
            .map_or(poll.from, |last| last.offset + 1);
        self.model.skipped(consumer, poll.tp, end..next);
    }

    /// Runs the checks over the complete history. Can run at any time.
    pub fn audit(&mut self) {
        self.model.exempt_corrupt_partitions();
        notify!(self.on_history_audit(&mut self.model));
    }

    /// Checks the deadlines and the disk of one node. Retention can make progress on `open_logs`.
    pub fn audit_node(
        &mut self,
        open_logs: &[(usize, String)],
        checks: Checks,
        view: &NodeView<'_>,
    ) {
        let audit = NodeAudit {
            view,
            open_logs,
            checks,
        };
        notify!(self.on_node_audit(&audit, &mut self.model));
    }

    /// Runs the checks that compare the nodes of a cluster.
    pub fn audit_cluster(&mut self, machines: &[Machine]) {
        notify!(self.on_cluster_audit(machines, &mut self.model));
    }

    /// Runs the checks that follow the final read.
    pub fn finish(&mut self) {
        self.audit();
        notify!(self.on_finish(&mut self.model));
    }
}

//! The trait of a checker, and the observations that it receives.

use bytes::Bytes;
use trialog_base::io::{Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::ids::{Bounds, TopicPartition};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::Polled;
use trialog_sim_machine::Machine;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{Parts, Reader, RequestHeader};

use crate::replicas::ReplicaChange;
use crate::{Model, NodeView};

/// A checker: private state, and rules that it applies to the observations that it needs.
///
/// It reports a violation to the [`Model`]. Checkers share nothing else, and never call each other.
///
/// A step is reported in this order: its input, its effects, the new metadata, the changed replicas,
/// its end, and then its responses. So a response is checked against all that its step has changed.
#[expect(
    unused_variables,
    reason = "the parameter names document the observations"
)]
pub trait Check {
    /// A node is about to receive `input`.
    fn on_input(&mut self, step: &Step<'_>, input: &Input, model: &mut Model) {}

    /// A node whose metadata is `image` is about to receive a request from a client.
    fn on_client_request(
        &mut self,
        machine: MachineId,
        conn: ConnId,
        frame: &Bytes,
        image: &Image,
        model: &mut Model,
    ) {
    }

    /// A node is about to receive a request from another node.
    fn on_peer_request(&mut self, request: &PeerRequest<'_>, model: &mut Model) {}

    /// A node has made a step, whose `effects` are not carried out yet. The checker of the group coordinators consumes `group_events`.
    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        group_events: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
    }

    /// A node responds to a client, or to the fetch of a follower.
    fn on_response(
        &mut self,
        conn: ConnId,
        parts: &Parts,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
    }

    /// A node responds to another node.
    fn on_peer_response(
        &mut self,
        machine: MachineId,
        disk: &Disk,
        conn: ConnId,
        parts: &Parts,
        model: &mut Model,
    ) {
    }

    /// In a cluster: `image` is newer than any that a node has had.
    fn on_metadata(&mut self, image: &Image, machines: &[Machine], model: &mut Model) {}

    /// In a cluster: a step has changed a replica.
    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {}

    /// In a cluster: all changes of a step are reported. Its responses follow.
    fn on_step_end(&mut self, machine: MachineId, node: &Node, model: &mut Model) {}

    /// A connection has closed, so its requests in flight get no response.
    fn on_close(&mut self, conn: ConnId, model: &mut Model) {}

    /// The process of a machine ends, and its connections with it.
    fn on_process_end(&mut self, machine: MachineId, model: &mut Model) {}

    /// A machine has lost power, and its process has ended.
    fn on_power_loss(&mut self, machine: MachineId, machines: &[Machine], model: &mut Model) {}

    /// A broker's wall clock has jumped.
    fn on_clock_jump(&mut self, model: &mut Model) {}

    /// A new log has replaced a corrupt replica and has caught up, or a replica is damaged and may be replaced.
    fn on_repair(&mut self, machine: MachineId, tp: TopicPartition, model: &mut Model) {}

    /// A client has received a successful Fetch response for one partition. `consumer` names it in violation messages.
    fn on_poll(&mut self, consumer: &str, poll: &Poll, model: &mut Model) {}

    /// Periodically, and before [`Check::on_finish`]: time for checks over the complete history.
    fn on_history_audit(&mut self, model: &mut Model) {}

    /// Periodically, for each running node: time for checks of its deadlines and its disk.
    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {}

    /// Periodically, in a cluster: time for checks that compare the nodes.
    fn on_cluster_audit(&mut self, machines: &[Machine], model: &mut Model) {}

    /// The final read has ended.
    fn on_finish(&mut self, model: &mut Model) {}
}

/// One step of a node.
#[derive(Clone, Copy, Debug)]
pub struct Step<'a> {
    /// Simulated time.
    pub now: u64,
    /// The machine of the node.
    pub machine: MachineId,
    /// All machines.
    pub machines: &'a [Machine],
}

/// A request of one node to another.
pub struct PeerRequest<'a> {
    /// The machine of the receiver.
    pub machine: MachineId,
    /// The receiver.
    pub node: &'a Node,
    /// The connection, as the receiver knows it.
    pub conn: ConnId,
    /// The request's header.
    pub header: RequestHeader,
    /// The bytes after the header.
    pub body: Reader,
}

/// The audit of one node. A log is given as the index of its log directory and the name of its partition directory.
pub struct NodeAudit<'a> {
    /// The node.
    pub view: &'a NodeView<'a>,
    /// The logs on which retention can make progress.
    pub open_logs: &'a [(usize, String)],
    /// Its schedule of retention checks.
    pub checks: Checks,
}

/// How a node checks retention.
#[derive(Clone, Copy, Debug)]
pub struct Checks {
    /// `log.retention.check.interval.ms`, in nanoseconds.
    pub every: u64,
    /// `log.initial.task.delay.ms` in nanoseconds, or 0 if it is not set. Kafka's `LogManager` too
    /// deletes nothing for this long after a start.
    pub initial_delay: u64,
    /// The time by which the node expires data, in milliseconds.
    pub wall_ms: i64,
}

/// The Fetch response for one partition.
#[derive(Clone, Debug)]
pub struct Poll {
    /// The partition.
    pub tp: TopicPartition,
    /// The fetch offset.
    pub from: i64,
    /// The bounds when the request was sent.
    pub bounds: Bounds,
    /// The high watermark in the response.
    pub high_watermark: i64,
    /// The records at and above the fetch offset.
    pub records: Vec<Polled>,
}

//! The interface between the environment and the program that runs in it.

use std::fmt::Debug;
use std::time::Duration;

use trialog_base::io::{Effect, Input, Parts};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_sim_base::Rule;
use trialog_sim_base::Subject;
use trialog_sim_base::net::{ClientId, MachineId, ToClient};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::ApiKey;

use crate::Env;

/// Whether a fault has lengthened an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Speed {
    /// It has the machine's usual latency.
    Usual,
    /// A fault makes it slow.
    Slow,
    /// A fault holds it for a time that the usual latency does not bound.
    Held,
}

/// Owns the clients of a cluster, and observes its nodes.
///
/// A simulated run has simulated clients and checks every step. A hosted cluster passes the bytes
/// to real clients, and ignores the observations. Unlike an [`Actor`](crate::Actor), a host is
/// called statically, and also during the steps that it causes itself.
#[expect(
    unused_variables,
    reason = "the parameter names document the observations"
)]
pub trait Host: Sized + Debug + 'static {
    /// The settings that actors start from.
    type Plan;

    /// The environment has found a bug, such as a panic of a node.
    fn violate_of(&mut self, subject: Subject, rule: impl Into<Rule>, message: String);

    /// An event arrives at the client's end of a connection.
    fn on_client_event(env: &mut Env<Self>, client: ClientId, conn: ConnId, event: ToClient);

    /// The timer that the host has scheduled for a client expires.
    fn on_client_timer(env: &mut Env<Self>, client: ClientId, at: u64) {}

    /// Time is about to advance to the `next` event.
    fn on_time(env: &mut Env<Self>, next: u64) {}

    /// A disk operation, a job or a gap between chunks of work begins, and takes `duration`.
    fn on_operation(&mut self, machine: MachineId, duration: u64, speed: Speed) {}

    /// A node is about to receive `input`. Returns the API if the host has decoded a request of
    /// another node.
    fn before_step(env: &mut Env<Self>, machine: MachineId, input: &Input) -> Option<ApiKey> {
        None
    }

    /// A node has made a step, whose effects are not carried out yet.
    fn after_step(
        env: &mut Env<Self>,
        machine: MachineId,
        effects: &[Effect],
        group_events: Vec<TraceEvent<Groups>>,
    ) {
    }

    /// The events of a step are reported, and its effects come next. One of them may end the process.
    fn before_effects(env: &mut Env<Self>, machine: MachineId) {}

    /// A node sends a frame.
    fn on_send(env: &mut Env<Self>, machine: MachineId, conn: ConnId, parts: &Parts) {}

    /// A node pauses a connection for `delay` on its own clock.
    fn on_throttle(&mut self, conn: ConnId, delay: Duration) {}

    /// A node closes a connection.
    fn on_close(&mut self, conn: ConnId) {}

    /// The network drops a connection between two nodes without notifying them.
    fn on_silent_drop(&mut self) {}

    /// A process ends, and its machine keeps running.
    fn on_process_end(&mut self, machine: MachineId) {}

    /// A machine loses power.
    fn on_power_loss(&mut self, machine: MachineId) {}

    /// The process of a machine that has lost power is gone.
    fn after_power_loss(env: &mut Env<Self>, machine: MachineId) {}
}

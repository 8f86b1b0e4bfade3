//! A simulated cluster whose clients are outside the world: real applications under `trialog chaos`, or the tasks of a madsim test.
//!
//! The host advances the time, moves the bytes of its clients, and chooses the faults. The same calls at the same times give the same run.
#![forbid(unsafe_code)]

mod connections;
mod host;
mod layout;
mod startup;
mod store;
#[cfg(test)]
mod tests;
mod view;

use std::task::Poll;

use bytes::Bytes;
use trialog_sim_base::faults::{Fault, Scope};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::text::Nanos;
use trialog_sim_env::inject::{inject, inject_after, repair};
use trialog_sim_env::plan::{NodeTarget, PlannedFault, When};
use trialog_sim_env::{Event, Stage};
use trialog_sim_machine::{Incarnation, machine_of};
use trialog_sim_trace as trace;
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{self, Request};

use crate::host::Env;
pub use connections::Received;
use connections::{APPLICATION, Connections};
pub use layout::Layout;
pub use startup::{Setup, Topic};
pub use view::{LeaderLog, View};

/// The client id in the requests of [`Hosted::call`].
pub const CALLER_ID: &str = "trialog-chaos";

/// The kinds of fault that need neither simulated clients nor the checkers.
pub const FAULTS: [Fault; 17] = [
    Fault::ProcessCrash,
    Fault::PowerCut,
    Fault::PowerCuts,
    Fault::CleanRestart,
    Fault::Pause,
    Fault::SlowWork,
    Fault::Clog,
    Fault::Reset,
    Fault::LinkClog,
    Fault::SlowLink,
    Fault::LinkReset,
    Fault::SlowConnect,
    Fault::DistantRestart,
    Fault::Isolation,
    Fault::SlowDisk,
    Fault::DiskError,
    Fault::DiskFull,
];

/// One of [`FAULTS`], with its target. A kind ignores the fields that it does not have.
#[derive(Clone, Copy, Debug)]
pub struct NodeFault {
    /// The kind.
    pub kind: Fault,
    /// The target.
    pub node: NodeId,
    /// The other end of a link.
    pub peer: Option<NodeId>,
    /// How long it lasts, or how long the node stays down, in nanoseconds.
    pub duration: u64,
}

/// A request of the host itself that awaits its response.
#[derive(Debug)]
pub struct Call {
    conn: ConnId,
    deadline: u64,
}

/// The cluster. Times are simulated nanoseconds.
#[derive(Debug)]
pub struct Hosted {
    env: Env,
    connections: Connections,
    injected: u64,
}

impl Hosted {
    /// The simulated time.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.env.now
    }

    /// The time of the next event.
    #[must_use]
    pub fn next_event_at(&self) -> Option<u64> {
        self.env.queue.next_time()
    }

    /// The state of the nodes.
    #[must_use]
    pub fn view(&self) -> View<'_> {
        View::new(&self.env)
    }

    /// Advances the time to `end`. A cluster with a [failure](View::failure) runs no more events.
    pub fn run_until(&mut self, end: u64) {
        while self.next_event_at().is_some_and(|at| at <= end) && self.view().failure().is_none() {
            self.env.advance();
            self.connections.route(&mut self.env);
        }
        self.env.now = self.env.now.max(end);
        self.connections.reset_forgotten(&mut self.env);
    }

    /// Opens a connection to a broker. It accepts bytes at once.
    pub fn connect(&mut self, broker: NodeId) -> ConnId {
        let machine = self.machine(broker);
        self.connections.open(&mut self.env, machine, false)
    }

    /// Sends bytes to the broker. They are dropped if the connection has ended.
    pub fn send(&mut self, conn: ConnId, bytes: Bytes) {
        self.connections.send(&mut self.env, conn, bytes);
    }

    /// Closes a connection. The bytes that were sent on it still arrive.
    pub fn close(&mut self, conn: ConnId) {
        self.connections.close(&mut self.env, conn);
    }

    /// The next event on a connection.
    pub fn receive(&mut self) -> Option<(ConnId, Received)> {
        self.connections.receive()
    }

    /// Sends a request in its latest version, on a connection of its own.
    pub fn call<R: Request>(&mut self, broker: NodeId, request: &R, timeout: u64) -> Call {
        let machine = self.machine(broker);
        let conn = self.connections.open(&mut self.env, machine, true);
        match wire::request_frame(
            R::API.latest_stable_version(),
            0,
            Some(CALLER_ID.into()),
            request,
        ) {
            Ok(frame) => self.send(conn, frame.to_bytes()),
            Err(_) => self.close(conn),
        }
        Call {
            conn,
            deadline: self.now() + timeout,
        }
    }

    /// The response to a call, or `None` once it has failed or timed out.
    pub fn poll_call<R: Request>(&mut self, call: &Call) -> Poll<Option<R::Response>> {
        let frame = match self.connections.response(call.conn) {
            Poll::Pending if self.now() < call.deadline => return Poll::Pending,
            Poll::Pending => None,
            Poll::Ready(frame) => frame,
        };
        self.close(call.conn);
        let decoded = frame.and_then(|frame| {
            wire::decode_response::<R>(frame, R::API.latest_stable_version()).ok()
        });
        Poll::Ready(decoded.map(|(_, response)| response))
    }

    /// Injects a fault after `delay`.
    ///
    /// # Panics
    /// If the kind is not one of [`FAULTS`], or the cluster has no such node.
    pub fn inject(&mut self, fault: NodeFault, delay: u64) {
        assert!(
            FAULTS.contains(&fault.kind),
            "{} needs simulated clients",
            fault.kind
        );
        // After `heal`, a delayed fault would be dropped.
        self.env.stage = Stage::Safety;
        self.injected += 1;
        let target = |node| NodeTarget::Id(self.machine(node) + 1);
        let planned = PlannedFault {
            node: Some(target(fault.node)),
            peer: fault.peer.map(target),
            client: (fault.kind.spec().scope == Scope::Client).then_some(APPLICATION),
            duration: Some(Nanos(fault.duration)),
            ..PlannedFault::new(self.injected, fault.kind, When::At(self.now() + delay))
        };
        match delay {
            0 => inject(&mut self.env, &planned),
            _ => inject_after(&mut self.env, delay, planned),
        }
    }

    /// Ends the faults so far: repairs links and disks, and starts the nodes that are down. A pause still runs out.
    pub fn heal(&mut self) {
        self.env.stage = Stage::Liveness;
        self.env.emit_phase(|| trace::Phase::Heal);
        repair(&mut self.env, false);
        for machine in 0..self.env.machines.len() {
            self.env.machines[machine].restart_delay = 0;
            let incarnation = self.env.machines[machine].incarnation;
            self.env.schedule(
                self.now(),
                Event::Start {
                    machine,
                    incarnation,
                },
            );
        }
    }

    /// The trace events since the last call, if the cluster [is observed](Setup::is_observed).
    pub fn take_events(&mut self) -> Vec<trace::Event> {
        self.env.take_events()
    }

    /// Shows each process of a node with its steps since the last call, if the cluster [is observed](Setup::is_observed).
    pub fn take_steps(&mut self, mut visit: impl FnMut(&Incarnation)) {
        for captured in self
            .env
            .machines
            .iter_mut()
            .filter_map(|machine| machine.captured.as_mut())
        {
            for incarnation in captured
                .iter_mut()
                .filter(|incarnation| !incarnation.inputs.is_empty())
            {
                visit(incarnation);
                incarnation.inputs.clear();
                incarnation.effects.clear();
            }
            captured.drain(..captured.len().saturating_sub(1));
        }
    }

    fn machine(&self, node: NodeId) -> MachineId {
        let machine = machine_of(node.0).filter(|machine| *machine < self.env.machines.len());
        machine.unwrap_or_else(|| panic!("the cluster has no node {node}"))
    }
}

//! Turns the inputs and effects of each step into observations for the checkers.

use trialog_core::coordinator::TraceEvent;
use trialog_core::group::Groups;
use trialog_core::ids::{ConnId, Offset, Uuid};
use trialog_core::io::{Effect, Input, Parts};
use trialog_core::metadata::Image;
use trialog_core::wire::ApiKey;

use super::view::node_view;
use crate::check::{Checker, Invariant, Step};
use crate::client::api_probe;
use crate::machine::Machine;
use crate::net::{ConnRole, MachineId, conn_role};

/// The incarnation id of every clone of a broker.
pub const CLONE: Uuid = Uuid([0xc1; 16]);

#[derive(Clone, Debug)]
pub struct Monitors {
    /// The offset of the newest metadata image that any node has had.
    pub newest: Offset,
}

impl Monitors {
    pub fn new() -> Monitors {
        Monitors { newest: Offset(-1) }
    }

    /// A node is about to receive `input`. Returns the API if that is a request of another node.
    pub fn before_step(
        &mut self,
        now: u64,
        machine: MachineId,
        machines: &[Machine],
        input: &Input,
        checker: &mut Checker,
    ) -> Option<ApiKey> {
        if !machines[machine].is_checked {
            return None;
        }
        checker.before_step(
            &Step {
                now,
                machine,
                machines,
            },
            input,
        );
        let Input::Frame { conn, frame } = input else {
            return None;
        };
        let node = machines[machine]
            .node()
            .filter(|_| !api_probe::owns(*conn))?;
        match conn_role(*conn) {
            ConnRole::ServesClient => {
                checker.request_received(machine, *conn, frame, node.image());
                None
            }
            ConnRole::ServesNode => checker.peer_request_received(machine, node, *conn, frame),
            ConnRole::Outbound => None,
        }
    }

    /// A node has made a step, whose effects are not carried out yet.
    pub fn after_step(
        &mut self,
        now: u64,
        machine: MachineId,
        machines: &[Machine],
        effects: &[Effect],
        events: Vec<TraceEvent<Groups>>,
        checker: &mut Checker,
    ) {
        if !machines[machine].is_checked {
            return;
        }
        checker.after_step(
            &Step {
                now,
                machine,
                machines,
            },
            effects,
            events,
        );
    }

    /// A node sends a frame.
    pub fn on_send(
        &mut self,
        machine: MachineId,
        machines: &[Machine],
        conn: ConnId,
        parts: &Parts,
        checker: &mut Checker,
    ) {
        if !machines[machine].is_checked {
            return;
        }
        let is_to_peer = conn_role(conn) == ConnRole::ServesNode;
        if let Some(node) = machines[machine].node()
            && (conn_role(conn) == ConnRole::ServesClient
                || is_to_peer && checker.awaits_response(conn))
        {
            checker.response_sent(conn, parts, &node_view(machines, machine, node));
        }
        if is_to_peer {
            checker.peer_response_sent(machine, &machines[machine].disk, conn, parts);
        }
    }

    /// The effects of a step are carried out.
    pub fn after_effects(
        &mut self,
        machine: MachineId,
        machines: &[Machine],
        checker: &mut Checker,
    ) {
        if !machines[machine].is_checked {
            return;
        }
        let offset = |machine: &Machine| {
            machine
                .node()
                .map_or(Offset(-1), |node| node.image().offset)
        };
        let is_newest = offset(&machines[machine]) > self.newest;
        self.newest = self.newest.max(offset(&machines[machine]));
        if machines.len() == 1 {
            return;
        }
        let node = machines[machine].node();
        if let Some(node) = node.filter(|_| is_newest) {
            check_no_clone(node.image(), checker);
            checker.metadata_changed(node.image(), machines);
        }
        checker.metadata_propagated(
            self.newest,
            machines.iter().map(offset).min().unwrap_or(Offset(-1)),
        );
        checker.step_ended(machine, machines);
    }
}

/// Checks that no clone has replaced a broker in the committed metadata.
fn check_no_clone(image: &Image, checker: &mut Checker) {
    let mut brokers = image.brokers.values();
    if let Some(broker) = brokers.find(|broker| broker.incarnation_id == CLONE) {
        let message = format!(
            "a clone replaced broker {} while its session was alive",
            broker.broker_id
        );
        checker.violate(Invariant::Fencing, message);
    }
}

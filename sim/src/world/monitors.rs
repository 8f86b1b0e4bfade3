//! The checkers that look inside the nodes, and the points of a step at which each checker is called.

use trialog_core::coordinator::TraceEvent;
use trialog_core::group::Groups;
use trialog_core::ids::{ConnId, Offset};
use trialog_core::io::{Effect, Input, Parts};
use trialog_core::wire::ApiKey;

use super::handover::Handovers;
use super::node::node_view;
use crate::check::Checker;
use crate::check::cluster::ClusterChecker;
use crate::check::coordinator::{Coordinators, Step};
use crate::check::fencing::Fencing;
use crate::check::quorum::Quorum;
use crate::check::replicas::Replicas;
use crate::check::voters::{Change, VoterHistory};
use crate::client::api_probe;
use crate::coverage::Coverage;
use crate::machine::Machine;
use crate::net::{ConnRole, MachineId, conn_role};

#[derive(Debug)]
pub(super) struct Monitors {
    quorum: Quorum,
    replicas: Replicas,
    /// False in scenarios, which may request unclean elections.
    compares_replicas: bool,
    fencing: Fencing,
    cluster: ClusterChecker,
    coordinators: Coordinators,
    pub handovers: Handovers,
    /// The offset of the newest metadata image that any node has had.
    pub newest: Offset,
}

impl Monitors {
    pub fn new(machines: &[Machine]) -> Monitors {
        let mut cluster = ClusterChecker::default();
        cluster.voters = VoterHistory::new(machines);
        Monitors {
            quorum: Quorum::default(),
            replicas: Replicas::default(),
            compares_replicas: false,
            fencing: Fencing::default(),
            cluster,
            coordinators: Coordinators::default(),
            handovers: Handovers::default(),
            newest: Offset(-1),
        }
    }

    pub fn for_plan(machines: &[Machine]) -> Monitors {
        Monitors {
            compares_replicas: true,
            ..Monitors::new(machines)
        }
    }

    pub fn voters(&self) -> &VoterHistory {
        &self.cluster.voters
    }

    pub fn allow_voter_change(&mut self, change: Change) {
        self.cluster.voters.allow(change);
    }

    /// Whether a replica outside the ISR may be waiting for a replication throttle.
    pub fn is_throttling(&mut self, machines: &[Machine], now: u64) -> bool {
        self.cluster.is_throttling(machines, now)
    }

    pub fn coverage(&self) -> &Coverage {
        self.cluster.coverage()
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
        checker.broker_wall(machines[machine].clock.now(now).wall.0);
        self.cluster.before_step(machine, machines, input, now);
        if let Input::Closed { conn, .. } = input {
            checker.connection_ends(*conn);
        }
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
            ConnRole::ServesNode => {
                self.fencing
                    .request_received((machine, node), *conn, frame, checker);
                checker.peer_request_received(machine, *conn, frame);
                self.quorum.request_received(*conn, frame, checker)
            }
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
        self.cluster.after_step(machine, machines, effects, checker);
        let host = &machines[machine];
        let Some(node) = host.node() else { return };
        let step = Step {
            machine,
            incarnation: host.incarnation,
            node,
            now: host.clock.now(now),
        };
        self.coordinators.stepped(&step, events, checker);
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
        let is_to_peer = conn_role(conn) == ConnRole::ServesNode;
        if let Some(node) = machines[machine].node()
            && (conn_role(conn) == ConnRole::ServesClient
                || is_to_peer && checker.awaits_response(conn))
        {
            checker.response_sent(conn, parts, &node_view(machines, machine, node));
        }
        if is_to_peer {
            self.quorum.response_sent(machine, conn, parts, checker);
            self.fencing
                .response_sent((machine, &machines[machine].disk), conn, parts, checker);
        }
    }

    /// The effects of a step are carried out.
    pub fn after_effects(
        &mut self,
        machine: MachineId,
        machines: &[Machine],
        checker: &mut Checker,
    ) {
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
            checker.observe_metadata(node.image());
            super::inject::check_no_clone(node.image(), checker);
            self.fencing.observe_metadata(node.image(), checker);
            if self.compares_replicas {
                self.replicas
                    .observe_metadata(node.image(), machines, checker);
            }
        }
        checker.metadata_propagated(
            self.newest,
            machines.iter().map(offset).min().unwrap_or(Offset(-1)),
        );
        self.replicas.stepped(machine, machines, checker);
        if let Some(node) = node {
            self.fencing.stepped(node, checker);
        }
    }

    pub fn power_failed(
        &mut self,
        machine: MachineId,
        machines: &[Machine],
        checker: &mut Checker,
    ) {
        self.replicas.power_failed(machine, machines, checker);
    }

    pub fn audit(&mut self, machines: &[Machine], checker: &mut Checker) {
        self.audit_quorum(machines, checker);
        self.replicas.audit(machines, checker);
        self.fencing.audit(machines, &self.cluster.voters, checker);
        self.cluster.audit(machines, checker);
    }

    /// Is all committed metadata on the disks of every machine but `except`?
    pub fn others_hold_metadata(
        &mut self,
        except: MachineId,
        machines: &[Machine],
        checker: &mut Checker,
    ) -> bool {
        let mut disks = Vec::from_iter(machines.iter().map(|machine| &machine.disk));
        self.audit_quorum(machines, checker);
        disks.remove(except);
        self.quorum.is_held_by_all(&disks)
    }

    /// A pending voter set can commit the records before it, so a majority of that set is enough too.
    fn audit_quorum(&mut self, machines: &[Machine], checker: &mut Checker) {
        let disks = Vec::from_iter(machines.iter().map(|machine| &machine.disk));
        let is_majority = |having: &[MachineId]| {
            let replicas = having.iter().map(|at| machines[*at].replica());
            self.cluster
                .voters
                .possible()
                .any(|voters| voters.is_majority(replicas.clone()))
        };
        self.quorum.audit(&disks, &is_majority, checker);
    }
}

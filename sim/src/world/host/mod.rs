//! The host of a simulated run: its clients, and the checkers that observe each step.

pub mod clients;
mod lags;
mod trace;
mod view;

use std::time::Duration;

use trialog_base::io::{Effect, Input, Parts};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_metadata::Image;
use trialog_sim_base::net::{ClientId, ConnRole, MachineId, ToClient, conn_role, is_probe};
use trialog_sim_base::{Invariant, Rule, Subject};
use trialog_sim_check::{Checker, healing};
use trialog_sim_env::{Host, Speed};
use trialog_sim_machine::Machine;
use trialog_sim_model::ledger::Delay;
use trialog_sim_model::observation::Step;
use trialog_sim_model::voters::VoterHistory;
use trialog_wire::ids::{ConnId, Offset, Uuid};
use trialog_wire::wire::ApiKey;

use crate::plan::Plan;
use clients::Clients;
pub use clients::{FINAL_READER, FIRST_PROBE, SLOTS};
use lags::Lags;
pub use trace::take_trace;
pub use view::{node_view, partition_dirs};

/// The environment of a simulated run.
pub type Env = trialog_sim_env::Env<Simulation>;

/// The incarnation id of every clone of a broker.
pub const CLONE: Uuid = Uuid([0xc1; 16]);

#[derive(Clone, Debug)]
pub struct Simulation {
    pub clients: Clients,
    pub checker: Checker,
    pub lags: Lags,
    /// The offset of the newest metadata image that any node has had.
    pub newest_metadata: Offset,
}

impl Simulation {
    /// Checkers for these new machines, and no clients.
    pub fn new(machines: &[Machine]) -> Simulation {
        let mut checker = Checker::new();
        checker.topics.set_defaults(machines[0].config());
        checker.moves_single_replicas = healing::moves_single_replicas(machines);
        checker.voters = VoterHistory::new(machines);
        Simulation {
            clients: Clients::default(),
            checker,
            lags: Lags::default(),
            newest_metadata: Offset(-1),
        }
    }
}

impl Host for Simulation {
    type Plan = Plan;

    fn violate_of(&mut self, subject: Subject, rule: impl Into<Rule>, message: String) {
        self.checker.violate_of(subject, rule, message);
    }

    fn on_client_event(env: &mut Env, client: ClientId, conn: ConnId, event: ToClient) {
        clients::on_event(env, client, conn, event);
    }

    fn on_client_timer(env: &mut Env, client: ClientId, at: u64) {
        clients::on_timer(env, client, at);
    }

    fn on_time(env: &mut Env, next: u64) {
        let Simulation { checker, lags, .. } = &mut env.host;
        checker.ledger.advance(&env.machines, env.now, next);
        checker.at(next);
        lags.sample(&env.machines, next);
    }

    fn on_operation(&mut self, machine: MachineId, duration: u64, speed: Speed) {
        let delay = match speed {
            Speed::Usual => Delay::Latency,
            Speed::Slow => Delay::Slowness,
            Speed::Held => Delay::Outage,
        };
        let now = self.checker.now;
        self.checker.ledger.record(machine, delay, now, duration);
    }

    fn before_step(env: &mut Env, machine: MachineId, input: &Input) -> Option<ApiKey> {
        let (machines, checker) = (&env.machines, &mut env.host.checker);
        let step = Step {
            now: env.now,
            machine,
            machines,
        };
        checker.before_step(&step, input);
        let Input::Frame { conn, frame } = input else {
            return None;
        };
        let node = machines[machine].node().filter(|_| !is_probe(*conn))?;
        match conn_role(*conn) {
            ConnRole::ServesClient => {
                checker.request_received(machine, *conn, frame, node.image());
                None
            }
            ConnRole::ServesNode => checker.peer_request_received(machine, node, *conn, frame),
            ConnRole::Outbound => None,
        }
    }

    fn after_step(
        env: &mut Env,
        machine: MachineId,
        effects: &[Effect],
        group_events: Vec<TraceEvent<Groups>>,
    ) {
        let step = Step {
            now: env.now,
            machine,
            machines: &env.machines,
        };
        env.host.checker.after_step(&step, effects, group_events);
    }

    fn on_send(env: &mut Env, machine: MachineId, conn: ConnId, parts: &Parts) {
        let (machines, checker) = (&env.machines, &mut env.host.checker);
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

    fn before_effects(env: &mut Env, machine: MachineId) {
        let (machines, host) = (&env.machines, &mut env.host);
        let offset = |machine: &Machine| {
            machine
                .node()
                .map_or(Offset(-1), |node| node.image().offset)
        };
        let is_newest = offset(&machines[machine]) > host.newest_metadata;
        host.newest_metadata = host.newest_metadata.max(offset(&machines[machine]));
        if machines.len() == 1 {
            return;
        }
        if let Some(node) = machines[machine].node().filter(|_| is_newest) {
            check_no_clone(node.image(), &mut host.checker);
            host.checker.metadata_changed(node.image(), machines);
        }
        let oldest = machines.iter().map(offset).min().unwrap_or(Offset(-1));
        host.checker
            .topics
            .metadata_propagated(host.newest_metadata, oldest);
        host.checker.step_ended(machine, machines);
    }

    fn on_throttle(&mut self, conn: ConnId, delay: Duration) {
        self.checker.connection_throttled(conn, delay);
    }

    fn on_close(&mut self, conn: ConnId) {
        self.checker.connection_ends(conn);
    }

    fn on_silent_drop(&mut self) {
        self.checker.connection_dropped_silently();
    }

    fn on_process_end(&mut self, machine: MachineId) {
        self.checker.process_crashed(machine);
    }

    fn on_power_loss(&mut self, machine: MachineId) {
        self.checker.power_failed(machine);
        self.clients.power_failed(machine);
    }

    fn after_power_loss(env: &mut Env, machine: MachineId) {
        env.host.checker.after_power_loss(machine, &env.machines);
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
        checker.violate_of(
            Subject::broker(broker.broker_id),
            Invariant::Fencing,
            message,
        );
    }
}

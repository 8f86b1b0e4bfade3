//! Delivers [`Probe`]s to the nodes, each on its own local connection, while faults are being injected.

use std::collections::BTreeMap;

use trialog_base::io::{CloseReason, Effect, Input};
use trialog_core::node::MemoryUse;
use trialog_sim_base::choice::Subsystem;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Grade, Invariant, Subject};
use trialog_sim_client::api_probe::{Probe, TAG, Target};
use trialog_sim_env::{Actor, Hook, Signal, Stage};
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::wire::{Request, request_frame};

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

/// The probes of one run.
#[derive(Clone, Debug, Default)]
pub struct ApiProbes {
    /// The mean time between probes, in nanoseconds.
    interval: u64,
    opened: u64,
    connections: BTreeMap<ConnId, Connection>,
}

#[derive(Clone, Debug)]
struct Connection {
    machine: MachineId,
    incarnation: u64,
    probe: Option<Probe>,
    is_finished: bool,
}

impl Actor<Simulation> for ApiProbes {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        self.interval = plan.clients.probe_interval.0;
        if self.interval > 0 {
            env.set_timer::<Self>(self.interval);
        }
    }

    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Effect]
    }

    fn on_timer(&mut self, env: &mut Env) {
        self.run_api_probe(env);
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        let Signal::Effect(effect) = *signal else {
            return;
        };
        let (Effect::Send { conn, .. } | Effect::Close { conn, .. }) = effect else {
            return;
        };
        let Some(connection) = self.connections.get_mut(conn) else {
            return;
        };
        connection.is_finished = true;
        if let (Effect::Send { parts, .. }, Some(probe)) = (effect, &connection.probe)
            && let Err(why) = probe.check_response(&parts.to_bytes().slice(size_of::<u32>()..))
        {
            env.host.checker.violate_of(
                Subject::Node(machine),
                Invariant::Protocol,
                failure(machine, probe, &why),
            );
        }
    }
}

impl ApiProbes {
    fn run_api_probe(&mut self, env: &mut Env) {
        self.close_finished_probes(env);
        if env.stage == Stage::Safety {
            self.send_probe(env);
        }
        if env.stage == Stage::Safety || !self.connections.is_empty() {
            let delay = env
                .choices
                .below(2 * self.interval, Subsystem::Client, TAG + 1);
            env.set_timer::<Self>(env.now + delay);
        }
    }

    /// Sends a fault's request to a broker, and ignores the response. Returns false if the broker cannot receive it now.
    pub fn send_unchecked<R: Request>(
        &mut self,
        env: &mut Env,
        machine: MachineId,
        request: &R,
    ) -> bool {
        self.close_finished_probes(env);
        let host = &env.machines[machine];
        if !(host.serves() && host.roles().broker) || host.stopping || host.paused_until >= env.now
        {
            return false;
        }
        let conn = self.open_probe_connection(env, machine, ListenerId(0));
        let frame = request_frame(
            R::API.latest_stable_version(),
            1,
            Some("operator".into()),
            request,
        );
        let frame = frame
            .expect("a valid request")
            .to_bytes()
            .slice(size_of::<u32>()..);
        if env.machines[machine].runs() {
            env.step_for(self, machine, Input::Frame { conn, frame });
        }
        true
    }

    fn open_probe_connection(
        &mut self,
        env: &mut Env,
        machine: MachineId,
        listener: ListenerId,
    ) -> ConnId {
        self.opened += 1;
        let conn = ConnId(TAG | self.opened);
        let incarnation = env.machines[machine].incarnation;
        self.connections.insert(
            conn,
            Connection {
                machine,
                incarnation,
                probe: None,
                is_finished: false,
            },
        );
        env.step_for(
            self,
            machine,
            Input::Opened {
                conn,
                listener,
                peer: "127.0.0.1:30000".to_owned(),
            },
        );
        conn
    }

    fn send_probe(&mut self, env: &mut Env) -> Option<()> {
        let (machine, listener, is_controller) = pick_listener(env)?;
        // Another actor may react to the opening with `send_unchecked`, which closes finished
        // connections. So this one is finished only once it is certain to stay unused.
        let conn = self.open_probe_connection(env, machine, listener);
        let Some(probe) = draw_probe(env, machine, is_controller) else {
            self.connections.get_mut(&conn)?.is_finished = true;
            return None;
        };
        env.emit_io(Some(machine), |_| format!("probe: {probe}"));
        let frame = probe.frame.clone();
        self.connections.get_mut(&conn)?.probe = Some(probe);
        env.step_for(self, machine, Input::Frame { conn, frame });
        let (connection, node) = (
            self.connections.get_mut(&conn)?,
            env.machines[machine].node()?,
        );
        // A query that waits for memory runs again later, and describes the state of that time.
        let is_waiting = |(other, _, usage): &(ConnId, _, MemoryUse)| {
            *other == conn && *usage == MemoryUse::Waiting
        };
        if node.response_memory_uses().iter().any(is_waiting) {
            connection.probe.as_mut()?.allow_later_state();
        }
        let probe = connection.probe.as_ref()?;
        if let Err(why) = probe.check_effect(node) {
            env.host.checker.violate_of(
                Subject::Node(machine),
                Invariant::Protocol.graded(Grade::UnsafeState),
                failure(machine, probe, &why),
            );
        }
        Some(())
    }

    fn close_finished_probes(&mut self, env: &mut Env) {
        let mut finished = Vec::new();
        self.connections.retain(|conn, connection| {
            let machine = &env.machines[connection.machine];
            let is_open = machine.incarnation == connection.incarnation;
            let closes = is_open && connection.is_finished && machine.paused_until < env.now;
            finished.extend(closes.then_some((connection.machine, *conn)));
            is_open && !closes
        });
        for (machine, conn) in finished {
            if env.machines[machine].runs() {
                env.step_for(
                    self,
                    machine,
                    Input::Closed {
                        conn,
                        reason: CloseReason::PeerClosed,
                    },
                );
            }
        }
    }
}

fn draw_probe(env: &mut Env, machine: MachineId, is_controller: bool) -> Option<Probe> {
    let voters = env.host.checker.voters().in_force(&env.machines[machine]);
    let mut target = Target {
        id: i32::try_from(machine + 1).ok()?,
        node: env.machines[machine]
            .node()
            .filter(|_| is_idle(env, machine))?,
        voters: voters.0.iter().map(|voter| voter.id).collect(),
        choices: &mut env.choices,
    };
    Probe::draw(&mut target, is_controller)
}

/// A listener of an idle node, and whether it is a controller listener. The active controller has the most rules and gets the most probes.
fn pick_listener(env: &mut Env) -> Option<(MachineId, ListenerId, bool)> {
    let mut listeners = Vec::new();
    for (at, machine) in env
        .machines
        .iter()
        .enumerate()
        .filter(|(at, _)| is_idle(env, *at))
    {
        let roles = machine.roles();
        let weight = match machine.node()?.controller().is_active() {
            _ if env.has_sasl => 0,
            true => 2 * env.machines.len(),
            false => usize::from(roles.controller),
        };
        listeners.extend(vec![
            (at, ListenerId(0), false);
            2 * usize::from(roles.broker)
        ]);
        listeners.extend(vec![
            (at, ListenerId(u16::from(roles.broker)), true);
            weight
        ]);
    }
    (!listeners.is_empty()).then(|| env.choices.pick(&listeners, Subsystem::Client, TAG + 2))
}

/// Whether the node would handle a request now, and do nothing else first.
fn is_idle(env: &Env, machine: MachineId) -> bool {
    let machine = &env.machines[machine];
    machine.serves()
        && !machine.stopping
        && machine.paused_until < env.now
        && machine.next_wakeup().is_none_or(|(at, _)| at > env.now)
}

fn failure(machine: MachineId, probe: &Probe, why: &str) -> String {
    format!("node {} mishandled {probe}: {why}", machine + 1)
}

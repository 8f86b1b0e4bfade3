//! Delivers [`Probe`]s to the nodes, each on its own local connection, while faults are being injected.

use std::collections::BTreeMap;

use trialog_core::ids::{ConnId, ListenerId};
use trialog_core::io::{CloseReason, Effect, Input};
use trialog_core::wire::{Request, request_frame};

use super::{Event, Stage, World};
use crate::check::Invariant;
use crate::choice::Subsystem;
use crate::client::api_probe::{self, Probe, TAG, Target};
use crate::net::MachineId;

/// The probes of one run.
#[derive(Debug, Default)]
pub(super) struct ApiProbes {
    /// The mean time between probes, in nanoseconds.
    interval: u64,
    opened: u64,
    connections: BTreeMap<ConnId, Connection>,
}

#[derive(Debug)]
struct Connection {
    machine: MachineId,
    incarnation: u64,
    probe: Option<Probe>,
    is_finished: bool,
}

impl World {
    pub(super) fn start_api_probes(&mut self, interval: u64) {
        self.api_probes.interval = interval;
        if self.api_probes.interval > 0 {
            self.schedule(self.api_probes.interval, Event::ApiProbe);
        }
    }

    pub(super) fn run_api_probe(&mut self) {
        self.close_finished_probes();
        if self.phases.stage == Stage::Safety {
            self.send_probe();
        }
        if self.phases.stage == Stage::Safety || !self.api_probes.connections.is_empty() {
            let delay =
                self.choices
                    .below(2 * self.api_probes.interval, Subsystem::Client, TAG + 1);
            self.schedule(self.now + delay, Event::ApiProbe);
        }
    }

    /// Handles the effect if it is for a probe's connection, which the simulated network does not know.
    pub(super) fn intercept_for_probe(&mut self, machine: MachineId, effect: &Effect) -> bool {
        let (Effect::Send { conn, .. }
        | Effect::Close { conn, .. }
        | Effect::Pause { conn }
        | Effect::Resume { conn }
        | Effect::FrameLimit { conn, .. }) = effect
        else {
            return false;
        };
        if let Some(connection) = self.api_probes.connections.get_mut(conn) {
            connection.is_finished |= matches!(effect, Effect::Send { .. } | Effect::Close { .. });
            if let (Effect::Send { parts, .. }, Some(probe)) = (effect, &connection.probe)
                && let Err(why) = probe.check_response(&parts.to_bytes().slice(size_of::<u32>()..))
            {
                self.checker
                    .violate(Invariant::Protocol, failure(machine, probe, &why));
            }
        }
        api_probe::owns(*conn)
    }

    /// Sends a fault's request to a broker, and ignores the response. Returns false if the broker cannot receive it now.
    pub(super) fn send_unchecked<R: Request>(&mut self, machine: MachineId, request: &R) -> bool {
        self.close_finished_probes();
        let host = &self.machines[machine];
        if !(host.serves() && host.roles().broker) || host.stopping || host.paused_until >= self.now
        {
            return false;
        }
        let conn = self.open_probe_connection(machine, ListenerId(0), false);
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
        if self.machines[machine].runs() {
            self.step(machine, Input::Frame { conn, frame });
        }
        true
    }

    fn open_probe_connection(
        &mut self,
        machine: MachineId,
        listener: ListenerId,
        is_finished: bool,
    ) -> ConnId {
        self.api_probes.opened += 1;
        let conn = ConnId(TAG | self.api_probes.opened);
        let incarnation = self.machines[machine].incarnation;
        self.api_probes.connections.insert(
            conn,
            Connection {
                machine,
                incarnation,
                probe: None,
                is_finished,
            },
        );
        self.step(
            machine,
            Input::Opened {
                conn,
                listener,
                peer: "127.0.0.1:30000".to_owned(),
            },
        );
        conn
    }

    fn send_probe(&mut self) -> Option<()> {
        let (machine, listener, is_controller) = self.pick_listener()?;
        let conn = self.open_probe_connection(machine, listener, true);
        let incarnation = self.machines[machine].incarnation;
        let voters = self.monitors.voters().in_force(&self.machines[machine]);
        let mut target = Target {
            id: i32::try_from(machine + 1).ok()?,
            node: self.machines[machine]
                .node()
                .filter(|_| self.is_idle(machine))?,
            voters: voters.0.iter().map(|voter| voter.id).collect(),
            choices: &mut self.choices,
        };
        let probe = Probe::draw(&mut target, is_controller)?;
        self.emit_io(Some(machine), |_| format!("probe: {probe:?}"));
        let frame = probe.frame.clone();
        self.api_probes.connections.insert(
            conn,
            Connection {
                machine,
                incarnation,
                probe: Some(probe),
                is_finished: false,
            },
        );
        self.step(machine, Input::Frame { conn, frame });
        let probe = self.api_probes.connections.get(&conn)?.probe.as_ref()?;
        if let Err(why) = probe.check_effect(self.machines[machine].node()?) {
            self.checker
                .violate(Invariant::Protocol, failure(machine, probe, &why));
        }
        Some(())
    }

    /// A listener of an idle node, and whether it is a controller listener. The active controller has the most rules and gets the most probes.
    fn pick_listener(&mut self) -> Option<(MachineId, ListenerId, bool)> {
        let mut listeners = Vec::new();
        for (at, machine) in self
            .machines
            .iter()
            .enumerate()
            .filter(|(at, _)| self.is_idle(*at))
        {
            let roles = machine.roles();
            let weight = match machine.node()?.controller().is_active() {
                _ if self.has_sasl() => 0,
                true => 2 * self.machines.len(),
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
        (!listeners.is_empty()).then(|| self.choices.pick(&listeners, Subsystem::Client, TAG + 2))
    }

    /// Whether the node would handle a request now, and do nothing else first.
    fn is_idle(&self, machine: MachineId) -> bool {
        let machine = &self.machines[machine];
        machine.serves()
            && !machine.stopping
            && machine.paused_until < self.now
            && machine.next_wakeup().is_none_or(|(at, _)| at > self.now)
    }

    fn close_finished_probes(&mut self) {
        let mut finished = Vec::new();
        self.api_probes.connections.retain(|conn, connection| {
            let machine = &self.machines[connection.machine];
            let is_open = machine.incarnation == connection.incarnation;
            let closes = is_open && connection.is_finished && machine.paused_until < self.now;
            finished.extend(closes.then_some((connection.machine, *conn)));
            is_open && !closes
        });
        for (machine, conn) in finished {
            if self.machines[machine].runs() {
                self.step(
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

fn failure(machine: MachineId, probe: &Probe, why: &str) -> String {
    format!("node {} mishandled {probe:?}: {why}", machine + 1)
}

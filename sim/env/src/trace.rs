//! The environment's hooks for its tracer. Without a tracer each is one branch, and no closure runs.

use trialog_base::io::{Effects, Input};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_sim_base::names::client_id;
use trialog_sim_base::net::{ClientId, MachineId};
use trialog_sim_machine::node_id;
use trialog_sim_trace::{Event, Injection, Kind, Phase, Status};
use trialog_sim_tracer::Tracer;

use crate::{Env, Host};

impl<H: Host> Env<H> {
    /// Traces all that follows.
    pub fn start_trace(&mut self, tracer: Tracer) {
        self.tracer = Some(Box::new(tracer));
        for machine in 0..self.machines.len() {
            for (name, value) in self.machines[machine].properties().clone() {
                self.emit_io(Some(machine), |_| format!("{name}={value}"));
            }
        }
    }

    /// The events since the last call. The tracer must be one that never revises its events.
    pub fn take_events(&mut self) -> Vec<Event> {
        self.tracer
            .as_mut()
            .map(|tracer| tracer.take_events())
            .unwrap_or_default()
    }

    /// Removes the tracer, and returns its events.
    pub fn end_trace(&mut self) -> Vec<Event> {
        self.tracer
            .take()
            .map(|tracer| tracer.into_events())
            .unwrap_or_default()
    }

    fn emit(&mut self, event: impl FnOnce(u64) -> Event) {
        if let Some(tracer) = &mut self.tracer {
            tracer.push(event(self.now));
        }
    }

    /// A fault acts on a machine.
    pub fn emit_fault(&mut self, machine: MachineId, fault: impl FnOnce() -> Injection) {
        self.emit(|now| Event::new(now, Some(node_id(machine)), Kind::Fault(fault())));
    }

    /// A fault acts on the object store.
    pub fn emit_store_fault(&mut self, fault: impl FnOnce() -> Injection) {
        self.emit(|now| Event::new(now, None, Kind::Fault(fault())));
    }

    /// A fault acts on a client.
    pub fn emit_client_fault(&mut self, client: ClientId, fault: impl FnOnce() -> Injection) {
        self.emit(|now| Event {
            client: Some(client_id(client)),
            ..Event::new(now, None, Kind::Fault(fault()))
        });
    }

    /// The run enters a phase.
    pub fn emit_phase(&mut self, phase: impl FnOnce() -> Phase) {
        self.emit(|now| Event::new(now, None, Kind::Phase(phase())));
    }

    /// A debugging line for the most detailed log.
    pub fn emit_io(&mut self, machine: Option<MachineId>, detail: impl FnOnce(&Self) -> String) {
        if let Some(mut tracer) = self.tracer.take() {
            tracer.io(self.now, machine.map(node_id), || detail(self));
            self.tracer = Some(tracer);
        }
    }

    /// Call before a step.
    pub fn trace_input(&mut self, machine: MachineId, input: &Input) {
        if let Some(tracer) = &mut self.tracer {
            tracer.input(self.now, node_id(machine), input);
            if matches!(input, Input::Disk { .. } | Input::Start) {
                tracer.disk(self.now, node_id(machine), &self.machines[machine].disk);
            }
        }
    }

    /// Steps a node, and traces its decisions. The error is the message of a panic.
    pub fn step_machine(
        &mut self,
        machine: MachineId,
        input: Input,
        out: &mut Effects,
    ) -> Result<(), String> {
        if let Some(tracer) = &self.tracer {
            tracer.enable_decisions(out);
        }
        let stepped = self.machines[machine].step(self.now, input, out);
        if let Some(tracer) = &mut self.tracer {
            tracer.take_decisions(self.now, node_id(machine), out);
        }
        stepped
    }

    /// Call after a step that did not panic, before its effects are carried out.
    pub fn trace_step(
        &mut self,
        machine: MachineId,
        group_events: &[TraceEvent<Groups>],
        effects: &Effects,
    ) {
        if let Some(tracer) = &mut self.tracer
            && let Some(node) = self.machines[machine].node()
        {
            tracer.coordinator(self.now, node_id(machine), group_events);
            tracer.stepped(self.now, node, effects);
        }
    }

    /// Call when a process has ended and its disk has lost what it loses.
    pub fn trace_exit(&mut self, machine: MachineId) {
        if let Some(tracer) = &mut self.tracer {
            tracer.status(self.now, node_id(machine), Status::Down);
            tracer.disk(self.now, node_id(machine), &self.machines[machine].disk);
        }
    }
}

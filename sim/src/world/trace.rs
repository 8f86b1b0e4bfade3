//! What a world tells the story of a violation, if somebody wants it: the run is the same with and without.

use trialog_core::event::Event as NodeEvent;
use trialog_core::ids::{ConnId, Uuid};
use trialog_core::io::{Input, Parts};
use trialog_core::node::Node;

use super::World;
use crate::brief;
use crate::check::{About, Violation};
use crate::client::{group_name, topic_name};
use crate::net::{ClientId, MachineId, Talk, talk};
use crate::trace::{Injection, Phase, Tale, Who};

/// Names of topics by their ids, as the node knows them.
fn names(node: Option<&Node>) -> impl Fn(Uuid) -> Option<String> {
    move |id| {
        let topic = node?.image().topics.by_id(id)?;
        Some(topic.name.to_string())
    }
}

impl World {
    /// Runs to the end, as before, and tells the story of what was broken then.
    pub(crate) fn tell(mut self, violation: &Violation) -> Vec<String> {
        self.follow(violation);
        self.go();
        if let Some(trace) = &mut self.trace {
            trace.closed(self.now, |_, _| true, names(self.machines[0].node()));
        }
        self.trace.map_or_else(Vec::new, |trace| trace.lines())
    }

    /// From now on the story of this violation is written down.
    pub(super) fn follow(&mut self, violation: &Violation) {
        let dir = match violation.about {
            About::Partition(tp, _) => format!("{}-{}", topic_name(tp.topic), tp.index),
            About::Group(group, _) => {
                let partitions = self.machines[0].property("offsets.topic.num.partitions");
                let partitions = usize::try_from(partitions).unwrap_or(1);
                let partition =
                    trialog_core::coordinator::partition_for(&group_name(group), partitions);
                format!("__consumer_offsets-{partition}")
            }
            About::Node | About::Topic(_) => "__cluster_metadata-0".to_owned(),
            // What happens to a client is in no log.
            About::Client(_) | About::Conn(_) => String::new(),
        };
        self.trace = Some(Box::new(Tale::new(violation, dir, self.machines.len())));
    }

    /// The node is given something.
    pub(super) fn trace_of_input(&mut self, machine: MachineId, input: &Input) {
        let Some(mut trace) = self.trace.take() else {
            return;
        };
        trace.given(self.now, brief::input(input));
        match input {
            Input::Frame { conn, frame } if talk(*conn) == Talk::AnswersClient => {
                let client = self.client_of(*conn);
                let name = client.map(|client| self.clients[client].name());
                let name = name.unwrap_or_else(|| "a disconnected client".to_owned());
                trace.asked(
                    self.now,
                    *conn,
                    Who {
                        client,
                        name,
                        machine,
                    },
                    frame,
                );
            }
            Input::Closed { conn, .. } => {
                trace.closed(
                    self.now,
                    |own, _| own == *conn,
                    names(self.machines[machine].node()),
                );
            }
            Input::Disk { .. } => {
                trace.looks(self.now, machine, &self.machines[machine].disk, false);
                let epoch = trace.partition().and_then(|(topic, index)| {
                    let topics = &self.machines[machine].node()?.image().topics;
                    Some(topics.partition(topics.id(&topic)?, index)?.leader_epoch.0)
                });
                if let Some(epoch) = epoch.filter(|_| !self.is_cluster) {
                    trace.led(self.now, epoch);
                }
            }
            Input::Start
            | Input::Frame { .. }
            | Input::Opened { .. }
            | Input::Connected { .. }
            | Input::ConnectFailed { .. }
            | Input::Sent { .. }
            | Input::Worked { .. }
            | Input::Wakeup
            | Input::Shutdown => {}
        }
        self.trace = Some(trace);
    }

    /// An answer leaves the node.
    pub(super) fn trace_of_answer(&mut self, machine: MachineId, conn: ConnId, parts: &Parts) {
        if let Some(trace) = &mut self.trace {
            trace.answered(self.now, conn, parts, names(self.machines[machine].node()));
        }
    }

    /// The node says something about itself.
    pub(super) fn trace_of_event(&mut self, machine: MachineId, event: &NodeEvent) {
        if let Some(trace) = &mut self.trace {
            trace.event(self.now, machine, event);
        }
    }

    /// A fault strikes a machine.
    pub(super) fn fault_of(
        &mut self,
        machine: MachineId,
        whom: About,
        line: impl FnOnce() -> String,
    ) {
        let alone = self.machines.len() == 1;
        self.fault(whom, || match alone {
            true => line(),
            false => format!("node {}: {}", machine + 1, line()),
        });
    }

    /// A fault strikes: it stands in the log and in the story.
    pub(super) fn fault(&mut self, whom: About, line: impl FnOnce() -> String) {
        if self.log.is_none() && self.trace.is_none() {
            return;
        }
        let line = line();
        if let Some(trace) = &mut self.trace {
            trace.fault(self.now, whom, line.clone());
        }
        self.note(|| format!("FAULT {line}"));
    }

    /// The process is over: nobody answers what waits, and the disk may have lost something.
    pub(super) fn trace_of_end(&mut self, machine: MachineId) {
        if let Some(trace) = &mut self.trace {
            trace.looks(self.now, machine, &self.machines[machine].disk, true);
            trace.closed(
                self.now,
                |_, at| at == machine,
                names(self.machines[machine].node()),
            );
        }
    }

    /// A fault acts on a machine.
    pub(super) fn emit_fault(&mut self, machine: MachineId, fault: impl FnOnce() -> Injection) {
        self.fault_of(machine, About::Node, || fault().to_string());
    }

    /// A fault acts on a client.
    pub(super) fn emit_client_fault(
        &mut self,
        client: ClientId,
        fault: impl FnOnce() -> Injection,
    ) {
        self.fault(About::Client(client), || {
            format!("client {client}: {}", fault())
        });
    }

    /// The run enters a phase.
    pub(super) fn emit_phase(&mut self, phase: impl FnOnce() -> Phase) {
        self.note(|| phase().to_string());
    }
}

//! Models that check the cause of each change in a cluster, in the step that makes it.
//!
//! Clients recover from a needless election, fencing or ISR shrink, and never see missing redundancy, so their history shows none of these. The
//! models read each node's requests, responses, metadata records and visible state. They call none of the node's decision code.

mod assignments;
mod controller;
mod cordons;
mod defaults;
mod elections;
mod healing;
mod heartbeats;
mod isr;
mod joining;
mod leftovers;
mod metadata;
mod partitions;
mod probes;
mod retries;
mod sessions;
mod throttles;

use std::collections::BTreeMap;

use trialog_base::config::BrokerKey;
use trialog_base::io::{DiskError, Effect, Input};
use trialog_coordinator::TraceEvent;
use trialog_core::node::Node;
use trialog_group::Groups;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::{MachineId, is_probe};
use trialog_sim_base::{Rule, Subject};
use trialog_sim_machine::Machine;
use trialog_sim_model::Model;
use trialog_sim_model::coverage::Coverage;
use trialog_sim_model::ledger::{Debtor, Ledger, Obligation};
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::traffic::{Packet, Reply, Traffic};
use trialog_sim_model::voters::VoterHistory;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{RegisterBrokerRecord, Str};

/// A topic id and a partition index.
type PartitionId = (Uuid, i32);

/// The models of all nodes.
#[derive(Clone, Debug, Default)]
pub struct ClusterChecker {
    processes: BTreeMap<MachineId, Process>,
    proposals: isr::Proposals,
    internal_topics: Vec<(Str, i16)>,
    /// The highest quorum epoch that any node has reached.
    quorum_epoch: i32,
    coverage: Coverage,
}

/// The models of one incarnation of a node.
#[derive(Clone, Debug, Default)]
struct Process {
    incarnation: u64,
    disk_was_full: bool,
    traffic: Traffic,
    controller: controller::ControllerModel,
    elections: elections::VoterModel,
    heartbeats: heartbeats::HeartbeatModel,
    isr: isr::IsrModel,
    retries: retries::RetryModel,
    leftovers: leftovers::Leftovers,
    throttles: throttles::ThrottleModel,
    /// The response that the current step receives.
    received: Option<Reply>,
}

/// The node that a model is checking.
#[derive(Clone, Copy)]
struct Context<'a> {
    now: u64,
    ledger: &'a Ledger,
    at: MachineId,
    id: i32,
    node: &'a Node,
    machine: &'a Machine,
    machines: &'a [Machine],
    /// The internal topics of all topologies, with their replication factors.
    internal_topics: &'a [(Str, i16)],
    /// Whether a disk operation of this incarnation has run out of space.
    disk_was_full: bool,
    /// The partition that a suspicion concerns.
    partition: Option<(&'a str, i32)>,
}

/// A violated rule.
#[derive(Clone, Debug)]
struct Alarm {
    rule: Rule,
    /// As `topic-index`.
    partition: Option<String>,
    message: String,
}

type Checked = Result<(), Alarm>;

/// The first suspicion of a step. It does not end the step's checks, so it masks no safety rule.
type Suspicion = Option<Alarm>;

/// Returns an [`Alarm`] unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $invariant:ident, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            return Err($crate::cluster::Alarm {
                rule: trialog_sim_base::Invariant::$invariant.into(),
                partition: None,
                message: format!($($message)+),
            });
        }
    };
}
use ensure;

/// Notes a suspicion unless the condition holds. The models go on, because the run may.
macro_rules! suspect_unless {
    ($suspicion:expr, $cx:expr, $condition:expr, $invariant:ident, $($message:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            let rule = trialog_sim_base::Invariant::$invariant.suspected();
            $cx.suspect($suspicion, rule, format!($($message)+));
        }
    };
}
use suspect_unless;

/// Notes a suspicion if the obligation is overdue.
macro_rules! suspect_if_overdue {
    ($suspicion:expr, $cx:expr, $obligation:expr, $invariant:ident, $($message:tt)+) => {
        if let Some(overdue) = $cx.ledger.overdue($obligation, $cx.now) {
            let rule = trialog_sim_base::Invariant::$invariant.suspected();
            $cx.suspect($suspicion, rule, format!("{}: {overdue}", format_args!($($message)+)));
        }
    };
}
use suspect_if_overdue;

impl Check for ClusterChecker {
    fn on_input(&mut self, step: &Step<'_>, input: &Input, model: &mut Model) {
        self.before_step(step.machine, step.machines, input, model);
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        self.after_step(step.machine, step.machines, effects, model);
    }

    fn on_cluster_audit(&mut self, machines: &[Machine], model: &mut Model) {
        self.audit(machines, model);
    }
}

impl ClusterChecker {
    /// The APIs and error codes of all responses so far.
    pub fn coverage(&self) -> &Coverage {
        &self.coverage
    }

    /// The node on machine `at` is about to receive `input`.
    fn before_step(&mut self, at: MachineId, machines: &[Machine], input: &Input, model: &Model) {
        let now = model.now;
        let Some(cx) = Context::new(at, machines, &model.ledger, model.now) else {
            return;
        };
        let process = self.processes.entry(at).or_default();
        if process.incarnation != cx.machine.incarnation {
            *process = Process {
                incarnation: cx.machine.incarnation,
                ..Process::default()
            };
        }
        process.disk_was_full |= matches!(
            input,
            Input::Disk {
                result: Err(DiskError::Full),
                ..
            }
        );
        process.controller.input_received(cx, input);
        process.elections.input_received(cx, input);
        if let Input::Closed { conn, .. } = input {
            process.heartbeats.connection_closed(*conn);
        }
        match process
            .traffic
            .receive(input, now)
            .filter(|_| machines.len() > 1)
        {
            Some(Packet::Request(call)) => {
                process.controller.admin_request_received(&call);
                assignments::add_internal_topics(&mut self.internal_topics, &call);
                process.isr.note_weak_write(&call);
                // A probe that poses as another node must have no effect, so it justifies none.
                if !is_probe(call.conn) {
                    process.controller.broker_request_received(cx, &call);
                    process.elections.request_received(cx, &call);
                    process.isr.request_received(cx, &call);
                }
            }
            Some(Packet::Response(reply)) => {
                process.elections.response_received(cx, &reply);
                process.heartbeats.response_received(cx, &reply);
                process.retries.response_received(&reply);
                process.received = Some(reply);
            }
            None => {}
        }
    }

    /// The node on machine `at` has made a step. Its `effects` have not been carried out yet.
    fn after_step(
        &mut self,
        at: MachineId,
        machines: &[Machine],
        effects: &[Effect],
        model: &mut Model,
    ) {
        check(at, machines, model, |cx, suspicion, model| {
            self.check_step(at, cx, suspicion, effects, &model.voters)
        });
        if let Some(cx) = Context::new(at, machines, &model.ledger, model.now)
            && let Some(process) = self.processes.get_mut(&at)
        {
            match process.throttles.leader_has_credit_since(cx) {
                Some(since) => model.leader_credit_since.insert(at, since),
                None => model.leader_credit_since.remove(&at),
            };
            for exemption in process.controller.take_exemptions() {
                model.exempt(exemption);
            }
        }
    }

    /// Whether a replica outside the ISR may be waiting for a replication throttle.
    pub fn is_throttling(&mut self, machines: &[Machine], model: &Model) -> bool {
        self.processes.iter_mut().any(|(at, process)| {
            Context::new(*at, machines, &model.ledger, model.now)
                .is_some_and(|cx| process.throttles.may_delay(cx))
        })
    }

    /// Whether the controller on machine `at` must keep the id of this fenced broker from a clone.
    pub fn reserves_id(
        &self,
        at: MachineId,
        broker: &RegisterBrokerRecord,
        machines: &[Machine],
        model: &Model,
    ) -> bool {
        let cx = Context::new(at, machines, &model.ledger, model.now);
        cx.zip(self.processes.get(&at))
            .is_some_and(|(cx, process)| process.controller.sessions.reserves_id(cx, broker))
    }

    /// Runs the checks that read the disks.
    fn audit(&mut self, machines: &[Machine], model: &mut Model) {
        for (at, process) in &mut self.processes {
            if !process.disk_was_full {
                check(*at, machines, model, |cx, suspicion, model| {
                    process.leftovers.audit(cx, suspicion, model.replicas());
                    Ok(())
                });
            }
        }
    }

    fn check_step(
        &mut self,
        at: MachineId,
        cx: Context<'_>,
        suspicion: &mut Suspicion,
        effects: &[Effect],
        voters: &VoterHistory,
    ) -> Checked {
        let process = self.processes.entry(at).or_default();
        let cx = Context {
            disk_was_full: process.disk_was_full,
            internal_topics: &self.internal_topics,
            ..cx
        };
        let has_peers = cx.machines.len() > 1;
        if has_peers {
            process.isr.stepped(cx, suspicion, &mut self.proposals)?;
            process.controller.stepped(cx, suspicion, &self.proposals)?;
            process
                .controller
                .sessions
                .probes
                .stepped(cx, suspicion, effects);
            process.retries.stepped(cx, suspicion);
            if let Some(reply) = process.received.take() {
                process.throttles.response_received(cx, suspicion, &reply);
            }
            process.throttles.stepped(cx, suspicion);
            process
                .elections
                .stepped(cx, suspicion, voters, &mut self.quorum_epoch)?;
        }
        for effect in effects {
            process.elections.effect_issued(effect);
            match process.traffic.send(effect, cx.now) {
                Some(Packet::Request(call)) => process.heartbeats.request_sent(cx, &call)?,
                Some(Packet::Response(reply)) => {
                    self.coverage
                        .record(reply.call.api, reply.call.version, &reply.frame);
                    process.controller.admin_response_sent(&reply);
                    if has_peers && !is_probe(reply.call.conn) {
                        process
                            .controller
                            .broker_response_sent(cx, suspicion, &reply)?;
                        process.elections.response_sent(cx, suspicion, &reply)?;
                        process.isr.response_sent(cx, suspicion, &reply)?;
                        process.throttles.response_sent(cx, suspicion, &reply);
                    }
                }
                None => {}
            }
        }
        process.heartbeats.stepped(cx, suspicion, &process.traffic);
        Ok(())
    }
}

/// Applies `rules` to the node on machine `at`, if it runs, and reports what they find.
fn check(
    at: MachineId,
    machines: &[Machine],
    model: &mut Model,
    rules: impl FnOnce(Context<'_>, &mut Suspicion, &Model) -> Checked,
) {
    let Some(cx) = Context::new(at, machines, &model.ledger, model.now) else {
        return;
    };
    let mut suspicion = None;
    let violation = rules(cx, &mut suspicion, model).err();
    for alarm in suspicion.into_iter().chain(violation) {
        alarm.report(model);
    }
}

impl<'a> Context<'a> {
    fn new(
        at: MachineId,
        machines: &'a [Machine],
        ledger: &'a Ledger,
        now: u64,
    ) -> Option<Context<'a>> {
        let machine = machines.get(at)?;
        Some(Context {
            now,
            ledger,
            at,
            id: i32::try_from(at + 1).ok()?,
            node: machine.node()?,
            machine,
            machines,
            disk_was_full: false,
            internal_topics: &[],
            partition: None,
        })
    }

    /// The context for the rules of one partition.
    fn about(mut self, topic: &'a str, index: i32) -> Context<'a> {
        self.partition = Some((topic, index));
        self
    }

    fn suspect(&self, suspicion: &mut Suspicion, rule: Rule, message: String) {
        suspicion.get_or_insert_with(|| Alarm {
            rule,
            partition: (self.partition).map(|(topic, index)| format!("{topic}-{index}")),
            message,
        });
    }

    /// A property in milliseconds, as nanoseconds.
    fn duration(&self, key: BrokerKey<i64>) -> u64 {
        self.machine.property(key).unsigned_abs() * MILLISECOND
    }

    /// Whether `timeout` may have passed since `start` on the node's clock, which drifts by less than 0.1%.
    fn may_have_elapsed(&self, start: u64, timeout: u64) -> bool {
        self.now >= start + timeout - timeout / 1000
    }

    /// The obligation to act on a timer that expires at `deadline`.
    fn timer(&self, deadline: u64) -> Obligation {
        Debtor::Timer(self.at).owes_since(deadline)
    }

    fn ms_since(&self, start: u64) -> u64 {
        (self.now - start) / MILLISECOND
    }

    /// Whether the node has a local reason to give up its roles: it is stopping, or its disk has failed or filled up.
    fn may_step_down(&self) -> bool {
        self.machine.stopping
            || self.machine.has_disk_failure
            || self.disk_was_full
            || self.machine.has_stalled
    }
}

impl Alarm {
    fn in_partition(self, topic: &str, index: i32) -> Alarm {
        Alarm {
            partition: Some(format!("{topic}-{index}")),
            ..self
        }
    }

    fn report(self, model: &mut Model) {
        let (subject, message) = match self.partition {
            Some(name) => (
                model.topics.subject_of_dir(&name, None),
                format!("{name}: {}", self.message),
            ),
            None => (Subject::World, self.message),
        };
        model.violate_of(subject, self.rule, message);
    }
}

#[cfg(test)]
mod tests;

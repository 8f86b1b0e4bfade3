//! The world of one run: machines, network and clients, driven by one event queue.
//!
//! It is built from a [`Plan`] alone. [`inject`] carries out the faults, [`monitors`] feeds the checkers, and [`ending`] runs the later
//! phases; each owns its state. A hash covers every event, input and effect.

mod api_probes;
mod audit;
mod clients;
mod compaction;
mod ending;
mod guests;
mod handover;
mod inject;
mod liveness;
mod login_probes;
mod monitors;
mod node;
mod operator;
mod queue;
mod sasl;
mod scenario;
mod storage;
mod trace;
mod transactions;

use std::collections::BTreeMap;

use trialog_core::config::broker_key;
use trialog_core::io::{Effects, Input};
use trialog_core::mark::Mark;
use trialog_core::mutant::{self, Mutant};
use trialog_core::work;

use crate::capture::Incarnation;
use crate::check::{Checker, Invariant};
use crate::choice::{Choices, Draws};
use crate::client::{MILLISECOND, SECOND};
use crate::hardware::draw_link;
use crate::hash::RollingHash;
use crate::machine::{self, Machine};
use crate::net::{MachineId, Net};
use crate::plan::Plan;
use crate::report::{Report, Verdict};
use crate::trace::Tracer;
use ending::{Phases, Stage};
use inject::{Injector, Signal};
use monitors::Monitors;
use queue::{Event, Queue};

const AUDIT_INTERVAL: u64 = 5 * SECOND;

/// How a run is observed. None of these changes what happens in it.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// Run without a mutant, and report which mutants would have changed the run.
    pub probes: bool,
    /// Stop at this simulated time, in nanoseconds.
    pub stop_at: Option<u64>,
}

/// One run in progress.
#[derive(Debug)]
pub(crate) struct World {
    now: u64,
    queue: Queue,
    roll: RollingHash,
    choices: Choices,
    machines: Vec<Machine>,
    /// The first so many machines are brokers.
    brokers: usize,
    is_cluster: bool,
    net: Net,
    clients: clients::Clients,
    api_probes: api_probes::ApiProbes,
    login_probes: login_probes::LoginProbes,
    guests: guests::Guests,
    operator: operator::Operator,
    injector: Injector,
    phases: Phases,
    checker: Checker,
    monitors: Monitors,
    /// A buffer that all steps reuse.
    effects: Effects,
    marks: BTreeMap<Mark, u64>,
    tracer: Option<Box<Tracer>>,
}

impl World {
    pub(crate) fn new(plan: &Plan, options: RunOptions) -> World {
        let link = |label, id: usize| draw_link(Draws::new(plan.seed, label, id as u64));
        let client_links = (0..clients::SLOTS).map(|client| link("client link", client));
        let mut net = Net::new(machine::names(plan.nodes), client_links.collect());
        for other in 1..plan.nodes {
            for one in 0..other {
                net.join([one, other], link("node link", one * 100 + other));
            }
        }
        let machines = plan.cluster.build(plan.seed, &plan.properties, plan.mutant);
        let mut world = World::assemble(plan.seed, machines, net);
        world.phases = Phases::new(plan, options.stop_at);
        world.monitors = Monitors::for_plan(&world.machines);
        world.operator.uses_brokers = plan
            .cluster
            .dynamic_quorum
            .is_some_and(|quorum| quorum.via_brokers);
        if options.probes {
            world.machines.iter_mut().for_each(Machine::probe);
        }
        world
            .checker
            .set_retention_interval(world.timeout(broker_key::LOG_RETENTION_CHECK_INTERVAL_MS));
        for (id, client) in
            plan.clients
                .build(&plan.topics, world.machines[0].config(), &mut world.checker)
        {
            world.add_client(id, client);
        }
        for fault in &plan.faults {
            if let Some(time) = fault.time() {
                world.schedule(time, Event::Inject(Box::new(*fault)));
            }
        }
        world.schedule(plan.duration.0, Event::Heal);
        world.schedule(AUDIT_INTERVAL, Event::Audit);
        world.start_guests(plan);
        world.start_login_probes(plan.cluster.sasl);
        world.start_api_probes(plan.clients.probe_interval.0);
        world
    }

    /// Machines that are about to start, without clients or faults.
    fn assemble(seed: u64, machines: Vec<Machine>, net: Net) -> World {
        let mut world = World {
            now: 0,
            queue: Queue::default(),
            roll: RollingHash::new(),
            choices: Choices::new(seed),
            brokers: machines
                .iter()
                .filter(|machine| machine.roles().broker)
                .count(),
            is_cluster: machines.len() > 1,
            monitors: Monitors::new(&machines),
            machines,
            net,
            clients: clients::Clients::default(),
            login_probes: login_probes::LoginProbes::default(),
            guests: guests::Guests::default(),
            api_probes: api_probes::ApiProbes::default(),
            operator: operator::Operator::default(),
            injector: Injector::new(seed),
            phases: Phases::default(),
            checker: Checker::new(),
            effects: Effects::default(),
            marks: BTreeMap::new(),
            tracer: None,
        };
        world.checker.set_topic_defaults(world.machines[0].config());
        for machine in 0..world.machines.len() {
            world.schedule(
                0,
                Event::Start {
                    machine,
                    incarnation: 0,
                },
            );
        }
        world
    }

    /// Runs to the end and reports.
    pub(crate) fn run(mut self, plan: &Plan) -> Report {
        self.go();
        self.report(plan)
    }

    /// Runs to the end and returns the inputs of all nodes.
    pub(crate) fn capture(mut self) -> Vec<Incarnation> {
        for machine in &mut self.machines {
            machine.captured = Some(Vec::new());
        }
        self.go();
        let machines = self.machines.into_iter();
        machines
            .filter_map(|machine| machine.captured)
            .flatten()
            .collect()
    }

    fn go(&mut self) {
        while !self.phases.is_over(self.now) && self.checker.violation().is_none() {
            if !self.advance() {
                self.checker.violate(
                    Invariant::Progress,
                    "deadlock: no event is scheduled".to_owned(),
                );
            }
        }
        self.run_disaster();
    }

    fn report(self, plan: &Plan) -> Report {
        let violation = self.checker.violation().cloned();
        let mutants = || self.machines.iter().map(Machine::mutants);
        let is_reached = |mutant: &Mutant| mutants().any(|mutants| mutants.has_reached(*mutant));
        let mut report = Report {
            seed: plan.seed,
            minimum: plan.minimum,
            risk: self.checker.risk().clone(),
            hash: self.roll.value(),
            events: self.queue.popped(),
            operations: self.checker.operations(),
            simulated_ms: self.now / MILLISECOND,
            faults: self.injector.counts,
            marks: self.marks,
            coverage: self.monitors.coverage().clone(),
            mattered: mutants().map(|mutants| mutants.mattered()).sum(),
            reached: mutant::ALL.into_iter().filter(is_reached).collect(),
            live: self.phases.stage == Stage::Over,
            verdict: Verdict::Violated,
            violation,
        };
        if report.violation.is_none() {
            report.verdict = match report.lacking().is_empty() {
                true => Verdict::Passed,
                false => Verdict::Inconclusive,
            };
        }
        report
    }

    fn schedule(&mut self, at: u64, event: Event) {
        self.queue.push(at.max(self.now), event);
    }

    /// Handles the next event; false if there is none.
    fn advance(&mut self) -> bool {
        let Some((at, event)) = self.queue.pop() else {
            return false;
        };
        self.handle(at, event);
        true
    }

    fn handle(&mut self, at: u64, event: Event) {
        if self.queue.is_spinning() {
            let timers: Vec<_> = self.machines.iter().map(Machine::next_wakeup).collect();
            let message = format!(
                "livelock: simulated time does not advance; the nodes' timers are {timers:?}"
            );
            return self.checker.violate(Invariant::Progress, message);
        }
        self.now = at;
        self.checker.at(at);
        self.roll.word(at);
        match event
            .process()
            .map(|machine| self.machines[machine].paused_until)
        {
            Some(paused_until) if paused_until > at => self.schedule(paused_until, event),
            _ => self.dispatch(event),
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Start {
                machine,
                incarnation,
            } => {
                if incarnation == self.machines[machine].incarnation
                    && !self.machines[machine].runs()
                {
                    let mut is_held = false;
                    self.signal(
                        machine,
                        Signal::Starting {
                            is_held: &mut is_held,
                        },
                    );
                    match is_held {
                        true => self.schedule(
                            self.now + SECOND,
                            Event::Start {
                                machine,
                                incarnation,
                            },
                        ),
                        false => self.start(machine),
                    }
                }
            }
            Event::Disk {
                machine,
                incarnation,
                op,
                token,
                error,
            } => {
                if incarnation == self.machines[machine].incarnation {
                    self.disk_done(machine, op, token, error);
                }
            }
            Event::SaslDone {
                machine,
                incarnation,
                input,
            } => {
                if incarnation == self.machines[machine].incarnation {
                    self.step(machine, *input);
                }
            }
            Event::Worked {
                machine,
                incarnation,
                token,
                job,
            } => {
                if incarnation == self.machines[machine].incarnation {
                    let result = work::run(*job);
                    self.step(machine, Input::Worked { token, result });
                }
            }
            Event::Wakeup {
                machine,
                incarnation,
                at,
            } => {
                let woken = &mut self.machines[machine];
                if incarnation == woken.incarnation && woken.wakeup == Some(at) {
                    woken.wakeup = None;
                    match woken.next_wakeup() {
                        Some((wants, _)) if wants <= self.now => {
                            woken.chunk = None;
                            self.step(machine, Input::Wakeup);
                        }
                        Some(_) | None => self.schedule_wakeup(machine),
                    }
                }
            }
            Event::Net(_, event) => self.net_event(event),
            Event::Client { client, at } => self.client_timer(client, at),
            Event::Inject(fault) if self.phases.stage == Stage::Safety => self.inject(&fault),
            Event::Inject(_) => {}
            Event::Repair {
                machine,
                incarnation,
            } => self.repair_disk(machine, incarnation, 100 * MILLISECOND),
            Event::StopDeadline {
                machine,
                incarnation,
            } => self.check_stopped(machine, incarnation),
            Event::Operator => self.run_operator(),
            Event::Guest => self.run_guest(),
            Event::LoginProbe => self.run_login_probe(),
            Event::ApiProbe => self.run_api_probe(),
            Event::Audit => {
                self.audit();
                self.schedule(self.now + AUDIT_INTERVAL, Event::Audit);
            }
            Event::Heal => self.heal(),
            Event::CheckProgress => self.check_progress(),
        }
    }

    fn start(&mut self, machine: MachineId) {
        self.machines[machine].start(self.now);
        self.net.process_started(machine);
        self.step(machine, Input::Start);
    }
}

#[cfg(test)]
mod tests;

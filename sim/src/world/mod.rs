//! The world of one run: an environment, and the actors that act in it.
//!
//! It is built from a [`Plan`] alone. [`host`] has the clients and the checkers, and [`actors`] has all that
//! happens on a schedule or in reaction to a node. A hash covers every event, input and effect.
//!
//! # A power loss, from plan to explanation
//!
//! 1. `sim/plan` draws its time and node from the seed, and `sim/env/inject` carries it out. Its
//!    details come from a stream keyed by its id. The node's state is dropped between two steps,
//!    and its connections reset.
//! 2. `sim/base/disk` keeps what was synced. For every other sector and directory entry, the seed
//!    decides whether it survives, so writes are lost, torn or reordered.
//! 3. The node gets `Input::Start`, and recovers its logs as a real one does.
//! 4. `sim/check/checker` passes each observation to every checker. The checkers have private
//!    state, share only `sim/model`, and import nothing from the clients or the world. In a cluster
//!    they do not wait for a client to notice a loss: after each step, `sim/check/cluster/replicas`
//!    checks that the logs agree, and that every ISR member and eligible leader replica has synced
//!    all committed records.
//! 5. After a failure, the plan runs again under `sim/tracer`, which derives typed events
//!    from the nodes' inputs, effects and state. The explanation, the report and the replay filters
//!    read only these events. Code that commits, deletes, truncates, skips or elects calls
//!    `decision!`, and explanations show it with no change in `sim`.

mod actors;
mod host;
mod scenario;

use trialog_base::config::broker_key;
use trialog_core::mutant::{self, Mutant};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::hardware::draw_link;
use trialog_sim_base::net::Net;
use trialog_sim_base::{Invariant, Strictness, Subject, Verdict};
use trialog_sim_env::Stage;
use trialog_sim_machine::{Incarnation, Machine};
use trialog_sim_trace::Trace;
use trialog_sim_tracer::Tracer;

use crate::plan::{Minimum, Plan};
use crate::report::Report;
use crate::world::host::clients;
use host::{Env, SLOTS, Simulation, take_trace};
pub(crate) use scenario::Runner;

/// How a run is observed. None of these changes what happens in it.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// Run without a mutant, and report which mutants would have changed the run.
    pub probes: bool,
    /// Stop at this simulated time, in nanoseconds.
    pub stop_at: Option<u64>,
}

/// One run in progress. A clone continues exactly as its original does.
#[derive(Clone, Debug)]
pub struct World {
    env: Env,
    minimum: Minimum,
    /// The length of the first phase, in nanoseconds.
    duration: u64,
    /// The plan expects that no record of its producers is lost. Pipelines have invariants of their own.
    needs_acks: bool,
    /// The plan expects that of a loss of disks.
    needs_lost_disks: bool,
    stop_at: Option<u64>,
}

impl World {
    /// The world of a plan, before its first event.
    #[must_use]
    pub fn new(plan: &Plan, options: RunOptions) -> World {
        let link = |label, id: usize| draw_link(Draws::new(plan.seed, label, id as u64));
        let client_links = (0..SLOTS).map(|client| link("client link", client));
        let mut net = Net::new(
            trialog_sim_machine::names(plan.nodes),
            client_links.collect(),
        );
        for other in 1..plan.nodes {
            for one in 0..other {
                net.join([one, other], link("node link", one * 100 + other));
            }
        }
        let mut machines = plan.cluster.build(plan.seed, &plan.properties, plan.mutant);
        for machine in &mut machines {
            machine.is_checked = !plan.skips_self_checks;
        }
        if let Some(metadata) = plan.old_logs.metadata {
            metadata.install(&mut machines);
        }
        let mut host = Simulation::new(&machines);
        host.checker
            .set_strictness(Strictness::of_flag(plan.strict));
        let actors = actors::all(&machines);
        let mut env = Env::new(plan.seed, machines, net, host, actors);
        env.racks = (0..plan.nodes)
            .filter_map(|at| plan.cluster.rack_of(at))
            .collect();
        env.draw_drivers();
        env.has_sasl = plan.cluster.sasl.is_some();
        if options.probes {
            env.machines.iter_mut().for_each(Machine::probe);
        }
        // Kafka's `LogManager` schedules the first retention check after the initial delay.
        let initial = broker_key::LOG_INITIAL_TASK_DELAY_MS;
        let delay = match env.machines[0].config().explicit(initial) {
            Some(_) => initial,
            None => broker_key::LOG_RETENTION_CHECK_INTERVAL_MS,
        };
        let delay = env.timeout(delay);
        env.host.checker.clocks.set_retention_delay(delay);
        for (id, client) in plan.clients.build(
            &plan.topics,
            env.machines[0].config(),
            &mut env.host.checker,
        ) {
            clients::add(&mut env, id, client);
        }
        actors::inject::schedule_timed_faults(&mut env, plan);
        env.start_actors(plan);
        World {
            env,
            minimum: plan.minimum,
            duration: plan.duration.0,
            needs_acks: plan.expect.is_some() && plan.clients.tolerate_loss(),
            needs_lost_disks: plan.expect.is_some() && plan.faults.iter().any(|fault| fault.force),
            stop_at: options.stop_at,
        }
    }

    /// The simulated time of the last event, in nanoseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.env.now
    }

    /// The simulated time of the next event, if there is one.
    #[must_use]
    pub fn next_event_at(&self) -> Option<u64> {
        self.env.queue.next_time()
    }

    /// Whether the run has completed its last phase, failed, or reached [`RunOptions::stop_at`].
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.env.stage == Stage::Over
            || self.stop_at.is_some_and(|end| self.env.now >= end)
            || self.env.host.checker.violation().is_some()
    }

    /// Runs one event. Returns false, and does nothing, if the run is over.
    pub fn step(&mut self) -> bool {
        if self.is_over() {
            return false;
        }
        if !self.env.advance() {
            let message = "deadlock: no event is scheduled".to_owned();
            self.env
                .host
                .checker
                .violate_of(Subject::World, Invariant::Progress, message);
        }
        true
    }

    /// Runs the events up to and including the simulated time `end`, in nanoseconds, or until the run is over.
    pub fn run_until(&mut self, end: u64) {
        while self.next_event_at().is_none_or(|at| at <= end) && self.step() {}
    }

    /// Runs to the end and reports.
    #[must_use]
    pub fn run(mut self) -> Report {
        self.finish();
        self.report()
    }

    /// Runs to the end under a tracer.
    pub(crate) fn run_traced(mut self, tracer: Tracer) -> (Report, Trace) {
        self.env.start_trace(tracer);
        self.finish();
        let trace = take_trace(&mut self.env);
        (self.report(), trace)
    }

    /// Runs to the end and returns the inputs of all nodes.
    pub(crate) fn capture(mut self) -> Vec<Incarnation> {
        for machine in &mut self.env.machines {
            machine.captured = Some(Vec::new());
        }
        self.finish();
        let machines = self.env.machines.into_iter();
        machines
            .filter_map(|machine| machine.captured)
            .flatten()
            .collect()
    }

    fn finish(&mut self) {
        while self.step() {}
        self.env.finish_actors();
    }

    fn report(self) -> Report {
        let env = self.env;
        let violation = env.host.checker.violation().cloned();
        let mutants = || env.machines.iter().map(Machine::mutants);
        let untested = if self.needs_acks && env.host.checker.risk().acknowledged == 0 {
            Some("no record was acknowledged")
        } else if self.needs_lost_disks
            && !env.fault_counts.contains_key(Fault::DisksReplaced.name())
        {
            Some("no disks were replaced")
        } else {
            None
        };
        let forks = env.actor::<actors::generated::GeneratedRequests>().clone();
        let is_reached = |mutant: &Mutant| {
            forks.has_reached(*mutant) || mutants().any(|mutants| mutants.has_reached(*mutant))
        };
        let faults_end = self.duration.min(env.now).max(1);
        let commit_seconds = env.host.checker.seconds_with_commits(faults_end);
        let mut report = Report {
            untested,
            seed: env.seed,
            minimum: self.minimum,
            risk: env.host.checker.risk().clone(),
            commits: (env.host.clients.committers())
                .map(|committer| (committer.kind(), committer.commits()))
                .collect(),
            exemptions: env.host.checker.exemptions(),
            property_changes: env
                .actor::<actors::property_changes::PropertyChanges>()
                .counts()
                .clone(),
            hash: env.hash(),
            events: env.queue.popped(),
            operations: env.host.checker.operations(),
            simulated_ms: env.now / MILLISECOND,
            commit_percent: 100 * commit_seconds / faults_end.div_ceil(SECOND),
            faults: env.fault_counts,
            marks: env.marks,
            coverage: env.host.checker.coverage().clone(),
            mattered: forks.mattered() + mutants().map(|mutants| mutants.mattered()).sum::<u64>(),
            reached: mutant::ALL.into_iter().filter(is_reached).collect(),
            live: env.stage == Stage::Over,
            verdict: Verdict::Violated,
            violation,
            suspicion: env.host.checker.suspicion().cloned(),
        };
        if report.violation.is_none() {
            report.verdict = match report.lacking().is_empty() {
                true => Verdict::Passed,
                false => Verdict::Inconclusive,
            };
        }
        report
    }
}

#[cfg(test)]
mod tests;

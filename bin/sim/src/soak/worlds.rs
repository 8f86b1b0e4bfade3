//! The worlds of a soak: how each runs a seed, and how it shrinks and saves a failure.
//!
//! A third of the CPU time goes to tiny seeds. Two in three of the other cluster seeds inject
//! faults for only 20 or 30 s, instead of a minute.

use std::fmt;
use std::path::Path;

use clap::ValueEnum;
use trialog_core::mutant::Mutant;
use trialog_runs::Span;
use trialog_runs::source::{Loaded, Source, unwritable};
use trialog_seeds::cause::Cause;
use trialog_seeds::{Strict, ViolationRecord, again, pool, printable_lines, small_world};
use trialog_sim::choice::Draws;
use trialog_sim::shrink::{Attempt, Failing, Runner, shrink};
use trialog_sim::trace::Rank;
use trialog_sim::{Verdict, Violation, html, trace_plan};
use trialog_sim_harness::{self as harness, Detail, SmallWorld};
use trialog_terminal::exit::Failure;

/// Stands for the invariant after a panic of the simulator itself.
const SIMULATOR_PANIC: &str = "simulator-panic";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum World {
    /// `sim run` with one, three or five nodes, one feature and 6 or 10 s of faults
    Tiny,
    /// `sim run` with one node
    Single,
    /// `sim run` with three nodes
    Cluster,
    /// `sim run` with 2, 4, 5, 6 or 7 nodes, whose roles the seed picks
    Roles,
    /// `sim run` with three nodes and tiered storage
    Tiered,
    /// `sim storage`
    Storage,
    /// `sim scheduler`
    Scheduler,
    /// `sim quorum`
    Quorum,
    /// `sim replication`
    Replication,
    /// `sim groups`
    Groups,
    /// `sim transactions`
    Transactions,
    /// `sim backup`
    Backup,
}

pub enum Outcome {
    /// With the names of the exemptions that the run used.
    Passed(Vec<&'static str>),
    Inconclusive,
    Failed(Box<FailedRun>),
}

pub struct FailedRun {
    pub violation: ViolationRecord,
    /// `None` after a panic of the simulator.
    run: Option<Run>,
}

enum Run {
    Nodes(Box<Failing>),
    Small(&'static SmallWorld, Box<(harness::Plan, harness::Report)>),
}

impl World {
    /// Its share of the time.
    pub fn weight(self) -> u128 {
        match self {
            World::Tiny => 16,
            World::Cluster | World::Replication => 6,
            World::Single | World::Storage => 4,
            World::Roles => 3,
            World::Tiered => 2,
            World::Scheduler
            | World::Quorum
            | World::Groups
            | World::Transactions
            | World::Backup => 1,
        }
    }

    /// The outcome of a seed, and its suspicion.
    pub fn run(
        self,
        seed: u64,
        mutant: Option<Mutant>,
        strict: Strict,
    ) -> Result<(Outcome, Option<ViolationRecord>), Failure> {
        let small = |world| {
            let plan = harness::Plan {
                strictness: strict.strictness(),
                ..harness::Plan::new(seed, mutant)
            };
            Ok(run_small(world, plan))
        };
        // The themes follow from the seed's remainders, so nothing else may.
        let mut draws = Draws::new(seed, "soak", 0);
        let (nodes, setting) = match self {
            World::Tiny => (draws.pick(&[1, 1, 1, 1, 3, 3, 3, 5]), None),
            World::Single => (1, None),
            World::Cluster => (3, None),
            World::Roles => (draws.pick(&[2, 4, 5, 6, 7]), None),
            World::Tiered => (3, Some("remote.log.storage.system.enable=true")),
            World::Storage => return small(&trialog_sim_storage::WORLD),
            World::Scheduler => return small(&trialog_sim_scheduler::WORLD),
            World::Quorum => return small(&trialog_sim_quorum::WORLD),
            World::Replication => return small(&trialog_sim_replication::WORLD),
            World::Backup => return small(&trialog_sim_backup::WORLD),
            World::Groups => return small(&trialog_sim_groups::WORLD),
            World::Transactions => return small(&trialog_sim_transactions::WORLD),
        };
        let overrides = setting.map(|text| text.parse().expect("a valid setting"));
        let source = Source::of_nodes(
            nodes,
            self.fault_phase(nodes, draws),
            Vec::from_iter(overrides),
            mutant,
            strict,
        );
        let planner = source.planner()?;
        let Loaded { plan, replay, .. } = match pool::caught(|| planner.draw(seed)) {
            Ok(loaded) => loaded?,
            Err(panic) => {
                let replay =
                    format!("trialog sim soak --for 0s --worlds {self} --first-seed {seed}");
                return Ok((panicked(panic, replay), None));
            }
        };
        let report = match pool::caught(|| trialog_sim::run_plan(&plan)) {
            Ok(report) => report,
            Err(panic) => return Ok((panicked(panic, replay), None)),
        };
        let suspicion = (report.suspicion.as_ref())
            .map(|suspicion| ViolationRecord::new(suspicion, replay.clone()));
        let outcome = match report.violation.clone() {
            Some(violation) => violated(
                &violation,
                replay,
                Run::Nodes(Box::new(Failing { plan, report })),
            ),
            None if report.verdict == Verdict::Passed => {
                Outcome::Passed(report.exemptions.keys().map(|used| used.name()).collect())
            }
            None => Outcome::Inconclusive,
        };
        Ok((outcome, suspicion))
    }

    /// Most bugs show early in a run or at its end, so more short runs find more. One full seed in
    /// three has the time for expiries and long absences.
    fn fault_phase(self, nodes: usize, mut draws: Draws) -> Span {
        let seconds: &[u64] = match (self, nodes) {
            (World::Tiny, _) => &[6, 10],
            (_, 1) => &[20, 20, 60],
            _ => &[30, 30, 60],
        };
        Span {
            ms: draws.pick(seconds) * 1000,
        }
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.to_possible_value()
                .expect("no world is hidden")
                .get_name(),
        )
    }
}

impl FailedRun {
    pub fn cause(&self) -> Cause {
        Cause::new(&self.violation.invariant, &self.violation.message)
    }

    /// Shrinks the run, writes its plan and reports, and returns its violation.
    pub fn save(
        self,
        directory: &Path,
        is_expired: &dyn Fn() -> bool,
    ) -> Result<ViolationRecord, Failure> {
        std::fs::create_dir_all(directory).map_err(|error| unwritable(directory, &error))?;
        let mut runner = SameCause {
            cause: self.cause(),
            is_expired,
        };
        let shrunk = pool::caught(|| match self.run {
            Some(Run::Nodes(failing)) => save_plan(shrink(*failing, &mut runner), directory),
            Some(Run::Small(world, run)) => {
                let (plan, report) = small_world::shrink(world, *run, is_expired);
                let violation = report.violation.as_ref().expect("a failed run");
                let record =
                    ViolationRecord::new(violation, small_world::replay_line(world, &plan));
                Ok((record, (world.explain)(&plan, &report, Detail::Decisions)))
            }
            None => Ok((self.violation.clone(), Vec::new())),
        });
        let (violation, trace) = shrunk.unwrap_or_else(|panic| {
            let line = format!("the simulator failed while it shrank or traced this run: {panic}");
            Ok((self.violation.clone(), vec![line]))
        })?;
        let text = format!(
            "VIOLATED {} at {} ms: {}\n{}\n{}\n  before shrinking: {}\n",
            violation.invariant,
            violation.at_ms,
            violation.message,
            trace.join("\n"),
            again(&violation.replay),
            self.violation.replay
        );
        write(&directory.join("report.txt"), &printable_lines(&text))?;
        Ok(violation)
    }
}

fn run_small(
    world: &'static SmallWorld,
    plan: harness::Plan,
) -> (Outcome, Option<ViolationRecord>) {
    let replay = small_world::replay_line(world, &plan);
    let report = match pool::caught(|| (world.run)(&plan)) {
        Ok(report) => report,
        Err(panic) => return (panicked(panic, replay), None),
    };
    let suspicion = small_world::suspicion_of(world, &plan, &report);
    let outcome = match report.violation.clone() {
        Some(violation) => violated(
            &violation,
            replay,
            Run::Small(world, Box::new((plan, report))),
        ),
        None => Outcome::Passed(Vec::new()),
    };
    (outcome, suspicion)
}

fn violated(violation: &Violation, replay: String, run: Run) -> Outcome {
    Outcome::Failed(Box::new(FailedRun {
        violation: ViolationRecord::new(violation, replay),
        run: Some(run),
    }))
}

fn panicked(message: String, replay: String) -> Outcome {
    let violation = ViolationRecord {
        invariant: SIMULATOR_PANIC.to_owned(),
        grade: None,
        at_ms: 0,
        message,
        replay,
    };
    Outcome::Failed(Box::new(FailedRun {
        violation,
        run: None,
    }))
}

/// Writes the plan and its HTML report. Returns its violation and explanation.
fn save_plan(
    failing: Failing,
    directory: &Path,
) -> Result<(ViolationRecord, Vec<String>), Failure> {
    let Loaded { plan, replay, .. } =
        Loaded::save(failing.plan, &failing.report, &directory.join("plan.json"))?;
    let (report, trace) = trace_plan(&plan, Rank::Idle);
    write(
        &directory.join("report.html"),
        &html(&plan, &report, &trace, &replay),
    )?;
    let violation = report.violation.expect("a failed run");
    Ok((
        ViolationRecord::new(&violation, replay),
        trace.explanation(),
    ))
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|error| unwritable(path, &error))
}

/// Shrinks on the current thread, and rejects a plan that fails for another cause.
struct SameCause<'a> {
    cause: Cause,
    is_expired: &'a dyn Fn() -> bool,
}

impl Runner for SameCause<'_> {
    fn first(&mut self, count: usize, attempt: Attempt<'_>) -> Option<(usize, Failing)> {
        (0..count)
            .take_while(|_| !self.is_expired())
            .find_map(|index| {
                let failing = attempt(index)?;
                (Cause::of(failing.report.violation.as_ref()?) == self.cause)
                    .then_some((index, failing))
            })
    }

    fn is_expired(&self) -> bool {
        (self.is_expired)()
    }

    fn improved(&mut self, _: &Failing) {}
}

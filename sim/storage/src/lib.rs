//! The storage world: the log store alone on a simulated disk, crashed after every disk operation of a short trace.
//!
//! A cluster run crashes a few times, so it rarely hits a window that is one operation wide. This world hits each of them. It compares the
//! store with a plain model through the store's public interface, and decodes Trialog's own files only to classify damage
//! and to check that a start has understood them.
#![forbid(unsafe_code)]

mod access_errors;
mod actions;
mod crashes;
mod damage;
mod invalid_requests;
mod journal_volume;
mod model;
mod process;
mod reads;
mod setup;
mod shifted_batches;
mod small_files;
mod startup;
mod trace;
mod transactions;
mod world;

use std::collections::BTreeMap;

use trialog_sim_base::{Subject, Violation};
use trialog_sim_harness::{Checked, Detail, Plan, Report, SmallWorld, require};
use trialog_sim_trace::Subjects;

use crashes::Forks;
use world::World;

/// The entry points of this world.
pub static WORLD: SmallWorld = SmallWorld {
    name: "storage",
    run,
    explain,
};

/// The number of actions in a trace.
const ACTIONS: u16 = 50;
/// Counts the points of the trace at which it was forked.
const CRASH_POINTS: &str = "crash_points";

/// Runs the trace, with all its forks.
fn run(plan: &Plan) -> Report {
    let mut world = World::new(plan.seed, plan.mutant);
    let forks = plan.mutant.map_or(Forks::Everywhere, |_| Forks::NearMutant);
    let outcome = world.run(plan, forks);
    Report {
        hash: world.process.hash.value(),
        last_action: world.crashes.action,
        operations: world.appends,
        counts: BTreeMap::from([
            (CRASH_POINTS, world.crashes.point),
            ("recoveries", world.process.starts - 1),
        ]),
        mattered: world.process.mutants.mattered() + world.crashes.mattered_in_forks,
        violation: outcome.err().map(|(invariant, message)| Violation {
            invariant,
            at: world.process.now.mono.0,
            message,
            subject: Subject::Node,
        }),
        marks: world.process.marks,
    }
}

/// The actions and events that led to the end of `report`, including those of the fork that failed.
fn explain(plan: &Plan, report: &Report, detail: Detail) -> Vec<String> {
    let mut world = World::new(plan.seed, plan.mutant);
    world.process.trace.enable(detail == Detail::Io);
    // The report already has the outcome.
    let _ = world.run(plan, Forks::At(report.counts[CRASH_POINTS]));
    let logs = Subjects::Logs(world.partitions.iter().map(ToString::to_string).collect());
    let violation = report
        .violation
        .as_ref()
        .filter(|_| detail == Detail::Decisions);
    logs.explain(&world.process.trace.into_notes(), violation)
}

impl World {
    fn run(&mut self, plan: &Plan, forks: Forks) -> Checked {
        self.crashes.forks = forks;
        self.process.trace.note(|| self.setup.to_string());
        self.start()?;
        self.create_logs()?;
        for (action, draws) in plan.streams(ACTIONS) {
            self.crashes.begin_action(action);
            self.process.draws = draws;
            self.keep_version()?;
            self.act()?;
        }
        self.check_idle()
    }
}

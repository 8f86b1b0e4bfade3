//! The storage world: the log store alone on a simulated disk, crashed after every disk operation of a short trace.
//!
//! A cluster run crashes a few times, so it rarely hits a window that is one operation wide. This world hits each of them. It compares the
//! store with a plain model through the store's public interface, and decodes none of Trialog's own files.
#![forbid(unsafe_code)]

mod actions;
mod crashes;
mod damage;
mod model;
mod process;
mod reads;
mod setup;
mod startup;
mod trace;
mod world;

use std::collections::BTreeMap;

use trialog_core::mark::Mark;
use trialog_core::mutant::Mutant;
use trialog_sim_base::{Invariant, Subject, Verdict, Violation};

use crashes::Forks;
use world::World;

/// The number of actions in a trace.
const ACTIONS: u64 = 50;

/// The result of one seed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The seed of the run.
    pub seed: u64,
    /// A hash of the trace's effects.
    pub hash: u64,
    /// The batches that the trace appended.
    pub appends: u64,
    /// The points of the trace at which it was forked.
    pub crash_points: u64,
    /// The restarts of the trace and all its forks.
    pub recoveries: u64,
    /// Rare branches that the trace or a fork reached.
    pub marks: BTreeMap<Mark, u64>,
    /// How often the mutant changed what the store did.
    pub mattered: u64,
    /// The first violation.
    pub violation: Option<Violation>,
}

impl Report {
    /// The outcome of the run.
    #[must_use]
    pub fn verdict(&self) -> Verdict {
        match self.violation {
            Some(_) => Verdict::Violated,
            None => Verdict::Passed,
        }
    }
}

/// Runs the trace that `seed` draws, with all its forks.
#[must_use]
pub fn run(seed: u64, mutant: Option<Mutant>) -> Report {
    let mut world = World::new(seed, mutant);
    let forks = mutant.map_or(Forks::Everywhere, |_| Forks::NearMutant);
    let outcome = world.run(forks);
    Report {
        seed,
        hash: world.process.hash.value(),
        appends: world.appends,
        crash_points: world.crashes.point,
        recoveries: world.process.starts - 1,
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
#[must_use]
pub fn explain(report: &Report, mutant: Option<Mutant>, shows_disk: bool) -> Vec<String> {
    let mut world = World::new(report.seed, mutant);
    world.process.trace.enable(shows_disk);
    // The report already has the outcome.
    let _ = world.run(Forks::At(report.crash_points));
    world.process.trace.into_lines()
}

impl World {
    fn run(&mut self, forks: Forks) -> Checked {
        self.crashes.forks = forks;
        self.process.trace.note(|| self.setup.to_string());
        self.start()?;
        self.create_logs()?;
        for _ in 0..ACTIONS {
            self.keep_version()?;
            self.act()?;
        }
        self.check_idle()
    }
}

/// A result whose error is a violated invariant, with its message.
type Checked<T = ()> = Result<T, (Invariant, String)>;

/// Returns a violation of the invariant unless the condition holds.
macro_rules! require {
    ($holds:expr, $invariant:ident, $($message:tt)+) => {
        let holds: bool = $holds;
        if !holds {
            return Err((trialog_sim_base::Invariant::$invariant, format!($($message)+)));
        }
    };
}
use require;

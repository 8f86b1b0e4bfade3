//! The deterministic simulator of Trialog: the real core in a world made of one seed.
//!
//! Network, disk, clocks, processes, clients and checkers are data here; nothing owns a file, a thread or a wall clock.
#![forbid(unsafe_code)]

mod brief;
pub mod capture;
pub mod check;
pub mod choice;
pub mod client;
pub mod clock;
pub mod coverage;
pub mod disk;
pub mod faults;
pub mod hardware;
pub mod hash;
mod limits;
mod machine;
pub mod mutants;
pub mod net;
pub mod plan;
pub mod report;
pub mod script;
pub mod shrink;
mod text;
mod trace;
mod world;

pub use check::{About, Invariant, Violation};
pub use plan::{NODES_MAX, Plan, Template};
pub use report::{Report, Verdict};
pub use text::Nanos;
pub use trace::LINES_MAX as STORY_LINES_MAX;
pub use world::RunOptions;

use trialog_core::mutant::Mutant;

/// How to run a seed.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Simulated milliseconds in which faults strike; the liveness phase follows.
    pub duration_ms: u64,
    /// How many nodes there are, up to [`NODES_MAX`]. Of 1 or 3 each is broker and controller; otherwise the seed draws the roles.
    pub nodes: usize,
    /// A rule of the node that is broken.
    pub mutant: Option<Mutant>,
    /// Run healthy nodes, and report which mutants would have changed the run.
    pub probes: bool,
    /// Keep the events as text.
    pub keep_log: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            duration_ms: 60_000,
            nodes: 1,
            mutant: None,
            probes: false,
            keep_log: false,
        }
    }
}

impl Options {
    /// The plan that `seed` draws.
    ///
    /// # Panics
    /// If the duration or the number of nodes is out of range.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        let template = Template {
            duration: Some(Nanos(self.duration_ms * client::MILLISECOND)),
            nodes: Some(self.nodes),
            mutant: self.mutant,
            ..Template::default()
        };
        template
            .draw(seed)
            .unwrap_or_else(|error| panic!("{error}"))
    }
}

/// Runs the plan that `seed` draws.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    let run_options = RunOptions {
        probes: options.probes,
        keep_log: options.keep_log,
        stop_at: None,
    };
    run_with(&options.plan(seed), run_options)
}

/// Runs a plan to its end. Within a release, a plan gives the same report in every build and on every machine.
#[must_use]
pub fn run_plan(plan: &Plan) -> Report {
    run_with(plan, RunOptions::default())
}

/// [`run_plan`] with options.
#[must_use]
pub fn run_with(plan: &Plan, options: RunOptions) -> Report {
    world::World::new(plan, options).run(plan)
}

/// Runs a plan again and returns the trace of its violation, in at most [`STORY_LINES_MAX`] lines.
#[must_use]
pub fn story(plan: &Plan, violation: &Violation) -> Vec<String> {
    world::World::new(plan, RunOptions::default()).tell(violation)
}

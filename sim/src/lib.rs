//! The deterministic simulator of Trialog: the real core in a world made of one seed.
//!
//! Network, disk, clocks, processes, clients and checkers are data here; nothing owns a file, a thread or a wall clock.
//! This package draws plans and runs them. It re-exports what the commands need of the other packages.
#![forbid(unsafe_code)]

pub mod capture;
mod html;
pub mod mutants;
pub mod plan;
pub mod report;
pub mod script;
pub mod shrink;
mod world;

pub use trialog_sim_base::text::Nanos;
pub use trialog_sim_base::{
    Grade, Invariant, Strictness, Subject, Verdict, Violation, choice, clock, damage, disk, faults,
    names,
};
pub use trialog_sim_client::admin::properties::changeable_properties;
pub use trialog_sim_client::committer;
pub use trialog_sim_hosted as hosted;
pub use trialog_sim_model::rollback::Cause;
pub use trialog_sim_model::{coverage, exemptions};
pub use trialog_sim_trace as trace;

pub use html::html;
pub use plan::{NODES_MAX, Plan, Template};
pub use report::Report;
pub use world::{RunOptions, World};

use trialog_core::mutant::Mutant;

use trace::{Rank, Trace};
use trialog_sim_tracer::Tracer;

/// How to run a seed.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Simulated milliseconds during which faults are injected. The liveness phase follows.
    pub duration_ms: u64,
    /// How many nodes there are, up to [`NODES_MAX`]. Of 1 or 3 each is broker and controller; otherwise the seed draws the roles.
    pub nodes: usize,
    /// The known bug to enable in the nodes.
    pub mutant: Option<Mutant>,
    /// Run healthy nodes, and report which mutants would have changed the run.
    pub probes: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            duration_ms: 60_000,
            nodes: 1,
            mutant: None,
            probes: false,
        }
    }
}

impl Options {
    /// The strict plan that `seed` draws.
    ///
    /// # Panics
    /// If the duration or the number of nodes is out of range.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        let template = Template {
            duration: Some(Nanos(self.duration_ms * clock::MILLISECOND)),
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
    World::new(plan, options).run()
}

/// [`run_plan`] with the events of the run. Those that rank below `detail` may be missing.
#[must_use]
pub fn trace_plan(plan: &Plan, detail: Rank) -> (Report, Trace) {
    let run = |watched: Option<&str>| {
        let (report, mut trace) = World::new(plan, RunOptions::default())
            .run_traced(Tracer::of_simulation(detail, watched));
        trace.mutant_notice = plan.mutant.map(mutants::notice);
        (report, trace)
    };
    let (report, trace) = run(None);
    // Reading files is too slow for all logs, and only the violation identifies the one that matters.
    let needs_files =
        report
            .violation
            .as_ref()
            .is_some_and(|violation| match violation.invariant {
                Invariant::Derived | Invariant::Damaged | Invariant::Unsynced => true,
                Invariant::Lost | Invariant::Undeleted => plan.nodes == 1,
                _ => false,
            });
    if needs_files {
        run(trace.affected_log())
    } else {
        (report, trace)
    }
}

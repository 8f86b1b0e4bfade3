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
pub mod hash;
mod machine;
pub mod mutants;
pub mod net;
pub mod report;
pub mod script;
mod trace;
pub mod workload;
mod world;

pub use check::{About, Invariant, Violation};
pub use report::{Report, Verdict};
pub use trace::LINES_MAX as STORY_LINES_MAX;

use std::collections::BTreeMap;

use trialog_core::mutant::Mutant;

/// The most nodes of a world.
pub const NODES_MAX: usize = 7;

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

/// Why the nodes of such a run would not take their configuration, if they would not.
#[must_use]
pub fn refusal(options: &Options) -> Option<String> {
    let names = machine::names(options.nodes);
    let seat = machine::Seat {
        place: 0,
        names: &names,
        voters: 0..options.nodes,
        is_broker: true,
    };
    let config = seat.config(&BTreeMap::new(), 1);
    config.err().map(|errors| errors.to_string())
}

/// Runs one seed to its end. The same seed and options give the same report, in every build and on every machine.
#[must_use]
pub fn run(seed: u64, options: &Options) -> Report {
    world::World::new(seed, options).run(seed)
}

/// Runs a seed once more to tell how the violation came about that its report has: a sentence a line, at most
/// [`STORY_LINES_MAX`] of them.
#[must_use]
pub fn story(seed: u64, options: &Options, violation: &Violation) -> Vec<String> {
    let options = Options {
        keep_log: false,
        ..*options
    };
    world::World::new(seed, &options).tell(violation)
}

//! Captures the inputs of simulated nodes, so that the production recorder can be tested on everything that a cluster does.

pub use trialog_sim_machine::Incarnation;

use crate::Options;
use crate::world::{RunOptions, World};

/// Runs a seed and returns every incarnation of every node.
#[must_use]
pub fn incarnations(seed: u64, options: &Options) -> Vec<Incarnation> {
    World::new(&options.plan(seed), RunOptions::default()).capture()
}

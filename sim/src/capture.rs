//! Captures the inputs of simulated nodes, so that the production recorder can be tested on everything that a cluster does.

use trialog_core::config::Config;
use trialog_core::io::{Boot, Input};
use trialog_core::log::Sizes;
use trialog_core::time::Now;

use crate::Options;
use crate::world::{RunOptions, World};

/// One node process, from its start to its end.
#[derive(Clone, Debug)]
pub struct Incarnation {
    /// Its configuration.
    pub config: Config,
    /// The seed of its random choices.
    pub seed: [u8; 32],
    /// The log directories, listeners and boot id that it started with.
    pub boot: Boot,
    /// The sizes of its caches and batches.
    pub sizes: Sizes,
    /// Its inputs, in order.
    pub inputs: Vec<(Now, Input)>,
}

/// Runs a seed and returns every incarnation of every node.
#[must_use]
pub fn incarnations(seed: u64, options: &Options) -> Vec<Incarnation> {
    World::new(&options.plan(seed), RunOptions::default()).capture()
}

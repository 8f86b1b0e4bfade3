//! The chunk sizes of a small world.

use trialog_base::chunk::ChunkLimits;
use trialog_log::Sizes;
use trialog_sim_base::choice::Draws;

/// The deployed sizes, but in a third of the seeds with chunks that even a small world exceeds.
#[must_use]
pub fn drawn_sizes(seed: u64) -> Sizes {
    let mut draws = Draws::new(seed, "chunks", 0);
    let is_small = draws.one_in(3);
    Sizes {
        chunk_items: is_small.then(|| draws.pick(&[1, 1, 2])),
        chunk_bytes: is_small.then(|| draws.pick(&[200, 1000])),
        ..Sizes::default()
    }
}

/// The same limits, for a world that runs a component without a node.
#[must_use]
pub fn chunk_limits(seed: u64) -> ChunkLimits {
    drawn_sizes(seed).chunk_limits()
}

//! Derives the earliest delete horizon that a pass may write. KIP-534.
//!
//! A tombstone or marker goes once the time in its batch has passed, so a wrong time there would
//! excuse its early removal. Kafka's `Cleaner.cleanInto` counts `delete.retention.ms` from the pass.

use trialog_sim_model::Model;

use super::Replica;

/// A node's two clocks are rounded separately, and it may follow another node's.
const ROUNDING_MS: i64 = 5;

/// The start of a cleaned segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rewrite {
    /// The simulated time.
    at: u64,
    /// The node's time.
    wall_ms: i64,
    /// The lowest `delete.retention.ms` since then.
    retention_ms: i64,
}

impl Rewrite {
    pub fn begin(replica: &Replica<'_>) -> Rewrite {
        let step = replica.step;
        Rewrite {
            at: step.now,
            wall_ms: step.machines[step.machine].times(step.now).0.wall.0,
            retention_ms: replica.view.config.delete_retention_ms,
        }
    }

    pub fn note_properties(&mut self, replica: &Replica<'_>) {
        let retention_ms = replica.view.config.delete_retention_ms;
        self.retention_ms = self.retention_ms.min(retention_ms);
    }

    /// `None` if a clock has stepped meanwhile.
    pub fn horizon_ms_min(self, model: &Model) -> Option<i64> {
        let has_stepped = model.clocks.is_corrected_since(self.at)
            || model.clocks.jumps().iter().any(|at| *at >= self.at);
        (!has_stepped).then(|| (self.wall_ms - ROUNDING_MS).saturating_add(self.retention_ms))
    }
}

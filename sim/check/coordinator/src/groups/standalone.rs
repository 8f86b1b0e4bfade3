//! The reference model for a group state machine that runs outside a node, where every append is
//! committed at once.

use std::collections::BTreeSet;

use trialog_core::config::Config;
use trialog_core::coordinator::TraceEvent;
use trialog_core::group::Groups;
use trialog_core::time::{ExpiryTime, Instant, Now};
use trialog_sim_base::Invariant;

use super::{Histories, NodeModel, Step};

/// The checker of one coordinator and its successors.
#[derive(Debug, Default)]
pub struct Standalone {
    model: NodeModel,
    histories: Histories,
}

impl Standalone {
    /// Checks the next events.
    ///
    /// # Errors
    /// The violated invariant, and the difference from the model.
    pub fn check(
        &mut self,
        now: Now,
        config: &Config,
        events: Vec<TraceEvent<Groups>>,
    ) -> Result<(), (Invariant, String)> {
        let step = Step {
            machine: 0,
            incarnation: 0,
            config,
            high_watermark: &|_| None,
            now,
            expiry: ExpiryTime::trusting(now.wall),
            effects: &[],
        };
        let result = self
            .model
            .apply_all(&step, &mut self.histories, &BTreeSet::new(), events);
        result.map_err(|failure| {
            let group = failure.group.unwrap_or_default();
            (failure.invariant, format!("{group:?}: {}", failure.message))
        })
    }

    /// The time at which the coordinator must act without a request.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.model.next_deadline.as_ref().map(|(at, _)| *at)
    }
}

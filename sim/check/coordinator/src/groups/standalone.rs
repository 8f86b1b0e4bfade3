//! The reference model for a group state machine that runs outside a node, where every append is
//! committed at once.

use std::collections::BTreeSet;

use trialog_base::config::Config;
use trialog_base::time::{ExpiryTime, Instant, Now};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_sim_base::Invariant;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex};
use trialog_wire::wire::Str;

use super::classic::Classic;
use super::consumer::Consumer;
use super::group::{Group, Kind};
use super::{Histories, NodeModel, Step};

/// The checker of one coordinator and its successors.
#[derive(Debug, Default)]
pub struct Standalone {
    model: NodeModel,
    histories: Histories,
}

/// A group without members and offsets, whose records are older than the run.
#[derive(Clone, Copy, Debug)]
pub enum OldGroup {
    /// A classic group of consumers.
    Classic {
        /// Its last generation.
        generation: i32,
        /// When its last member left, by the wall clock.
        empty_since_ms: i64,
    },
    /// A consumer group with this group epoch and assignment epoch.
    Consumer(i32),
}

impl Standalone {
    /// The log begins with one batch that has the group `id`, and this epoch and end.
    pub fn inherit(&mut self, id: Str, group: OldGroup, epoch: LeaderEpoch, end: Offset) {
        let kind = match group {
            OldGroup::Classic {
                generation,
                empty_since_ms,
            } => {
                let mut group = Classic::default();
                group.generation = generation;
                group.empty_since_ms = empty_since_ms;
                group.protocol_type = "consumer".into();
                group.stored = Some(Box::new(group.clone()));
                Kind::Classic(group)
            }
            OldGroup::Consumer(epoch) => Kind::Consumer(Consumer::new(epoch)),
        };
        let group = Group {
            kind,
            ..Group::default()
        };
        let history = self.histories.entry(PartitionIndex(0)).or_default();
        history.append(None, epoch, end, vec![(id, group)]);
    }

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
            (
                failure.invariant,
                format!("\"{group}\": {}", failure.message),
            )
        })
    }

    /// The time at which the coordinator must act without a request.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.model.next_deadline.as_ref().map(|(at, _)| *at)
    }
}

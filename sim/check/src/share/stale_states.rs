//! Tracks the share partitions whose initialization a deposed share coordinator has missed.
//!
//! Such a coordinator rejects a partition leader's read, and the leader's consumers then get
//! UNKNOWN_SERVER_ERROR. Kafka does the same: `ShareCoordinatorShard.maybeGetReadStateError` writes
//! no record, so `CoordinatorRuntime` responds without noticing the successor, and
//! `SharePartition.fetchPersisterError` turns the error into that code.

use std::collections::BTreeMap;

use trialog_core::node::Node;
use trialog_metadata::SHARE_STATE_TOPIC;
use trialog_share::ShareKey;
use trialog_sim_base::clock::SECOND;
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::observation::Step;
use trialog_wire::wire::Str;

use super::stored;

/// The longest way of the coordinator's error to a consumer: the timeouts of both requests, and
/// the second for which the leader keeps the error.
const DELAY_MAX: u64 = 12 * SECOND;

/// When a deposed coordinator last served without the state of each share partition.
#[derive(Clone, Debug, Default)]
pub(super) struct StaleStates(BTreeMap<ShareKey, u64>);

impl StaleStates {
    /// Follows each step of a node.
    pub fn observe<'a>(
        &mut self,
        step: &Step<'_>,
        node: &Node,
        groups: impl Iterator<Item = &'a Str>,
        model: &Model,
    ) {
        if !may_be_deposed(step, node) {
            return;
        }
        for group in groups {
            for (topic, index, _) in node.image().topics.partitions_after(None) {
                let key = ShareKey::new(group, (topic, index));
                let id = Some(node_id(step.machine));
                if stored(node, &key) == Some(None)
                    && !model.coordinates_share(group, (topic, index), id)
                {
                    self.0.insert(key, step.now);
                }
            }
        }
    }

    /// Whether a deposed coordinator may be the source of an error for `key` that arrives `now`.
    pub fn explains(&self, key: &ShareKey, now: u64) -> bool {
        self.0.get(key).is_some_and(|at| now <= at + DELAY_MAX)
    }
}

/// Whether another node knows a later leader of a partition that this one coordinates.
fn may_be_deposed(step: &Step<'_>, node: &Node) -> bool {
    let Some(topic) = node.image().topics.id(SHARE_STATE_TOPIC) else {
        return false;
    };
    let states = node.share_states();
    states.partitions().any(|index| {
        let nodes = step.machines.iter().filter_map(|other| other.node());
        let mut views = nodes.filter_map(|other| other.image().topics.partition(topic, index.0));
        views.any(|known| Some(known.leader_epoch) > states.epoch(index))
    })
}

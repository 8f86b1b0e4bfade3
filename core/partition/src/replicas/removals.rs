//! Finds the logs of replicas that were reassigned away and back before this broker could delete them.
//!
//! The other replicas may have removed tombstones meanwhile, so a follower that continued from such a log would keep deleted keys.
//!
//! A broker that catches up from a metadata snapshot never sees the removal, so it keeps the old
//! log.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::{Config, LogConfig, topic_key};
use trialog_extension::balance::Reason;
use trialog_log::LogStore;
use trialog_metadata::features::REPLICA_EPOCHS_FROM;
use trialog_metadata::{Delta, Image, Partition, Resource, Topic};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, PartitionIndex, Uuid};

use super::placement::is_electable;

/// The removals of this broker's replicas that replay has shown, including those before the broker started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Removals {
    /// The leader epoch after the latest removal, by topic and partition. The replica has not been in the ISR since.
    epochs: BTreeMap<(Uuid, i32), LeaderEpoch>,
    /// The replicas whose latest removal came while self-healing could take this broker for dead.
    in_absence: BTreeSet<(Uuid, i32)>,
}

impl Removals {
    /// Records the removals in `delta`. Forgets those of deleted topics, and of replicas that are in the ISR again.
    pub(super) fn note(&mut self, node: NodeId, image: &Image, delta: &Delta) {
        let mut is_absent = None;
        for (&(id, index, broker), &epoch) in &delta.replicas_removed {
            if broker == node {
                self.epochs.insert((id, index), epoch);
                if *is_absent.get_or_insert_with(|| may_count_as_dead(image, node)) {
                    self.in_absence.insert((id, index));
                } else {
                    self.in_absence.remove(&(id, index));
                }
            }
        }
        if self.epochs.is_empty() {
            return;
        }
        for &(id, index) in &delta.partitions {
            let state = image.topics.partition(id, index);
            if state.is_some_and(|state| state.isr.contains(&node.0)) {
                self.epochs.remove(&(id, index));
            }
        }
        for topic in &delta.topics_removed {
            for index in topic.partitions.keys() {
                self.epochs.remove(&(topic.id, *index));
                self.in_absence.remove(&(topic.id, *index));
            }
        }
    }

    /// Whether the log of a removed replica must be kept, as that of a broker that was down. It may
    /// have records that an unclean or unverified leader lacks, and no operator has given them up.
    pub(super) fn take_in_absence(&mut self, partition: (Uuid, i32)) -> bool {
        self.in_absence.remove(&partition)
    }

    /// The log that an assigned replica must replace with an empty one: it has no record from after the removal, the replica cannot be
    /// elected, and another one leads. `state` must come from an image that has this incarnation's registration.
    ///
    /// Without a leader the log may be the last one left, so the decision waits. The replica cannot fetch until then.
    pub(super) fn take_outdated_log(
        &mut self,
        store: &LogStore,
        node: NodeId,
        (id, index): (Uuid, i32),
        state: &Partition,
    ) -> Option<LogId> {
        if state.leader == NodeId::NONE {
            return None;
        }
        let epoch = self.epochs.remove(&(id, index))?;
        let log = store.find(id, PartitionIndex(index))?;
        let view = store.view(log)?;
        let is_outdated =
            view.health.is_online() && view.start < view.end && view.last_epoch < epoch;
        (is_outdated && !is_electable(state, node)).then_some(log)
    }
}

fn may_count_as_dead(image: &Image, node: NodeId) -> bool {
    let state = image.balance_state();
    let mut steps = state.running.iter().map(|running| &running.step);
    (state.enabled.contains(&Reason::DeadBroker) && !image.is_unfenced(node.0))
        || steps.any(|step| step.reason == Reason::DeadBroker && step.removed() == Some(node.0))
}

/// Whether a topic's outdated logs are replaced. Only a compacted topic has tombstones to miss.
///
/// The empty log must not be elected: neither by an automatic unclean election, nor after a delayed ISR expansion from before a restart.
pub(super) fn replaces_logs_of(config: &Config, image: &Image, topic: &Topic) -> bool {
    let overrides = image.config(&Resource::topic(topic.name.clone()));
    LogConfig::resolve(config, overrides).compact
        && !config.topic_value(topic_key::UNCLEAN_LEADER_ELECTION_ENABLE, overrides)
        && image.metadata_version() >= REPLICA_EPOCHS_FROM
}

//! Adds replicas to the topics that have got too few for lack of brokers.
//!
//! Internal topics grow whenever the cluster reaches three brokers. Any other topic grows only
//! while it is [`Growth::Pending`]. Growth consists of ordinary reassignments (KIP-455) that remove
//! no replica, so any controller completes them.

use std::collections::BTreeMap;

use trialog_base::config::replication::FACTOR;
use trialog_base::config::{BrokerKey, broker_key, tiering};
use trialog_base::time::Instant;
use trialog_extension::entry::StateKey;
use trialog_extension::replication::Growth;
use trialog_metadata::{OFFSETS_TOPIC, Partition, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{MetadataRecord, PartitionChangeRecord};

use super::{state, state_record};
use crate::Controller;
use crate::reassignments::is_reassigned;

/// Each internal topic, with the property for its replication factor.
pub(super) const INTERNAL_TOPICS: [(&str, BrokerKey<i64>); 4] = [
    (OFFSETS_TOPIC, broker_key::OFFSETS_TOPIC_REPLICATION_FACTOR),
    (
        TRANSACTIONS_TOPIC,
        broker_key::TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
    ),
    (
        SHARE_STATE_TOPIC,
        broker_key::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR,
    ),
    (
        tiering::METADATA_TOPIC,
        broker_key::RLMM_CONFIG_REMOTE_LOG_METADATA_TOPIC_REPLICATION_FACTOR,
    ),
];

/// No further partition of a topic starts to grow while this many are being reassigned.
const MOVES_PER_TOPIC: usize = 10;

pub(crate) fn growth_record(topic: Uuid, growth: Growth) -> MetadataRecord {
    state_record(StateKey::Growth(topic), Some(growth.encode()))
}

impl Controller {
    /// The record that keeps a topic from growing again, after an operator has taken replicas
    /// from a partition and left it with so many `replicas`.
    pub(crate) fn forbid_growth(&self, topic: &Topic, replicas: usize) -> Option<MetadataRecord> {
        let is_needed = self
            .final_factor(topic)
            .is_some_and(|factor| replicas < factor);
        is_needed.then(|| growth_record(topic.id, Growth::Forbidden))
    }

    /// The record that lets a topic replace the replicas that it is about to lose, if it needs one.
    pub(crate) fn allow_regrowth(&self, id: Uuid) -> Option<MetadataRecord> {
        let topic = self.image.topics.by_id(id)?;
        let target = |each: &Partition| {
            let removing = each.removing_replicas.len();
            each.replicas.len().saturating_sub(removing)
        };
        let factor = topic.partitions.values().map(target).min()?;
        let is_needed = self.growth(id).is_none() && !self.grows_by_default(&topic.name);
        is_needed.then(|| growth_record(id, Growth::Pending(factor)))
    }

    /// The record that deletes a topic's exception, if it has one.
    pub(super) fn forget_growth(&self, topic: Uuid) -> Option<MetadataRecord> {
        self.growth(topic)
            .map(|_| state_record(StateKey::Growth(topic), None))
    }

    /// The records that start the next reassignments of a topic, or that end its growth.
    pub(super) fn review_growth(&mut self, id: Uuid, now: Instant) -> Vec<MetadataRecord> {
        let topic = self.image.topics.by_id(id);
        let Some((topic, mut factor)) =
            topic.and_then(|each| Some((each, self.final_factor(each)?)))
        else {
            return Vec::new();
        };
        let brokers = self.image.brokers.len();
        let mut is_waiting = false;
        // An internal topic skips two replicas: with its own minimum of 2, either broker stops it.
        if brokers < factor && self.growth(id).is_some() {
            factor = brokers;
            is_waiting = now < self.reviews.waits.start(id, now);
        }
        let partitions = || topic.partitions.iter();
        let moving = partitions().filter(|(_, each)| is_reassigned(each)).count();
        let mut short = partitions()
            .filter(|(_, each)| !is_reassigned(each) && each.replicas.len() < factor)
            .peekable();
        if moving == 0 && short.peek().is_none() && !is_waiting {
            return Vec::from_iter(self.forget_growth(id));
        }
        let mut placed = BTreeMap::new();
        let changes = short.filter_map(|(index, partition)| {
            let target = self.grown_replicas(partition, factor, &placed)?;
            let next = self.with_target(partition, &target, &mut placed);
            Some(MetadataRecord::from(PartitionChangeRecord {
                topic_id: id,
                partition_id: *index,
                ..self.reassigned(id, partition, next)?
            }))
        });
        changes
            .take(MOVES_PER_TOPIC.saturating_sub(moving))
            .collect()
    }

    /// Whether this is an internal topic that grows, and the cluster has the brokers for that.
    pub(super) fn is_growing_internal(&self, topic: &Topic) -> bool {
        self.image.brokers.len() >= FACTOR
            && self.growth(topic.id).is_none()
            && self.grows_by_default(&topic.name)
    }

    /// The factor that a topic reaches if there are enough brokers. `None` if it does not grow.
    fn final_factor(&self, topic: &Topic) -> Option<usize> {
        match self.growth(topic.id) {
            Some(Growth::Pending(factor)) => Some(factor),
            Some(Growth::Forbidden) => None,
            None => self.grows_by_default(&topic.name).then_some(FACTOR),
        }
    }

    /// Whether this is an internal topic for which no voter's file sets a lower factor. Brokers
    /// read that property, so the files prove nothing unless one of them is a broker's.
    pub(super) fn grows_by_default(&self, name: &str) -> bool {
        let mut internal = INTERNAL_TOPICS.into_iter();
        let allows = |setting: Option<i64>| setting.is_none_or(|factor| factor >= FACTOR as i64);
        let is_reporting_broker = |id: &NodeId| {
            self.image.brokers.contains_key(&id.0) && self.image.controllers.contains_key(&id.0)
        };
        internal.any(|(topic, key)| topic == name && self.settings_of_voters(key).all(allows))
            && (self.file.roles().broker || self.reviews.voters.iter().any(is_reporting_broker))
    }

    fn growth(&self, topic: Uuid) -> Option<Growth> {
        Growth::decode(state(&self.image, StateKey::Growth(topic))?)
    }

    /// The partition's replicas and enough others, in new racks and on the brokers with the fewest.
    /// `None` unless they can replicate now. `placed` counts this review's replicas by directory.
    fn grown_replicas(
        &self,
        partition: &Partition,
        factor: usize,
        placed: &BTreeMap<Uuid, u64>,
    ) -> Option<Vec<i32>> {
        if partition.leader == NodeId::NONE {
            return None;
        }
        let rack = |id: &i32| self.image.brokers.get(id)?.rack.as_ref();
        let load = |directory: &Uuid| -> u64 {
            let counts = [&self.replicas, placed].map(|counts| counts.get(directory));
            counts.into_iter().flatten().sum()
        };
        let mut replicas = partition.replicas.clone();
        while replicas.len() < factor {
            let candidates = self.image.brokers.iter().filter(|(id, _)| {
                !replicas.contains(id) && self.image.is_active(**id) && self.accepts_replicas(**id)
            });
            let (best, _) = candidates.min_by_key(|(id, broker)| {
                let shares_rack = replicas.iter().any(|other| rack(other) == rack(id));
                (shares_rack, broker.log_dirs.iter().map(load).sum::<u64>())
            })?;
            replicas.push(*best);
        }
        Some(replicas)
    }
}

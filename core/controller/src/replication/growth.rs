//! Derives the replication factor of a new topic, and adds replicas where it was derived too early.
//!
//! Two kinds of topics grow: the internal topics of a cluster that began as one node, and topics
//! that were created while the brokers of a new cluster were still starting. Growth consists of
//! ordinary reassignments (KIP-455) that remove no replica, so any controller completes them.

use std::collections::BTreeMap;

use trialog_base::config::replication::{FACTOR, derived_factor, growth_property};
use trialog_base::config::{BrokerKey, broker_key, tiering};
use trialog_metadata::{
    OFFSETS_TOPIC, Partition, Resource, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, Topic,
};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{MetadataRecord, PartitionChangeRecord};

use super::{Formation, property};
use crate::Controller;
use crate::placement::has_open_directory;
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

/// A stored exception to the rule that only internal topics grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Growth {
    /// The topic got its factor while more brokers were expected, or while some were cordoned.
    Pending,
    /// An operator has chosen the topic's factor.
    Forbidden,
}

impl Growth {
    pub(crate) fn record(self, topic: Uuid) -> MetadataRecord {
        let text = Some(self.text().to_owned());
        property(Resource::all_brokers(), growth_property(topic), text)
    }

    fn text(self) -> &'static str {
        match self {
            Growth::Pending => "pending",
            Growth::Forbidden => "forbidden",
        }
    }
}

impl Controller {
    /// The factor of a new topic that requests none. `None` if `default.replication.factor` is set.
    /// Brokers that are down count, or an outage would leave topics with fewer replicas for good.
    pub(crate) fn derived_factor(&self) -> Option<usize> {
        let is_set = self
            .config
            .explicit(broker_key::DEFAULT_REPLICATION_FACTOR)
            .is_some();
        (!is_set).then(|| derived_factor(self.brokers_for_placement()))
    }

    /// The exception that a new topic with so many `replicas` needs.
    pub(crate) fn growth_of_new_topic(
        &self,
        name: &str,
        replicas: usize,
        is_derived: bool,
    ) -> Option<Growth> {
        if replicas >= FACTOR {
            None
        } else if is_derived {
            let is_short = replicas < derived_factor(self.image.brokers.len());
            (is_short || self.expects_brokers()).then_some(Growth::Pending)
        } else {
            // Only a single voter lowers the factor of an internal topic by itself. It does so by
            // the committed metadata, which may lack brokers that have just registered.
            let is_alone = self.reviews.voters.len() <= 1;
            (!is_alone && self.grows_by_default(name)).then_some(Growth::Forbidden)
        }
    }

    /// The record that keeps a topic from growing again, after an operator has taken replicas
    /// from a partition and left it with so many `replicas`.
    pub(crate) fn forbid_growth(&self, topic: &Topic, replicas: usize) -> Option<MetadataRecord> {
        let is_needed = replicas < FACTOR && self.factor_to_reach(topic).is_some();
        is_needed.then(|| Growth::Forbidden.record(topic.id))
    }

    /// The record that deletes a topic's exception, if it has one.
    pub(crate) fn forget_growth(&self, topic: Uuid) -> Option<MetadataRecord> {
        self.growth(topic)
            .map(|_| property(Resource::all_brokers(), growth_property(topic), None))
    }

    /// The records that start the next reassignments of a topic, or that end its growth.
    pub(super) fn review_growth(&self, id: Uuid) -> Vec<MetadataRecord> {
        let topic = self.image.topics.by_id(id);
        let Some((topic, factor)) =
            topic.and_then(|each| Some((each, self.factor_to_reach(each)?)))
        else {
            return Vec::new();
        };
        let partitions = || topic.partitions.iter();
        let moving = partitions().filter(|(_, each)| is_reassigned(each)).count();
        let mut short = partitions()
            .filter(|(_, each)| !is_reassigned(each) && each.replicas.len() < factor)
            .peekable();
        if moving == 0 && short.peek().is_none() && !self.expects_brokers() {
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

    /// `None` if the topic does not grow.
    fn factor_to_reach(&self, topic: &Topic) -> Option<usize> {
        match self.growth(topic.id) {
            Some(Growth::Pending) => Some(derived_factor(self.image.brokers.len())),
            Some(Growth::Forbidden) => None,
            // Two replicas would not do: with their own minimum of 2, either broker stops them.
            None => self.grows_by_default(&topic.name).then_some(FACTOR),
        }
    }

    /// Whether this is an internal topic for which no file sets a lower factor. Brokers read that
    /// property, so the file of a mere controller proves nothing.
    fn grows_by_default(&self, name: &str) -> bool {
        let mut internal = INTERNAL_TOPICS.into_iter();
        let allows = |setting: Option<i64>| setting.is_none_or(|factor| factor >= FACTOR as i64);
        self.file.roles().broker
            && internal
                .any(|(topic, key)| topic == name && self.settings_of_voters(key).all(allows))
    }

    fn growth(&self, topic: Uuid) -> Option<Growth> {
        let text = self.cluster_property(&growth_property(topic))?;
        let mut all = [Growth::Pending, Growth::Forbidden].into_iter();
        all.find(|growth| growth.text() == text)
    }

    /// Whether brokers may still be starting. A voter without a broker shows that: either its own
    /// has not registered yet, or the brokers are separate nodes, whose number is unknown. So
    /// do further bootstrap servers, which become voters only after their start.
    pub(super) fn expects_brokers(&self) -> bool {
        let mut voters = self.reviews.voters.iter();
        let brokers = &self.image.brokers;
        self.reviews.formation != Formation::Over
            && brokers.len() < FACTOR
            && (voters.any(|id| !brokers.contains_key(&id.0))
                || self.file.controller_quorum_bootstrap_servers().len() > brokers.len())
    }

    fn brokers_for_placement(&self) -> usize {
        let brokers = self.image.brokers.values();
        brokers.filter(|broker| has_open_directory(broker)).count()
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

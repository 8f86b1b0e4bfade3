//! Applies the defaults of replication, which are safer than Kafka's: three replicas and a minimum
//! ISR of 2, as far as the brokers allow.
//!
//! `min_isr` keeps the stored minimums right, and `growth` adds replicas. This file schedules them:
//! each record that the controller writes queues the topics that it may concern. A review depends
//! only on the replayed state, so the next controller starts again with all topics.

mod files;
mod growth;
mod min_isr;

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::config::broker_key;
use trialog_base::config::replication;
use trialog_base::io::Wake;
use trialog_base::time::Instant;
use trialog_metadata::{Image, Resource};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{ConfigRecord, MetadataRecord, Str};

use crate::changes::MIN_INSYNC_REPLICAS;
use crate::{Controller, VersionedRecord};
pub(crate) use files::reported_settings;

/// Brokers that first register within this time of each other count as starting together.
const FORMATION: Duration = Duration::from_secs(600);
/// One step reviews topics until they have this many partitions, or need this many records.
const PARTITIONS_PER_STEP: usize = 2_000;
const RECORDS_PER_STEP: usize = 200;

/// What the active controller still has to review.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reviews {
    /// The quorum's voters. Empty until the first review.
    voters: Vec<NodeId>,
    formation: Formation,
    sweep: Sweep,
    topics: BTreeSet<Uuid>,
}

/// The time in which further brokers may belong to the start of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Formation {
    /// It begins with the next review.
    #[default]
    Begins,
    Until(Instant),
    Over,
}

/// The progress of a review of the cluster's minimum ISR and then of all topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Sweep {
    #[default]
    Due,
    After(Uuid),
    Done,
}

impl Reviews {
    /// Queues what `record` may concern. `image` does not have it yet.
    pub(crate) fn observe(&mut self, image: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::PartitionChange(change)
                if change.replicas.is_some()
                    || change.adding_replicas.is_some()
                    || change.removing_replicas.is_some() =>
            {
                self.topics.insert(change.topic_id);
            }
            MetadataRecord::Config(config)
                if config.resource_type == Resource::TOPIC
                    && config.name == MIN_INSYNC_REPLICAS =>
            {
                self.topics.extend(image.topics.id(&config.resource_name));
            }
            MetadataRecord::Config(config)
                if config.name == MIN_INSYNC_REPLICAS
                    || config.name == replication::MIN_ISR_ORIGIN
                    || config.name == broker_key::TRIALOG_BALANCE_EXCLUDE.name =>
            {
                self.sweep = Sweep::Due;
            }
            MetadataRecord::RegisterBroker(broker)
                if !image.brokers.contains_key(&broker.broker_id) =>
            {
                self.formation = Formation::Begins;
                self.sweep = Sweep::Due;
            }
            // A broker that is fenced or shuts down enables nothing.
            MetadataRecord::BrokerRegistrationChange(change)
                if change.fenced < 0 || change.cordoned_log_dirs.is_some() =>
            {
                self.sweep = Sweep::Due;
            }
            MetadataRecord::RegisterController(_) | MetadataRecord::UnregisterBroker(_) => {
                self.sweep = Sweep::Due;
            }
            _ => {}
        }
    }
}

impl Controller {
    /// Whether [`Controller::review_replication`] has work that waits for no timer.
    #[must_use]
    pub fn has_replication_to_review(&self) -> bool {
        self.is_active() && (self.reviews.sweep != Sweep::Done || !self.reviews.topics.is_empty())
    }

    /// When [`Controller::review_replication`] has work.
    #[must_use]
    pub fn next_replication_review(&self) -> Option<(Instant, Wake)> {
        if !self.is_active() || self.is_busy() {
            return None;
        }
        if self.has_replication_to_review() {
            return Some((Instant(0), Wake::Continue));
        }
        match self.reviews.formation {
            Formation::Until(end) if self.expects_brokers() => Some((end, Wake::Broker)),
            Formation::Begins | Formation::Until(_) | Formation::Over => None,
        }
    }

    /// Does the chunk of work that is due, if any. Returns the records to append as one batch.
    pub fn review_replication(
        &mut self,
        now: Instant,
        voters: Vec<NodeId>,
    ) -> Option<Vec<VersionedRecord>> {
        if self.reviews.voters != voters {
            self.reviews.voters = voters;
            self.reviews.sweep = Sweep::Due;
        }
        self.next_replication_review()
            .filter(|(at, _)| *at <= now)?;
        match self.reviews.formation {
            Formation::Begins => self.reviews.formation = Formation::Until(now + FORMATION),
            Formation::Until(end) if end <= now => {
                self.reviews.formation = Formation::Over;
                self.reviews.sweep = Sweep::Due;
            }
            Formation::Until(_) | Formation::Over => {}
        }
        if self.reviews.sweep == Sweep::Due {
            let changes = self.review_cluster_min_isr();
            if !changes.is_empty() {
                return Some(self.write_min_isr(changes));
            }
            self.reviews.sweep = Sweep::After(Uuid::ZERO);
        }
        Some(self.review_topics())
    }

    fn review_topics(&mut self) -> Vec<VersionedRecord> {
        let mut records = Vec::new();
        let mut partitions = 0;
        while partitions < self.chunks.items(PARTITIONS_PER_STEP)
            && records.len() < self.chunks.items(RECORDS_PER_STEP)
            && let Some(id) = self.next_topic_to_review()
        {
            let topic = self.image.topics.by_id(id);
            partitions += topic.map_or(1, |topic| topic.partitions.len());
            // A lower minimum must precede the new replicas, or writes would pause in between.
            let changes = self.review_topic_min_isr(id);
            records.extend(self.write_min_isr(changes));
            let changes = self.review_growth(id);
            records.extend(self.write_because("the cluster has grown", changes));
        }
        records
    }

    fn next_topic_to_review(&mut self) -> Option<Uuid> {
        if let Sweep::After(last) = self.reviews.sweep {
            let mut later = self.image.topics.partitions_after(Some((last, i32::MAX)));
            let next = later.next().map(|(id, _, _)| id);
            self.reviews.sweep = next.map_or(Sweep::Done, Sweep::After);
            if next.is_some() {
                return next;
            }
        }
        self.reviews.topics.pop_first()
    }

    fn cluster_property(&self, name: &str) -> Option<&str> {
        let properties = self.image.config(&Resource::all_brokers());
        properties.get(name).map(String::as_str)
    }
}

/// The record that sets a property, or deletes it.
fn property(resource: Resource, name: impl Into<Str>, value: Option<String>) -> MetadataRecord {
    MetadataRecord::from(ConfigRecord {
        resource_type: resource.kind,
        resource_name: resource.name,
        name: name.into(),
        value: value.map(Str::from),
        ..Default::default()
    })
}

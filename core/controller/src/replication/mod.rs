//! Applies the defaults of replication, which are safer than Kafka's: three replicas and a minimum
//! ISR of 2, as far as the brokers allow.
//!
//! `factor` decides the replicas of a new topic, `growth` adds more, `min_isr` keeps the stored
//! minimums right, and `unstarted` notes the replicas that no broker has opened. This file schedules
//! the last three: each record that the controller writes queues the topics that it may concern. A
//! review depends only on the replayed state, so the next controller starts again with all topics.

mod factor;
mod files;
mod growth;
mod min_isr;
mod unstarted;
mod waits;

use std::collections::BTreeSet;

use trialog_base::config::broker_key;
use trialog_base::io::Wake;
use trialog_base::time::Instant;
use trialog_extension::entry::{ClusterEntry, StateKey};
use trialog_metadata::{Image, Resource};
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::{ConfigRecord, MetadataRecord, Str};

use crate::changes::MIN_INSYNC_REPLICAS;
use crate::{Controller, VersionedRecord};
pub(crate) use files::reported_settings;
pub(crate) use growth::growth_record;
pub use unstarted::replicas_of_inactive_brokers;
use waits::Waits;

/// One step reviews topics until they have this many partitions, or need this many records.
const PARTITIONS_PER_STEP: usize = 2_000;
const RECORDS_PER_STEP: usize = 200;

/// What the active controller still has to review.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reviews {
    /// The quorum's voters. Empty until the first review.
    voters: Vec<NodeId>,
    waits: Waits,
    sweep: Sweep,
    topics: BTreeSet<Uuid>,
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
    pub(crate) fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// Queues what `record` may concern. `image` does not have it yet.
    pub(crate) fn observe(&mut self, image: &Image, record: &MetadataRecord) {
        match record {
            MetadataRecord::Partition(new) if new.isr.len() < new.replicas.len() => {
                self.topics.insert(new.topic_id);
            }
            MetadataRecord::Config(config)
                if let Some(ClusterEntry::Hidden(StateKey::Growth(topic))) =
                    ClusterEntry::parse(&config.name) =>
            {
                self.waits.remove(topic);
                self.topics.extend(config.value.is_some().then_some(topic));
            }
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
                    || ClusterEntry::parse(&config.name)
                        == Some(ClusterEntry::Hidden(StateKey::MinIsrOrigin))
                    || config.name == broker_key::TRIALOG_BALANCE_EXCLUDE.name =>
            {
                self.sweep = Sweep::Due;
            }
            MetadataRecord::RegisterBroker(broker)
                if !image.brokers.contains_key(&broker.broker_id) =>
            {
                // More may follow, so the sweep starts all waits again.
                self.waits = Waits::default();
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
        Some((self.reviews.waits.next_end()?, Wake::Broker))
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
        if self.reviews.sweep == Sweep::Due {
            let changes = self.review_cluster_min_isr();
            if !changes.is_empty() {
                return Some(self.write_min_isr(changes));
            }
            self.reviews.sweep = Sweep::After(Uuid::ZERO);
        }
        Some(self.review_topics(now))
    }

    /// The records that delete all that is stored about the replication of a topic.
    pub(crate) fn forget_replication(&self, topic: Uuid) -> impl Iterator<Item = MetadataRecord> {
        let records = [
            self.forget_growth(topic),
            self.forget(StateKey::SavedMinIsr(topic)),
            self.forget(StateKey::Unstarted(topic)),
        ];
        records.into_iter().flatten()
    }

    fn review_topics(&mut self, now: Instant) -> Vec<VersionedRecord> {
        let mut records = Vec::new();
        let mut partitions = 0;
        while partitions < self.chunks.items(PARTITIONS_PER_STEP)
            && records.len() < self.chunks.items(RECORDS_PER_STEP)
            && let Some(id) = self.next_topic_to_review(now)
        {
            let topic = self.image.topics.by_id(id);
            partitions += topic.map_or(1, |topic| topic.partitions.len());
            let change = self.review_unstarted(id);
            records.extend(self.write(Vec::from_iter(change)));
            // A lower minimum must precede the new replicas, or writes would pause in between.
            let changes = self.review_topic_min_isr(id);
            records.extend(self.write_min_isr(changes));
            let changes = self.review_growth(id, now);
            records.extend(self.write_because("the cluster has grown", changes));
        }
        records
    }

    fn next_topic_to_review(&mut self, now: Instant) -> Option<Uuid> {
        if let Sweep::After(last) = self.reviews.sweep {
            let mut later = self.image.topics.partitions_after(Some((last, i32::MAX)));
            let next = later.next().map(|(id, _, _)| id);
            self.reviews.sweep = next.map_or(Sweep::Done, Sweep::After);
            if next.is_some() {
                return next;
            }
        }
        let queued = self.reviews.topics.pop_first();
        queued.or_else(|| self.reviews.waits.take_ended(now))
    }

    /// The record that deletes a hidden property, if that is set.
    fn forget(&self, key: StateKey) -> Option<MetadataRecord> {
        state(&self.image, key).map(|_| state_record(key, None))
    }
}

fn state<'a>(image: &'a Image, key: StateKey) -> Option<&'a str> {
    let properties = image.config(&Resource::all_brokers());
    properties.get(&key.to_string()).map(String::as_str)
}

/// The record that sets a hidden property, or deletes it.
fn state_record(key: StateKey, value: Option<String>) -> MetadataRecord {
    property(Resource::all_brokers(), key.to_string(), value)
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

//! The `min.insync.replicas` that the controller stores by itself, for the cluster and for topics.
//!
//! All nodes must use the same minimum (`eligible`), so none derives it at run time. A new cluster
//! stores 2. That would stop the writes of a topic with two replicas while one is down, and those
//! of a single replica while it moves, so such a topic stores 1 until it has three. A minimum that
//! a file or an operator has chosen applies to all topics, as in Kafka. The exception is the
//! single replica of an internal topic that the controller is about to grow: the new replicas count
//! for the minimum at once, so its writes would stop until one of them has caught up.

use trialog_base::config::broker_key;
use trialog_base::config::replication::{FACTOR, MIN_ISR, has_lowered_min_isr};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_extension::Owner;
use trialog_extension::entry::StateKey;
use trialog_extension::replication::Origin;
use trialog_metadata::{Partition, Resource};
use trialog_wire::MetadataRecord;
use trialog_wire::ids::Uuid;

use super::{property, state, state_record};
use crate::changes::MIN_INSYNC_REPLICAS;
use crate::instrumentation::Mutant;
use crate::{Controller, VersionedRecord};

impl Controller {
    /// The records with the minimum of a new cluster.
    pub(crate) fn initial_min_isr(&self, mutants: &mut Mutants) -> [MetadataRecord; 2] {
        let (origin, minimum) = match self.file.explicit(broker_key::MIN_INSYNC_REPLICAS) {
            Some(minimum) => (Origin::File, minimum),
            None => (Origin::Default, MIN_ISR),
        };
        mutate!(mutants, Mutant::DefaultToMinimumOfOne if origin == Origin::Default
            => let minimum = 1);
        cluster_records(origin, minimum)
    }

    /// The record that accompanies an operator's change of the cluster's minimum.
    pub(crate) fn operator_min_isr(is_set: bool) -> MetadataRecord {
        let text = is_set.then(|| Origin::Operator.encode(0));
        state_record(StateKey::MinIsrOrigin, text)
    }

    /// Whether a topic without a minimum of its own needs a lower one, if its smallest partition
    /// has so many `replicas`.
    pub(crate) fn needs_lowered_min_isr(&self, replicas: usize) -> bool {
        replicas < FACTOR && matches!(self.cluster_min_isr(), Some((_, Some(Origin::Default))))
    }

    /// Adopts the lowest minimum of the voters' files, if that is no lower than the stored one.
    pub(super) fn review_cluster_min_isr(&self) -> Vec<MetadataRecord> {
        let Some((stored, origin)) = self.cluster_min_isr() else {
            return Vec::new();
        };
        let settings = self.settings_of_voters(broker_key::MIN_INSYNC_REPLICAS);
        match (origin, settings.min().flatten()) {
            (Some(Origin::Default), Some(lowest)) if lowest == stored => {
                vec![origin_record(Origin::File, stored)]
            }
            (Some(Origin::Default | Origin::File), Some(lowest)) if lowest > stored => {
                cluster_records(Origin::File, lowest).into()
            }
            // Kafka stores the value of the first controller's file, and no origin. Any other
            // value may be an operator's.
            (None, _) if self.keeps_elr() && stored == self.file.min_insync_replicas() => {
                vec![origin_record(Origin::File, stored)]
            }
            _ => Vec::new(),
        }
    }

    /// The records that lower a topic's minimum, or that end this.
    pub(super) fn review_topic_min_isr(&self, id: Uuid) -> Vec<MetadataRecord> {
        let Some(topic) = self.image.topics.by_id(id) else {
            return Vec::new();
        };
        let original = |each: &Partition| {
            let adding = each.adding_replicas.len();
            each.replicas.len().saturating_sub(adding)
        };
        let replicas = topic.partitions.values().map(original).min();
        let replicas = replicas.unwrap_or(FACTOR);
        let resource = Resource::topic(topic.name.clone());
        let overrides = self.image.config(&resource);
        let current = overrides.get(MIN_INSYNC_REPLICAS).cloned();
        let is_lowered = has_lowered_min_isr(overrides);
        let saved = state(&self.image, StateKey::SavedMinIsr(id));
        let set = |value| property(resource.clone(), MIN_INSYNC_REPLICAS, value);
        let lower = || set(Some(Owner::LOWERED_MIN_ISR.to_owned()));
        let save = |value| state_record(StateKey::SavedMinIsr(id), value);

        if replicas == 1 && self.is_growing_internal(topic) {
            // A value beside a saved one is an operator's, who has set it meanwhile.
            if is_lowered || saved.is_some() {
                return Vec::new();
            }
            let saving = current.map(|value| save(Some(value)));
            saving.into_iter().chain([lower()]).collect()
        } else if let Some(saved) = saved {
            let restore = is_lowered.then(|| set(Some(saved.to_owned())));
            restore.into_iter().chain([save(None)]).collect()
        } else if self.needs_lowered_min_isr(replicas) {
            Vec::from_iter(current.is_none().then(lower))
        } else {
            Vec::from_iter(is_lowered.then(|| set(None)))
        }
    }

    pub(super) fn write_min_isr(
        &mut self,
        mut records: Vec<MetadataRecord>,
    ) -> Vec<VersionedRecord> {
        records.extend(self.end_eligibility(&records));
        self.write_because("the minimum ISR has changed", records)
    }

    /// The stored minimum, and its origin if that is known.
    fn cluster_min_isr(&self) -> Option<(i64, Option<Origin>)> {
        let properties = self.image.config(&Resource::all_brokers());
        let stored = properties.get(MIN_INSYNC_REPLICAS)?.trim().parse().ok()?;
        let origin =
            state(&self.image, StateKey::MinIsrOrigin).map(|text| Origin::decode(text, stored));
        Some((stored, origin))
    }
}

fn cluster_records(origin: Origin, minimum: i64) -> [MetadataRecord; 2] {
    let value = Some(minimum.to_string());
    [
        property(Resource::all_brokers(), MIN_INSYNC_REPLICAS, value),
        origin_record(origin, minimum),
    ]
}

fn origin_record(origin: Origin, minimum: i64) -> MetadataRecord {
    state_record(StateKey::MinIsrOrigin, Some(origin.encode(minimum)))
}

//! The `min.insync.replicas` that the controller stores by itself, for the cluster and for topics.
//!
//! All nodes must use the same minimum (`eligible`), so none derives it at run time. A new cluster
//! stores 2. That would stop the writes of a topic with two replicas while one is down, and those
//! of a single replica while it moves, so such a topic stores 1 until it has three. A minimum that
//! a file or an operator has chosen applies to all topics, as in Kafka.

use trialog_base::config::broker_key;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::replication::{
    FACTOR, LOWERED_MIN_ISR, MIN_ISR, MIN_ISR_ORIGIN, has_lowered_min_isr,
};
use trialog_metadata::{Partition, Resource};
use trialog_wire::MetadataRecord;
use trialog_wire::ids::Uuid;

use super::property;
use crate::changes::MIN_INSYNC_REPLICAS;
use crate::instrumentation::Mutant;
use crate::{Controller, VersionedRecord};

/// Who has chosen the cluster's minimum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Default,
    File,
    Operator,
}

impl Origin {
    /// The value of [`MIN_ISR_ORIGIN`]. It names the minimum, because a controller of Kafka would
    /// change that alone.
    fn text(self, minimum: i64) -> String {
        match self {
            Origin::Default => format!("default:{minimum}"),
            Origin::File => format!("file:{minimum}"),
            Origin::Operator => "operator".to_owned(),
        }
    }

    fn record(self, minimum: i64) -> MetadataRecord {
        let text = self.text(minimum);
        property(Resource::all_brokers(), MIN_ISR_ORIGIN, Some(text))
    }
}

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
        let text = is_set.then(|| Origin::Operator.text(0));
        property(Resource::all_brokers(), MIN_ISR_ORIGIN, text)
    }

    /// Whether a topic without a minimum of its own needs a lower one, if its smallest partition
    /// has so many `replicas`. With one broker no replica can move, and the ISR is always complete.
    pub(crate) fn needs_lowered_min_isr(&self, replicas: usize) -> bool {
        replicas < FACTOR
            && self.image.brokers.len().max(replicas) > 1
            && matches!(self.cluster_min_isr(), Some((_, Some(Origin::Default))))
    }

    /// Adopts the lowest minimum of the voters' files, if that is no lower than the stored one.
    pub(super) fn review_cluster_min_isr(&self) -> Vec<MetadataRecord> {
        let Some((stored, origin)) = self.cluster_min_isr() else {
            return Vec::new();
        };
        let settings = self.settings_of_voters(broker_key::MIN_INSYNC_REPLICAS);
        match (origin, settings.min().flatten()) {
            (Some(Origin::Default), Some(lowest)) if lowest == stored => {
                vec![Origin::File.record(stored)]
            }
            (Some(Origin::Default | Origin::File), Some(lowest)) if lowest > stored => {
                cluster_records(Origin::File, lowest).into()
            }
            // Kafka stores the value of the first controller's file, and no origin. Any other
            // value may be an operator's.
            (None, _) if self.keeps_elr() && stored == self.file.min_insync_replicas() => {
                vec![Origin::File.record(stored)]
            }
            _ => Vec::new(),
        }
    }

    /// The record that lowers a topic's minimum, or that ends this.
    pub(super) fn review_topic_min_isr(&self, id: Uuid) -> Option<MetadataRecord> {
        let topic = self.image.topics.by_id(id)?;
        let resource = Resource::topic(topic.name.clone());
        let overrides = self.image.config(&resource);
        let original = |each: &Partition| {
            let adding = each.adding_replicas.len();
            each.replicas.len().saturating_sub(adding)
        };
        let replicas = topic.partitions.values().map(original).min()?;
        let value = if self.needs_lowered_min_isr(replicas) {
            (!overrides.contains_key(MIN_INSYNC_REPLICAS)).then(|| Some(LOWERED_MIN_ISR.into()))
        } else {
            has_lowered_min_isr(overrides).then_some(None)
        };
        Some(property(resource, MIN_INSYNC_REPLICAS, value?))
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
        let stored = self.cluster_property(MIN_INSYNC_REPLICAS)?;
        let stored = stored.trim().parse().ok()?;
        let origin = self.cluster_property(MIN_ISR_ORIGIN).map(|text| {
            let mut origins = [Origin::Default, Origin::File].into_iter();
            let origin = origins.find(|origin| origin.text(stored) == text);
            origin.unwrap_or(Origin::Operator)
        });
        Some((stored, origin))
    }
}

fn cluster_records(origin: Origin, minimum: i64) -> [MetadataRecord; 2] {
    let value = Some(minimum.to_string());
    [
        property(Resource::all_brokers(), MIN_INSYNC_REPLICAS, value),
        origin.record(minimum),
    ]
}

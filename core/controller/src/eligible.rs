//! Keeps eligible leader replicas correct when `min.insync.replicas` changes (KIP-966).
//!
//! A replica that has left the ISR is eligible only while the ISR is too small to commit without it. All nodes must therefore use the same
//! minimum, which comes from the metadata alone, and a minimum that lets the ISR commit invalidates the ELR.

use trialog_metadata::{Resource, Topic};
use trialog_wire::{
    ClearElrRecord, ConfigRecord, ErrorCode, MetadataRecord, PartitionChangeRecord, Str,
};

use super::changes::MIN_INSYNC_REPLICAS;
use super::{ApiError, Controller};

impl Controller {
    /// The records that must precede enabling the ELR: they set a cluster-wide `min.insync.replicas`, and remove those of single brokers.
    pub(super) fn unify_min_isr(&self) -> Vec<MetadataRecord> {
        let set = |resource: &Resource| {
            self.image
                .config(resource)
                .contains_key(MIN_INSYNC_REPLICAS)
        };
        let cluster = Resource::all_brokers();
        let mut records = Vec::new();
        if !set(&cluster) {
            let minimum = self.file.min_insync_replicas();
            records.push(record(cluster.name, Some(minimum.to_string())));
        }
        let resources = self.image.configs.keys();
        let brokers = resources.filter(|key| key.kind == Resource::BROKER && !key.name.is_empty());
        let brokers = brokers.filter(|broker| set(broker));
        records.extend(brokers.map(|broker| record(broker.name.clone(), None)));
        records
    }

    /// While the ELR is enabled, rejects changing one broker's `min.insync.replicas`, and removing the cluster's.
    pub(super) fn check_min_isr(
        &self,
        resource: &Resource,
        name: &str,
        value: Option<&String>,
    ) -> Result<(), ApiError> {
        if resource.kind != Resource::BROKER || name != MIN_INSYNC_REPLICAS || !self.keeps_elr() {
            return Ok(());
        }
        let reject = |why: &str| Err(ApiError::new(ErrorCode::INVALID_CONFIG, why));
        if !resource.name.is_empty() {
            return reject(
                "Broker-level min.insync.replicas cannot be altered while ELR is enabled.",
            );
        }
        match value {
            Some(_) => Ok(()),
            None => {
                reject("Cluster-level min.insync.replicas cannot be removed while ELR is enabled.")
            }
        }
    }

    /// The records that must follow new properties: a change of `min.insync.replicas` clears the ELR.
    ///
    /// A partition that still cannot commit keeps its ELR, because those replicas still have all committed records. Without a leader, it
    /// would never get one again. And a restarted leader would stop waiting for them, although its own log may be short.
    pub(super) fn end_eligibility(&self, properties: &[MetadataRecord]) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for property in properties {
            let MetadataRecord::Config(property) = property else {
                continue;
            };
            if property.name != MIN_INSYNC_REPLICAS || !self.keeps_elr() {
                continue;
            }
            let topics = &self.image.topics;
            let (topic_name, topics): (Str, Vec<&Topic>) = match property.resource_type {
                Resource::TOPIC => {
                    let name = &property.resource_name;
                    (name.clone(), topics.by_name(name).into_iter().collect())
                }
                _ => (Str::EMPTY, topics.iter().collect()),
            };
            let clear = ClearElrRecord {
                topic_name,
                ..Default::default()
            };
            records.push(clear.into());
            for topic in topics {
                let min_isr = || self.min_isr_after(properties, topic);
                records.extend(keep_eligibility(topic, min_isr));
            }
        }
        records
    }

    /// The minimum ISR of `topic` once `properties` are written.
    fn min_isr_after(&self, properties: &[MetadataRecord], topic: &Topic) -> usize {
        let value = |resource: Resource| {
            let written = properties.iter().rev().find_map(|record| match record {
                MetadataRecord::Config(record)
                    if record.name == MIN_INSYNC_REPLICAS
                        && record.resource_type == resource.kind
                        && record.resource_name == resource.name =>
                {
                    Some(record.value.as_deref())
                }
                _ => None,
            });
            let stored = self.image.config(&resource).get(MIN_INSYNC_REPLICAS);
            let text = written.unwrap_or(stored.map(String::as_str))?;
            text.trim().parse().ok()
        };
        let own = value(Resource::topic(topic.name.clone()));
        own.or_else(|| value(Resource::all_brokers())).unwrap_or(1)
    }
}

/// The records that restore the ELR of each partition of `topic` that cannot commit.
fn keep_eligibility(
    topic: &Topic,
    min_isr: impl Fn() -> usize,
) -> impl Iterator<Item = MetadataRecord> {
    let kept = topic.partitions.iter().filter(move |(_, partition)| {
        !(partition.elr.is_empty() && partition.last_known_elr.is_empty())
            && (partition.leader.0 == -1
                || partition.isr.len() < min_isr().min(partition.replicas.len()))
    });
    kept.map(|(index, partition)| {
        let change = PartitionChangeRecord {
            topic_id: topic.id,
            partition_id: *index,
            eligible_leader_replicas: Some(partition.elr.clone()),
            last_known_elr: Some(partition.last_known_elr.clone()),
            ..Default::default()
        };
        change.into()
    })
}

fn record(resource_name: Str, value: Option<String>) -> MetadataRecord {
    let record = ConfigRecord {
        resource_type: Resource::BROKER,
        resource_name,
        name: MIN_INSYNC_REPLICAS.into(),
        value: value.map(Str::from),
        ..Default::default()
    };
    record.into()
}

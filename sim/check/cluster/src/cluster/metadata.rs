//! The brokers and partitions that follow from a controller's records, replayed without the node's code.

use std::collections::BTreeMap;

use trialog_base::config::topic_key;
use trialog_metadata::{Image, Partition, Resource, features};
use trialog_sim_model::describe;
use trialog_wire::ids::{LeaderEpoch, NodeId, Uuid};
use trialog_wire::wire::{
    BrokerRegistrationChangeRecord, MetadataRecord, PartitionChangeRecord, PartitionRecord,
    RegisterBrokerRecord, Str,
};

use super::{Alarm, Checked, Context, PartitionId, ensure};

/// The leader in a PartitionChangeRecord that changes neither leader nor leader epoch.
const NO_LEADER_CHANGE: i32 = -2;

type Configs = BTreeMap<Resource, BTreeMap<String, String>>;

#[derive(Clone, Debug, Default)]
pub(super) struct Metadata {
    pub brokers: BTreeMap<i32, RegisterBrokerRecord>,
    pub partitions: BTreeMap<PartitionId, Partition>,
    pub configs: Configs,
    /// Whether the cluster tracks eligible leader replicas (KIP-966).
    pub has_elr: bool,
    names: BTreeMap<Uuid, Str>,
}

impl Metadata {
    pub fn new(image: &Image) -> Metadata {
        let partitions = image.topics.partitions_after(None);
        Metadata {
            brokers: image.brokers.clone(),
            partitions: partitions
                .map(|(topic, index, state)| ((topic, index), state.clone()))
                .collect(),
            configs: image.configs.clone(),
            has_elr: image
                .features
                .contains_key(features::ELIGIBLE_LEADER_REPLICAS_VERSION),
            names: image
                .topics
                .iter()
                .map(|topic| (topic.id, topic.name.clone()))
                .collect(),
        }
    }

    pub fn name(&self, topic: Uuid) -> Str {
        self.names.get(&topic).cloned().unwrap_or_default()
    }

    /// Names the partition in an alarm.
    pub fn locate(&self, (topic, index): PartitionId) -> impl Fn(Alarm) -> Alarm {
        move |alarm| alarm.in_partition(&self.name(topic), index)
    }

    /// Whether the broker is registered, unfenced and not shutting down.
    pub fn is_active(&self, id: i32) -> bool {
        self.brokers
            .get(&id)
            .is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown)
    }

    /// Whether the broker still has the log directory of its replica (KIP-858).
    pub fn is_online(&self, id: i32, partition: &Partition) -> bool {
        let directory = partition
            .directory(NodeId(id))
            .filter(Uuid::names_directory);
        self.brokers.get(&id).is_some_and(|broker| {
            broker.log_dirs.is_empty()
                || directory.is_none_or(|directory| broker.log_dirs.contains(&directory))
        })
    }

    /// Whether `change`, which is not applied yet, removes the log directory that the replica on `broker` is assigned to.
    pub fn takes_offline(
        &self,
        change: &BrokerRegistrationChangeRecord,
        broker: i32,
        id: PartitionId,
    ) -> bool {
        let (Some(registration), Some(state)) =
            (self.brokers.get(&broker), self.partitions.get(&id))
        else {
            return false;
        };
        change.broker_id == broker
            && !change.log_dirs.is_empty()
            && state.directory(NodeId(broker)).is_some_and(|directory| {
                registration.log_dirs.contains(&directory) && !change.log_dirs.contains(&directory)
            })
    }

    /// Whether the replica may lead or join the ISR.
    pub fn is_usable(&self, id: i32, partition: &Partition) -> bool {
        self.is_active(id) && self.is_online(id, partition)
    }

    pub fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker(broker) => {
                self.brokers.insert(broker.broker_id, broker.clone());
            }
            MetadataRecord::UnregisterBroker(broker) => {
                self.brokers.remove(&broker.broker_id);
            }
            MetadataRecord::BrokerRegistrationChange(change) => {
                let broker = self.brokers.entry(change.broker_id).or_default();
                if change.fenced != 0 {
                    broker.fenced = change.fenced > 0;
                }
                broker.in_controlled_shutdown |= change.in_controlled_shutdown > 0;
                if !change.log_dirs.is_empty() {
                    broker.log_dirs.clone_from(&change.log_dirs);
                }
                if change.cordoned_log_dirs.is_some() {
                    broker
                        .cordoned_log_dirs
                        .clone_from(&change.cordoned_log_dirs);
                }
            }
            MetadataRecord::Topic(topic) => {
                self.names.insert(topic.topic_id, topic.name.clone());
            }
            MetadataRecord::RemoveTopic(topic) => {
                self.configs
                    .remove(&Resource::topic(self.name(topic.topic_id)));
                self.partitions.retain(|id, _| id.0 != topic.topic_id);
            }
            MetadataRecord::Partition(new) => {
                self.partitions
                    .insert((new.topic_id, new.partition_id), created(new));
            }
            MetadataRecord::PartitionChange(change) => {
                if let Some(state) = self
                    .partitions
                    .get_mut(&(change.topic_id, change.partition_id))
                {
                    *state = changed(state, change);
                }
            }
            MetadataRecord::ClearElr(clear) => {
                for ((topic, _), state) in &mut self.partitions {
                    let is_named = clear.topic_name.is_empty()
                        || self.names.get(topic) == Some(&clear.topic_name);
                    if is_named && !(state.elr.is_empty() && state.last_known_elr.is_empty()) {
                        state.elr.clear();
                        state.last_known_elr.clear();
                        state.partition_epoch += 1;
                    }
                }
            }
            MetadataRecord::Config(config) => {
                let resource = Resource {
                    kind: config.resource_type,
                    name: config.resource_name.clone(),
                };
                let values = self.configs.entry(resource).or_default();
                match &config.value {
                    Some(value) => values.insert(config.name.to_string(), value.to_string()),
                    None => values.remove(config.name.as_str()),
                };
            }
            MetadataRecord::FeatureLevel(feature)
                if feature.name == features::ELIGIBLE_LEADER_REPLICAS_VERSION =>
            {
                self.has_elr = feature.feature_level > 0;
            }
            _ => {}
        }
    }

    /// Checks that the node has replayed the same records to the same state.
    pub fn compare(&self, image: &Image) -> Checked {
        for ((topic, index), expected) in &self.partitions {
            let actual = image.topics.partition(*topic, *index);
            ensure!(
                actual == Some(expected),
                Replay,
                "the controller has {}-{index} with {}, but its records give {}",
                self.name(*topic),
                describe::partition(actual),
                describe::partition(Some(expected))
            );
        }
        let state = |broker: &RegisterBrokerRecord| {
            (
                broker.broker_epoch,
                broker.fenced,
                broker.in_controlled_shutdown,
                broker.log_dirs.clone(),
            )
        };
        for (id, broker) in &self.brokers {
            let actual = image.brokers.get(id);
            ensure!(
                actual.map(state) == Some(state(broker)),
                Replay,
                "the controller has broker {id} with {}, but its records give {}",
                describe::broker(actual),
                describe::broker(Some(broker))
            );
        }
        Ok(())
    }
}

/// A property of a topic: its own value, else the broker's, the cluster's, or the one in the node's file.
pub(super) fn topic_config<'a>(
    cx: Context<'a>,
    configs: &'a Configs,
    topic: &Str,
    name: &str,
) -> Option<&'a str> {
    let levels = [
        Resource::topic(topic.clone()),
        Resource::broker(cx.id),
        Resource::all_brokers(),
    ];
    let dynamic = levels
        .iter()
        .find_map(|level| configs.get(level)?.get(name));
    dynamic
        .or(cx.machine.properties().get(name))
        .map(String::as_str)
}

/// The effective `min.insync.replicas`, which never exceeds the number of replicas.
pub(super) fn min_isr(cx: Context<'_>, configs: &Configs, topic: &Str, state: &Partition) -> usize {
    let configured = topic_config(cx, configs, topic, topic_key::MIN_INSYNC_REPLICAS.name);
    configured
        .and_then(|value| value.parse().ok())
        .unwrap_or(1)
        .min(state.replicas.len())
}

pub(super) fn created(record: &PartitionRecord) -> Partition {
    let mut directories = record.directories.clone();
    if directories.is_empty() {
        directories = vec![Uuid::ZERO; record.replicas.len()];
    }
    Partition {
        replicas: record.replicas.clone(),
        directories,
        isr: record.isr.clone(),
        removing_replicas: record.removing_replicas.clone(),
        adding_replicas: record.adding_replicas.clone(),
        elr: record.eligible_leader_replicas.clone().unwrap_or_default(),
        last_known_elr: record.last_known_elr.clone().unwrap_or_default(),
        leader: NodeId(record.leader),
        leader_recovery_state: record.leader_recovery_state,
        leader_epoch: LeaderEpoch(record.leader_epoch),
        partition_epoch: record.partition_epoch,
    }
}

pub(super) fn changed(before: &Partition, change: &PartitionChangeRecord) -> Partition {
    let mut after = before.clone();
    for (field, new) in [
        (&mut after.replicas, &change.replicas),
        (&mut after.isr, &change.isr),
        (&mut after.adding_replicas, &change.adding_replicas),
        (&mut after.removing_replicas, &change.removing_replicas),
        (&mut after.elr, &change.eligible_leader_replicas),
        (&mut after.last_known_elr, &change.last_known_elr),
    ] {
        if let Some(new) = new {
            field.clone_from(new);
        }
    }
    match &change.directories {
        Some(directories) => after.directories.clone_from(directories),
        None => after.directories.resize(after.replicas.len(), Uuid::ZERO),
    }
    if change.leader != NO_LEADER_CHANGE {
        after.leader = NodeId(change.leader);
        after.leader_epoch.0 += 1;
    }
    if change.leader_recovery_state >= 0 {
        after.leader_recovery_state = change.leader_recovery_state;
    }
    after.partition_epoch += 1;
    after
}

/// The members of `all` that are not in `excluded`, in order.
pub(super) fn minus(all: &[i32], excluded: &[i32]) -> Vec<i32> {
    all.iter()
        .copied()
        .filter(|id| !excluded.contains(id))
        .collect()
}

pub(super) fn is_subset(some: &[i32], all: &[i32]) -> bool {
    some.iter().all(|id| all.contains(id))
}

pub(super) fn is_same_set(left: &[i32], right: &[i32]) -> bool {
    is_subset(left, right) && is_subset(right, left)
}

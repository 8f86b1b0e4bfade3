//! The changes that a sequence of records made to an [`Image`](super::Image), which a broker acts on.
//!
//! Identifies the changed entries, not their old values. Only data that is no longer in the image is carried along.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_wire::Str;
use trialog_wire::ids::{LeaderEpoch, NodeId, Uuid};

use super::quotas::QuotaEntity;
use super::{Image, Partition, Resource, Topic};

/// The changes since it was last taken. A topic that was created and removed in between is in `topics_removed` only.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Delta {
    /// Topics that are new.
    pub topics_created: BTreeSet<Uuid>,
    /// Deleted topics, in their last state.
    pub topics_removed: Vec<Topic>,
    /// Partitions that are new or whose leader, replicas, ISR or epochs changed.
    pub partitions: BTreeSet<(Uuid, i32)>,
    /// Partitions that are new, whatever state they begin in.
    pub partitions_created: BTreeSet<(Uuid, i32)>,
    /// Ranges of new partitions from a metadata transaction (KIP-868), by topic. They are in neither set above, so that ending a transaction
    /// stays cheap.
    pub runs: Vec<(Uuid, Range<i32>)>,
    /// The log directories of an existing partition's replicas, before and after a change.
    pub moved: Vec<(Vec<Uuid>, Vec<Uuid>)>,
    /// Replicas that were removed from their partitions, by topic, partition and broker, with the leader epoch after the removal. They
    /// may have been added again since.
    pub replicas_removed: BTreeMap<(Uuid, i32, NodeId), LeaderEpoch>,
    /// The winner of each partition's last election that was no ordinary failover or handover, and
    /// the state from which it was elected.
    pub elections: BTreeMap<(Uuid, i32), (NodeId, Partition)>,
    /// Resources whose properties changed.
    pub configs: BTreeSet<Resource>,
    /// Client quotas that changed, by entity and key.
    pub quotas: BTreeSet<(QuotaEntity, Str)>,
    /// Brokers or controllers registered, left, or changed.
    pub cluster: bool,
    /// Feature levels changed.
    pub features: bool,
    /// ACLs were created or deleted.
    pub acls: bool,
    /// SCRAM credentials were deleted.
    pub credentials_removed: bool,
    /// A record changed `trialog.balance.state`. That happens several times a second and configures
    /// nothing, so it does not count in `configs`.
    pub balance_state: bool,
    /// A record changed a `trialog.import.TOPIC`. That does not count in `configs` either.
    pub imports: bool,
}

impl Delta {
    /// The delta from an empty image to `image`.
    #[must_use]
    pub fn of_all(image: &Image) -> Delta {
        let mut delta = Delta {
            configs: image.configs.keys().cloned().collect(),
            quotas: image.quotas.keys().cloned().collect(),
            cluster: true,
            features: true,
            acls: !image.acls.is_empty(),
            ..Delta::default()
        };
        for topic in image.topics.iter() {
            delta.topics_created.insert(topic.id);
            delta.note_run(topic.id, &topic.partitions);
        }
        delta
    }

    /// The delta from `before` to `after`.
    #[must_use]
    pub fn between(before: &Image, after: &Image) -> Delta {
        let mut delta = Delta {
            cluster: before.brokers != after.brokers || before.controllers != after.controllers,
            features: before.features != after.features,
            acls: before.acls != after.acls,
            credentials_removed: (before.scram.keys()).any(|key| !after.scram.contains_key(key)),
            ..Delta::default()
        };
        for topic in before.topics.iter() {
            if after.topics.by_id(topic.id).is_none() {
                delta.topics_removed.push(topic.clone());
            }
        }
        for topic in after.topics.iter() {
            let Some(known) = before.topics.by_id(topic.id) else {
                delta.topics_created.insert(topic.id);
                delta.note_run(topic.id, &topic.partitions);
                continue;
            };
            for (index, partition) in &topic.partitions {
                match known.partitions.get(index) {
                    Some(old) if old == partition => {}
                    Some(old) => {
                        delta.partitions.insert((topic.id, *index));
                        delta.note_removals_between((topic.id, *index), old, partition);
                    }
                    None => {
                        delta.partitions.insert((topic.id, *index));
                        delta.partitions_created.insert((topic.id, *index));
                    }
                }
            }
        }
        let all = before.configs.keys().chain(after.configs.keys());
        let changed =
            all.filter(|resource| before.configs.get(*resource) != after.configs.get(*resource));
        delta.configs = changed.cloned().collect();
        let all = before.quotas.keys().chain(after.quotas.keys());
        let changed = all.filter(|key| before.quotas.get(*key) != after.quotas.get(*key));
        delta.quotas = changed.cloned().collect();
        delta
    }

    /// True if nothing changed.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Delta::default()
    }

    /// Whether the partition is new.
    pub(super) fn creates(&self, id: Uuid, index: i32) -> bool {
        let mut runs = self.runs.iter();
        self.partitions_created.contains(&(id, index))
            || runs.any(|(topic, run)| *topic == id && run.contains(&index))
    }

    /// Whether the properties of one broker, or the defaults of all brokers, have changed.
    #[must_use]
    pub fn configures_brokers(&self) -> bool {
        let mut kinds = self.configs.iter().map(|resource| resource.kind);
        kinds.any(|kind| kind == Resource::BROKER)
    }

    pub(super) fn note_run(&mut self, id: Uuid, partitions: &BTreeMap<i32, Partition>) {
        if let (Some((first, _)), Some((last, _))) =
            (partitions.first_key_value(), partitions.last_key_value())
        {
            self.runs.push((id, *first..last.saturating_add(1)));
        }
    }

    /// A record is about to make `leader` the leader of a partition. Only the state `before` it shows
    /// which other replicas were electable, and a broker can apply that state and the record at once.
    pub(super) fn note_leader(&mut self, at: (Uuid, i32), before: &Partition, leader: NodeId) {
        let follows_leader = before.leader != NodeId::NONE && before.isr.contains(&leader.0);
        if leader.0 >= 0 && !follows_leader {
            self.elections.insert(at, (leader, before.clone()));
        }
    }

    /// Records the replicas in `before` that the partition no longer has.
    pub(super) fn note_removals(
        &mut self,
        (id, index): (Uuid, i32),
        before: &[i32],
        after: &Partition,
    ) {
        for broker in before {
            if !after.replicas.contains(broker) {
                let key = (id, index, NodeId(*broker));
                self.replicas_removed.insert(key, after.leader_epoch);
            }
        }
    }

    /// The same across a snapshot, which hides the records in between. An established replica that is now being added was removed first.
    fn note_removals_between(
        &mut self,
        (id, index): (Uuid, i32),
        before: &Partition,
        after: &Partition,
    ) {
        self.note_removals((id, index), &before.replicas, after);
        for broker in &after.adding_replicas {
            if before.replicas.contains(broker) && !before.adding_replicas.contains(broker) {
                let key = (id, index, NodeId(*broker));
                self.replicas_removed.insert(key, after.leader_epoch);
            }
        }
    }

    pub(super) fn remove_topic(&mut self, topic: Topic) {
        self.topics_created.remove(&topic.id);
        self.partitions.retain(|(id, _)| *id != topic.id);
        self.partitions_created.retain(|(id, _)| *id != topic.id);
        self.runs.retain(|(id, _)| *id != topic.id);
        self.topics_removed.push(topic);
    }
}

//! Who leads which partition by the newest metadata: a node that was cut off may still take itself for the leader, and what it answers is old.

use std::collections::BTreeMap;

use trialog_core::coordinator::partition_for;
use trialog_core::ids::Uuid;
use trialog_core::metadata::{Image, OFFSETS_TOPIC};

use super::{Bounds, Checker, GroupNo, TopicNo, Tp};
use crate::client::{group_name, number_in};

/// Who leads by the newest metadata.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaders {
    partitions: BTreeMap<Tp, i32>,
    topics: BTreeMap<Uuid, TopicNo>,
    /// The eligible leader replicas, where there are any.
    eligible: BTreeMap<Tp, Vec<i32>>,
    /// Of the offsets topic, in order: they coordinate the groups.
    coordinators: Vec<i32>,
}

impl Leaders {
    /// A partition of a workload topic that still exists.
    pub(super) fn partition(&self, topic: Uuid, index: i32) -> Option<Tp> {
        self.topics.get(&topic).map(|&topic| Tp { topic, index })
    }
}

impl Checker {
    /// Some node serves from `image`, the newest one so far.
    pub fn metadata_is(&mut self, image: &Image) {
        let (mut partitions, mut eligible) = (BTreeMap::new(), BTreeMap::new());
        let mut topics = BTreeMap::new();
        for topic in image.topics.iter() {
            let number = number_in(&topic.name).and_then(|name| self.newest_of_name(name));
            let Some(number) = number else { continue };
            topics.insert(topic.id, number);
            partitions.extend(topic.partitions.iter().map(|(index, partition)| {
                let tp = Tp {
                    topic: number,
                    index: *index,
                };
                self.replicas_are(tp, &partition.replicas);
                if !partition.elr.is_empty() {
                    eligible.insert(tp, partition.elr.clone());
                }
                if let Some(model) = self.partitions.get_mut(&tp) {
                    if let Some(start) = model.missed_deletions.get(&partition.leader.0) {
                        model.deleted_end = model.deleted_end.min(*start);
                    }
                    model
                        .missed_deletions
                        .retain(|node, _| partition.elr.contains(node));
                }
                (tp, partition.leader.0)
            }));
        }
        let offsets = image.topics.by_name(OFFSETS_TOPIC);
        let offsets = offsets
            .into_iter()
            .flat_map(|topic| topic.partitions.values());
        self.leaders = Leaders {
            partitions,
            topics,
            eligible,
            coordinators: offsets.map(|partition| partition.leader.0).collect(),
        };
    }

    /// What an answer of `node` must keep to if it is asked now. `None` is the only node.
    #[must_use]
    pub fn bounds_at(&self, tp: Tp, node: Option<i32>) -> Bounds {
        match self.leads(tp, node) {
            true => self.bounds(tp),
            false => Bounds::default(),
        }
    }

    /// Is `node`, which answers as the leader of a partition, not deposed?
    #[must_use]
    pub fn leads(&self, tp: Tp, node: Option<i32>) -> bool {
        !self.is_copied(tp) || self.leaders.partitions.get(&tp).copied() == node
    }

    /// The leader confirms that the `live` replicas have deleted the records below `start`.
    ///
    /// The records may return only if a replica that was fenced is elected from the ELR: Kafka's `Partition.lowWatermarkIfLeader` skips fenced
    /// brokers, and `PartitionChangeBuilder.isValidNewLeader` elects them later. `elr` is the leader's view, which may have changed in this very step.
    pub(super) fn deletion_confirmed(&mut self, tp: Tp, start: i64, live: &[i32], elr: &[i32]) {
        let model = self.partitions.entry(tp).or_default();
        let eligible = self.leaders.eligible.get(&tp).into_iter().flatten();
        for node in eligible.chain(elr).filter(|node| !live.contains(node)) {
            model
                .missed_deletions
                .entry(*node)
                .or_insert(model.deleted_end);
        }
        self.records_deleted(tp, start);
    }

    /// Does `node` coordinate the group? One that was cut off goes on to answer members that another node has given up. `None` is the only node.
    #[must_use]
    pub fn coordinates(&self, group: GroupNo, node: Option<i32>) -> bool {
        let leaders = &self.leaders.coordinators;
        let at = partition_for(&group_name(group), leaders.len().max(1)).0;
        let leader = usize::try_from(at).ok().and_then(|at| leaders.get(at));
        leader.is_none_or(|leader| Some(*leader) == node)
    }
}

//! Tracks the leader of each partition in the newest metadata. An isolated node may still act as the leader, and its responses are stale.

use std::collections::BTreeMap;

use trialog_coordinator::partition_for;
use trialog_metadata::{Image, OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use trialog_sim_base::ids::{Bounds, GroupNo, TopicPartition};
use trialog_wire::ids::Uuid;

use super::exemptions::Exemption;
use crate::Model;

/// The partition leaders in the newest metadata.
#[derive(Clone, Debug, Default)]
pub struct Leaders {
    partitions: BTreeMap<TopicPartition, i32>,
    /// The eligible leader replicas, where there are any.
    eligible: BTreeMap<TopicPartition, Vec<i32>>,
    /// The ISR and ELR of each partition. Empty if a broker cannot report a corrupt replica, so that none of them would take over.
    pub(super) successors: BTreeMap<TopicPartition, Vec<i32>>,
    /// The leaders of the offsets topic, by partition index. They are the group coordinators.
    coordinators: Vec<i32>,
    /// The same for the share coordinators.
    share_coordinators: Vec<i32>,
}

impl Model {
    /// Updates the leaders from `image`, the newest metadata image that any node has.
    pub fn observe_metadata(&mut self, image: &Image) {
        let (mut partitions, mut eligible) = (BTreeMap::new(), BTreeMap::new());
        let mut successors = BTreeMap::new();
        let mut undeleted = Vec::new();
        // Without directory ids (KIP-858), there is no way to report one.
        let can_report = image
            .brokers
            .values()
            .all(|broker| !broker.log_dirs.is_empty());
        for topic in image.topics.iter() {
            let Some(number) = self.topics.named(&topic.name) else {
                continue;
            };
            partitions.extend(topic.partitions.iter().map(|(index, partition)| {
                let tp = TopicPartition {
                    topic: number,
                    index: *index,
                };
                if can_report {
                    successors.insert(tp, [partition.isr.as_slice(), &partition.elr].concat());
                }
                if !partition.elr.is_empty() {
                    eligible.insert(tp, partition.elr.clone());
                }
                if let Some(model) = self.partitions.get_mut(&tp) {
                    if let Some(start) = model.missed_deletions.get(&partition.leader.0) {
                        undeleted.push((tp, *start..model.deleted_end));
                        model.deleted_end = model.deleted_end.min(*start);
                    }
                    model
                        .missed_deletions
                        .retain(|node, _| partition.elr.contains(node));
                }
                (tp, partition.leader.0)
            }));
        }
        for (tp, offsets) in undeleted {
            self.exempt_records(Exemption::MissedDeletion, tp, offsets);
        }
        let leaders_of = |name: &str| {
            let topic = image.topics.by_name(name).into_iter();
            let partitions = topic.flat_map(|topic| topic.partitions.values());
            Vec::from_iter(partitions.map(|partition| partition.leader.0))
        };
        self.leaders = Leaders {
            partitions,
            successors,
            eligible,
            coordinators: leaders_of(OFFSETS_TOPIC),
            share_coordinators: leaders_of(SHARE_STATE_TOPIC),
        };
    }

    /// The bounds that `node` must respect in its response to a request sent now. `None` stands for the node of a single-node run.
    #[must_use]
    pub fn bounds_at(&self, tp: TopicPartition, node: Option<i32>) -> Bounds {
        match self.leads(tp, node) {
            true => self.partitions.bounds(tp),
            false => Bounds::default(),
        }
    }

    /// Whether `node`, which responds as the leader of a partition, is still its leader.
    #[must_use]
    pub fn leads(&self, tp: TopicPartition, node: Option<i32>) -> bool {
        !self.topics.is_replicated(tp) || self.leaders.partitions.get(&tp).copied() == node
    }

    /// The leader confirms that the `live` replicas have deleted the records below `start`.
    ///
    /// The records may return only if a replica that was fenced is elected from the ELR: Kafka's `Partition.lowWatermarkIfLeader` skips fenced
    /// brokers, and `PartitionChangeBuilder.isValidNewLeader` elects them later. `elr` is the leader's view, which may have changed in this very step.
    pub fn deletion_confirmed(
        &mut self,
        tp: TopicPartition,
        start: i64,
        live: &[i32],
        elr: &[i32],
    ) {
        let model = self.partitions.entry(tp);
        let eligible = self.leaders.eligible.get(&tp).into_iter().flatten();
        for node in eligible.chain(elr).filter(|node| !live.contains(node)) {
            model
                .missed_deletions
                .entry(*node)
                .or_insert(model.deleted_end);
        }
        self.partitions.records_deleted(tp, start);
    }

    /// Whether `node` coordinates the group. An isolated coordinator keeps responding to members that its successor has evicted. `None` stands
    /// for the node of a single-node run.
    #[must_use]
    pub fn coordinates(&self, group: GroupNo, node: Option<i32>) -> bool {
        is_coordinator(
            &self.leaders.coordinators,
            self.topics.names.group(group),
            node,
        )
    }

    /// As [`Model::coordinates`], for the share coordinator of a group's partition.
    #[must_use]
    pub fn coordinates_share(
        &self,
        group: &str,
        (topic, index): (Uuid, i32),
        node: Option<i32>,
    ) -> bool {
        let key = format!("{group}:{topic}:{index}");
        is_coordinator(&self.leaders.share_coordinators, &key, node)
    }

    /// The index of a group's partition of the offsets topic. It is known only in a cluster.
    pub(super) fn offsets_partition(&self, group: GroupNo) -> Option<i32> {
        let count = self.leaders.coordinators.len();
        (count > 0).then(|| partition_for(self.topics.names.group(group), count).0)
    }
}

fn is_coordinator(leaders: &[i32], key: &str, node: Option<i32>) -> bool {
    let at = partition_for(key, leaders.len().max(1)).0;
    let leader = usize::try_from(at).ok().and_then(|at| leaders.get(at));
    leader.is_none_or(|leader| Some(*leader) == node)
}

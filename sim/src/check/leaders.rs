//! Who leads which partition by the newest metadata: a node that was cut off may still take itself for the leader, and what it answers is old.

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::coordinator::partition_for;
use trialog_core::metadata::{Image, OFFSETS_TOPIC};

use super::{Bounds, GroupNo, Judge, Tp};
use crate::client::{group_name, number_in};

/// Who leads by the newest metadata.
#[derive(Clone, Debug, Default)]
pub(super) struct Leaders {
    partitions: BTreeMap<Tp, i32>,
    /// Where a replica that is not in sync may lead next.
    eligible: BTreeSet<Tp>,
    /// Of the offsets topic, in order: they coordinate the groups.
    coordinators: Vec<i32>,
}

impl Judge {
    /// Some node serves from `image`, the newest one so far.
    pub fn metadata_is(&mut self, image: &Image) {
        let (mut partitions, mut eligible) = (BTreeMap::new(), BTreeSet::new());
        for topic in image.topics.iter() {
            let number = number_in(&topic.name).and_then(|name| self.newest_of_name(name));
            let Some(number) = number else { continue };
            partitions.extend(topic.partitions.iter().map(|(index, partition)| {
                let tp = Tp {
                    topic: number,
                    index: *index,
                };
                if !partition.elr.is_empty() {
                    eligible.insert(tp);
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

    /// May a replica lead next that was away when records were deleted? It still has them, as with Kafka.
    pub(crate) fn may_restore(&self, tp: Tp) -> bool {
        self.leaders.eligible.contains(&tp)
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

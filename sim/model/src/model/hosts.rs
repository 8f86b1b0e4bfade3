//! Tracks which machine has each single-replica partition, so that a crash affects only those.

use std::collections::BTreeMap;

use trialog_core::ids::Offset;
use trialog_core::metadata::Image;
use trialog_sim_base::ids::{TopicNo, TopicPartition, name_of};
use trialog_sim_base::net::MachineId;

use crate::Names;

#[derive(Clone, Debug, Default)]
pub(super) struct Hosts {
    /// By [`name_of`] the topic, and the partition index.
    machines: BTreeMap<(TopicNo, i32), MachineId>,
    /// The offset of the image that they are from.
    offset: Option<Offset>,
}

impl Hosts {
    /// Whether the partition is on this machine, or not known to be on another one.
    pub(super) fn is_on(&self, machine: MachineId, tp: TopicPartition) -> bool {
        let host = self.machines.get(&(name_of(tp.topic), tp.index));
        host.is_none_or(|home| *home == machine)
    }

    pub(super) fn observe(&mut self, image: &Image, names: &Names) {
        if self.offset < Some(image.offset) {
            self.offset = Some(image.offset);
            self.machines = hosts(image, names);
        }
    }
}

/// The machine of each single-replica partition. Node ids count from 1, machines from 0.
fn hosts(image: &Image, names: &Names) -> BTreeMap<(TopicNo, i32), MachineId> {
    let topics = image.topics.iter();
    let numbered = topics.filter_map(|topic| Some((names.topic_number(&topic.name)?, topic)));
    let hosts = numbered.flat_map(|(number, topic)| {
        let partitions = topic.partitions.iter();
        let single = partitions.filter(|(_, partition)| partition.replicas.len() == 1);
        single.filter_map(move |(index, partition)| {
            let node = usize::try_from(*partition.replicas.first()?).ok()?;
            Some(((number, *index), node.checked_sub(1)?))
        })
    });
    hosts.collect()
}

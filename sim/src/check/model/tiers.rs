//! What the checkers of clients and disks need to know about tiered storage.

use std::collections::BTreeMap;

use super::Model;
use crate::check::TopicPartition;
use crate::net::MachineId;

#[derive(Clone, Debug, Default)]
pub(in crate::check) struct Tiers {
    /// By the name of a partition: the greatest end of a committed copy.
    pub copied_ends: BTreeMap<String, i64>,
    /// When each node last added a remote block to its cache.
    pub loaded_at: BTreeMap<MachineId, u64>,
}

impl Tiers {
    pub fn copied_end(&self, partition: &str) -> i64 {
        self.copied_ends.get(partition).copied().unwrap_or(0)
    }
}

impl Model {
    /// Only the records below this offset may be in the object store. It is 0 unless the topic is tiered.
    #[must_use]
    pub fn copied_end(&self, tp: TopicPartition) -> i64 {
        self.tiers.copied_end(&self.names.directory(tp))
    }

    /// The node of `machine` has added a remote block to its cache.
    pub fn remote_block_loaded(&mut self, machine: MachineId) {
        self.tiers.loaded_at.insert(machine, self.now);
    }
}

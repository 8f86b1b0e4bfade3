//! The replicas whose files a fault has corrupted.

use super::Model;
use crate::check::ids::TopicPartition;
use crate::check::subject::Subject;
use crate::net::MachineId;

impl Model {
    /// A fault corrupted a record or an auxiliary file of this replica. Requests that need it may fail indefinitely.
    pub fn replica_corrupted(&mut self, machine: MachineId, tp: TopicPartition) {
        self.corrupt.entry(tp).or_default().insert(machine);
        self.replaced.remove(&(machine, tp));
    }

    /// A broker sets the files of a corrupt replica aside. A power loss may still bring them back.
    pub fn repair_started(&mut self, machine: MachineId, tp: TopicPartition) {
        self.replaced.insert((machine, tp));
    }

    /// The log that replaces a corrupt one has caught up. Returns whether every rule applies to the replica again.
    pub(in crate::check) fn complete_repair(
        &mut self,
        machine: MachineId,
        tp: TopicPartition,
    ) -> bool {
        let is_intact = self.replaced.remove(&(machine, tp));
        if is_intact {
            self.corrupt.entry(tp).or_default().remove(&machine);
            self.corrupt.retain(|_, machines| !machines.is_empty());
        }
        is_intact
    }

    /// A fault corrupted a time index of this partition. Its records must survive, but lookups by timestamp trust the index.
    pub fn time_index_corrupted(&mut self, tp: TopicPartition) {
        self.corrupt_time_indexes.insert(tp);
    }

    /// Whether a fault corrupted a time index of this partition.
    #[must_use]
    pub fn has_corrupt_time_index(&self, tp: TopicPartition) -> bool {
        self.corrupt_time_indexes.contains(&tp)
    }

    /// A fault corrupted a checkpoint of log start offsets, so deleted records may reappear.
    pub fn start_offsets_corrupted(&mut self) {
        for partition in self.partitions.values_mut() {
            partition.deleted_end = 0;
        }
    }

    /// Whether the replica on this machine has a corrupt file.
    #[must_use]
    pub fn is_corrupt_on(&self, machine: MachineId, tp: TopicPartition) -> bool {
        self.corrupt
            .get(&tp)
            .is_some_and(|on| on.contains(&machine))
    }

    /// Whether any replica of this partition has a corrupt record or auxiliary file.
    #[must_use]
    pub fn is_corrupt(&self, tp: TopicPartition) -> bool {
        self.corrupt.contains_key(&tp)
    }

    /// Whether the partition with this directory name has a corrupt file.
    pub(in crate::check) fn is_dir_corrupt(&self, dir: &str) -> bool {
        matches!(self.subject_of_dir(dir, None), Subject::Partition(tp, _) if self.is_corrupt(tp))
    }
}

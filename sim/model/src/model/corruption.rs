//! The replicas whose files a fault has corrupted or damaged. Only such a replica is exempt from checks, unless no intact one can lead.

use trialog_sim_base::Subject;
use trialog_sim_base::damage::{Damage, Outcome, Scope};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::machine::machine_of;
use trialog_sim_base::net::MachineId;

use crate::Model;
use crate::image::METADATA_LOG;

impl Model {
    /// A fault corrupted a record or an auxiliary file of this replica. Requests that need it may fail indefinitely.
    pub fn replica_corrupted(&mut self, machine: MachineId, tp: TopicPartition) {
        self.corrupt.entry(tp).or_default().insert(machine);
        self.replaced.remove(&(machine, tp));
    }

    /// The table of damage has hit the log with this name.
    pub fn note_damage(&mut self, machine: MachineId, log: &str, damage: &Damage) {
        self.damaged.insert((machine, log.to_owned()));
        let Subject::Partition(tp, _) = self.subject_of_dir(log, None) else {
            return;
        };
        // Recovery reads only a part of a log, so damage to one of its files can outlast it.
        let kind = damage.cell.kind;
        if kind.scope() == Scope::Partition && !kind.is_folder() {
            self.replica_corrupted(machine, tp);
        }
        match damage.outcome {
            Outcome::WrongLookups => self.time_index_corrupted(tp),
            Outcome::Undeleted | Outcome::OlderLog => {
                self.partitions
                    .entry(tp)
                    .and_modify(|partition| partition.deleted_end = 0);
            }
            _ => {}
        }
    }

    /// Whether the log with this name is damaged on the machine, and has not caught up since. The metadata log counts until it is replaced.
    #[must_use]
    pub fn is_damaged(&self, machine: MachineId, log: &str) -> bool {
        self.damaged
            .iter()
            .any(|(on, name)| *on == machine && name == log)
    }

    pub fn damaged_logs(&self) -> impl Iterator<Item = &str> {
        self.damaged.iter().map(|(_, log)| log.as_str())
    }

    pub fn retain_damaged(&mut self, keeps: impl Fn(MachineId, &str) -> bool) {
        self.damaged.retain(|(machine, log)| keeps(*machine, log));
    }

    /// A machine with damaged files has got new disks. Its partitions count as damaged until they have caught up.
    pub fn damaged_disks_replaced(&mut self, machine: MachineId) {
        self.damaged.remove(&(machine, METADATA_LOG.to_owned()));
        self.corrupt.retain(|_, machines| {
            machines.remove(&machine);
            !machines.is_empty()
        });
    }

    /// A broker sets the files of a corrupt replica aside. A power loss may still bring them back.
    pub fn repair_started(&mut self, machine: MachineId, tp: TopicPartition) {
        self.replaced.insert((machine, tp));
    }

    /// The log that replaces a corrupt one has caught up. Returns whether every rule applies to the replica again.
    pub fn complete_repair(&mut self, machine: MachineId, tp: TopicPartition) -> bool {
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

    /// Whether a machine has a replica with a corrupt file.
    #[must_use]
    pub fn has_corrupt_replica(&self, machine: MachineId) -> bool {
        self.corrupt.values().any(|on| on.contains(&machine))
    }

    /// Whether a replica of this partition is corrupt, and no intact one can take over. Its records may then be unavailable for good.
    #[must_use]
    pub fn may_be_unavailable(&self, tp: TopicPartition) -> bool {
        let successors = self.leaders.successors.get(&tp).into_iter().flatten();
        let mut successors = successors.filter_map(|id| machine_of(*id));
        self.is_corrupt(tp) && successors.all(|machine| self.is_corrupt_on(machine, tp))
    }

    /// Whether the files of the log with this name, on this machine, may differ from what its node has written.
    #[must_use]
    pub fn is_dir_corrupt(&self, machine: MachineId, dir: &str) -> bool {
        self.is_damaged(machine, dir)
            || matches!(self.subject_of_dir(dir, None), Subject::Partition(tp, _) if self.is_corrupt_on(machine, tp))
    }
}

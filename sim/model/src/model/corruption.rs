//! The replicas whose files a fault has corrupted or damaged. Only such a replica is exempt from checks, unless no intact one can lead.

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_base::Subject;
use trialog_sim_base::damage::{Damage, Outcome, Scope};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::machine::machine_of;
use trialog_sim_base::net::MachineId;

use super::exemptions::Exemption;
use crate::Model;
use crate::image::METADATA_LOG;

/// The replicas that are corrupt, damaged or under repair.
#[derive(Clone, Debug, Default)]
pub struct Corruption {
    /// The machines on which a partition has a corrupt record or auxiliary file. Their records may be unavailable, but never wrong.
    corrupt: BTreeMap<TopicPartition, BTreeSet<MachineId>>,
    /// The files that a fault has corrupted, as `LOG/FILE`.
    files: BTreeSet<(MachineId, String)>,
    /// The logs, by name, that the table of damage has hit and that have not caught up since.
    damaged: BTreeSet<(MachineId, String)>,
    /// Replicas whose corrupt files are set aside, and whose new log no fault has touched.
    replaced: BTreeSet<(MachineId, TopicPartition)>,
    /// Partitions with a corrupt time index: a lookup by timestamp may skip a segment.
    corrupt_time_indexes: BTreeSet<TopicPartition>,
}

impl Corruption {
    /// A fault corrupted a record or an auxiliary file of this replica. Requests that need it may fail indefinitely.
    pub fn replica_corrupted(&mut self, machine: MachineId, tp: TopicPartition) {
        self.corrupt.entry(tp).or_default().insert(machine);
        self.replaced.remove(&(machine, tp));
    }

    /// A fault corrupted this file of a log.
    pub fn file_corrupted(&mut self, machine: MachineId, log: &str, file: &str) {
        self.files.insert((machine, format!("{log}/{file}")));
    }

    /// Whether a fault has ever corrupted a file with this name.
    #[must_use]
    pub fn was_file_corrupted(&self, machine: MachineId, log: &str, file: &str) -> bool {
        self.files.contains(&(machine, format!("{log}/{file}")))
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
}

impl Model {
    /// The table of damage has hit the log with this name.
    pub fn note_damage(&mut self, machine: MachineId, log: &str, damage: &Damage) {
        self.corruption.damaged.insert((machine, log.to_owned()));
        self.exempt(Exemption::DamagedReplica);
        let Subject::Partition(tp, _) = self.topics.subject_of_dir(log, None) else {
            return;
        };
        self.exempt_partition(Exemption::DamagedReplica, tp);
        // Recovery reads only a part of a log, so damage to one of its files can outlast it.
        let kind = damage.cell.kind;
        if kind.scope() == Scope::Partition && !kind.is_folder() {
            self.corruption.replica_corrupted(machine, tp);
            self.corruption.files.insert((machine, damage.path.clone()));
        }
        match damage.outcome {
            Outcome::WrongLookups => self.corruption.time_index_corrupted(tp),
            Outcome::Undeleted | Outcome::OlderLog => {
                if let Some(partition) = self.partitions.get_mut(&tp) {
                    partition.deleted_end = 0;
                }
            }
            _ => {}
        }
    }

    /// Reports the records that an audit skips because of corrupt files.
    pub fn exempt_corrupt_partitions(&mut self) {
        for tp in Vec::from_iter(self.corruption.corrupt.keys().copied()) {
            self.exempt_partition(Exemption::DamagedReplica, tp);
            if self.may_be_unavailable(tp) {
                self.exempt_partition(Exemption::NoIntactReplica, tp);
            }
        }
        for tp in self.corruption.corrupt_time_indexes.clone() {
            self.exempt_partition(Exemption::CorruptTimeIndex, tp);
        }
    }

    /// Whether a replica of this partition is corrupt, and no intact one can take over. Its records may then be unavailable for good.
    #[must_use]
    pub fn may_be_unavailable(&self, tp: TopicPartition) -> bool {
        let successors = self.leaders.successors.get(&tp).into_iter().flatten();
        let mut successors = successors.filter_map(|id| machine_of(*id));
        self.corruption.is_corrupt(tp)
            && successors.all(|machine| self.corruption.is_corrupt_on(machine, tp))
    }

    /// Whether the files of the log with this name, on this machine, may differ from what its node has written.
    #[must_use]
    pub fn is_dir_corrupt(&self, machine: MachineId, dir: &str) -> bool {
        self.corruption.is_damaged(machine, dir)
            || matches!(self.topics.subject_of_dir(dir, None), Subject::Partition(tp, _) if self.corruption.is_corrupt_on(machine, tp))
    }
}

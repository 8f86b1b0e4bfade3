//! The faults that have hit the files of each replica, and the repairs that end them.
//!
//! A fault names a directory. It hits each incarnation whose files may be there at that time, and a
//! later one only if the broker keeps those files for it.

use std::collections::BTreeSet;

use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;

use super::{Replica, ReplicaHistory};
use crate::Log;
use crate::image::METADATA_LOG;

/// Whether the files of a replica have a corrupt record or auxiliary file, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Integrity {
    #[default]
    Intact,
    /// The broker is replacing files that no fault has corrupted, such as shortened ones.
    IntactAndSetAside,
    /// The corrupt files are set aside, and no fault has touched the new log. A power loss may
    /// still bring them back.
    CorruptAndSetAside,
    /// Its records may be unavailable, but never wrong.
    Corrupt,
}

/// What faults have done to one incarnation.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    integrity: Integrity,
    /// The table of damage has hit it, and it has not caught up since.
    is_damaged: bool,
    /// A lookup by timestamp may skip a segment.
    has_corrupt_time_index: bool,
    /// The names of the files that were ever corrupted.
    files: BTreeSet<String>,
}

impl Faults {
    fn is_corrupt(&self) -> bool {
        self.integrity >= Integrity::CorruptAndSetAside
    }

    pub fn is_under_repair(&self) -> bool {
        matches!(
            self.integrity,
            Integrity::IntactAndSetAside | Integrity::CorruptAndSetAside
        )
    }

    /// This incarnation continues with the files of an earlier one.
    pub fn take_over(&mut self, earlier: &mut Faults) {
        let earlier = std::mem::take(earlier);
        self.integrity = self.integrity.max(earlier.integrity);
        self.is_damaged |= earlier.is_damaged;
        self.has_corrupt_time_index |= earlier.has_corrupt_time_index;
        self.files.extend(earlier.files);
    }

    /// Those of the next incarnation, on new disks. It lacks what a damaged replica has lost.
    pub fn after_wipe(&self) -> Faults {
        Faults {
            is_damaged: self.is_damaged,
            ..Faults::default()
        }
    }
}

/// Questions about one replica.
impl ReplicaHistory {
    /// Whether the replica is damaged, and has not caught up since.
    #[must_use]
    pub fn is_replica_damaged(&self, machine: MachineId, log: Log) -> bool {
        self.faults_on(machine, log).any(|it| it.is_damaged)
    }

    /// Whether the replica has a corrupt record or auxiliary file.
    #[must_use]
    pub fn is_replica_corrupt(&self, machine: MachineId, log: Log) -> bool {
        self.faults_on(machine, log).any(Faults::is_corrupt)
    }

    /// Whether the replica's files may differ from what its node has written, time indexes aside.
    #[must_use]
    pub fn is_faulty(&self, machine: MachineId, log: Log) -> bool {
        self.is_replica_damaged(machine, log) || self.is_replica_corrupt(machine, log)
    }

    /// Whether a fault has corrupted a time index of the log in the directory with this name.
    #[must_use]
    pub fn has_corrupt_time_index_in(&self, machine: MachineId, dir: &str) -> bool {
        self.faults_in(machine, dir)
            .any(|it| it.has_corrupt_time_index)
    }

    /// As [`ReplicaHistory::is_replica_corrupt`], for a partition of the simulated clients.
    #[must_use]
    pub fn is_corrupt_on(&self, machine: MachineId, tp: TopicPartition) -> bool {
        self.faulted_logs(tp)
            .any(|log| self.is_replica_corrupt(machine, log))
    }

    /// Whether the log in the directory with this name is damaged, and has not caught up since.
    /// The metadata log counts until it is replaced.
    #[must_use]
    pub fn is_damaged(&self, machine: MachineId, dir: &str) -> bool {
        let mut folders = self.damaged_folders.iter();
        folders.any(|(on, name)| *on == machine && name == dir)
            || self.faults_in(machine, dir).any(|it| it.is_damaged)
    }

    /// As [`ReplicaHistory::is_faulty`], for the log that may be in the directory with this name.
    pub(crate) fn is_dir_faulty(&self, machine: MachineId, dir: &str) -> bool {
        self.is_damaged(machine, dir) || self.faults_in(machine, dir).any(Faults::is_corrupt)
    }

    /// Whether a fault has ever corrupted this file of the log in the directory with this name.
    #[must_use]
    pub fn was_file_corrupted(&self, machine: MachineId, dir: &str, file: &str) -> bool {
        self.faults_in(machine, dir)
            .any(|it| it.files.contains(file))
    }

    fn faults_on(&self, machine: MachineId, log: Log) -> impl Iterator<Item = &Faults> {
        let faulted = self.faulted.get(&log).into_iter();
        faulted
            .flat_map(|log| self.incarnations(*log))
            .filter(move |it| it.may_have_files_on(machine))
            .map(|it| &it.faults)
    }

    fn faults_in(&self, machine: MachineId, dir: &str) -> impl Iterator<Item = &Faults> {
        let logs = self.namesakes.get(dir).into_iter().flatten();
        logs.flat_map(move |log| self.faults_on(machine, *log))
    }
}

/// Questions of clients and faults. They count the incarnations that have ended without a repair,
/// because a client cannot tell which one has served its request.
impl ReplicaHistory {
    /// Whether a replica of this partition has a corrupt record or auxiliary file, or ended with one.
    #[must_use]
    pub fn is_corrupt(&self, tp: TopicPartition) -> bool {
        self.all_faults(tp).any(Faults::is_corrupt)
    }

    /// Whether a fault has corrupted a time index of any replica of this partition.
    #[must_use]
    pub fn has_corrupt_time_index(&self, tp: TopicPartition) -> bool {
        self.all_faults(tp).any(|it| it.has_corrupt_time_index)
    }

    /// Whether a replica on the machine has a corrupt file, or ended with one.
    #[must_use]
    pub fn has_corrupt_replica(&self, machine: MachineId) -> bool {
        let mut replicas = self.faulted.iter().flat_map(|log| self.incarnations(*log));
        replicas.any(|it| it.id.machine == machine && it.faults.is_corrupt())
    }

    /// The partitions of the simulated clients that a fault has ever hit.
    pub(crate) fn faulted_partitions(&self) -> BTreeSet<TopicPartition> {
        let histories = self.faulted.iter().map(|log| &self.partitions[log]);
        histories.filter_map(|history| history.number).collect()
    }

    fn faulted_logs(&self, tp: TopicPartition) -> impl Iterator<Item = Log> {
        let logs = self.faulted.iter().copied();
        logs.filter(move |log| self.partitions[log].number == Some(tp))
    }

    fn all_faults(&self, tp: TopicPartition) -> impl Iterator<Item = &Faults> {
        self.faulted_logs(tp)
            .flat_map(|log| self.incarnations(log))
            .map(|it| &it.faults)
    }
}

/// Faults and repairs.
impl ReplicaHistory {
    /// A fault has corrupted this file of a log. Requests that need it may fail indefinitely.
    pub(crate) fn file_corrupted(&mut self, machine: MachineId, dir: &str, file: &str) {
        self.update_of_clients(machine, dir, |replica| {
            replica.faults.integrity = Integrity::Corrupt;
        });
        for log in self.logs_named(dir) {
            self.update(machine, log, |replica| {
                replica.faults.files.insert(file.to_owned());
            });
        }
    }

    /// A fault has corrupted a time index. The records must survive, but lookups trust the index.
    pub(crate) fn time_index_corrupted(&mut self, machine: MachineId, dir: &str) {
        self.update_of_clients(machine, dir, |replica| {
            replica.faults.has_corrupt_time_index = true;
        });
    }

    /// The table of damage has hit a folder.
    pub(crate) fn damaged(&mut self, machine: MachineId, dir: &str, now: u64) {
        let mut is_replica = false;
        for log in self.logs_named(dir) {
            self.update(machine, log, |replica| {
                is_replica = true;
                replica.faults.is_damaged = true;
                replica.renewed_at = Some(now);
            });
        }
        if !is_replica {
            self.damaged_folders.insert((machine, dir.to_owned()));
        }
    }

    /// Ends the damage of the replicas for which `has_recovered` holds, and of the other folders but
    /// the metadata log, for which it gets no partition. Returns whether all have recovered.
    pub(crate) fn end_damage(
        &mut self,
        has_recovered: impl Fn(MachineId, Option<Log>) -> bool,
    ) -> bool {
        let folders = &mut self.damaged_folders;
        folders.retain(|(machine, dir)| dir == METADATA_LOG || !has_recovered(*machine, None));
        let mut is_over = folders.iter().all(|(_, dir)| dir == METADATA_LOG);
        let replicas = self.partitions.values_mut().flat_map(|it| &mut it.replicas);
        for replica in replicas.filter(|it| it.faults.is_damaged) {
            replica.faults.is_damaged = !has_recovered(replica.id.machine, Some(replica.id.log));
            is_over &= !replica.faults.is_damaged;
        }
        is_over
    }

    /// A machine with damaged files has got new disks. Its partitions count as damaged until they have caught up.
    pub(crate) fn damaged_disks_replaced(&mut self, machine: MachineId) {
        self.damaged_folders
            .remove(&(machine, METADATA_LOG.to_owned()));
        let replicas = self.partitions.values_mut().flat_map(|it| &mut it.replicas);
        for replica in replicas.filter(|it| it.id.machine == machine) {
            replica.faults.integrity = Integrity::Intact;
        }
    }

    /// A broker sets the files of a log aside, to replace them.
    pub(crate) fn set_aside(&mut self, machine: MachineId, dir: &str) {
        self.update_of_clients(machine, dir, |replica| {
            replica.faults.integrity = if replica.faults.is_corrupt() {
                Integrity::CorruptAndSetAside
            } else {
                Integrity::IntactAndSetAside
            };
        });
    }

    /// The log that replaces such files has caught up. Returns its partition, unless a fault has
    /// corrupted the new log too.
    pub(crate) fn repaired(&mut self, machine: MachineId, dir: &str, now: u64) -> Option<Log> {
        let mut logs = self.namesakes.get(dir)?.iter().rev().copied();
        let log = logs.find(|log| self.faults_on(machine, *log).any(Faults::is_under_repair))?;
        let replicas = self.partitions.get_mut(&log)?.replicas.iter_mut();
        for replica in replicas.filter(|it| it.id.machine == machine) {
            replica.faults.integrity = Integrity::Intact;
            replica.renewed_at = Some(now);
        }
        Some(log)
    }

    /// Changes the replicas whose files may be in a directory, if a simulated client has created
    /// their topic. The checkers of internal logs excuse no lasting corruption.
    fn update_of_clients(&mut self, machine: MachineId, dir: &str, change: impl Fn(&mut Replica)) {
        for log in self.logs_named(dir) {
            if self.partitions[&log].number.is_some() {
                self.update(machine, log, &change);
            }
        }
    }

    fn logs_named(&self, dir: &str) -> Vec<Log> {
        self.namesakes.get(dir).cloned().unwrap_or_default()
    }

    fn update(&mut self, machine: MachineId, log: Log, mut change: impl FnMut(&mut Replica)) {
        let history = self.partitions.get_mut(&log).into_iter();
        let replicas = history.flat_map(|history| &mut history.replicas);
        for replica in replicas.filter(|it| it.may_have_files_on(machine)) {
            self.faulted.insert(log);
            change(replica);
        }
    }
}

//! What corrupt and damaged replicas mean for the guarantees. Only such a replica is exempt from
//! checks, unless no intact one can lead. The [history](crate::replicas) knows which they are.

use trialog_sim_base::Subject;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::damage::{Damage, Outcome, Scope};
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::{Machine, machine_of};
use trialog_wire::ids::PartitionIndex;

use super::exemptions::Exemption;
use crate::{Log, Model};

impl Model {
    /// The table of damage has hit the log in the directory with this name.
    pub fn note_damage(&mut self, machine: MachineId, dir: &str, damage: &Damage) {
        self.replicas.damaged(machine, dir, self.now);
        self.exempt(Exemption::DamagedReplica);
        let Subject::Partition(tp, _) = self.topics.subject_of_dir(dir, None) else {
            return;
        };
        self.exempt_partition(Exemption::DamagedReplica, tp);
        // Recovery reads only a part of a log, so damage to one of its files can outlast it.
        let kind = damage.cell.kind;
        if kind.scope() == Scope::Partition && !kind.is_folder() {
            let file = damage.path.rsplit('/').next().unwrap_or_default();
            self.replicas.file_corrupted(machine, dir, file);
        }
        match damage.outcome {
            Outcome::WrongLookups => self.time_index_corrupted(machine, dir),
            Outcome::Undeleted | Outcome::OlderLog => {
                if let Some(partition) = self.partitions.get_mut(&tp) {
                    partition.deleted_end = 0;
                }
            }
            _ => {}
        }
    }

    /// A fault has corrupted this file of the log in the directory with this name.
    pub fn file_corrupted(&mut self, machine: MachineId, dir: &str, file: &str) {
        self.replicas.file_corrupted(machine, dir, file);
    }

    /// A machine that has rejected its damaged disks has got new ones.
    pub fn damaged_disks_replaced(&mut self, machine: MachineId) {
        self.replicas.damaged_disks_replaced(machine);
    }

    /// A fault has corrupted a time index of the log in the directory with this name.
    pub fn time_index_corrupted(&mut self, machine: MachineId, dir: &str) {
        self.replicas.time_index_corrupted(machine, dir);
    }

    /// A broker sets the files in the directory with this name aside, to replace them.
    pub fn repair_started(&mut self, machine: MachineId, dir: &str) {
        self.replicas.set_aside(machine, dir);
    }

    /// The log that replaces them has caught up. Returns its partition if every rule applies again.
    pub fn complete_repair(&mut self, machine: MachineId, dir: &str) -> Option<TopicPartition> {
        let log = self.replicas.repaired(machine, dir, self.now)?;
        self.replicas.partition_of(log)
    }

    /// Ends the exemption of the damaged replicas that have caught up. Returns whether all have.
    ///
    /// Until then such a replica may lack committed records, although it is in the ISR or ELR.
    pub fn audit_damaged(&mut self, machines: &[Machine]) -> bool {
        let now = self.now;
        self.replicas.end_damage(|machine, log| {
            // A leader may still count on what the previous process had fetched.
            let has_settled =
                machines[machine].serves() && machines[machine].ready_at + SECOND <= now;
            has_settled && log.and_then(|log| is_behind(machines, machine, log)) != Some(true)
        })
    }

    /// Reports the records that an audit skips because of corrupt files.
    pub fn exempt_corrupt_partitions(&mut self) {
        for tp in self.replicas.faulted_partitions() {
            if self.replicas.is_corrupt(tp) {
                self.exempt_partition(Exemption::DamagedReplica, tp);
            }
            if self.may_be_unavailable(tp) {
                self.exempt_partition(Exemption::NoIntactReplica, tp);
            }
            if self.replicas.has_corrupt_time_index(tp) {
                self.exempt_partition(Exemption::CorruptTimeIndex, tp);
            }
        }
    }

    /// Whether a replica of this partition is corrupt, and no intact one can take over. Its records may then be unavailable for good.
    #[must_use]
    pub fn may_be_unavailable(&self, tp: TopicPartition) -> bool {
        let successors = self.leaders.successors.get(&tp).into_iter().flatten();
        let mut successors = successors.filter_map(|id| machine_of(*id));
        self.replicas.is_corrupt(tp)
            && successors.all(|machine| self.replicas.is_corrupt_on(machine, tp))
    }

    /// Whether the files in the directory with this name may differ from what its node has written.
    /// A checker that knows the topic id asks [`is_faulty`](crate::replicas::ReplicaHistory::is_faulty).
    #[must_use]
    pub fn is_dir_corrupt(&self, machine: MachineId, dir: &str) -> bool {
        self.replicas.is_dir_faulty(machine, dir)
    }
}

/// Whether a replica is not in sync with a leader that serves; `None` if the machine no longer has that replica.
fn is_behind(machines: &[Machine], machine: MachineId, log: Log) -> Option<bool> {
    let images = machines
        .iter()
        .filter_map(Machine::node)
        .map(|node| node.image());
    let image = images.max_by_key(|image| image.offset)?;
    let state = image.topics.partition(log.topic, log.index)?;
    let is_member = |ids: &[i32]| ids.iter().any(|id| machine_of(*id) == Some(machine));
    is_member(&state.replicas).then_some(())?;
    let replica_on = |at: MachineId| {
        let replica = machines
            .get(at)?
            .node()?
            .partitions()
            .find(log.topic, PartitionIndex(log.index))?;
        let is_current = replica.assignment().leader_epoch == state.leader_epoch;
        (is_current && replica.is_open() && !replica.is_truncating()).then_some(replica)
    };
    let leader = machine_of(state.leader.0).and_then(replica_on);
    let is_in_sync = leader
        .zip(replica_on(machine))
        .is_some_and(|(leader, replica)| {
            leader.leads()
                && leader.has_enough_replicas()
                && is_member(&state.isr)
                && replica.acknowledged() >= leader.high_watermark()
        });
    Some(!is_in_sync)
}

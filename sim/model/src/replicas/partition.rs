//! The incarnations of one partition's replicas: when each begins and ends.

use std::collections::BTreeSet;

use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::{machine_of, node_id};
use trialog_wire::ids::LeaderEpoch;

use super::faults::Faults;
use super::{Phase, Replica, ReplicaId};
use crate::Log;

/// One partition of one topic id.
#[derive(Clone, Debug)]
pub(super) struct PartitionHistory {
    log: Log,
    pub topic: String,
    /// The name of its directory.
    pub name: String,
    /// How the simulated clients know it. It stays when they request the next topic of its name.
    pub number: Option<TopicPartition>,
    pub is_deleted: bool,
    /// All incarnations on all machines, oldest first. A machine has at most one that is assigned.
    pub replicas: Vec<Replica>,
    /// The epochs in the newest metadata. The partition epoch is `None` until that has it.
    leader_epoch: LeaderEpoch,
    partition_epoch: Option<i32>,
    /// The machines from which the metadata has certainly removed a replica.
    removed_from: BTreeSet<MachineId>,
}

/// The log with which a broker begins an incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Files {
    /// It has just been opened, and has never had a record.
    New,
    /// It may be that of the previous incarnation.
    Kept,
}

impl PartitionHistory {
    pub fn new(log: Log, topic: &str) -> PartitionHistory {
        PartitionHistory {
            log,
            topic: topic.to_owned(),
            name: format!("{topic}-{}", log.index),
            number: None,
            is_deleted: false,
            replicas: Vec::new(),
            leader_epoch: LeaderEpoch::NONE,
            partition_epoch: None,
            removed_from: BTreeSet::new(),
        }
    }

    /// The newest metadata lacks the partition.
    pub fn delete(&mut self) {
        self.is_deleted = true;
        for replica in self.replicas.iter_mut().filter(|it| it.is_assigned()) {
            replica.enter(Phase::Removed);
        }
    }

    /// The newest metadata has this state of the partition.
    ///
    /// One image can hold two changes: a removal, which raises the leader epoch, and a reassignment
    /// that adds the replica again. Its broker still deletes the log. If the replica was being added
    /// before too, other changes look the same. It then gets a new incarnation, whose synced records
    /// are unknown, but nothing else is excused.
    pub fn follow(&mut self, state: &trialog_metadata::Partition, now: u64) {
        self.is_deleted = false;
        let previous = self.partition_epoch.replace(state.partition_epoch);
        let may_hide_removal = previous.is_some_and(|epoch| state.partition_epoch - 1 > epoch)
            && state.leader_epoch > self.leader_epoch;
        self.leader_epoch = state.leader_epoch;
        let is_electable = |id: i32| state.isr.contains(&id) || state.elr.contains(&id);
        for index in 0..self.replicas.len() {
            let replica = &mut self.replicas[index];
            if !replica.is_assigned() {
                continue;
            }
            let (machine, id) = (replica.id.machine, node_id(replica.id.machine));
            let is_adding = state.adding_replicas.contains(&id);
            if !state.replicas.contains(&id) || (is_adding && replica.phase == Phase::Assigned) {
                replica.enter(Phase::Removed);
                self.removed_from.insert(machine);
            } else if is_adding && may_hide_removal && !is_electable(id) {
                self.continue_as_new(index, Phase::Removed).since_epoch = state.leader_epoch;
            }
        }
        for &id in &state.replicas {
            let Some(machine) = machine_of(id) else {
                continue;
            };
            let phase = if state.adding_replicas.contains(&id) {
                Phase::Adding
            } else {
                Phase::Assigned
            };
            let is_current = |it: &Replica| it.id.machine == machine && it.is_assigned();
            let index = self.replicas.iter().position(is_current);
            let index = index.unwrap_or_else(|| {
                let index = self.begin(machine, phase, state.leader_epoch);
                self.replicas[index].renewed_at = Some(now);
                index
            });
            let replica = &mut self.replicas[index];
            replica.enter(phase);
            replica.was_electable |= is_electable(id);
        }
    }

    /// The incarnation of a replica that its broker has open in this leader epoch.
    ///
    /// It takes the place of all earlier ones. With their `files`, it takes over their faults: a
    /// broker that has missed a removal keeps its log, like Kafka's `LogManager.isStrayReplica`.
    pub fn open(&mut self, machine: MachineId, epoch: LeaderEpoch, files: Files) -> &mut Replica {
        let has_files = |it: &Replica| it.may_have_files_on(machine);
        let mut candidates = self.replicas.iter();
        let index = candidates
            .rposition(|it| has_files(it) && it.since_epoch <= epoch)
            .or_else(|| self.replicas.iter().position(has_files));
        // A slow broker can see an assignment that the newest metadata has skipped.
        let index = index.unwrap_or_else(|| self.begin(machine, Phase::Removed, epoch));
        let (earlier, later) = self.replicas.split_at_mut(index);
        let replica = &mut later[0];
        for predecessor in earlier.iter_mut().filter(|it| has_files(it)) {
            predecessor.enter(Phase::Superseded);
            if files == Files::Kept || predecessor.faults.is_under_repair() {
                replica.faults.take_over(&mut predecessor.faults);
            }
        }
        replica
    }

    /// The machine has given the directory name to a later topic.
    pub fn supersede(&mut self, machine: MachineId) {
        let removed = self.replicas.iter_mut().filter(|it| !it.is_assigned());
        for replica in removed.filter(|it| it.id.machine == machine) {
            replica.enter(Phase::Superseded);
        }
    }

    /// The machine has new disks.
    pub fn wipe(&mut self, machine: MachineId) {
        self.supersede(machine);
        let mut replicas = self.replicas.iter();
        if let Some(index) = replicas.position(|it| it.may_have_files_on(machine)) {
            let faults = self.replicas[index].faults.after_wipe();
            self.continue_as_new(index, Phase::Superseded).faults = faults;
        }
    }

    /// Ends an incarnation in the phase `end`. The next has its assignment, but none of its records.
    fn continue_as_new(&mut self, index: usize, end: Phase) -> &mut Replica {
        let previous = &self.replicas[index];
        let (machine, was_electable) = (previous.id.machine, previous.was_electable);
        let next = self.begin(machine, previous.phase, previous.since_epoch);
        self.replicas[index].enter(end);
        self.replicas[next].was_electable = was_electable;
        &mut self.replicas[next]
    }

    /// Returns the index of a new incarnation.
    fn begin(&mut self, machine: MachineId, phase: Phase, since_epoch: LeaderEpoch) -> usize {
        let earlier = self.replicas.iter().filter(|it| it.id.machine == machine);
        let id = ReplicaId {
            machine,
            log: self.log,
            incarnation: earlier.count(),
        };
        self.replicas.push(Replica {
            id,
            phase,
            synced_end: 0,
            is_returned: self.removed_from.contains(&machine),
            was_electable: false,
            since_epoch,
            renewed_at: None,
            faults: Faults::default(),
        });
        self.replicas.len() - 1
    }
}

//! Follows the replicas on the nodes, and finds those that a step has changed, so that no checker
//! needs to scan all of them.

use trialog_core::node::Node;
use trialog_partition::Partition;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;
use trialog_wire::ids::{LeaderEpoch, Offset, Uuid};

use super::discards::Discards;
use super::partition::Files;
use super::{ReplicaHistory, ReplicaId};
use crate::Log;

/// The last observed state of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The records below are committed.
    pub high_watermark: Offset,
    /// The end of its written records.
    pub written: Offset,
    /// The end of the records that its log has acknowledged.
    pub durable: Offset,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// A truncation is in progress.
    pub is_truncating: bool,
}

/// An open replica whose offsets or leader epoch a step has changed.
pub struct ReplicaChange<'a> {
    /// The replica's incarnation, as far as its node knows the metadata.
    pub id: ReplicaId,
    /// The replica's machine.
    pub machine: MachineId,
    /// All machines.
    pub machines: &'a [Machine],
    /// The replica's node.
    pub node: &'a Node,
    /// The replica after the step.
    pub replica: &'a Partition,
    /// `None` if this process has just opened the replica.
    pub before: Option<ReplicaState>,
    /// Its state after the step.
    pub after: ReplicaState,
}

/// A node's process after its last step.
#[derive(Clone, Debug, Default)]
pub(super) struct Process {
    /// The incarnation of its machine. `None` before the machine's first step.
    incarnation: Option<u64>,
    /// The id of its first log directory, which changes with the disks.
    directory: Option<Uuid>,
    /// By the node's id of the log.
    states: Vec<Option<ReplicaState>>,
    pub discards: Discards,
}

/// What the history needs of a changed replica.
pub(super) struct Sighting<'a> {
    pub log: Log,
    pub topic: &'a str,
    pub files: Files,
    pub state: ReplicaState,
    /// The end of its synced records. `None` while its log is offline or being truncated.
    pub synced: Option<Offset>,
}

impl ReplicaState {
    fn of(replica: &Partition) -> ReplicaState {
        ReplicaState {
            high_watermark: replica.high_watermark(),
            written: replica.written(),
            durable: replica.acknowledged(),
            epoch: replica.assignment().leader_epoch,
            is_truncating: replica.is_truncating(),
        }
    }
}

impl ReplicaHistory {
    /// Whether the machine's process had committed offset `end - 1`, and discarded it at `since` or later.
    #[must_use]
    pub fn has_discarded(&self, machine: MachineId, log: Log, end: i64, since: u64) -> bool {
        let process = self.processes.get(&machine);
        process.is_some_and(|process| process.discards.has_discarded(log, end, since))
    }

    /// The metadata log of the machine is lost or damaged, so its replicas may be too.
    pub(crate) fn forget_syncs(&mut self, machine: MachineId) {
        let replicas = self.partitions.values_mut().flat_map(|it| &mut it.replicas);
        for replica in replicas.filter(|it| it.id.machine == machine) {
            replica.synced_end = 0;
        }
    }

    /// Records and returns the changes on the node of `machine` since the last call.
    pub(crate) fn observe_node<'a>(
        &mut self,
        machine: MachineId,
        machines: &'a [Machine],
        now: u64,
    ) -> Vec<ReplicaChange<'a>> {
        let mut changes = Vec::new();
        let host = &machines[machine];
        let Some(node) = host.node() else {
            return changes;
        };
        let process = self.process(machine, host.incarnation, host.replica().directory);
        process.discards.observe_image(machine, node.image(), now);
        let mut states = std::mem::take(&mut process.states);
        for replica in node.partitions().iter().filter(|it| it.is_open()) {
            let (index, after) = (replica.log.0 as usize, ReplicaState::of(replica));
            states.resize(states.len().max(index + 1), None);
            let before = states[index].replace(after);
            if before == Some(after) {
                continue;
            }
            let view = node.store().view(replica.log);
            let is_new = before.is_none() && view.as_ref().is_some_and(|view| view.end.0 == 0);
            let usable = view.filter(|view| view.health.is_online() && !after.is_truncating);
            let sighting = Sighting {
                log: Log::of(replica),
                topic: &replica.topic,
                files: if is_new { Files::New } else { Files::Kept },
                state: after,
                synced: usable.map(|view| view.durable),
            };
            let id = self.observe_replica(machine, &sighting, now);
            changes.push(ReplicaChange {
                id,
                machine,
                machines,
                node,
                replica,
                before,
                after,
            });
        }
        self.processes.entry(machine).or_default().states = states;
        changes
    }

    /// The process of this incarnation of the machine. A new one may have started on new disks.
    pub(super) fn process(
        &mut self,
        machine: MachineId,
        incarnation: u64,
        directory: Uuid,
    ) -> &mut Process {
        let process = self.processes.entry(machine).or_default();
        if process.incarnation != Some(incarnation) {
            if process.directory.is_some_and(|known| known != directory) {
                for history in self.partitions.values_mut() {
                    history.wipe(machine);
                }
            }
            *process = Process {
                incarnation: Some(incarnation),
                directory: Some(directory),
                ..Process::default()
            };
        }
        process
    }

    pub(super) fn observe_replica(
        &mut self,
        machine: MachineId,
        sighting: &Sighting<'_>,
        now: u64,
    ) -> ReplicaId {
        let (log, state) = (sighting.log, sighting.state);
        let history = self.partition(log, sighting.topic);
        let replica = history.open(machine, state.epoch, sighting.files);
        // In an earlier epoch the broker has yet to learn of a removal, and then deletes its log.
        if let Some(synced) = sighting.synced
            && state.epoch >= replica.since_epoch
        {
            replica.synced_end = synced.min(state.high_watermark).0;
        }
        if state.written.0 == 0 {
            replica.renewed_at = Some(now);
        }
        let id = replica.id;
        let namesakes = self.namesakes[&self.partitions[&log].name].iter();
        for earlier in namesakes.take_while(|earlier| **earlier != log) {
            if let Some(history) = self.partitions.get_mut(earlier) {
                history.supersede(machine);
            }
        }
        let process = self.processes.entry(machine).or_default();
        process.discards.observe_replica(log, state, now);
        id
    }
}

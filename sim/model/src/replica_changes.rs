//! Finds the replicas that a step has changed, so that no checker needs to scan all of them.

use std::collections::BTreeMap;

use trialog_core::ids::{LeaderEpoch, Offset};
use trialog_core::node::Node;
use trialog_core::partition::Partition;
use trialog_sim_base::machine::Machine;
use trialog_sim_base::net::MachineId;

/// The last observed state of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    incarnation: u64,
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

/// The last observed state of every replica, by machine and log.
#[derive(Clone, Debug, Default)]
pub struct ReplicaStates(BTreeMap<MachineId, Vec<Option<ReplicaState>>>);

impl ReplicaStates {
    /// The changes on the node of `machine` since the last call.
    pub fn changes<'a>(
        &'a mut self,
        machine: MachineId,
        machines: &'a [Machine],
        node: &'a Node,
    ) -> impl Iterator<Item = ReplicaChange<'a>> {
        let incarnation = machines[machine].incarnation;
        let seen = self.0.entry(machine).or_default();
        let open = node.partitions().iter().filter(|replica| replica.is_open());
        open.filter_map(move |replica| {
            let after = ReplicaState {
                incarnation,
                high_watermark: replica.high_watermark(),
                written: replica.written(),
                durable: replica.acknowledged(),
                epoch: replica.assignment().leader_epoch,
                is_truncating: replica.is_truncating(),
            };
            let at = replica.log.0 as usize;
            seen.resize(seen.len().max(at + 1), None);
            let before = seen[at]
                .replace(after)
                .filter(|before| before.incarnation == incarnation);
            (before != Some(after)).then_some(ReplicaChange {
                machine,
                machines,
                node,
                replica,
                before,
                after,
            })
        })
    }
}

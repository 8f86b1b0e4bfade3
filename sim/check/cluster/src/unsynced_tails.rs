//! Finds the replicas with relaxed flushing from which a power loss has taken acknowledged records.
//!
//! Their broker has all its synced data, so it may register as intact. They must leave the ELR before.

use std::collections::BTreeMap;

use trialog_sim_base::disk::Disk;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::replicas::{ReplicaChange, ReplicaId};

use crate::log_ends::LogEnd;

#[derive(Clone, Debug, Default)]
pub(crate) struct UnsyncedTails(BTreeMap<ReplicaId, Tail>);

#[derive(Clone, Debug)]
pub(crate) struct Tail {
    root: usize,
    pub dir: String,
    /// The replica has counted towards commits up to this offset.
    pub acknowledged: i64,
    /// The end of its log after a power loss, if that is lower.
    pub kept: Option<i64>,
}

impl UnsyncedTails {
    pub fn on_replica_change(&mut self, change: &ReplicaChange<'_>) {
        let replica = change.replica;
        let view = change.node.store().view(replica.log);
        let Some(view) = view.filter(|view| view.durable < view.acknowledged) else {
            self.0.remove(&change.id);
            return;
        };
        let tail = Tail {
            root: view.dir,
            dir: format!("{}-{}", replica.topic, replica.index),
            acknowledged: view.acknowledged.0,
            kept: None,
        };
        self.0.insert(change.id, tail);
    }

    pub fn on_power_loss(&mut self, machine: MachineId, disk: &Disk) {
        let tails = self.0.iter_mut().filter(|(id, _)| id.machine == machine);
        for (_, tail) in tails {
            let end = LogEnd::on_medium(disk, (tail.root, &tail.dir));
            let end = end.map(|end| end.offset);
            tail.kept = end.filter(|end| *end < tail.acknowledged);
        }
    }

    /// The tails of a broker that has registered again.
    pub fn take(&mut self, machine: MachineId) -> Vec<(ReplicaId, Tail)> {
        let tails = self.0.extract_if(.., |id, _| id.machine == machine);
        tails.collect()
    }
}

//! One incarnation of a replica: its identity, its lifecycle, and what is known about it.

use trialog_sim_base::net::MachineId;
use trialog_wire::ids::LeaderEpoch;

use super::faults::Faults;
use crate::Log;

/// One incarnation of a replica.
///
/// It ends when the metadata removes the replica, or its machine gets new disks. A restart, a repair
/// and a move between log directories continue it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    /// Its machine.
    pub machine: MachineId,
    /// Its partition.
    pub log: Log,
    /// How many replicas of the partition this machine had before.
    pub incarnation: usize,
}

/// The lifecycle of an incarnation. It may skip phases, but never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// A reassignment is adding it.
    Adding,
    /// The newest metadata has it as a regular replica.
    Assigned,
    /// The newest metadata lacks it. Its broker may still have its files, and even lead.
    Removed,
    /// Its files are gone, or belong to a later incarnation.
    Superseded,
}

/// What is known about one incarnation.
#[derive(Clone, Debug)]
pub struct Replica {
    /// Its identity.
    pub id: ReplicaId,
    /// Its place in the lifecycle.
    pub phase: Phase,
    /// The end of the committed records that it is known to have synced.
    pub synced_end: i64,
    /// The metadata has shown the removal of an earlier replica of this partition from this machine.
    pub is_returned: bool,
    /// It has been in the ISR or ELR since that removal, or since it was first assigned.
    pub was_electable: bool,
    /// The leader epoch in which it was assigned. A broker in an earlier one has its predecessor.
    pub(super) since_epoch: LeaderEpoch,
    /// See [`ReplicaHistory::renewed_at`](super::ReplicaHistory::renewed_at).
    pub(super) renewed_at: Option<u64>,
    pub(super) faults: Faults,
}

impl Replica {
    /// Whether the newest metadata has it.
    #[must_use]
    pub fn is_assigned(&self) -> bool {
        self.phase <= Phase::Assigned
    }

    /// Whether it is on this machine, and files there may be its own.
    pub(super) fn may_have_files_on(&self, machine: MachineId) -> bool {
        self.id.machine == machine && self.phase != Phase::Superseded
    }

    pub(super) fn enter(&mut self, phase: Phase) {
        assert!(self.phase <= phase, "a replica's lifecycle goes back");
        self.phase = phase;
    }
}

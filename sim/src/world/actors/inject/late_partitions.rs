//! Recovers the partitions that are created on disks which are already lost.
//!
//! A broker's registration outlives its disks until its session expires. A topic that is created
//! meanwhile gets replicas in the lost log directories. If that broker is the only unfenced one, it
//! is also the whole ISR. The controller cannot know that the partition is empty, so the partition
//! stays offline, as after the loss of any last replica. The broker asks for an unclean election,
//! and the admin runs it. The checkers permit no loss of records for that election.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_base::event::Event as NodeEvent;
use trialog_sim_base::net::MachineId;
use trialog_sim_client::admin::{Admin, Topics};
use trialog_sim_env::{Actor, Hook, Signal, newest};
use trialog_sim_machine::node_id;
use trialog_wire::ids::{NodeId, Uuid};
use trialog_wire::wire::Str;

use crate::plan::ADMIN;
use crate::world::host::{Env, Simulation, clients};

/// Acts as the operator of the brokers whose disks were replaced.
#[derive(Clone, Debug, Default)]
pub struct LatePartitions {
    losses: BTreeMap<MachineId, Loss>,
}

/// The metadata at the time when a broker lost its disks.
#[derive(Clone, Debug)]
struct Loss {
    directories: Vec<Uuid>,
    /// These may have had records on the disks. The fault itself must spare or recover them.
    partitions: BTreeSet<(Uuid, i32)>,
}

impl Actor<Simulation> for LatePartitions {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Event]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        if let Signal::Event(NodeEvent::PartitionOffline { log, .. }) = signal
            && let Some((topic, index)) = self.late_partition(env, machine, log)
        {
            elect_uncleanly(env, topic, index);
        }
    }
}

impl LatePartitions {
    pub(super) fn note_lost_disks(&mut self, env: &Env, machine: MachineId) {
        if let Some(image) = newest(&env.machines)
            && let Some(broker) = image.brokers.get(&node_id(machine))
        {
            let partitions = image.topics.partitions_after(None);
            let loss = Loss {
                directories: broker.log_dirs.clone(),
                partitions: set_of(partitions.map(|(topic, index, _)| (topic, index))),
            };
            self.losses.insert(machine, loss);
        }
    }

    /// The partition of `log`, if it was created on the lost disks and no other replica is electable.
    fn late_partition(&self, env: &Env, machine: MachineId, log: &str) -> Option<(Str, i32)> {
        let (loss, image) = (self.losses.get(&machine)?, newest(&env.machines)?);
        let (name, index) = log.rsplit_once('-')?;
        let (topic, index) = (image.topics.by_name(name)?, index.parse().ok()?);
        let state = image.topics.partition(topic.id, index)?;
        let directory = state.directory(NodeId(node_id(machine)))?;
        let is_late =
            loss.directories.contains(&directory) && !loss.partitions.contains(&(topic.id, index));
        let mut electable = state.isr.iter().chain(&state.elr);
        (is_late && electable.all(|id| *id == node_id(machine)))
            .then(|| (topic.name.clone(), index))
    }
}

/// Makes the admin recover a partition whose last electable replica is lost.
pub(super) fn elect_uncleanly(env: &mut Env, topic: Str, index: i32) {
    if let Some(admin) = env.host.clients[ADMIN].downcast_mut::<Admin<Topics>>() {
        admin.elect_uncleanly(env.now, topic, index);
    }
    clients::wake(env, ADMIN, 0);
}

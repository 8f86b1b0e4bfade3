//! Follows repairs and moves between log directories, and checks each completed move.

use trialog_base::event::{Event as NodeEvent, StorageEvent};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_check::moved;
use trialog_sim_env::{Actor, Hook, Signal};
use trialog_wire::ids::{NodeId, PartitionIndex, Uuid};

use crate::world::host::{Env, Simulation};

/// Observes the storage events of each node.
#[derive(Clone, Debug, Default)]
pub struct Storage;

impl Actor<Simulation> for Storage {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Event]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        if let Signal::Event(NodeEvent::Storage(event)) = *signal {
            on_storage_event(env, machine, event);
        }
    }
}

fn on_storage_event(env: &mut Env, machine: MachineId, event: &StorageEvent) {
    let subject = env.host.checker.topics.subject_of_dir(event.log(), None);
    match (event, subject) {
        (StorageEvent::RepairStarted { log, .. }, _) => {
            env.host.checker.repair_started(machine, log)
        }
        (StorageEvent::Repaired { log, .. }, _) => env.host.checker.repaired(machine, log),
        (StorageEvent::Moved { log, .. }, subject) => {
            // A fault may have changed the original after it was copied.
            let is_damaged = matches!(subject, Subject::Partition(tp, _)
                if env.host.checker.replicas().is_corrupt_on(machine, tp) || env.host.checker.replicas().has_corrupt_time_index_in(machine, log));
            if let Some((invariant, message)) = check_move(env, machine, log, is_damaged) {
                env.host.checker.violate_of(subject, invariant, message);
            }
        }
        _ => {}
    }
}

/// A broker that is still moving a log.
pub fn moving_broker(env: &Env) -> Option<MachineId> {
    let mut nodes = env.machines.iter().map(|machine| machine.node());
    nodes.position(|node| node.is_some_and(|node| node.store().move_count() > 0))
}

fn check_move(
    env: &Env,
    machine: MachineId,
    dir: &str,
    is_damaged: bool,
) -> Option<(Invariant, String)> {
    let (node, disk) = (env.machines[machine].node()?, &env.machines[machine].disk);
    let (name, index) = dir.rsplit_once('-')?;
    let (topic, index) = (node.image().topics.by_name(name)?, index.parse().ok()?);
    let store = node.store();
    let view = store.view(store.find(topic.id, PartitionIndex(index))?)?;
    let assigned = topic
        .partitions
        .get(&index)?
        .directory(NodeId(node.config().node_id()))?;
    // The broker may have reported the replica as lost since the assignment.
    if Some(assigned) != store.directory_id(view.dir) && assigned != Uuid::LOST {
        let message =
            format!("{dir} has moved, but the metadata assigns it to log directory {assigned}");
        return Some((Invariant::Assignment, message));
    }
    let source =
        (0..disk.roots()).find(|root| *root != view.dir && disk.list(*root, &[dir]).is_some());
    let difference = moved::equals_original(disk, source.filter(|_| !is_damaged)?, &view).err()?;
    Some((Invariant::Unsynced, difference))
}

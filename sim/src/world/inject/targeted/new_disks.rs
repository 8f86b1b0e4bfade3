//! `disks-replaced`: a machine loses power, and returns with new disks if no committed data is lost with the old ones.

use super::{Active, Done, Signal, Targeted};
use crate::faults::Fault;
use crate::net::MachineId;
use crate::trace::{Injection, node_id};
use crate::world::World;
use crate::world::inject::voters::replace_disks;
use crate::world::node::newest;

/// How long the machine waits for the others to take over. Its session ends sooner.
const WAIT_SECONDS: u32 = 15;

#[derive(Debug)]
struct NewDisks {
    seconds_left: u32,
}

pub(in crate::world::inject) fn arm(world: &mut World, mut fault: Active) {
    world.inject(&fault.step(Fault::PowerCut, fault.machine));
    world.arm(
        fault,
        NewDisks {
            seconds_left: WAIT_SECONDS,
        },
    );
}

impl Targeted for NewDisks {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::Starting { is_held } = signal else {
            return None;
        };
        (machine == fault.machine).then_some(())?;
        if world.machines[machine].is_powered() {
            return Some(Done);
        }
        if is_dispensable(world, machine)
            && world.can_lose_replica(machine)
            && world
                .monitors
                .others_hold_metadata(machine, &world.machines, &mut world.checker)
        {
            world.emit_fault(machine, || Injection::DisksReplaced);
            replace_disks(world, fault, machine);
            world.injector.count(fault.name());
            return Some(Done);
        }
        self.seconds_left -= 1;
        **is_held |= self.seconds_left > 0;
        (self.seconds_left == 0).then_some(Done)
    }

    fn has_begun(&self) -> bool {
        true
    }
}

/// Do all other nodes serve the newest metadata, and is the machine in no ISR? As a member it could be elected with its empty disks.
fn is_dispensable(world: &World, machine: MachineId) -> bool {
    let Some(image) = newest(&world.machines) else {
        return false;
    };
    let mut others = (0..)
        .zip(&world.machines)
        .filter_map(|(index, other)| (index != machine).then_some(other));
    others.clone().any(|other| other.roles().controller)
        && others.all(|other| {
            !other.has_disk_failure
                && !other.stopping
                && other
                    .node()
                    .is_some_and(|node| node.is_ready() && node.image().offset == image.offset)
        })
        && image
            .topics
            .partitions_after(None)
            .all(|(.., state)| !state.isr.is_empty() && !state.isr.contains(&node_id(machine)))
}

//! `disks-replaced`: a machine loses power, and returns with new disks if no committed data is lost with the old ones.

use super::{Active, Done, Targeted};
use crate::faults::Fault;
use crate::machine::node_id;
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::actors::inject::inject;
use crate::world::actors::inject::voters::replace_disks;
use crate::world::actors::operator::Operator;
use crate::world::env::{Env, Signal, newest};

/// How long the machine waits for the others to take over. Its session ends sooner.
const WAIT_SECONDS: u32 = 15;

#[derive(Clone, Debug)]
struct NewDisks {
    seconds_left: u32,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    inject(env, &fault.step(Fault::PowerCut, fault.machine));
    super::arm(
        env,
        fault,
        NewDisks {
            seconds_left: WAIT_SECONDS,
        },
    );
}

impl Targeted for NewDisks {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::Starting { is_held } = signal else {
            return None;
        };
        (machine == fault.machine).then_some(())?;
        if env.machines[machine].is_powered() {
            return Some(Done);
        }
        if is_dispensable(env, machine)
            && env.actor::<Operator>().can_lose_replica(env, machine)
            && env.checker.others_hold_metadata(machine, &env.machines)
        {
            env.emit_fault(machine, || Injection::DisksReplaced);
            replace_disks(env, fault, machine);
            env.count(fault.name());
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
fn is_dispensable(env: &Env, machine: MachineId) -> bool {
    let Some(image) = newest(&env.machines) else {
        return false;
    };
    let mut others = (0..)
        .zip(&env.machines)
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

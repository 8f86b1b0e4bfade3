//! `two-elections`: a leader's successor falls behind, and the leader dies. The successor is isolated as soon as it leads, before its
//! followers have truncated. It accepts writes until a third replica is elected (KIP-279).

use trialog_core::config::broker_key;
use trialog_core::ids::{PartitionIndex, Uuid};

use super::{Active, Done, Signal, Targeted};
use crate::client::{MILLISECOND, SECOND};
use crate::faults::Fault;
use crate::machine::machine_of;
use crate::net::MachineId;
use crate::trace::Direction;
use crate::world::World;
use crate::world::node::newest;

/// How long the successor falls behind before the leader dies.
const LAG: u64 = 1400 * MILLISECOND;

#[derive(Debug)]
struct TwoElections {
    successor: MachineId,
    topic: Uuid,
    index: PartitionIndex,
}

pub(in crate::world::inject) fn arm(world: &mut World, mut fault: Active) {
    let partitions = newest(&world.machines)
        .into_iter()
        .flat_map(|image| image.topics.partitions_after(None));
    let candidates = partitions
        .filter(|(.., state)| state.isr.len() >= 3)
        .filter_map(|(topic, index, state)| {
            let next = state
                .replicas
                .iter()
                .find(|id| **id != state.leader.0 && state.isr.contains(id))?;
            let (leader, successor, index) = (
                machine_of(state.leader.0)?,
                machine_of(*next)?,
                PartitionIndex(index),
            );
            let replica = world.machines[leader]
                .node()?
                .partitions()
                .find(topic, index)?;
            (replica.high_watermark().0 > 0).then_some((
                leader,
                TwoElections {
                    successor,
                    topic,
                    index,
                },
            ))
        });
    let Some((leader, state)) = fault.draws.choose(candidates) else {
        return;
    };
    world.block(
        leader,
        state.successor,
        Direction::Outgoing,
        LAG + 5 * SECOND,
    );
    world.inject_after(LAG, fault.step(Fault::ProcessCrash, leader));
    world.arm(fault, state);
}

impl Targeted for TwoElections {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        (matches!(signal, Signal::Stepped) && machine == self.successor).then_some(())?;
        world.machines[machine]
            .node()?
            .partitions()
            .find(self.topic, self.index)
            .filter(|replica| replica.leads())?;
        world.isolate(
            machine,
            world.timeout(broker_key::BROKER_SESSION_TIMEOUT_MS) + 3 * SECOND,
        );
        world.injector.count(fault.name());
        Some(Done)
    }
}

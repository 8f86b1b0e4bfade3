//! `two-elections`: a leader's successor falls behind, and the leader dies. The successor is isolated as soon as it leads, before its
//! followers have truncated. It accepts writes until a third replica is elected (KIP-279).

use trialog_base::config::broker_key;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::{block, isolate};
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::machine_of;
use trialog_sim_trace::Direction;
use trialog_wire::ids::{PartitionIndex, Uuid};

use super::{Active, Done, Targeted};
use crate::world::host::Env;

/// How long the successor falls behind before the leader dies.
const LAG: u64 = 1400 * MILLISECOND;

#[derive(Clone, Debug)]
struct TwoElections {
    successor: MachineId,
    topic: Uuid,
    index: PartitionIndex,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    let partitions = newest(&env.machines)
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
            let replica = env.machines[leader]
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
    block(
        env,
        leader,
        state.successor,
        Direction::Outgoing,
        LAG + 5 * SECOND,
    );
    inject_after(env, LAG, fault.step(Fault::ProcessCrash, leader));
    super::arm(env, fault, state);
}

impl Targeted for TwoElections {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        (matches!(signal, Signal::Stepped) && machine == self.successor).then_some(())?;
        env.machines[machine]
            .node()?
            .partitions()
            .find(self.topic, self.index)
            .filter(|replica| replica.leads())?;
        isolate(
            env,
            machine,
            env.timeout(broker_key::BROKER_SESSION_TIMEOUT_MS) + 3 * SECOND,
        );
        env.count(fault.name());
        Some(Done)
    }
}

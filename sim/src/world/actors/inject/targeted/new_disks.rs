//! `disks-replaced`: a machine loses power, and returns with new disks if no committed data is lost with the old ones.
//!
//! With `force`, only the metadata must survive, and the admin recovers the partitions that are left without an electable replica.
//!
//! The other nodes may lag or be down when a node gets new disks. If it was a voter, a majority of
//! the voters must still have their disks, and none may be running in an earlier quorum epoch than
//! the lost one. Otherwise the node keeps its disks.

use trialog_base::config::broker_key;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::inject;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::{machine_of, node_id};
use trialog_sim_trace::Injection;
use trialog_wire::wire::Str;

use super::{Active, Done, Targeted, TargetedFaults};
use crate::world::actors::inject::late_partitions::elect_uncleanly;
use crate::world::actors::inject::voters::{
    can_lose_metadata, has_majority_without, replace_disks,
};
use crate::world::actors::operator::Operator;
use crate::world::host::Env;

/// How long the machine waits for the others to take over. Its session ends sooner.
const WAIT_SECONDS: u64 = 15;

#[derive(Clone, Debug)]
struct NewDisks {
    seconds_left: u64,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    // This machine would stay down for a quorum that needs it, and its partitions would count as lost.
    if fault.planned.force && (is_replacing(env) || !has_majority_without(env, fault.machine)) {
        inject(env, &fault.step(Fault::PowerCut, fault.machine));
        return;
    }
    // The lost disks are the cause of a loss, not the power cut or an unclean election that follows it.
    lose_partitions(env, &fault);
    inject(env, &fault.step(Fault::PowerCut, fault.machine));
    // The user's session may be longer, and starts again with a new controller.
    let seconds_left = match fault.planned.force {
        true => 4 * WAIT_SECONDS + 2 * env.timeout(broker_key::BROKER_SESSION_TIMEOUT_MS) / SECOND,
        false => WAIT_SECONDS,
    };
    super::arm(env, fault, NewDisks { seconds_left });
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
        if is_dispensable(env, machine, fault.planned.force)
            && env.actor::<Operator>().can_lose_replica(env, machine)
            && env
                .host
                .checker
                .others_hold_metadata(machine, &env.machines)
        {
            env.emit_fault(machine, || Injection::DisksReplaced);
            for (topic, index) in lose_partitions(env, fault) {
                elect_uncleanly(env, topic, index);
            }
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

/// Does a machine wait for new disks, or has it yet to serve with them?
fn is_replacing(env: &Env) -> bool {
    let mut armed = env.actor::<TargetedFaults>().armed.iter();
    let mut machines = env.machines.iter();
    armed.any(|other| other.fault.planned.force)
        || machines.any(|machine| machine.has_new_disks() && !machine.serves())
}

/// Reports a forced fault to the checkers. Returns the partitions that need an unclean election.
fn lose_partitions(env: &mut Env, fault: &Active) -> Vec<(Str, i32)> {
    let image = newest(&env.machines).filter(|_| fault.planned.force);
    image.map_or_else(Vec::new, |image| {
        env.host.checker.disks_lost(fault.machine, image)
    })
}

/// Can the quorum spare its metadata log, and is the machine in no ISR? As a member it could be elected with its empty disks.
///
/// With `force`, it may be the last replica that can lead a partition.
pub fn is_dispensable(env: &Env, machine: MachineId, force: bool) -> bool {
    let Some(image) = newest(&env.machines) else {
        return false;
    };
    // The node with the newest image may be down.
    image.offset == env.host.newest_metadata
        && can_lose_metadata(env, machine)
        && (!force || others_serve(env, machine))
        && image
            .topics
            .partitions_after(None)
            .all(|(.., state)| match force {
                // Without an ELR, a fenced broker stays the last member of the ISR.
                true => {
                    !state.isr.contains(&node_id(machine)) || !image.is_unfenced(node_id(machine))
                }
                // An ISR member that is down may return without its eligibility, as it always does in Kafka. The ELR must then lead.
                false if state.elr.contains(&node_id(machine)) => state
                    .isr
                    .iter()
                    .filter_map(|id| machine_of(*id))
                    .any(|member| env.machines[member].serves()),
                false => !state.isr.is_empty() && !state.isr.contains(&node_id(machine)),
            })
}

/// Do all other nodes serve the newest metadata? An electable replica that is down could leave the ELR when it returns, after the admin has
/// chosen the partitions for unclean elections.
fn others_serve(env: &Env, machine: MachineId) -> bool {
    let mut others = (0..)
        .zip(&env.machines)
        .filter(|(index, _)| *index != machine);
    others.all(|(_, other)| {
        !other.has_disk_failure
            && !other.stopping
            && other.node().is_some_and(|node| {
                node.is_ready() && node.image().offset == env.host.newest_metadata
            })
    })
}

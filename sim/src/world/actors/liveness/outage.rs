//! Faults that last until the rest of the cluster has taken over.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::stall::Stall;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Event;
use trialog_sim_env::inject::network::{add_latency, isolate, mark_unreachable};
use trialog_sim_env::inject::{draws_of, repair, resolve};
use trialog_sim_machine::node_id;
use trialog_sim_trace::Injection;

use super::PhaseState;
use crate::plan::PlannedFault;
use crate::world::actors::handover::Handovers;
use crate::world::host::Env;

/// Longer than any phase, in nanoseconds.
const INDEFINITELY: u64 = 36_000 * SECOND;
/// The latency that is added to each link of a slow node, in nanoseconds.
pub const SLOW_LINK: u64 = 20 * MILLISECOND;

/// Do the other nodes lose contact with a victim of this lasting fault?
pub fn removes_node(outage: Fault) -> bool {
    matches!(
        outage,
        Fault::LastingCrash | Fault::LastingPowerCut | Fault::LastingIsolation | Fault::LastingStop
    )
}

/// Injects a lasting fault, and returns its victims.
pub fn begin_outage(env: &mut Env, fault: &PlannedFault) -> Vec<MachineId> {
    let (outage, victims) = (fault.kind, select_victims(env, fault));
    env.restarts = !removes_node(outage);
    for &victim in &victims {
        env.emit_fault(victim, || Injection::Begin {
            fault: outage.name(),
        });
        env.count(outage.name());
        match outage {
            Fault::LastingCrash => env.end_process(victim, Fault::ProcessCrash, 0),
            Fault::LastingPowerCut | Fault::QuickReboot => {
                env.end_process(victim, Fault::PowerCut, 0)
            }
            Fault::LastingIsolation => isolate(env, victim, INDEFINITELY),
            Fault::LastingSlowness => slow_down(env, victim),
            Fault::LastingDiskFull => fill_disk(env, victim, fault),
            Fault::LastingReserveGone => {
                env.machines[victim].disk.set_contended();
                env.machines[victim].contended_until = env.now + INDEFINITELY;
            }
            Fault::LastingDiskFreeze | Fault::LastingDiskHang => stall_disk(env, victim, fault),
            Fault::LastingStop => {
                env.with(|handovers: &mut Handovers, env| handovers.expect_handover(env, victim));
                env.request_shutdown(victim);
            }
            _ => unreachable!("{outage} is not a lasting fault"),
        }
    }
    victims
}

/// Repairs the victims and the network. Only nodes that are down start again.
pub fn end_outage(env: &mut Env, state: &PhaseState) {
    env.restarts = true;
    repair(env, false);
    for &machine in &state.victims {
        env.emit_fault(machine, || Injection::End);
        let incarnation = env.machines[machine].incarnation;
        env.schedule(
            env.now,
            Event::Start {
                machine,
                incarnation,
            },
        );
    }
}

/// The fault's nodes. One whose loss would leave no broker or no majority of voters is replaced by another.
fn select_victims(env: &Env, fault: &PlannedFault) -> Vec<MachineId> {
    let mut draws = draws_of(env, fault);
    let mut victims = Vec::new();
    for target in [fault.node, fault.peer].into_iter().flatten() {
        let all = 0..env.machines.len();
        let is_spare = |candidate: &MachineId| {
            let stays = |machine: &MachineId| machine != candidate && !victims.contains(machine);
            !victims.contains(candidate)
                && (0..env.brokers).any(|broker| stays(&broker))
                && env.host.checker.voters().committed().is_majority(
                    all.clone()
                        .filter(stays)
                        .map(|at| env.machines[at].replica()),
                )
        };
        let spare: Vec<MachineId> = all.clone().filter(is_spare).collect();
        let named = resolve(env, target)
            .into_iter()
            .find(|machine| spare.contains(machine));
        victims.extend(named.or(draws.choose(spare)));
    }
    victims
}

/// Half of these disks have a file system that cannot allocate the reserve again.
fn fill_disk(env: &mut Env, victim: MachineId, fault: &PlannedFault) {
    let lacks_allocation = draws_of(env, fault).one_in(2);
    let disk = &mut env.machines[victim].disk;
    disk.set_full(true);
    if lacks_allocation {
        disk.disable_allocation();
    }
}

/// Stalls all log directories, or only the second. A broker can hand over a single directory only with directory ids (KIP-858).
fn stall_disk(env: &mut Env, victim: MachineId, fault: &PlannedFault) {
    let mut draws = draws_of(env, fault);
    let machine = &mut env.machines[victim];
    let broker = machine
        .node()
        .and_then(|node| node.image().brokers.get(&node_id(victim)));
    let has_several = broker.is_some_and(|broker| broker.log_dirs.len() > 1);
    machine.stall = Some(Stall {
        blocks_syncs: fault.kind == Fault::LastingDiskHang,
        root: (has_several && draws.one_in(2)).then_some(1),
    });
}

fn slow_down(env: &mut Env, victim: MachineId) {
    let until = env.now + INDEFINITELY;
    env.machines[victim].slow_until = until;
    for other in (0..env.machines.len()).filter(|other| *other != victim) {
        add_latency(env, [victim, other], until, SLOW_LINK);
        mark_unreachable(env, [victim, other], until);
    }
}

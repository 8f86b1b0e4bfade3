//! Clock jumps, crashes of clients, and the loss of a controller.

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_client::group::GroupConsumer;
use trialog_sim_env::inject::Active;
use trialog_sim_env::{Actor, newest};
use trialog_sim_trace::Injection;

use super::voters::is_blank;
use crate::plan::Plan;
use crate::world::host::{Env, Simulation, clients};

const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Debug, Default)]
pub struct ProcessFaults {
    lost_controller: Option<MachineId>,
    /// The largest error of a wall clock after a jump.
    skew_ms_max: i64,
    /// The only machine of the run whose clock may be days off.
    wrong_clock: Option<MachineId>,
}

impl ProcessFaults {
    /// A controller that stays down until the end.
    pub fn lost_controller(&self) -> Option<MachineId> {
        self.lost_controller
    }
}

impl Actor<Simulation> for ProcessFaults {
    fn start(&mut self, _: &mut Env, plan: &Plan) {
        self.skew_ms_max = plan.skew_ms_max();
    }
}

pub(super) fn set_clock(env: &mut Env, mut fault: Active) {
    let offset_ms = fault
        .draws
        .around_zero(env.actor::<ProcessFaults>().skew_ms_max);
    jump(env, fault.machine, offset_ms);
    env.count(fault.name());
}

/// The clock stays wrong across restarts, so later processes have it from their start.
pub(super) fn set_wrong_clock(env: &mut Env, mut fault: Active) {
    if let Some(machine) = wrong_clock(env, &fault) {
        let days = fault.draws.pick(&[0, 2, 8, 8, 8, 4000, -8, -8, -8, -4000]);
        jump(env, machine, days * DAY_MS);
        env.count(fault.name());
    }
}

pub(super) fn leap_clocks(env: &mut Env, fault: Active) {
    if let Some(machine) = wrong_clock(env, &fault) {
        let ms = 8 * DAY_MS;
        env.machines[machine].clock.leap(ms.unsigned_abs());
        env.host.checker.clock_leaps();
        jump(env, machine, ms);
        env.count(fault.name());
    }
}

/// The machine whose clock may be wrong.
fn wrong_clock(env: &mut Env, fault: &Active) -> Option<MachineId> {
    // A broker that has no peers must trust the clock with which it starts.
    if newest(&env.machines).is_none_or(|image| image.brokers.len() < 3) {
        return None;
    }
    Some(env.with(|faults: &mut ProcessFaults, _| *faults.wrong_clock.get_or_insert(fault.machine)))
}

fn jump(env: &mut Env, machine: MachineId, offset_ms: i64) {
    env.emit_fault(machine, || Injection::ClockJump { offset_ms });
    env.machines[machine].clock.set(offset_ms);
    env.host.checker.clock_is_set();
}

pub(super) fn restart_client(env: &mut Env, fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    env.emit_client_fault(client, || Injection::ClientCrash { permanent: false });
    if env
        .host
        .clients
        .slot(client)
        .conns
        .iter()
        .any(Option::is_some)
    {
        env.count(fault.name());
    }
    clients::restart(env, client, true);
}

/// The member's group is stable, so only its session timeout can free its partitions.
pub(super) fn kill_member(env: &mut Env, fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    env.count(fault.name());
    env.emit_client_fault(client, || Injection::ClientCrash { permanent: true });
    let ((), acts) = clients::with(env, client, |client, cx| {
        if let Some(member) = client.downcast_mut::<GroupConsumer>() {
            member.die(cx);
        }
    });
    clients::act(env, client, acts, true);
}

pub(super) fn lose_controller(env: &mut Env, mut fault: Active) {
    if let Some(controller) = spare_controller(env) {
        env.with(|faults: &mut ProcessFaults, _| faults.lost_controller = Some(controller));
        env.count(fault.name());
        env.terminate(
            controller,
            Fault::PowerCut,
            3600 * SECOND,
            fault.draws.word(),
        );
    }
}

/// The active controller, if the cluster can do without it for good: it is no broker, and two other voters are up to date.
fn spare_controller(env: &Env) -> Option<MachineId> {
    let voters = env.machines.iter().filter(|machine| {
        env.host
            .checker
            .voters()
            .committed()
            .contains(machine.replica())
    });
    let all_vote = voters
        .clone()
        .all(|machine| machine.serves() && !is_blank(machine));
    let leads = |at: &MachineId| {
        env.machines[*at]
            .node()
            .is_some_and(|node| node.quorum().is_leading())
    };
    let active = (env.brokers..env.machines.len()).find(leads);
    active.filter(|_| all_vote && voters.count() >= 3)
}

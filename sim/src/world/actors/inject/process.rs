//! Faults of processes: crashes, power losses, restarts, pauses and clock jumps.

use super::voters::is_blank;
use super::{Active, Injector, inject, inject_after};
use crate::client::{Client, SECOND};
use crate::faults::Fault;
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::env::Env;

pub(super) fn kill(env: &mut Env, mut fault: Active) {
    let (kind, victim) = (fault.planned.kind, &env.machines[fault.machine]);
    if victim.runs() || kind == Fault::PowerCut && victim.is_powered() {
        env.terminate(fault.machine, kind, fault.duration, fault.draws.word());
    }
}

/// All machines lose power at once, or all but one.
pub(super) fn power_cuts(env: &mut Env, mut fault: Active) {
    let machines = env.machines.len();
    let spared = fault.draws.index(2 * machines);
    for machine in (0..machines).filter(|machine| *machine != spared) {
        inject(env, &fault.step(Fault::PowerCut, machine));
    }
    env.count(fault.name());
}

pub(super) fn restart(env: &mut Env, fault: Active) {
    let machine = &mut env.machines[fault.machine];
    if machine.paused_until > env.now {
        let delay = machine.paused_until - env.now;
        inject_after(env, delay, fault.immediate());
    } else if machine.runs() && !machine.stopping {
        machine.restart_delay = fault.duration;
        env.request_shutdown(fault.machine);
    }
}

pub(super) fn pause(env: &mut Env, fault: Active) {
    let machine = &mut env.machines[fault.machine];
    if machine.runs() {
        machine.paused_until = machine.paused_until.max(env.now + fault.duration);
        env.emit_fault(fault.machine, || Injection::Pause {
            duration_ns: fault.duration,
        });
        env.count(fault.name());
    }
}

pub(super) fn slow_work(env: &mut Env, fault: Active) {
    env.emit_fault(fault.machine, || Injection::SlowWork {
        duration_ns: fault.duration,
    });
    env.machines[fault.machine].starved_until = env.now + fault.duration;
}

pub(super) fn set_clock(env: &mut Env, mut fault: Active) {
    let offset_ms = fault.draws.around_zero(env.actor::<Injector>().skew_ms_max);
    env.emit_fault(fault.machine, || Injection::ClockJump { offset_ms });
    env.machines[fault.machine].clock.set(offset_ms);
    env.checker.clock_is_set();
    env.count(fault.name());
}

pub(super) fn restart_client(env: &mut Env, fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    env.emit_client_fault(client, || Injection::ClientCrash { permanent: false });
    if env.clients.slot(client).conns.iter().any(Option::is_some) {
        env.count(fault.name());
    }
    env.restart_client(client, true);
}

/// The member's group is stable, so only its session timeout can free its partitions.
pub(super) fn kill_member(env: &mut Env, fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    env.count(fault.name());
    env.emit_client_fault(client, || Injection::ClientCrash { permanent: true });
    let ((), acts) = env.with_client(client, |client, cx| {
        if let Client::Member(member) = client {
            member.die(cx);
        }
    });
    env.act(client, acts, true);
}

pub(super) fn lose_controller(env: &mut Env, mut fault: Active) {
    if let Some(controller) = spare_controller(env) {
        env.with(|injector: &mut Injector, _| injector.lost_controller = Some(controller));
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
    let voters = env
        .machines
        .iter()
        .filter(|machine| env.voters().committed().contains(machine.replica()));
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

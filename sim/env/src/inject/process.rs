//! Faults of processes: crashes, power losses, restarts and pauses.

use trialog_sim_base::faults::Fault;
use trialog_sim_trace::Injection;

use super::{Active, FaultHost, inject, inject_after};
use crate::Env;

pub(super) fn kill(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let (kind, victim) = (fault.planned.kind, &env.machines[fault.machine]);
    if victim.runs() || kind == Fault::PowerCut && victim.is_powered() {
        env.terminate(fault.machine, kind, fault.duration, fault.draws.word());
    }
}

/// All machines lose power at once, or all but one.
pub(super) fn power_cuts(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let machines = env.machines.len();
    let spared = fault.draws.index(2 * machines);
    for machine in (0..machines).filter(|machine| *machine != spared) {
        inject(env, &fault.step(Fault::PowerCut, machine));
    }
    env.count(fault.name());
}

pub(super) fn crash_loop(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let mut delay = 0;
    for _ in 0..fault.draws.between(3, 6) {
        let crash = fault.step(Fault::ProcessCrash, fault.machine);
        inject_after(env, delay, crash);
        delay += crash.duration.unwrap_or_default().0 + fault.draws.millis(20, 2000);
    }
    env.count(fault.name());
}

pub(super) fn crash_cascade(env: &mut Env<impl FaultHost>, mut fault: Active) {
    for machine in 0..fault.draws.pick(&[env.brokers, env.machines.len()]) {
        let crash = fault.step(Fault::ProcessCrash, machine);
        inject_after(env, fault.draws.millis(0, 1000), crash);
    }
    env.count(fault.name());
}

pub(super) fn restart(env: &mut Env<impl FaultHost>, fault: Active) {
    let machine = &mut env.machines[fault.machine];
    if machine.paused_until > env.now {
        let delay = machine.paused_until - env.now;
        inject_after(env, delay, fault.immediate());
    } else if machine.runs() && !machine.stopping {
        machine.restart_delay = fault.duration;
        env.request_shutdown(fault.machine);
    }
}

pub(super) fn restart_all(env: &mut Env<impl FaultHost>, mut fault: Active) {
    for machine in 0..fault.draws.pick(&[env.brokers, env.machines.len()]) {
        let restart = fault.step(Fault::CleanRestart, machine);
        inject_after(env, fault.draws.millis(0, 20), restart);
    }
    env.count(fault.name());
}

pub(super) fn pause(env: &mut Env<impl FaultHost>, fault: Active) {
    let machine = &mut env.machines[fault.machine];
    if machine.runs() {
        machine.paused_until = machine.paused_until.max(env.now + fault.duration);
        env.emit_fault(fault.machine, || Injection::Pause {
            duration_ns: fault.duration,
        });
        env.count(fault.name());
    }
}

pub(super) fn slow_work(env: &mut Env<impl FaultHost>, fault: Active) {
    env.emit_fault(fault.machine, || Injection::SlowWork {
        duration_ns: fault.duration,
    });
    env.machines[fault.machine].starved_until = env.now + fault.duration;
}

//! Faults of a disk's operations: slow, failing, or out of space.

use trialog_base::io::DiskError;
use trialog_sim_base::disk::KINDS;
use trialog_sim_machine::{Failing, Target};
use trialog_sim_trace::Injection;

use super::{Active, FaultHost};
use crate::{Env, Event};

/// Injects `slow-disk`.
pub fn slow_down(env: &mut Env<impl FaultHost>, fault: Active) {
    env.emit_fault(fault.machine, || Injection::SlowDisk {
        duration_ns: fault.duration,
    });
    env.machines[fault.machine].slow_until = env.now + fault.duration;
}

/// Prefers the second log directory, without which the node continues. On a node that is down, an operation of its startup fails.
pub(super) fn fail_operation(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let (machine, draws) = (&env.machines[fault.machine], &mut fault.draws);
    let target = Target {
        what: draws.pick(&KINDS).to_owned(),
        root: (!draws.one_in(8) && machine.disk.roots() > 1).then_some(1),
    };
    let passes = if machine.runs() { 0 } else { draws.below(40) };
    env.emit_fault(fault.machine, || Injection::DiskError {
        operation: target.to_string(),
    });
    env.machines[fault.machine].failing = Some(Failing {
        target,
        passes,
        error: DiskError::Failed,
    });
    schedule_repair(env, &fault);
}

pub(super) fn fill(env: &mut Env<impl FaultHost>, mut fault: Active) {
    env.emit_fault(fault.machine, || Injection::DiskFull {
        duration_ns: fault.duration,
    });
    let disk = &mut env.machines[fault.machine].disk;
    match fault.draws.below(4) {
        0 => {
            disk.set_contended();
            env.machines[fault.machine].contended_until = env.now + fault.duration;
        }
        // The first of several concurrent writes still fits.
        1 => disk.set_free_bytes(Some(fault.draws.below(4000))),
        _ => disk.set_full(true),
    }
    let disk = &mut env.machines[fault.machine].disk;
    if disk.has_journal_volume() && fault.draws.one_in(2) {
        disk.limit_journal_volume(0);
    }
    if fault.draws.one_in(4) {
        disk.disable_allocation();
    }
    schedule_repair(env, &fault);
}

/// Fills the disk until the fault's end. Another process takes any space that the node frees.
pub fn exhaust(env: &mut Env<impl FaultHost>, fault: &Active) {
    env.emit_fault(fault.machine, || Injection::DiskFull {
        duration_ns: fault.duration,
    });
    let machine = &mut env.machines[fault.machine];
    machine.disk.set_contended();
    machine.contended_until = machine.contended_until.max(env.now + fault.duration);
    schedule_repair(env, fault);
}

/// Schedules the repair of the disk for the fault's end.
pub fn schedule_repair(env: &mut Env<impl FaultHost>, fault: &Active) {
    let (machine, incarnation) = (fault.machine, env.machines[fault.machine].incarnation);
    env.schedule(
        env.now + fault.duration,
        Event::Repair {
            machine,
            incarnation,
        },
    );
}

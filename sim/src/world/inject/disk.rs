//! Faults of a disk's operations: slow, failing, or out of space.

use trialog_core::io::DiskError;

use super::Active;
use crate::disk::KINDS;
use crate::faults::Fault;
use crate::machine::{Failing, Target};
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::{Event, World};

pub(super) fn slow_down(world: &mut World, fault: Active) {
    world.emit_fault(fault.machine, || Injection::SlowDisk {
        duration_ns: fault.duration,
    });
    world.machines[fault.machine].slow_until = world.now + fault.duration;
}

/// Prefers the second log directory, without which the node continues. On a node that is down, an operation of its startup fails.
pub(super) fn fail_operation(world: &mut World, mut fault: Active) {
    let (machine, draws) = (&world.machines[fault.machine], &mut fault.draws);
    let target = Target {
        what: draws.pick(&KINDS).to_owned(),
        root: (!draws.one_in(8) && machine.disk.roots() > 1).then_some(1),
    };
    let passes = if machine.runs() { 0 } else { draws.below(40) };
    world.emit_fault(fault.machine, || Injection::DiskError {
        operation: target.to_string(),
    });
    world.machines[fault.machine].failing = Some(Failing {
        target,
        passes,
        error: DiskError::Failed,
    });
    schedule_repair(world, &fault);
}

pub(super) fn fill(world: &mut World, mut fault: Active) {
    world.emit_fault(fault.machine, || Injection::DiskFull {
        duration_ns: fault.duration,
    });
    let disk = &mut world.machines[fault.machine].disk;
    match fault.draws.below(4) {
        0 => disk.set_contended(),
        // The first of several concurrent writes still fits.
        1 => disk.set_free_bytes(Some(fault.draws.below(4000))),
        _ => disk.set_full(true),
    }
    schedule_repair(world, &fault);
}

pub(super) fn schedule_repair(world: &mut World, fault: &Active) {
    let (machine, incarnation) = (fault.machine, world.machines[fault.machine].incarnation);
    world.schedule(
        world.now + fault.duration,
        Event::Repair {
            machine,
            incarnation,
        },
    );
}

impl World {
    /// Ends the stall of a disk, if it has one.
    pub(in crate::world) fn resume_disk(&mut self, machine: MachineId) {
        let host = &mut self.machines[machine];
        if host.stall.take().is_some() {
            // The checkers allow for the operations that have piled up, as after a slow disk.
            host.slow_until = host.slow_until.max(self.now);
        }
        let blocked = self
            .injector
            .blocked
            .extract_if(.., |(on, ..)| *on == machine);
        for (_, delay, completion) in Vec::from_iter(blocked) {
            self.schedule(self.now + delay, completion);
        }
    }

    /// Repairs a disk. If the incarnation `incarnation` has seen it fail and is not shutting down, it is killed and restarts after `delay`.
    pub(in crate::world) fn repair_disk(
        &mut self,
        machine: MachineId,
        incarnation: u64,
        delay: u64,
    ) {
        let host = &mut self.machines[machine];
        host.disk.set_full(false);
        host.disk.repair();
        host.failing = None;
        if incarnation == host.incarnation && host.runs() && !host.stopping && host.has_disk_failure
        {
            self.end_process(machine, Fault::ProcessCrash, delay);
        }
    }
}

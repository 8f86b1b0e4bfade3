//! `death-in-rename`: a node crashes, or its disk fails, right after it begins to replace a log with its copy or to set a corrupt one aside.

use trialog_core::io::DiskOp;

use super::{Active, Done, Signal, Targeted};
use crate::faults::Fault::{DiskError, PowerCut, ProcessCrash};
use crate::net::MachineId;
use crate::trace::Injection;
use crate::world::World;

#[derive(Debug)]
struct InRename;

pub(in crate::world::inject) fn arm(world: &mut World, fault: Active) {
    world.arm(fault, InRename);
}

impl Targeted for InRename {
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::DiskRequest(DiskOp::Rename { from, to, .. }) = signal else {
            return None;
        };
        let is_swap = from.as_str().ends_with("-future") && !to.as_str().ends_with("-delete");
        (is_swap || to.as_str().contains(".repairing-")).then_some(())?;
        let pace = world.machines[machine].pace;
        let delay = fault.draws.below(3 * (pace.sync + pace.disk));
        let kind = fault
            .draws
            .pick(&[ProcessCrash, PowerCut, PowerCut, DiskError]);
        world.emit_fault(machine, || Injection::Begin {
            fault: fault.name(),
        });
        world.inject_after(delay, fault.step(kind, machine));
        world.injector.count(fault.name());
        Some(Done)
    }
}

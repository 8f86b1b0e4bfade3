//! `death-in-rename`: a node crashes, or its disk fails, right after it begins to replace a log with its copy or to set a corrupt one aside.

use trialog_base::io::DiskOp;
use trialog_sim_base::faults::Fault::{DiskError, PowerCut, ProcessCrash};
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct InRename;

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, InRename);
}

impl Targeted for InRename {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::DiskRequest(DiskOp::Rename { from, to, .. }) = signal else {
            return None;
        };
        let is_swap = from.as_str().ends_with("-future") && !to.as_str().ends_with("-delete");
        (is_swap || to.as_str().contains(".repairing-")).then_some(())?;
        let pace = env.machines[machine].pace;
        let delay = fault.draws.below(3 * (pace.sync + pace.disk));
        let kind = fault
            .draws
            .pick(&[ProcessCrash, PowerCut, PowerCut, DiskError]);
        env.emit_fault(machine, || Injection::Begin {
            fault: fault.name(),
        });
        inject_after(env, delay, fault.step(kind, machine));
        env.count(fault.name());
        Some(Done)
    }
}

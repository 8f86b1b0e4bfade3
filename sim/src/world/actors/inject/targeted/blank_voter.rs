//! `blank-voter`: a voter of a static quorum returns with new disks, and the active controller loses power at that moment. The candidates
//! then request the vote of a node that has not caught up.

use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::{inject, inject_after};
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted};
use crate::world::actors::inject::voters::is_blank;
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct BlankVoter;

pub fn arm(env: &mut Env, mut fault: Active) {
    let voters = env.host.checker.voters().committed();
    if !voters.is_dynamic() && voters.contains(env.machines[fault.machine].replica()) {
        // That fault is armed first, so it has decided when this one observes the start.
        inject(env, &fault.step(Fault::DisksReplaced, fault.machine));
        super::arm(env, fault, BlankVoter);
    }
}

impl Targeted for BlankVoter {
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
        (machine == fault.machine && !**is_held).then_some(())?;
        if is_blank(&env.machines[machine])
            && let Some((controller, _)) = env.active_controller()
        {
            env.emit_fault(machine, || Injection::Begin {
                fault: fault.name(),
            });
            inject_after(env, 0, fault.step(Fault::PowerCut, controller));
            env.count(fault.name());
        }
        Some(Done)
    }
}

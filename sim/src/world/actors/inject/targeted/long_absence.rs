//! `long-absence`: a node stays down while the others write snapshots, clean their logs and delete
//! segments. It returns early if the targeted faults are disarmed, as at the end of the first phase.

use trialog_sim_base::faults::Fault::{CleanRestart, LongAbsence, PowerCut, ProcessCrash};
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject;
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted, TargetedFaults};
use crate::world::actors::inject::voters::has_majority_without;
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct Absence {
    until: u64,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    let machine = fault.machine;
    let mut armed = env.actor::<TargetedFaults>().armed.iter();
    // The node misses nothing unless the others continue without it.
    if armed.any(|other| other.fault.planned.kind == LongAbsence)
        || !has_majority_without(env, machine)
    {
        return;
    }
    env.emit_fault(machine, || Injection::Begin {
        fault: fault.name(),
    });
    env.count(fault.name());
    let kind = fault.draws.pick(&[ProcessCrash, PowerCut, CleanRestart]);
    inject(env, &fault.step(kind, machine));
    let until = env.now + fault.duration;
    super::arm(env, fault, Absence { until });
}

impl Targeted for Absence {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        if env.now >= self.until {
            return Some(Done);
        }
        if let Signal::Starting { is_held } = signal {
            **is_held |= machine == fault.machine;
        }
        None
    }
}

//! Keeps the shared [`VoterHistory`](trialog_sim_model::voters::VoterHistory) current, and reports the nodes that break its rules.

use trialog_base::io::Effect;
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_machine::Machine;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Step};

/// The checker of voter sets.
#[derive(Clone, Debug, Default)]
pub struct VoterChanges;

impl Check for VoterChanges {
    fn on_step(
        &mut self,
        step: &Step<'_>,
        _: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let machine = &step.machines[step.machine];
        let checked = model.voters.stepped(machine, model.now);
        report(machine, checked, model);
    }

    fn on_cluster_audit(&mut self, machines: &[Machine], model: &mut Model) {
        if model.voters.records().is_empty() {
            return;
        }
        for machine in machines {
            report(machine, model.voters.check_snapshots(machine), model);
        }
    }
}

/// An error completes "node N …".
fn report(machine: &Machine, checked: Result<(), String>, model: &mut Model) {
    if let Err(problem) = checked {
        model.violate_of(
            Subject::Quorum,
            Invariant::VoterSet,
            format!("node {} {problem}", machine.replica().id),
        );
    }
}

//! Keeps the shared [`VoterHistory`](super::voters::VoterHistory) current, and reports the nodes that break its rules.

use trialog_core::coordinator::TraceEvent;
use trialog_core::group::Groups;
use trialog_core::io::Effect;

use super::invariant::Invariant;
use super::model::Model;
use super::observation::{Check, Step};
use crate::machine::Machine;

/// The checker of voter sets.
#[derive(Clone, Debug, Default)]
pub(super) struct VoterChanges;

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
        model.violate(
            Invariant::VoterSet,
            format!("node {} {problem}", machine.replica().id),
        );
    }
}

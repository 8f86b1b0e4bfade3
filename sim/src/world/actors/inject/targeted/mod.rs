//! Targeted faults wait for a particular event on a node. Each is a small state machine that owns its state and observes [`Signal`]s.

pub mod blank_voter;
pub mod crash_after_election;
pub mod diverged_uploads;
pub mod duplicate_log;
pub mod file_write;
pub mod forked_upload;
pub mod held_operation;
pub mod internal_write;
pub mod interruption;
pub mod late_copy_finish;
pub mod late_expansion;
pub mod late_request;
pub mod late_verification;
pub mod later_batch;
pub mod leftover;
pub mod load_during_compaction;
pub mod long_absence;
pub mod lost_isr_response;
pub mod new_disks;
pub mod overlapping_uploads;
mod preferred_leader;
pub mod rejected_marker;
pub mod rename;
pub mod returning_coordinator;
pub mod start_script;
pub mod trigger;
pub mod two_elections;
pub mod unsafe_cancellation;
pub mod voter_changes;
pub mod worst_majority;
pub mod wrong_suspicion;

use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::Active;
use trialog_sim_env::{Actor, Hook, Signal};

use crate::world::host::{Env, Simulation};

/// A targeted fault has finished.
struct Done;

trait Targeted: std::fmt::Debug + Send + CloneTargeted {
    /// Reacts to a signal of `machine`. `None`: the fault keeps waiting.
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done>;

    /// Has it begun, so that neither a newer fault of its kind nor the end of the first phase cancels it?
    fn has_begun(&self) -> bool {
        false
    }
}

trait CloneTargeted {
    fn clone_targeted(&self) -> Box<dyn Targeted>;
}

impl<T: Targeted + Clone + 'static> CloneTargeted for T {
    fn clone_targeted(&self) -> Box<dyn Targeted> {
        Box::new(self.clone())
    }
}

impl Clone for Box<dyn Targeted> {
    fn clone(&self) -> Self {
        (**self).clone_targeted()
    }
}

/// A targeted fault that waits.
#[derive(Clone, Debug)]
struct Armed {
    fault: Active,
    state: Box<dyn Targeted>,
}

/// The targeted faults that wait. They do not observe the steps that one of them causes.
#[derive(Clone, Debug, Default)]
pub struct TargetedFaults {
    armed: Vec<Armed>,
}

impl TargetedFaults {
    /// Drops the faults that have not begun.
    pub fn disarm(&mut self) {
        self.armed.retain(|armed| armed.state.has_begun());
    }

    /// Whether a machine waits for new disks.
    pub fn replaces_disks(&self) -> bool {
        let mut kinds = self.armed.iter().map(|armed| armed.fault.planned.kind);
        kinds.any(|kind| matches!(kind, Fault::DisksReplaced | Fault::BlankVoter))
    }
}

impl Actor<Simulation> for TargetedFaults {
    fn hooks(&self) -> &'static [Hook] {
        &[Hook::Process, Hook::Stepped, Hook::Network, Hook::Disk]
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        self.armed.retain_mut(|Armed { fault, state }| {
            state.observe(env, fault, machine, signal).is_none()
        });
    }
}

/// Arms a fault. It replaces an equal one that still waits, or both would fire at once. An observer schedules further faults, and arms none.
fn arm(env: &mut Env, fault: Active, state: impl Targeted + 'static) {
    let key = |fault: &Active| (fault.planned.kind, fault.machine, fault.planned.trigger);
    env.with(|targeted: &mut TargetedFaults, _| {
        targeted
            .armed
            .retain(|other| key(&other.fault) != key(&fault) || other.state.has_begun());
        targeted.armed.push(Armed {
            fault,
            state: Box::new(state),
        });
    });
}

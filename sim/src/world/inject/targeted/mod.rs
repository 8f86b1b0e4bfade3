//! Targeted faults wait for a particular event on a node. Each is a small state machine that owns its state and observes [`Signal`]s.

pub mod duplicate_log;
pub mod late_expansion;
pub mod late_verification;
pub mod later_batch;
pub mod leftover;
pub mod new_disks;
pub mod rename;
pub mod start_script;
pub mod trigger;
pub mod two_elections;
pub mod voter_changes;
pub mod worst_majority;

use trialog_core::ids::ConnId;
use trialog_core::io::{DiskOp, Parts};

use super::Active;
use crate::disk::OpSubject;
use crate::net::MachineId;
use crate::world::World;

/// An event on a node.
pub(in crate::world) enum Signal<'a> {
    /// The process is about to start. Setting `is_held` delays that by a second.
    Starting { is_held: &'a mut bool },
    /// It begins to serve.
    Ready,
    /// It has made a step.
    Stepped,
    /// It has shut down cleanly.
    Stopped,
    /// It receives an admin request that a broker has forwarded.
    ForwardedRequest,
    /// It sends a request to another node.
    PeerRequest(ConnId, &'a Parts),
    /// It sends a response to another node.
    PeerResponse(&'a mut Parts),
    /// It issues a disk operation.
    DiskRequest(&'a DiskOp),
    /// The disk has accepted an operation, which takes `delay` nanoseconds.
    DiskOperation {
        subject: &'a OpSubject,
        delay: u64,
        fails: bool,
    },
}

/// A targeted fault has finished.
struct Done;

trait Targeted: std::fmt::Debug {
    /// Reacts to a signal of `machine`. `None`: the fault keeps waiting.
    fn observe(
        &mut self,
        world: &mut World,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done>;

    /// Has it begun, so that neither a newer fault of its kind nor the end of the first phase cancels it?
    fn has_begun(&self) -> bool {
        false
    }
}

/// A targeted fault that waits.
#[derive(Debug)]
pub(super) struct Armed {
    fault: Active,
    state: Box<dyn Targeted>,
}

impl Armed {
    pub fn outlasts_first_phase(&self) -> bool {
        self.state.has_begun()
    }
}

impl World {
    /// Arms a fault. It replaces an equal one that still waits, or both would fire at once.
    fn arm(&mut self, fault: Active, state: impl Targeted + 'static) {
        let key = |fault: &Active| (fault.planned.kind, fault.machine, fault.planned.trigger);
        self.injector
            .armed
            .retain(|other| key(&other.fault) != key(&fault) || other.state.has_begun());
        self.injector.armed.push(Armed {
            fault,
            state: Box::new(state),
        });
    }

    pub(in crate::world) fn signal(&mut self, machine: MachineId, mut signal: Signal<'_>) {
        if self.injector.armed.is_empty() {
            return;
        }
        let mut armed = std::mem::take(&mut self.injector.armed);
        armed.retain_mut(|Armed { fault, state }| {
            state.observe(self, fault, machine, &mut signal).is_none()
        });
        assert!(
            self.injector.armed.is_empty(),
            "an observer schedules further faults, and arms none"
        );
        self.injector.armed = armed;
    }
}

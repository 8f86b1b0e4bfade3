//! Feeds the trace of each group coordinator to its checker.

use super::World;
use crate::check::coordinator::Step;
use crate::net::MachineId;

impl World {
    /// Call after each step of a node.
    pub(super) fn check_coordinator(&mut self, machine: MachineId) {
        let host = &mut self.machines[machine];
        let Some(trace) = host.group_trace() else {
            return;
        };
        trace.enable();
        let events = trace.take();
        let Some(node) = host.node() else { return };
        let step = Step {
            machine,
            incarnation: host.life,
            node,
            now: host.clock.now(self.now),
        };
        self.coordinators.stepped(&step, events, &mut self.checker);
    }
}

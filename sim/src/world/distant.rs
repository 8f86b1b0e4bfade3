//! A fault for rejoining the ISR: a broker restarts far away from the others while clients keep writing.

use super::World;
use super::links::way;
use crate::check::About;
use crate::choice::Subsystem;
use crate::client::MILLISECOND;
use crate::faults::Fault;
use crate::net::MachineId;

impl World {
    /// Restarts the broker of `machine` and adds 20 to 300 ms to each of its links for `lasting` nanoseconds.
    pub(super) fn restart_far_away(&mut self, machine: MachineId, lasting: u64) {
        if machine >= self.brokers {
            return;
        }
        // Simulated clients write a few batches a second to a partition. Only a long round trip makes that a steady load.
        let ms = self.choices.between(20, 300, Subsystem::FaultShape, 470);
        self.fault_of(machine, About::Node, || {
            format!(
                "restarts {ms} ms away from the other nodes for {} ms",
                lasting / MILLISECOND
            )
        });
        let (until, delay) = (self.now + lasting, ms * MILLISECOND);
        for other in (0..self.machines.len()).filter(|other| *other != machine) {
            self.net.slow(way(machine, other), until, delay);
            self.net.slow(way(other, machine), until, delay);
        }
        // The last delayed packets arrive after the fault has ended.
        let cut_off_until = &mut self.machines[machine].cut_off_until;
        *cut_off_until = (until + 100 * delay).max(*cut_off_until);
        self.count(Fault::DistantRestart.name());
        self.inject(machine, Fault::CleanRestart);
    }
}

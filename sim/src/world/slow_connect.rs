//! The `slow-connect` fault: a machine loses its outgoing connections, and its DNS lookups take seconds.

use std::time::Duration;

use super::World;
use crate::check::{About, Invariant};
use crate::choice::Subsystem;
use crate::client::{MILLISECOND, SECOND};
use crate::faults::Fault;
use crate::net::{MachineId, Outcome};

impl World {
    pub(super) fn slow_connect(&mut self, machine: MachineId, duration: u64) {
        // glibc waits 5 s for a silent name server.
        let delay = self
            .choices
            .between(SECOND, 6 * SECOND, Subsystem::FaultShape, 470);
        self.fault_of(machine, About::Node, || {
            let (delay, duration) = (delay / MILLISECOND, duration / MILLISECOND);
            format!("outgoing connections are reset, and DNS lookups take {delay} ms for the next {duration} ms")
        });
        let until = self.now + duration;
        let mut out = Outcome::default();
        for conn in self.net.slow_lookups(machine, until, delay) {
            self.net.reset(self.now, conn, &mut self.choices, &mut out);
        }
        // Every other machine misses this one's requests.
        for affected in &mut self.machines {
            affected.cut_off_until = affected.cut_off_until.max(until);
        }
        self.came_of(out);
        self.count(Fault::SlowConnect.name());
    }

    /// A node must wait for a lookup that fits its configured timeout. Kafka's jitter takes off up to 20 percent
    /// (`ClusterConnectionStates.CONNECTION_SETUP_TIMEOUT_JITTER`).
    pub(super) fn check_connect_timeout(&mut self, machine: MachineId, timeout: Duration) {
        let lookup = Duration::from_nanos(self.net.lookup_delay(self.now, machine));
        if lookup <= timeout {
            return;
        }
        let property = |name| self.machines[machine].property(name).unsigned_abs();
        let configured_ms = property("socket.connection.setup.timeout.ms")
            .min(property("socket.connection.setup.timeout.max.ms"));
        if lookup < Duration::from_millis(configured_ms) * 4 / 5 {
            let (node, timeout_ms, lookup_ms) =
                (machine + 1, timeout.as_millis(), lookup.as_millis());
            let message = format!(
                "node {node} cannot connect: it gives up after {timeout_ms} ms, but its DNS lookups take {lookup_ms} ms and socket.connection.setup.timeout.ms allows {configured_ms} ms"
            );
            self.checker.violate(Invariant::Progress, message);
        }
    }
}

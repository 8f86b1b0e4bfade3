//! Delays of a node's connection attempt: slow DNS lookups, and SYNs that get no response.

use std::collections::BTreeMap;

use trialog_wire::ids::ConnId;

use super::{Endpoint, Host, MachineId, Net, Side};
use crate::clock::SECOND;

/// The production driver sends a new SYN at this interval, in nanoseconds.
const SYN_INTERVAL: u64 = SECOND;

/// The machines whose first name server is silent.
#[derive(Clone, Debug, Default)]
pub(super) struct SlowLookups {
    /// When the fault ends, and how long a lookup takes until then.
    machines: BTreeMap<MachineId, (u64, u64)>,
    /// When each slow lookup completes.
    in_flight: BTreeMap<ConnId, u64>,
}

impl Net {
    /// Until `until`, each DNS lookup of `machine` takes `delay` nanoseconds. Returns the connections that it has opened.
    pub fn slow_lookups(&mut self, machine: MachineId, until: u64, delay: u64) -> Vec<ConnId> {
        self.lookups.machines.insert(machine, (until, delay));
        let is_outgoing =
            |conn: &ConnId| self.conns[conn].opener.endpoint == Endpoint::Node(machine);
        self.open(true).filter(is_outgoing).collect()
    }

    /// How long a lookup takes that `machine` starts now.
    #[must_use]
    pub fn lookup_delay(&self, now: u64, machine: MachineId) -> u64 {
        let fault = self.lookups.machines.get(&machine);
        fault.map_or(0, |(until, delay)| until.saturating_sub(now).min(*delay))
    }

    pub(super) fn start_lookup(&mut self, now: u64, machine: MachineId, conn: ConnId) {
        let delay = self.lookup_delay(now, machine);
        if delay > 0 {
            self.lookups.in_flight.insert(conn, now + delay);
        }
    }

    /// When a node's connection attempt is tried again, if it cannot get through now.
    pub(super) fn next_syn(&self, now: u64, conn: ConnId) -> Option<u64> {
        let connection = self.conns.get(&conn)?;
        let direction = connection.direction(Side::Listener);
        let (Endpoint::Node(_), Endpoint::Node(target)) = (direction.from, direction.to) else {
            return None;
        };
        let resolved = self.lookups.in_flight.get(&conn).copied().unwrap_or(0);
        let passable = match self.hosts[target].1 {
            Host::Off => u64::MAX,
            Host::Listening | Host::Closed => self
                .clogged_until(direction)
                .max(self.clogged_until(direction.reversed())),
        };
        let ready = resolved.max(passable);
        (ready > now).then(|| ready.min(now + SYN_INTERVAL))
    }
}

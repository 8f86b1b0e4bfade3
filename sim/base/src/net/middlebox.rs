//! Firewalls and proxies, which respond to a connect whether or not a process listens behind them.

use trialog_wire::ids::ConnId;

use super::{Endpoint, LinkDirection, MachineId, Net};

/// The response to an intercepted connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Middlebox {
    /// The connect is refused.
    Rejects,
    /// It succeeds, and a reset follows.
    AcceptsAndResets,
}

impl Net {
    /// Intercepts the connects in this direction before `until`.
    pub fn intercept(&mut self, direction: LinkDirection, middlebox: Middlebox, until: u64) {
        self.middleboxes.insert(direction, (middlebox, until));
    }

    /// The open connections between this machine and other nodes.
    #[must_use]
    pub fn peer_connections(&self, machine: MachineId) -> Vec<ConnId> {
        let has_end = |conn: &ConnId| {
            let connection = &self.conns[conn];
            [connection.opener.endpoint, connection.listener.endpoint]
                .contains(&Endpoint::Node(machine))
        };
        self.open(true).filter(has_end).collect()
    }
}

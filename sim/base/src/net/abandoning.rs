//! Connections between nodes that fail in one direction, so that the opener gives up on a request that still takes effect.

use trialog_wire::ids::ConnId;

use super::connection::{Connection, Item};
use super::{Endpoint, MachineId, Net, NetEvent, Outcome, PORTS, Side, find};

impl Net {
    /// The packets that the opener sends on `conn` take another route until `until`. They arrive even if it has lost the connection or its
    /// power by then. Returns their receiver.
    pub fn delay_requests(&mut self, conn: ConnId, until: u64) -> Option<MachineId> {
        let listener = &mut self.conns.get_mut(&find(conn).0)?.listener;
        let Endpoint::Node(machine) = listener.endpoint else {
            return None;
        };
        listener.incoming.late_until = listener.incoming.late_until.max(until);
        listener.open.then_some(machine)
    }

    /// Ends the delay of [`Net::delay_requests`].
    pub fn release_requests(&mut self, now: u64, conn: ConnId, out: &mut Outcome) {
        let (conn, _) = find(conn);
        if let Some(Connection { listener, .. }) = self.conns.get_mut(&conn) {
            listener.incoming.late_until = now;
            let event = NetEvent::Deliver(conn, Side::Listener);
            out.later.push((now, listener.endpoint, event));
        }
    }

    /// A middlebox drops the responses on `conn` from now on, and sends its opener a reset that arrives at `at`.
    pub fn reset_opener(&mut self, conn: ConnId, at: u64, out: &mut Outcome) {
        let (conn, _) = find(conn);
        if let Some(Connection { opener, .. }) = self.conns.get_mut(&conn) {
            opener.incoming.queue.clear();
            opener.incoming.queue.push_back((at, Item::Reset));
            let event = NetEvent::Deliver(conn, Side::Opener);
            out.later.push((at, opener.endpoint, event));
        }
    }

    /// The ids of a node for its connections to controllers.
    #[must_use]
    pub fn controller_connections(&self, machine: MachineId) -> Vec<ConnId> {
        let all = self.conns.values();
        all.filter(|conn| conn.opener.endpoint == Endpoint::Node(machine) && conn.port == PORTS[1])
            .map(|connection| connection.opener.conn)
            .collect()
    }
}

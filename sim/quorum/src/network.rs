//! The connections between the nodes, and the times at which their frames arrive. As with TCP, a
//! blocked link delays frames and keeps their order.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::ConnId;

/// One incarnation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub node: usize,
    pub incarnation: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Server,
}

#[derive(Debug)]
struct Connection {
    /// Both are indexed by [`Side`].
    ends: [Endpoint; 2],
    last_arrivals: [Instant; 2],
}

#[derive(Debug, Default)]
pub struct Network {
    /// Indexed by [`ConnId`]. Includes the closed ones, which may still have frames in flight.
    connections: Vec<Connection>,
    blocked_until: BTreeMap<(usize, usize), Instant>,
    rejected_until: BTreeMap<(usize, usize), Instant>,
}

impl Network {
    pub fn connect(&mut self, client: Endpoint, server: Endpoint) -> ConnId {
        self.connections.push(Connection {
            ends: [client, server],
            last_arrivals: [Instant(0); 2],
        });
        ConnId(self.connections.len() as u64 - 1)
    }

    /// The node that has accepted a connection.
    pub fn server_of(&self, conn: ConnId) -> usize {
        self.connections[conn.0 as usize].ends[Side::Server as usize].node
    }

    pub fn block(&mut self, from: usize, to: usize, until: Instant) {
        self.blocked_until.insert((from, to), until);
    }

    /// A firewall refuses the connects of one node to the other.
    pub fn reject(&mut self, from: usize, to: usize, until: Instant) {
        self.rejected_until.insert((from, to), until);
    }

    pub fn rejects(&self, from: usize, to: usize, now: Instant) -> bool {
        self.rejected_until
            .get(&(from, to))
            .is_some_and(|until| now < *until)
    }

    /// The time from which packets pass from one node to the other.
    pub fn open_at(&self, from: usize, to: usize) -> Instant {
        self.blocked_until
            .get(&(from, to))
            .copied()
            .unwrap_or_default()
    }

    /// The receiver and the arrival time of a frame that is sent `now` to this side.
    pub fn route(
        &mut self,
        conn: ConnId,
        to: Side,
        now: Instant,
        latency: Duration,
    ) -> (Endpoint, Instant) {
        let (index, to) = (conn.0 as usize, to as usize);
        let ends = self.connections[index].ends;
        let sent_at = now.max(self.open_at(ends[1 - to].node, ends[to].node));
        let arrival = &mut self.connections[index].last_arrivals[to];
        *arrival = (sent_at + latency).max(*arrival);
        (ends[to], *arrival)
    }
}

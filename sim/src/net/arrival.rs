//! What happens when a connect, bytes or a close arrive at the other end.

use trialog_core::ids::{ConnId, ListenerId};
use trialog_core::io::{CloseReason, ConnectError};

use super::connection::Item;
use super::{
    CONNECT_TIMEOUT, ClientId, Host, MachineId, Net, NetEvent, Outcome, PORTS, Party, Side,
    ToClient, ToNode,
};
use crate::choice::Choices;

impl Net {
    /// Something is due.
    pub fn happens(&mut self, now: u64, event: NetEvent, choices: &mut Choices, out: &mut Outcome) {
        match event {
            NetEvent::Syn(conn) => self.syn(now, conn, choices, out),
            NetEvent::Answered(conn) => self.answered(conn, out),
            NetEvent::Unanswered(conn) => self.unanswered(now, conn, choices, out),
            NetEvent::Deliver(conn, side) => self.deliver(now, conn, side, out),
            NetEvent::Sent(conn, side) => self.sent(conn, side, out),
            NetEvent::Lingered(conn, side) => self.lingered(conn, side, out),
        }
    }

    fn syn(&mut self, now: u64, conn: ConnId, choices: &mut Choices, out: &mut Outcome) {
        if let Some(at) = self.next_syn(now, conn) {
            let target = self.conns[&conn].listener.party;
            return out.later.push((at, target, NetEvent::Syn(conn)));
        }
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let Party::Node(machine) = connection.listener.party else {
            return;
        };
        let back = connection.way(Side::Opener);
        let listener = PORTS.iter().position(|port| *port == connection.port);
        match (self.hosts[machine].1, listener) {
            _ if connection.refused.is_some() => {}
            (Host::Listening, Some(listener)) => {
                connection.listener.open = true;
                let port = 30_000 + conn.0 % 30_000;
                let peer = match back.to {
                    Party::Client(client) => format!("10.0.0.{}:{port}", client + 1),
                    Party::Node(machine) => format!("10.0.1.{}:{port}", machine + 1),
                };
                let listener = ListenerId(u16::try_from(listener).unwrap_or(0));
                out.nodes
                    .push((machine, ToNode::Opened(conn, listener, peer)));
            }
            (Host::Listening | Host::Closed, _) => {
                connection.refused = Some(ConnectError::Refused);
            }
            (Host::Off, _) => {
                connection.refused = Some(ConnectError::TimedOut);
                let at = now + CONNECT_TIMEOUT;
                out.later.push((at, back.to, NetEvent::Answered(conn)));
                return;
            }
        }
        let clogged = self.clogged_until(back);
        let there = self.clogged_until(back.turned());
        let at = (now + self.delay(now, back, choices)).max(clogged);
        if let Some(connection) = self.conns.get_mut(&conn) {
            connection.listener.coming.clogged_until = there;
            connection.opener.coming.clogged_until = clogged;
            // What the node sends at once travels behind the answer.
            connection.opener.coming.last = at;
        }
        out.later.push((at, back.to, NetEvent::Answered(conn)));
    }

    fn answered(&mut self, conn: ConnId, out: &mut Outcome) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (refused, waits) = (connection.refused, connection.opener.open);
        match connection.opener.party {
            Party::Client(client) if waits => {
                let event = match refused {
                    Some(_) => ToClient::Failed,
                    None => ToClient::Connected,
                };
                out.clients.push((client, conn, event));
            }
            Party::Node(machine) => {
                if let Some(token) = connection.asked.take().filter(|_| waits) {
                    let event = match refused {
                        Some(why) => ToNode::ConnectFailed(token, why),
                        None => ToNode::Connected(token, connection.opener.conn),
                    };
                    out.nodes.push((machine, event));
                }
            }
            Party::Client(_) => {}
        }
        if refused.is_some() {
            self.conns.remove(&conn);
        }
    }

    fn unanswered(&mut self, now: u64, conn: ConnId, choices: &mut Choices, out: &mut Outcome) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (Some(token), Party::Node(machine)) =
            (connection.asked.take(), connection.opener.party)
        else {
            return;
        };
        let failed = ToNode::ConnectFailed(token, ConnectError::TimedOut);
        out.nodes.push((machine, failed));
        connection.opener.open = false;
        connection.opener.forgotten = true;
        match connection.listener.open {
            true => self.push(now, (conn, Side::Listener), Item::Reset, choices, out),
            false => {
                self.conns.remove(&conn);
            }
        }
    }

    fn sent(&mut self, conn: ConnId, side: Side, out: &mut Outcome) {
        let taken = self.taken(conn, side);
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (end, _) = connection.ends(side);
        end.sent_due = false;
        let bytes = taken - end.told;
        end.told = taken;
        if let Party::Node(machine) = end.party
            && bytes > 0
            && end.open
        {
            out.nodes.push((machine, ToNode::Sent(end.conn, bytes)));
        }
    }

    /// The node is done with a connection that it closed; what it had sent is still delivered.
    fn lingered(&mut self, conn: ConnId, side: Side, out: &mut Outcome) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (end, other) = connection.ends(side);
        if let Party::Node(machine) = end.party
            && end.open
            && end.closing
        {
            end.forgotten = true;
            let nobody = !other.open;
            connection.ends_at(side, machine, CloseReason::Asked, out);
            if nobody {
                self.conns.remove(&conn);
            }
        }
    }

    fn deliver(&mut self, now: u64, conn: ConnId, side: Side, out: &mut Outcome) {
        loop {
            let Some(connection) = self.conns.get_mut(&conn) else {
                return;
            };
            let (end, _) = connection.ends(side);
            if end.paused && !end.reads_on {
                return;
            }
            if let Party::Node(machine) = end.party
                && !end.paused
                && end.open
                && !end.closing
                && let Some(frame) = end.held.pop_front()
            {
                // One frame at a time: the node may pause between any two.
                out.nodes.push((machine, ToNode::Frame(end.conn, frame)));
                if !end.held.is_empty() || !end.coming.queue.is_empty() {
                    out.later
                        .push((now, end.party, NetEvent::Deliver(conn, side)));
                }
                return;
            }
            let clogged_until = end.coming.clogged_until;
            if clogged_until > now {
                out.later
                    .push((clogged_until, end.party, NetEvent::Deliver(conn, side)));
                end.reads_on &= !end.paused;
                return;
            }
            if end.coming.queue.front().is_none_or(|(at, _)| *at > now) {
                end.reads_on &= !end.paused;
                return;
            }
            let Some((_, item)) = end.coming.queue.pop_front() else {
                return;
            };
            match end.party {
                Party::Node(machine) => self.at_node(now, (conn, side), machine, item, out),
                Party::Client(client) => self.at_client(now, conn, client, item, out),
            }
        }
    }

    fn at_node(
        &mut self,
        now: u64,
        (conn, side): (ConnId, Side),
        machine: MachineId,
        item: Item,
        out: &mut Outcome,
    ) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let joins_nodes = connection.joins_nodes();
        let (end, other) = connection.ends(side);
        if !end.open {
            return;
        }
        let ended = match item {
            Item::Data(_) if end.closing => return,
            Item::Data(bytes) => {
                other.arrived += bytes.len() as u64;
                match end.cut(&bytes) {
                    Ok(()) => return self.tell_sent(now, (conn, side.other()), out),
                    Err(reason) => reason,
                }
            }
            Item::Fin | Item::Reset if end.closing && joins_nodes => CloseReason::Asked,
            Item::Fin => CloseReason::PeerClosed,
            Item::Reset => CloseReason::Failed,
        };
        match connection.asked.take_if(|_| side == Side::Opener) {
            // The node still waits for its connect, and knows no connection that could close.
            Some(token) => {
                connection.opener.open = false;
                out.nodes
                    .push((machine, ToNode::ConnectFailed(token, ConnectError::Other)));
            }
            None => connection.ends_at(side, machine, ended, out),
        }
        let (end, other) = connection.ends(side);
        if other.open {
            end.forgotten = true;
            other.coming.queue.clear();
            other.coming.queue.push_back((0, Item::Reset));
            let (at, event) = (other.coming.last, NetEvent::Deliver(conn, side.other()));
            out.later.push((at, other.party, event));
        } else {
            self.conns.remove(&conn);
        }
    }

    fn at_client(
        &mut self,
        now: u64,
        conn: ConnId,
        client: ClientId,
        item: Item,
        out: &mut Outcome,
    ) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        match item {
            Item::Data(bytes) => {
                if !connection.opener.open {
                    return;
                }
                connection.listener.arrived += bytes.len() as u64;
                out.clients.push((client, conn, ToClient::Bytes(bytes)));
                self.tell_sent(now, (conn, Side::Listener), out);
            }
            Item::Fin | Item::Reset => {
                if connection.opener.open {
                    out.clients.push((client, conn, ToClient::Closed));
                }
                if let Party::Node(machine) = connection.listener.party
                    && connection.listener.open
                {
                    let reason = match connection.listener.closing {
                        true => CloseReason::Asked,
                        false => CloseReason::Failed,
                    };
                    connection.ends_at(Side::Listener, machine, reason, out);
                }
                self.conns.remove(&conn);
            }
        }
    }
}

//! Handles the arrival of connects, bytes and closes.

use trialog_base::io::{CloseReason, ConnectError};
use trialog_wire::ids::{ConnId, ListenerId};

use super::connection::Item;
use super::{
    CONNECT_TIMEOUT, ClientId, Endpoint, Host, MachineId, Middlebox, Net, NetEvent, Outcome, PORTS,
    Side, ToClient, ToNode,
};
use crate::choice::Choices;

impl Net {
    /// Handles an event that is due.
    pub fn handle(&mut self, now: u64, event: NetEvent, choices: &mut Choices, out: &mut Outcome) {
        match event {
            NetEvent::Syn(conn) => self.syn(now, conn, choices, out),
            NetEvent::ConnectResult(conn) => self.connect_result(conn, out),
            NetEvent::ConnectTimeout(conn) => self.connect_timeout(now, conn, choices, out),
            NetEvent::Deliver(conn, side) => self.deliver(now, conn, side, out),
            NetEvent::Sent(conn, side) => self.sent(conn, side, out),
            NetEvent::Lingered(conn, side) => self.lingered(conn, side, out),
        }
    }

    fn syn(&mut self, now: u64, conn: ConnId, choices: &mut Choices, out: &mut Outcome) {
        if let Some(at) = self.next_syn(now, conn) {
            let target = self.conns[&conn].listener.endpoint;
            return out.later.push((at, target, NetEvent::Syn(conn)));
        }
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let Endpoint::Node(machine) = connection.listener.endpoint else {
            return;
        };
        let back = connection.direction(Side::Opener);
        let listener = PORTS.iter().position(|port| *port == connection.port);
        let middlebox = self.middleboxes.get(&back.reversed());
        let middlebox =
            middlebox.and_then(|(middlebox, until)| (now < *until).then_some(*middlebox));
        match (self.hosts[machine].1, listener) {
            _ if connection.connect_error.is_some() => {}
            _ if middlebox == Some(Middlebox::Rejects) => {
                connection.connect_error = Some(ConnectError::ConnectionRefused);
            }
            _ if middlebox == Some(Middlebox::AcceptsAndResets) => {
                connection.listener.forgotten = true
            }
            (Host::Listening, Some(listener)) => {
                connection.listener.open = true;
                let port = 30_000 + conn.0 % 30_000;
                let peer = match back.to {
                    Endpoint::Client(client) => format!("10.0.0.{}:{port}", client + 1),
                    Endpoint::Node(machine) => format!("10.0.1.{}:{port}", machine + 1),
                };
                let listener = ListenerId(u16::try_from(listener).unwrap_or(0));
                out.nodes
                    .push((machine, ToNode::Opened(conn, listener, peer)));
            }
            (Host::Listening | Host::Closed, _) => {
                connection.connect_error = Some(ConnectError::ConnectionRefused);
            }
            (Host::Off, _) => {
                connection.connect_error = Some(ConnectError::TimedOut);
                let at = now + CONNECT_TIMEOUT;
                out.later.push((at, back.to, NetEvent::ConnectResult(conn)));
                return;
            }
        }
        let clogged = self.clogged_until(back);
        let there = self.clogged_until(back.reversed());
        let at = (now + self.delay(now, back, choices)).max(clogged);
        if let Some(connection) = self.conns.get_mut(&conn) {
            connection.listener.incoming.clogged_until = there;
            connection.opener.incoming.clogged_until = clogged;
            // Bytes that the listener sends at once must arrive after the connect's result.
            connection.opener.incoming.last = at;
        }
        out.later.push((at, back.to, NetEvent::ConnectResult(conn)));
        if middlebox == Some(Middlebox::AcceptsAndResets) {
            self.push(now, (conn, Side::Opener), Item::Reset, choices, out);
        }
    }

    fn connect_result(&mut self, conn: ConnId, out: &mut Outcome) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (error, waits) = (connection.connect_error, connection.opener.open);
        match connection.opener.endpoint {
            Endpoint::Client(client) if waits => {
                let event = match error {
                    Some(_) => ToClient::Failed,
                    None => ToClient::Connected,
                };
                out.clients.push((client, conn, event));
            }
            Endpoint::Node(machine) => {
                if let Some(token) = connection.connect_token.take().filter(|_| waits) {
                    let event = match error {
                        Some(why) => ToNode::ConnectFailed(token, why),
                        None => ToNode::Connected(token, connection.opener.conn),
                    };
                    out.nodes.push((machine, event));
                }
            }
            Endpoint::Client(_) => {}
        }
        if error.is_some() {
            self.conns.remove(&conn);
        }
    }

    fn connect_timeout(
        &mut self,
        now: u64,
        conn: ConnId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (Some(token), Endpoint::Node(machine)) =
            (connection.connect_token.take(), connection.opener.endpoint)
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
        let bytes = taken - end.reported;
        end.reported = taken;
        if let Endpoint::Node(machine) = end.endpoint
            && bytes > 0
            && end.open
        {
            out.nodes.push((machine, ToNode::Sent(end.conn, bytes)));
        }
    }

    /// Ends a node's wait on a connection that it has closed. The bytes that it has sent are still delivered.
    fn lingered(&mut self, conn: ConnId, side: Side, out: &mut Outcome) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (end, other) = connection.ends(side);
        if let Endpoint::Node(machine) = end.endpoint
            && end.open
            && end.closing
        {
            end.forgotten = true;
            let is_peer_closed = !other.open;
            connection.ends_at(side, machine, CloseReason::CoreClosed, out);
            if is_peer_closed {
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
            // Only a reset can follow a half-close, and a pause does not hide it.
            if end.paused && !end.is_pause_late && !end.is_half_closed {
                return;
            }
            if let Endpoint::Node(machine) = end.endpoint
                && !end.paused
                && end.open
                && !end.closing
                && let Some(frame) = end.held.pop_front()
            {
                // One frame at a time: the node may pause between any two.
                out.nodes.push((machine, ToNode::Frame(end.conn, frame)));
                if !end.held.is_empty() || !end.incoming.queue.is_empty() {
                    out.later
                        .push((now, end.endpoint, NetEvent::Deliver(conn, side)));
                }
                return;
            }
            let clogged_until = end.incoming.clogged_until.max(end.incoming.late_until);
            if clogged_until > now {
                out.later
                    .push((clogged_until, end.endpoint, NetEvent::Deliver(conn, side)));
                end.is_pause_late &= !end.paused;
                return;
            }
            // A half-close follows the frames that a pause holds back.
            let holds_frames = side == Side::Listener && !end.closing && !end.held.is_empty();
            let must_wait =
                |(at, item): &(u64, Item)| *at > now || holds_frames && matches!(item, Item::Fin);
            if end.incoming.queue.front().is_none_or(must_wait) {
                end.is_pause_late &= !end.paused;
                return;
            }
            let Some((_, item)) = end.incoming.queue.pop_front() else {
                return;
            };
            if side == Side::Opener && end.closing && matches!(item, Item::Data(_)) {
                // Only now does the listener learn that the close was not a half-close.
                let listener = &mut connection.listener;
                listener.receive_soon(now, (conn, Side::Listener), Item::Reset, out);
                continue;
            }
            match end.endpoint {
                Endpoint::Node(machine) => self.at_node(now, (conn, side), machine, item, out),
                Endpoint::Client(client) => self.at_client(now, conn, client, item, out),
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
                match end.decode_frames(&bytes) {
                    Ok(()) => return self.schedule_sent(now, (conn, side.other()), out),
                    Err(reason) => reason,
                }
            }
            Item::Fin | Item::Reset if end.closing && joins_nodes => CloseReason::CoreClosed,
            Item::Fin if end.is_half_closed => return,
            Item::Fin if side == Side::Listener && !end.closing => {
                end.is_half_closed = true;
                return out.nodes.push((machine, ToNode::HalfClosed(end.conn)));
            }
            Item::Fin => CloseReason::PeerClosed,
            Item::Reset => CloseReason::Failed,
        };
        match connection.connect_token.take_if(|_| side == Side::Opener) {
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
            // The other side learns of the end only when it responds to the late request.
            if other.incoming.late_until > now {
                return;
            }
            other.incoming.queue.clear();
            other.incoming.queue.push_back((0, Item::Reset));
            let (at, event) = (other.incoming.last, NetEvent::Deliver(conn, side.other()));
            out.later.push((at, other.endpoint, event));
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
                self.schedule_sent(now, (conn, Side::Listener), out);
            }
            Item::Fin | Item::Reset => {
                if connection.opener.open {
                    out.clients.push((client, conn, ToClient::Closed));
                }
                if let Endpoint::Node(machine) = connection.listener.endpoint
                    && connection.listener.open
                {
                    let reason = match connection.listener.closing {
                        true => CloseReason::CoreClosed,
                        false => CloseReason::Failed,
                    };
                    connection.ends_at(Side::Listener, machine, reason, out);
                }
                self.conns.remove(&conn);
            }
        }
    }
}

//! The network: connections that carry bytes as TCP does, from clients to nodes and from node to node.
//!
//! Owns what is under way and when it arrives: order within a direction, odd cuts, latency, bandwidth, a full send buffer,
//! clogged and slow directions, resets, half-open peers, refused and hanging connects. Cuts frames on the side of a node as a driver
//! must; never looks into one. What a machine does to its connections (a process that ends, a power cut) it is told.

mod arrival;
mod connecting;
mod connection;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_core::ids::{ConnId, ListenerId};
use trialog_core::io::{CloseReason, ConnectError, Parts, Token};

use crate::choice::{Choices, Subsystem};
use connecting::SlowLookups;
use connection::{Connection, End, Item};

/// A client, by its place in the workload.
pub type ClientId = usize;
/// A machine, by its place in the world.
pub type MachineId = usize;

/// The ports on which every node listens, in the order of its listeners: for clients, and for controllers.
pub const PORTS: [u16; 2] = [9092, 9093];

/// Who is at an end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// A client.
    Client(ClientId),
    /// The node of a machine.
    Node(MachineId),
}

/// A side of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// The node that was connected to.
    Listener,
    /// Whoever opened the connection.
    Opener,
}

impl Side {
    fn other(self) -> Side {
        match self {
            Side::Listener => Side::Opener,
            Side::Opener => Side::Listener,
        }
    }
}

/// One direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    /// Who sends.
    pub from: Party,
    /// Who receives.
    pub to: Party,
}

/// Something of the network is due. A connection is named as its listener names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetEvent {
    /// A connect arrives at its machine.
    Syn(ConnId),
    /// The answer to a connect arrives.
    Answered(ConnId),
    /// A node has waited long enough for the answer to its connect.
    Unanswered(ConnId),
    /// Bytes towards this side are due.
    Deliver(ConnId, Side),
    /// The node of this side hears how much the operating system took.
    Sent(ConnId, Side),
    /// The node of this side has closed, and its peer took its time to do so, too.
    Lingered(ConnId, Side),
}

/// What reaches a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToNode {
    /// A connection was opened to a listener by this peer.
    Opened(ConnId, ListenerId, String),
    /// Its own connect succeeded.
    Connected(Token, ConnId),
    /// Its own connect failed.
    ConnectFailed(Token, ConnectError),
    /// A frame is whole.
    Frame(ConnId, Bytes),
    /// So many bytes left.
    Sent(ConnId, u64),
    /// The connection ended.
    Closed(ConnId, CloseReason),
}

/// What reaches a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToClient {
    /// Its connect succeeded.
    Connected,
    /// Its connect failed.
    Failed,
    /// Bytes.
    Bytes(Bytes),
    /// The connection ended.
    Closed,
}

/// What becomes due at which simulated time, and what arrives now.
#[derive(Debug, Default)]
pub struct Outcome {
    /// To be scheduled: time, who takes part, and event.
    pub later: Vec<(u64, Party, NetEvent)>,
    /// For nodes, in this order.
    pub nodes: Vec<(MachineId, ToNode)>,
    /// For clients, in this order, and on which connection.
    pub clients: Vec<(ClientId, ConnId, ToClient)>,
}

/// How a link behaves.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    /// Typical one-way delay, in nanoseconds.
    pub latency: u64,
    /// Nanoseconds a kibibyte.
    pub per_kib: u64,
    /// How often, in a million, a send arrives in odd pieces.
    pub cut_per_million: u32,
    /// Bytes that a node's operating system takes before the other side has read.
    pub buffer: u64,
}

/// The state of a machine as the network sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// A process listens.
    Listening,
    /// The machine is up, nobody listens: connects are refused.
    Closed,
    /// The machine is off: nothing answers.
    Off,
}

/// What a node does on a connection that it names so.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Talk {
    /// It answers a client.
    AnswersClient,
    /// It answers another node.
    AnswersNode,
    /// It asks another node.
    Asks,
}

/// What a connection is for, by the name that a node has for it.
#[must_use]
pub fn talk(conn: ConnId) -> Talk {
    match (conn.0 & BETWEEN_NODES != 0, find(conn).1) {
        (false, _) => Talk::AnswersClient,
        (true, Side::Listener) => Talk::AnswersNode,
        (true, Side::Opener) => Talk::Asks,
    }
}

/// The name of a connection among all of them, and the side whose node names it so.
fn find(conn: ConnId) -> (ConnId, Side) {
    match conn.0 & OPENER {
        0 => (conn, Side::Listener),
        _ => (ConnId(conn.0 & !OPENER), Side::Opener),
    }
}

/// All connections.
#[derive(Clone, Debug, Default)]
pub struct Net {
    hosts: Vec<(String, Host)>,
    conns: BTreeMap<ConnId, Connection>,
    clients: Vec<Link>,
    /// Links between machines, keyed with the lower id first.
    nodes: BTreeMap<(MachineId, MachineId), Link>,
    next: u64,
    clogs: BTreeMap<Way, u64>,
    /// Until when a way typically takes so many nanoseconds longer.
    slow: BTreeMap<Way, (u64, u64)>,
    lost: Vec<ConnId>,
    lookups: SlowLookups,
}

/// How often, in a million, a pause is heard of late.
const READS_ON: u32 = 300_000;
/// Tells the choices of late readers from those of cut sends.
const LATE_READER: u64 = 1 << 32;
/// Tells connections between nodes, and choices about their links, from those of clients.
const BETWEEN_NODES: u64 = 1 << 33;
/// Tells the name that its opener has for a connection between nodes from that of its listener.
const OPENER: u64 = 1 << 34;
/// Nanoseconds from a send to word of it.
const SENT_DELAY: u64 = 15_000;
/// Nanoseconds after which a connect that nobody answers fails.
const CONNECT_TIMEOUT: u64 = 10_000_000_000;
/// Nanoseconds that a node which closes gives its peer to do so, too.
const LINGER: u64 = 250_000_000;
/// Within a machine, and between those that no link was given for.
const LOCAL: Link = Link {
    latency: 20_000,
    per_kib: 100,
    cut_per_million: 10_000,
    buffer: 64 << 10,
};

impl Net {
    /// A network of machines with these names, which are off, and these links, one a client.
    #[must_use]
    pub fn new(names: Vec<String>, clients: Vec<Link>) -> Net {
        Net {
            hosts: names.into_iter().map(|name| (name, Host::Off)).collect(),
            clients,
            ..Net::default()
        }
    }

    /// How two machines are linked, in both directions.
    pub fn join(&mut self, [a, b]: [MachineId; 2], link: Link) {
        self.nodes.insert((a.min(b), a.max(b)), link);
    }

    fn link(&self, way: Way) -> Link {
        match (way.from, way.to) {
            (Party::Client(client), _) | (_, Party::Client(client)) => self.clients[client],
            (Party::Node(from), Party::Node(to)) => {
                let link = self.nodes.get(&(from.min(to), from.max(to)));
                link.copied().unwrap_or(LOCAL)
            }
        }
    }

    fn delay(&self, now: u64, way: Way, choices: &mut Choices) -> u64 {
        let longer = match self.slow.get(&way) {
            Some((until, longer)) if *until > now => *longer,
            Some(_) | None => 0,
        };
        let typical = self.link(way).latency + longer;
        choices.delay(typical, Subsystem::NetLatency, way.subject())
    }

    /// Nothing that goes this way arrives before this time.
    pub fn clogged_until(&self, way: Way) -> u64 {
        self.clogs.get(&way).copied().unwrap_or(0)
    }

    /// A client opens a connection to the clients' port of a machine; its name is returned at once.
    pub fn connect(
        &mut self,
        now: u64,
        client: ClientId,
        to: MachineId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) -> ConnId {
        self.next += 1;
        let conn = ConnId(self.next);
        let connection = Connection {
            opener: End {
                open: true,
                ..End::new(Party::Client(client), conn)
            },
            listener: End::new(Party::Node(to), conn),
            port: PORTS[0],
            asked: None,
            refused: None,
        };
        self.sets_out(now, connection, choices, out);
        conn
    }

    /// The id of a connection from a node outside the simulated network. Bytes sent on it are dropped.
    pub fn unrouted_connection(&mut self) -> ConnId {
        self.next += 1;
        ConnId(BETWEEN_NODES | self.next)
    }

    /// A node opens a connection.
    pub fn node_connects(
        &mut self,
        now: u64,
        from: MachineId,
        token: Token,
        (host, port, patience): (&str, u16, Duration),
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        self.next += 1;
        let conn = ConnId(BETWEEN_NODES | self.next);
        self.start_lookup(now, from, conn);
        // Every domain resolves to the same machine.
        let label = host.split('.').next();
        let to = self
            .hosts
            .iter()
            .position(|(name, _)| Some(name.as_str()) == label);
        let connection = Connection {
            opener: End {
                open: true,
                ..End::new(Party::Node(from), ConnId(OPENER | conn.0))
            },
            // A name that nobody has is asked for on the spot.
            listener: End::new(Party::Node(to.unwrap_or(from)), conn),
            port,
            asked: Some(token),
            refused: to.is_none().then_some(ConnectError::Unresolved),
        };
        self.sets_out(now, connection, choices, out);
        let at = now + u64::try_from(patience.as_nanos()).unwrap_or(CONNECT_TIMEOUT);
        let event = NetEvent::Unanswered(conn);
        out.later.push((at, Party::Node(from), event));
    }

    fn sets_out(
        &mut self,
        now: u64,
        connection: Connection,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let (conn, way) = (connection.listener.conn, connection.way(Side::Listener));
        self.conns.insert(conn, connection);
        let earliest = self.next_syn(now, conn).unwrap_or(self.clogged_until(way));
        let at = (now + self.delay(now, way, choices)).max(earliest);
        out.later.push((at, way.to, NetEvent::Syn(conn)));
    }

    /// A client sends bytes.
    pub fn client_sends(
        &mut self,
        now: u64,
        conn: ConnId,
        bytes: &Bytes,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        self.sends(now, (conn, Side::Opener), bytes, choices, out);
    }

    /// A client closes its connection, or vanishes without a word.
    pub fn client_closes(
        &mut self,
        now: u64,
        conn: ConnId,
        silently: bool,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        connection.opener.open = false;
        if connection.listener.forgotten {
            self.conns.remove(&conn);
        } else if !silently {
            self.push(now, (conn, Side::Listener), Item::Fin, choices, out);
        }
    }

    /// A node sends.
    pub fn node_sends(
        &mut self,
        now: u64,
        conn: ConnId,
        parts: &Parts,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let (conn, side) = find(conn);
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (end, _) = connection.ends(side);
        if !end.open || end.closing {
            return;
        }
        end.given += parts.len() as u64;
        self.sends(now, (conn, side), &parts.to_bytes(), choices, out);
        self.tell_sent(now, (conn, side), out);
    }

    /// A node stops reading a connection. Now and then what is there already has been read by then, an end included.
    pub fn node_pauses(
        &mut self,
        now: u64,
        conn: ConnId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let key = connection.way(side).subject() | LATE_READER;
            let (end, _) = connection.ends(side);
            end.paused = true;
            if choices.happens(READS_ON, Subsystem::NetChunk, key) {
                end.reads_on = true;
                out.later
                    .push((now, end.party, NetEvent::Deliver(conn, side)));
            }
        }
    }

    /// A node reads a connection again.
    pub fn node_resumes(&mut self, now: u64, conn: ConnId, out: &mut Outcome) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let (end, _) = connection.ends(side);
            if std::mem::take(&mut end.paused) {
                end.reads_on = false;
                out.later
                    .push((now, end.party, NetEvent::Deliver(conn, side)));
            }
        }
    }

    /// A node sets the limit of a connection's frames.
    pub fn node_limits(&mut self, conn: ConnId, limit: u32) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            connection.ends(side).0.decoder.set_limit(limit);
        }
    }

    /// A node closes a connection after what it sent.
    pub fn node_closes(
        &mut self,
        now: u64,
        conn: ConnId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let (conn, side) = find(conn);
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let joins_nodes = connection.joins_nodes();
        let (end, _) = connection.ends(side);
        if !end.open || end.closing {
            return;
        }
        end.closing = true;
        if joins_nodes {
            out.later
                .push((now + LINGER, end.party, NetEvent::Lingered(conn, side)));
        }
        self.push(now, (conn, side.other()), Item::Fin, choices, out);
    }

    /// The process of a node listens from now on.
    pub fn process_started(&mut self, machine: MachineId) {
        self.hosts[machine].1 = Host::Listening;
    }

    /// The process of a node ended; its machine closes every connection (a power cut does not even that).
    pub fn process_ended(
        &mut self,
        now: u64,
        machine: MachineId,
        power_cut: bool,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        self.hosts[machine].1 = match power_cut {
            true => Host::Off,
            false => Host::Closed,
        };
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        for conn in conns {
            for side in [Side::Listener, Side::Opener] {
                let Some(connection) = self.conns.get_mut(&conn) else {
                    continue;
                };
                let joins_nodes = connection.joins_nodes();
                let (end, other) = connection.ends(side);
                if end.party != Party::Node(machine) {
                    continue;
                }
                // A connect of a node that is under way finds out when it arrives; an end that was told is told.
                if joins_nodes && !end.open && side == Side::Listener {
                    continue;
                }
                end.open = false;
                end.forgotten = true;
                end.coming.queue.clear();
                end.held.clear();
                if power_cut {
                    other.coming.queue.clear();
                }
                if !other.open && (power_cut || joins_nodes) {
                    self.conns.remove(&conn);
                } else if !power_cut {
                    self.push(now, (conn, side.other()), Item::Reset, choices, out);
                }
            }
        }
    }

    /// A middlebox resets a connection: both sides learn of it, what was under way is gone.
    pub fn reset(&mut self, now: u64, conn: ConnId, choices: &mut Choices, out: &mut Outcome) {
        if let Some(connection) = self.conns.get_mut(&conn) {
            connection.listener.coming.queue.clear();
            connection.opener.coming.queue.clear();
            self.push(now, (conn, Side::Listener), Item::Reset, choices, out);
            self.push(now, (conn, Side::Opener), Item::Reset, choices, out);
        }
    }

    /// Nothing of a connection arrives before `until`, and nobody says so: a middlebox has forgotten it.
    pub fn lose(&mut self, conn: ConnId, until: u64) {
        if let Some(connection) = self.conns.get_mut(&conn) {
            self.lost.push(conn);
            connection.listener.coming.clogged_until = until;
            connection.opener.coming.clogged_until = until;
        }
    }

    /// Nothing arrives before `until` at the node that calls the connection `conn`.
    pub fn delay_incoming(&mut self, conn: ConnId, until: u64) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let pipe = &mut connection.ends(side).0.coming;
            pipe.clogged_until = pipe.clogged_until.max(until);
        }
    }

    /// The connections that a middlebox has forgotten so far: it does not remember them when it is well again.
    pub fn take_lost(&mut self) -> Vec<ConnId> {
        std::mem::take(&mut self.lost)
    }

    /// Nothing that goes this way arrives before `until`.
    pub fn clog(&mut self, way: Way, until: u64) {
        self.clogs.insert(way, until);
        for connection in self.conns.values_mut() {
            for side in [Side::Listener, Side::Opener] {
                if connection.way(side) == way {
                    connection.ends(side).0.coming.clogged_until = until;
                }
            }
        }
    }

    /// What sets out this way before `until` typically takes so many nanoseconds longer, and now and then many times that.
    pub fn slow(&mut self, way: Way, until: u64, longer: u64) {
        self.slow.insert(way, (until, longer));
    }

    /// Every clog ends now, and no way is slow any more.
    pub fn unclog(&mut self, now: u64, out: &mut Outcome) {
        self.clogs.clear();
        self.slow.clear();
        self.lookups = SlowLookups::default();
        for (conn, connection) in &mut self.conns {
            for side in [Side::Listener, Side::Opener] {
                let (end, _) = connection.ends(side);
                end.coming.clogged_until = 0;
                out.later
                    .push((now, end.party, NetEvent::Deliver(*conn, side)));
            }
        }
    }

    /// Who opened one of the [`Net::open`] connections.
    #[must_use]
    pub fn opener(&self, conn: ConnId) -> Party {
        self.conns[&conn].opener.party
    }

    /// Open connections, for faults to choose from: all of them, or those between nodes.
    pub fn open(&self, between_nodes: bool) -> impl Iterator<Item = ConnId> {
        self.conns
            .iter()
            .filter(move |(_, connection)| connection.joins_nodes() || !between_nodes)
            .filter(|(_, connection)| connection.listener.open && connection.opener.open)
            .map(|(conn, _)| *conn)
    }

    /// Bytes set out from this side.
    fn sends(
        &mut self,
        now: u64,
        (conn, from): (ConnId, Side),
        bytes: &Bytes,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let Some(connection) = self.conns.get(&conn) else {
            return;
        };
        let other = connection.end(from.other());
        if other.forgotten {
            // The machine that came back knows no such connection and says so; one that is off says nothing.
            if let Party::Node(machine) = other.party
                && self.hosts[machine].1 != Host::Off
            {
                self.push(now, (conn, from), Item::Reset, choices, out);
            }
            return;
        }
        let way = connection.way(from.other());
        let key = way.subject() << 1 | u64::from(from == Side::Opener);
        let mut cuts = vec![0, bytes.len()];
        let cut_per_million = self.link(way).cut_per_million;
        if bytes.len() > 1 && choices.happens(cut_per_million, Subsystem::NetChunk, key) {
            let pieces = choices.between(1, 3, Subsystem::NetChunk, key);
            for _ in 0..pieces {
                // Half of the cuts fall into the length of the frame and the header behind it.
                let within = match choices.below(2, Subsystem::NetChunk, key) {
                    0 => bytes.len().min(12),
                    _ => bytes.len(),
                };
                let at = choices.below(within as u64, Subsystem::NetChunk, key);
                cuts.push(usize::try_from(at).unwrap_or(0));
            }
            cuts.sort_unstable();
            cuts.dedup();
        }
        for pair in cuts.windows(2) {
            let piece = bytes.slice(pair[0]..pair[1]);
            self.push(now, (conn, from.other()), Item::Data(piece), choices, out);
        }
    }

    /// Something sets out towards this side.
    fn push(
        &mut self,
        now: u64,
        (conn, to): (ConnId, Side),
        item: Item,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let Some(way) = self.conns.get(&conn).map(|connection| connection.way(to)) else {
            return;
        };
        let bytes = match &item {
            Item::Data(bytes) => bytes.len() as u64,
            Item::Fin | Item::Reset => 0,
        };
        let travel = self.delay(now, way, choices) + bytes * self.link(way).per_kib / 1024;
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let pipe = &mut connection.ends(to).0.coming;
        let at = (now + travel).max(pipe.last);
        pipe.last = at;
        pipe.queue.push_back((at, item));
        out.later.push((at, way.to, NetEvent::Deliver(conn, to)));
    }

    /// Bytes of this side that its operating system has taken.
    fn taken(&self, conn: ConnId, side: Side) -> u64 {
        self.conns.get(&conn).map_or(0, |connection| {
            let buffer = self.link(connection.way(side.other())).buffer;
            let end = connection.end(side);
            end.given.min(end.arrived + buffer)
        })
    }

    fn tell_sent(&mut self, now: u64, (conn, side): (ConnId, Side), out: &mut Outcome) {
        let taken = self.taken(conn, side);
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (end, _) = connection.ends(side);
        if taken > end.told && !end.sent_due {
            end.sent_due = true;
            out.later
                .push((now + SENT_DELAY, end.party, NetEvent::Sent(conn, side)));
        }
    }
}

impl Way {
    /// The way back.
    #[must_use]
    pub fn turned(self) -> Way {
        Way {
            from: self.to,
            to: self.from,
        }
    }

    /// What choices about it are keyed by.
    fn subject(self) -> u64 {
        match (self.from, self.to) {
            (Party::Client(client), _) | (_, Party::Client(client)) => client as u64,
            (Party::Node(from), Party::Node(to)) => BETWEEN_NODES | (from as u64) << 8 | to as u64,
        }
    }
}

#[cfg(test)]
mod tests;

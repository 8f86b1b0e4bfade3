//! The network: TCP-like connections from clients to nodes and between nodes.
//!
//! Owns the bytes in flight and their arrival times. It models ordering within a direction, sends that arrive in chunks, latency, bandwidth,
//! full send buffers, stalled and slow directions, resets, half-open connections, late requests, and connects that are rejected or hang. It splits a node's
//! incoming bytes into frames, as a driver must, and never looks inside one. The world notifies it when a process ends or a machine loses
//! power.

mod abandoning;
mod arrival;
mod connecting;
mod connection;
mod middlebox;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::{CloseReason, ConnectError, Parts, Token};
use trialog_wire::ids::{ConnId, ListenerId};

use crate::choice::{Choices, Subsystem};
use crate::clock::SECOND;
use connecting::SlowLookups;
use connection::{Connection, End, Item};
pub use middlebox::Middlebox;

/// A client's index in the workload.
pub type ClientId = usize;
/// A machine's index in the world.
pub type MachineId = usize;

/// The ports on which every node listens, in the order of its listeners: for clients, and for controllers.
pub const PORTS: [u16; 2] = [9092, 9093];

/// The client or node at one end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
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
    /// The client or node that opened the connection.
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
pub struct LinkDirection {
    /// The sender.
    pub from: Endpoint,
    /// The receiver.
    pub to: Endpoint,
}

/// A scheduled network event. It identifies a connection by the listener's id for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetEvent {
    /// A SYN arrives at the target machine.
    Syn(ConnId),
    /// The result of a connect arrives at the opener.
    ConnectResult(ConnId),
    /// A node's connect timeout expires.
    ConnectTimeout(ConnId),
    /// Bytes towards this side are due.
    Deliver(ConnId, Side),
    /// This side's node learns how many bytes the operating system has accepted.
    Sent(ConnId, Side),
    /// This side's node has closed the connection, and its wait for the peer to close has expired.
    Lingered(ConnId, Side),
}

/// A network input for a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToNode {
    /// A connection was opened to a listener by this peer.
    Opened(ConnId, ListenerId, String),
    /// Its own connect succeeded.
    Connected(Token, ConnId),
    /// Its own connect failed.
    ConnectFailed(Token, ConnectError),
    /// A complete frame arrived.
    Frame(ConnId, Bytes),
    /// The operating system accepted this many more bytes.
    Sent(ConnId, u64),
    /// The opener of an accepted connection sends nothing more.
    HalfClosed(ConnId),
    /// The connection ended.
    Closed(ConnId, CloseReason),
}

/// A network input for a client.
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

/// The output of a network call: events to schedule, and inputs to deliver now.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The events to schedule, each with its time and the endpoint that handles it.
    pub later: Vec<(u64, Endpoint, NetEvent)>,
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
    /// How many sends in a million arrive in several chunks.
    pub split_per_million: u32,
    /// Bytes that a node's operating system takes before the other side has read.
    pub buffer: u64,
}

/// The state of a machine as the network sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// A process listens.
    Listening,
    /// The machine is up and no process listens, so connects fail at once.
    Closed,
    /// The machine is off and sends no packets.
    Off,
}

/// A node's role on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnRole {
    /// It serves a client.
    ServesClient,
    /// It serves another node.
    ServesNode,
    /// It sends requests to another node.
    Outbound,
}

/// The role of the node that knows a connection by this id.
#[must_use]
pub fn conn_role(conn: ConnId) -> ConnRole {
    match (conn.0 & BETWEEN_NODES != 0, find(conn).1) {
        (false, _) => ConnRole::ServesClient,
        (true, Side::Listener) => ConnRole::ServesNode,
        (true, Side::Opener) => ConnRole::Outbound,
    }
}

/// Set in the id of a probe's connection. A probe may pose as another node, and checks its own response.
pub const PROBE_TAG: u64 = 1 << 44;

/// Whether this is the connection of a probe, which the simulated network does not know.
#[must_use]
pub fn is_probe(conn: ConnId) -> bool {
    conn.0 & PROBE_TAG != 0
}

/// Maps a node's id for a connection to the connection's key in [`Net`] and that node's side.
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
    /// Further addresses of the client ports.
    aliases: Vec<(String, u16, MachineId)>,
    conns: BTreeMap<ConnId, Connection>,
    clients: Vec<Link>,
    /// Links between machines, keyed with the lower id first.
    nodes: BTreeMap<(MachineId, MachineId), Link>,
    next: u64,
    clogs: BTreeMap<LinkDirection, u64>,
    /// For each slow direction: when the fault ends, and the typical extra latency in nanoseconds.
    slow: BTreeMap<LinkDirection, (u64, u64)>,
    lost: Vec<ConnId>,
    lookups: SlowLookups,
    /// By the direction of the connects that they intercept, each with the time at which it ends.
    middleboxes: BTreeMap<LinkDirection, (Middlebox, u64)>,
}

/// How many pauses in a million take effect only after one more read.
const LATE_PAUSE_PER_MILLION: u32 = 300_000;
/// This bit separates the random choices of late pauses from those of split sends.
const LATE_PAUSE: u64 = 1 << 32;
/// This bit marks the ids of connections between nodes, and the random choices for their links.
const BETWEEN_NODES: u64 = 1 << 33;
/// This bit distinguishes the opener's id for a connection between nodes from the listener's.
const OPENER: u64 = 1 << 34;
/// Nanoseconds from a send until the node learns of its progress.
const SENT_DELAY: u64 = 15_000;
/// Nanoseconds after which a connect without a response fails.
const CONNECT_TIMEOUT: u64 = 10_000_000_000;
/// Nanoseconds that a closing node waits for its peer to close too.
const LINGER: u64 = 250_000_000;
/// Nanoseconds after which a closing node gives up the bytes that its client does not read.
const CLOSING_TIMEOUT: u64 = 1_000_000_000;
/// The send buffer towards a client with a limited rate. It is as small as simulated responses.
const SLOW_READER_BUFFER: u64 = 64;
/// The link within a machine, and the default between machines.
const LOCAL: Link = Link {
    latency: 20_000,
    per_kib: 100,
    split_per_million: 10_000,
    buffer: 64 << 10,
};

impl Net {
    /// A network of machines with these host names, all off, and one link for each client.
    #[must_use]
    pub fn new(names: Vec<String>, clients: Vec<Link>) -> Net {
        Net {
            hosts: names.into_iter().map(|name| (name, Host::Off)).collect(),
            clients,
            ..Net::default()
        }
    }

    /// Nodes reach the client port of `machine` at this address too.
    pub fn add_alias(&mut self, host: &str, port: u16, machine: MachineId) {
        self.aliases.push((host.to_owned(), port, machine));
    }

    /// How two machines are linked, in both directions.
    pub fn join(&mut self, [a, b]: [MachineId; 2], link: Link) {
        self.nodes.insert((a.min(b), a.max(b)), link);
    }

    fn link(&self, direction: LinkDirection) -> Link {
        match (direction.from, direction.to) {
            (Endpoint::Client(client), _) | (_, Endpoint::Client(client)) => self.clients[client],
            (Endpoint::Node(from), Endpoint::Node(to)) => {
                let link = self.nodes.get(&(from.min(to), from.max(to)));
                link.copied().unwrap_or(LOCAL)
            }
        }
    }

    fn delay(&self, now: u64, direction: LinkDirection, choices: &mut Choices) -> u64 {
        let longer = match self.slow.get(&direction) {
            Some((until, longer)) if *until > now => *longer,
            Some(_) | None => 0,
        };
        let typical = self.link(direction).latency + longer;
        choices.delay(typical, Subsystem::NetLatency, direction.subject())
    }

    /// No bytes arrive in this direction before the returned time.
    pub fn clogged_until(&self, direction: LinkDirection) -> u64 {
        self.clogs.get(&direction).copied().unwrap_or(0)
    }

    /// A client connects to a machine's client port. Returns the connection's id at once.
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
                ..End::new(Endpoint::Client(client), conn)
            },
            listener: End::new(Endpoint::Node(to), conn),
            port: PORTS[0],
            connect_token: None,
            connect_error: None,
        };
        self.start_connect(now, connection, choices, out);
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
        (host, port, timeout): (&str, u16, Duration),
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
        let alias = self
            .aliases
            .iter()
            .find(|alias| alias.0 == host && alias.1 == port);
        let (to, port) = alias.map_or((to, port), |alias| (Some(alias.2), PORTS[0]));
        let connection = Connection {
            opener: End {
                open: true,
                ..End::new(Endpoint::Node(from), ConnId(OPENER | conn.0))
            },
            // An unknown host name fails locally, on the opener's machine.
            listener: End::new(Endpoint::Node(to.unwrap_or(from)), conn),
            port,
            connect_token: Some(token),
            connect_error: to.is_none().then_some(ConnectError::Unresolved),
        };
        self.start_connect(now, connection, choices, out);
        let at = now + u64::try_from(timeout.as_nanos()).unwrap_or(CONNECT_TIMEOUT);
        let event = NetEvent::ConnectTimeout(conn);
        out.later.push((at, Endpoint::Node(from), event));
    }

    fn start_connect(
        &mut self,
        now: u64,
        connection: Connection,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let (conn, direction) = (
            connection.listener.conn,
            connection.direction(Side::Listener),
        );
        self.conns.insert(conn, connection);
        let earliest = self
            .next_syn(now, conn)
            .unwrap_or(self.clogged_until(direction));
        let at = (now + self.delay(now, direction, choices)).max(earliest);
        out.later.push((at, direction.to, NetEvent::Syn(conn)));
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

    /// A client reads what the node sends from now on at this rate, which is not zero.
    pub fn client_limits_reading(&mut self, conn: ConnId, bytes_per_second: u64) {
        if let Some(connection) = self.conns.get_mut(&conn) {
            connection.opener.incoming.bytes_per_second = Some(bytes_per_second);
        }
    }

    /// A client closes its connection. `silently`: it sends no FIN.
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
            connection.opener.closing = true;
            self.push(now, (conn, Side::Listener), Item::Fin, choices, out);
        }
    }

    /// A client closes its sending side, and keeps reading.
    pub fn client_half_closes(
        &mut self,
        now: u64,
        conn: ConnId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        self.push(now, (conn, Side::Listener), Item::Fin, choices, out);
    }

    /// A client sends a reset, which arrives after its earlier bytes.
    pub fn client_resets(
        &mut self,
        now: u64,
        conn: ConnId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        self.push(now, (conn, Side::Listener), Item::Reset, choices, out);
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
        end.sent += parts.len() as u64;
        self.sends(now, (conn, side), &parts.to_bytes(), choices, out);
        self.schedule_sent(now, (conn, side), out);
    }

    /// A node moves the unsent bytes of a connection to a file, which takes all of them.
    pub fn node_spills(&mut self, now: u64, conn: ConnId, out: &mut Outcome) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let (end, _) = connection.ends(side);
            end.spilled = end.sent;
            self.schedule_sent(now, (conn, side), out);
        }
    }

    /// A node stops reading a connection. Sometimes it still reads the bytes or the close that have already arrived.
    pub fn node_pauses(
        &mut self,
        now: u64,
        conn: ConnId,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let key = connection.direction(side).subject() | LATE_PAUSE;
            let (end, _) = connection.ends(side);
            end.paused = true;
            if choices.happens(LATE_PAUSE_PER_MILLION, Subsystem::NetChunk, key) {
                end.is_pause_late = true;
                out.later
                    .push((now, end.endpoint, NetEvent::Deliver(conn, side)));
            }
        }
    }

    /// A node reads a connection again.
    pub fn node_resumes(&mut self, now: u64, conn: ConnId, out: &mut Outcome) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let (end, _) = connection.ends(side);
            if std::mem::take(&mut end.paused) {
                end.is_pause_late = false;
                out.later
                    .push((now, end.endpoint, NetEvent::Deliver(conn, side)));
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

    /// A node closes a connection. The bytes that it has sent are delivered first.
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
        let (end, other) = connection.ends(side);
        if !end.open || end.closing {
            return;
        }
        end.closing = true;
        if end.is_half_closed {
            out.later
                .push((now, end.endpoint, NetEvent::Lingered(conn, side)));
            if other.closing {
                return other.receive_soon(now, (conn, side.other()), Item::Fin, out);
            }
        } else if joins_nodes {
            out.later
                .push((now + LINGER, end.endpoint, NetEvent::Lingered(conn, side)));
        } else if end.reported < end.sent && !end.sent_due {
            out.later.push((
                now + CLOSING_TIMEOUT,
                end.endpoint,
                NetEvent::Lingered(conn, side),
            ));
        }
        self.push(now, (conn, side.other()), Item::Fin, choices, out);
    }

    /// The process of a node listens from now on.
    pub fn process_started(&mut self, machine: MachineId) {
        self.hosts[machine].1 = Host::Listening;
    }

    /// A node's process has ended. Its machine resets every connection, unless it has lost power.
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
                if end.endpoint != Endpoint::Node(machine) {
                    continue;
                }
                // A node's connect in flight gets its result when it arrives, and an end that is already closed needs no reset.
                if joins_nodes && !end.open && side == Side::Listener {
                    continue;
                }
                end.open = false;
                end.forgotten = true;
                end.incoming.queue.clear();
                end.held.clear();
                if power_cut && other.incoming.late_until <= now {
                    other.incoming.queue.clear();
                }
                if !other.open && (power_cut || joins_nodes) {
                    self.conns.remove(&conn);
                } else if !power_cut {
                    self.push(now, (conn, side.other()), Item::Reset, choices, out);
                }
            }
        }
    }

    /// A middlebox resets a connection: both sides receive the reset, and the bytes in flight are lost.
    pub fn reset(&mut self, now: u64, conn: ConnId, choices: &mut Choices, out: &mut Outcome) {
        if let Some(connection) = self.conns.get_mut(&conn) {
            connection.listener.incoming.queue.clear();
            connection.opener.incoming.queue.clear();
            self.push(now, (conn, Side::Listener), Item::Reset, choices, out);
            self.push(now, (conn, Side::Opener), Item::Reset, choices, out);
        }
    }

    /// A middlebox silently drops a connection's state: nothing arrives on it before `until`.
    pub fn lose(&mut self, conn: ConnId, until: u64) {
        if let Some(connection) = self.conns.get_mut(&conn) {
            self.lost.push(conn);
            connection.listener.incoming.clogged_until = until;
            connection.opener.incoming.clogged_until = until;
        }
    }

    /// The node that has accepted `conn`.
    #[must_use]
    pub fn listener_of(&self, conn: ConnId) -> Option<MachineId> {
        let Endpoint::Node(machine) = self.conns.get(&find(conn).0)?.listener.endpoint else {
            return None;
        };
        Some(machine)
    }

    /// Nothing arrives before `until` at the node that calls the connection `conn`.
    pub fn delay_incoming(&mut self, conn: ConnId, until: u64) {
        let (conn, side) = find(conn);
        if let Some(connection) = self.conns.get_mut(&conn) {
            let pipe = &mut connection.ends(side).0.incoming;
            pipe.clogged_until = pipe.clogged_until.max(until);
        }
    }

    /// Takes the connections that a middlebox has dropped. They do not recover when the fault ends.
    pub fn take_lost(&mut self) -> Vec<ConnId> {
        std::mem::take(&mut self.lost)
    }

    /// Stalls this direction until `until`.
    pub fn clog(&mut self, direction: LinkDirection, until: u64) {
        self.clogs.insert(direction, until);
        for connection in self.conns.values_mut() {
            for side in [Side::Listener, Side::Opener] {
                if connection.direction(side) == direction {
                    connection.ends(side).0.incoming.clogged_until = until;
                }
            }
        }
    }

    /// Adds typically `longer` nanoseconds, and sometimes many times that, to sends in this direction before `until`.
    pub fn slow(&mut self, direction: LinkDirection, until: u64, longer: u64) {
        self.slow.insert(direction, (until, longer));
    }

    /// Ends all stalls, slowdowns and interceptions.
    pub fn unclog(&mut self, now: u64, out: &mut Outcome) {
        self.clogs.clear();
        self.slow.clear();
        self.middleboxes.clear();
        self.lookups = SlowLookups::default();
        for (conn, connection) in &mut self.conns {
            for side in [Side::Listener, Side::Opener] {
                let (end, _) = connection.ends(side);
                end.incoming.clogged_until = 0;
                end.incoming.late_until = 0;
                out.later
                    .push((now, end.endpoint, NetEvent::Deliver(*conn, side)));
            }
        }
    }

    /// The opener of one of the [`Net::open`] connections.
    #[must_use]
    pub fn opener(&self, conn: ConnId) -> Endpoint {
        self.conns[&conn].opener.endpoint
    }

    /// Open connections, for faults to choose from: all of them, or those between nodes.
    pub fn open(&self, between_nodes: bool) -> impl Iterator<Item = ConnId> {
        self.conns
            .iter()
            .filter(move |(_, connection)| connection.joins_nodes() || !between_nodes)
            .filter(|(_, connection)| connection.listener.open && connection.opener.open)
            .map(|(conn, _)| *conn)
    }

    /// Sends bytes from this side.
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
            // A restarted machine does not know the connection and resets it. A machine that is off sends nothing.
            if let Endpoint::Node(machine) = other.endpoint
                && self.hosts[machine].1 != Host::Off
            {
                self.push(now, (conn, from), Item::Reset, choices, out);
            }
            return;
        }
        let direction = connection.direction(from.other());
        let key = direction.subject() << 1 | u64::from(from == Side::Opener);
        let mut splits = vec![0, bytes.len()];
        let split_per_million = self.link(direction).split_per_million;
        if bytes.len() > 1 && choices.happens(split_per_million, Subsystem::NetChunk, key) {
            let split_count = choices.between(1, 3, Subsystem::NetChunk, key);
            for _ in 0..split_count {
                // Half of the splits fall within the frame's length prefix and header.
                let within = match choices.below(2, Subsystem::NetChunk, key) {
                    0 => bytes.len().min(12),
                    _ => bytes.len(),
                };
                let at = choices.below(within as u64, Subsystem::NetChunk, key);
                splits.push(usize::try_from(at).unwrap_or(0));
            }
            splits.sort_unstable();
            splits.dedup();
        }
        for pair in splits.windows(2) {
            let chunk = bytes.slice(pair[0]..pair[1]);
            self.push(now, (conn, from.other()), Item::Data(chunk), choices, out);
        }
    }

    /// Queues an item for delivery to this side.
    fn push(
        &mut self,
        now: u64,
        (conn, to): (ConnId, Side),
        item: Item,
        choices: &mut Choices,
        out: &mut Outcome,
    ) {
        let Some(direction) = self
            .conns
            .get(&conn)
            .map(|connection| connection.direction(to))
        else {
            return;
        };
        let bytes = match &item {
            Item::Data(bytes) => bytes.len() as u64,
            Item::Fin | Item::Reset => 0,
        };
        let travel =
            self.delay(now, direction, choices) + bytes * self.link(direction).per_kib / 1024;
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let pipe = &mut connection.ends(to).0.incoming;
        let reading = pipe
            .bytes_per_second
            .map_or(0, |rate| bytes * SECOND / rate);
        let at = (now + travel).max(pipe.last) + reading;
        pipe.last = at;
        pipe.queue.push_back((at, item));
        out.later
            .push((at, direction.to, NetEvent::Deliver(conn, to)));
    }

    /// Bytes of this side that its operating system has taken.
    fn taken(&self, conn: ConnId, side: Side) -> u64 {
        self.conns.get(&conn).map_or(0, |connection| {
            let buffer = match connection.end(side.other()).incoming.bytes_per_second {
                Some(_) => SLOW_READER_BUFFER,
                None => self.link(connection.direction(side.other())).buffer,
            };
            let end = connection.end(side);
            let in_socket = end.sent.min(end.arrived + buffer);
            in_socket.max(end.spilled).max(end.reported)
        })
    }

    fn schedule_sent(&mut self, now: u64, (conn, side): (ConnId, Side), out: &mut Outcome) {
        let taken = self.taken(conn, side);
        let Some(connection) = self.conns.get_mut(&conn) else {
            return;
        };
        let (end, _) = connection.ends(side);
        if taken > end.reported && !end.sent_due {
            end.sent_due = true;
            out.later
                .push((now + SENT_DELAY, end.endpoint, NetEvent::Sent(conn, side)));
        }
    }
}

impl LinkDirection {
    /// The opposite direction.
    #[must_use]
    pub fn reversed(self) -> LinkDirection {
        LinkDirection {
            from: self.to,
            to: self.from,
        }
    }

    /// The key of this direction's random choices.
    fn subject(self) -> u64 {
        match (self.from, self.to) {
            (Endpoint::Client(client), _) | (_, Endpoint::Client(client)) => client as u64,
            (Endpoint::Node(from), Endpoint::Node(to)) => {
                BETWEEN_NODES | (from as u64) << 8 | to as u64
            }
        }
    }
}

#[cfg(test)]
mod tests;

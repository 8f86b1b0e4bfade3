//! The network and the clients on it: what arrives where, and what clients do then.

use std::ops::{Index, IndexMut};

use trialog_core::ids::{ConnId, ListenerId};
use trialog_core::io::Input;

use super::{Env, Event, Signal};
use crate::check::Subject;
use crate::choice::{Choices, Subsystem};
use crate::client::{Client, Cx, Line, MILLISECOND, NetAction};
use crate::clock::EPOCH_MS;
use crate::net::{ClientId, MachineId, NetEvent, Outcome, ToClient, ToNode};
use crate::plan::{CLIENT_IDS, NODES_MAX};

const LINES: [Line; 2] = [Line::First, Line::Second];
/// Separates the choice of a broker from a client's other draws.
const BROKER_CHOICE: u64 = 1 << 32;
/// The client id of the first broker's liveness probe.
pub const FIRST_PROBE: ClientId = CLIENT_IDS;
/// The client id of the consumer that reads everything at the end.
pub const FINAL_READER: ClientId = FIRST_PROBE + NODES_MAX;
/// All client ids are below this.
pub const SLOTS: usize = FINAL_READER + 1;

/// The clients by id, with their timers and connections.
#[derive(Clone, Debug)]
pub struct Clients {
    slots: Vec<Option<Box<Slot>>>,
    /// See [`Cx::slowdown`].
    pub slowdown: u64,
    /// In a hosted cluster, whose clients are outside the world: the events that they have yet to receive.
    pub external: Option<Vec<(ConnId, ToClient)>>,
}

impl Default for Clients {
    fn default() -> Clients {
        Clients {
            slots: Vec::new(),
            slowdown: 1,
            external: None,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Slot {
    client: Client,
    /// The time of its scheduled timer event, or `u64::MAX`.
    timer: u64,
    /// Its open connections, by [`Line`].
    pub conns: [Option<ConnId>; 2],
    /// The broker that it connected to last.
    pub broker: MachineId,
}

impl Clients {
    pub fn iter(&self) -> impl Iterator<Item = (ClientId, &Client)> {
        self.slots
            .iter()
            .enumerate()
            .filter_map(|(id, slot)| Some((id, &slot.as_ref()?.client)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Client> {
        self.slots.iter_mut().flatten().map(|slot| &mut slot.client)
    }

    pub fn slot(&self, id: ClientId) -> &Slot {
        self.slots[id].as_ref().expect("a client of this run")
    }

    fn slot_mut(&mut self, id: ClientId) -> &mut Slot {
        self.slots[id].as_mut().expect("a client of this run")
    }
}

impl Slot {
    /// Selects the broker `node`, or else any but the previous one.
    fn route(
        &mut self,
        id: ClientId,
        node: Option<i32>,
        brokers: usize,
        choices: &mut Choices,
    ) -> MachineId {
        let named = node
            .and_then(crate::machine::machine_of)
            .filter(|machine| *machine < brokers);
        self.broker = named.unwrap_or_else(|| {
            let skipped = choices.below(
                brokers as u64 - 1,
                Subsystem::Client,
                BROKER_CHOICE | id as u64,
            );
            (self.broker + 1 + skipped as usize) % brokers
        });
        self.broker
    }
}

impl Index<ClientId> for Clients {
    type Output = Client;
    fn index(&self, id: ClientId) -> &Client {
        &self.slot(id).client
    }
}

impl IndexMut<ClientId> for Clients {
    fn index_mut(&mut self, id: ClientId) -> &mut Client {
        &mut self.slot_mut(id).client
    }
}

impl Env {
    pub fn net_event(&mut self, event: NetEvent) {
        let mut out = Outcome::default();
        self.net
            .handle(self.now, event, &mut self.choices, &mut out);
        self.deliver(out);
    }

    pub fn deliver(&mut self, out: Outcome) {
        for (at, endpoint, event) in out.later {
            self.schedule(at, Event::Net(endpoint, event));
        }
        for (machine, input) in out.nodes {
            if !self.machines[machine].runs() {
                continue;
            }
            let opened = match input {
                ToNode::Opened(conn, ..) => Some(conn),
                _ => None,
            };
            let input = match input {
                ToNode::Opened(conn, listener, peer) => Input::Opened {
                    conn,
                    // A node without the broker role has no listener for clients before its own.
                    listener: match machine < self.brokers {
                        true => listener,
                        false => ListenerId(0),
                    },
                    peer,
                },
                ToNode::Connected(token, conn) => Input::Connected { token, conn },
                ToNode::ConnectFailed(token, reason) => Input::ConnectFailed { token, reason },
                ToNode::Frame(conn, frame) => Input::Frame { conn, frame },
                ToNode::Sent(conn, bytes) => Input::Sent { conn, bytes },
                ToNode::Closed(conn, reason) => Input::Closed { conn, reason },
            };
            self.maybe_begin_batch(machine);
            self.step_node(machine, input);
            if let Some(conn) = opened {
                self.signal(machine, Signal::Accepted(conn));
            }
        }
        for (client, conn, event) in out.clients {
            if let Some(external) = &mut self.clients.external {
                external.push((conn, event));
                continue;
            }
            // A client that has replaced this connection meanwhile does not get the event.
            let mut lines = LINES.into_iter();
            let line = lines
                .find(|line| self.clients.slot_mut(client).conns[*line as usize] == Some(conn));
            if let Some(line) = line {
                self.client(client, Some((line, event)));
            }
        }
    }

    /// The client that a connection belongs to.
    pub fn client_of(&self, conn: ConnId) -> Option<ClientId> {
        self.clients.slots.iter().position(|slot| {
            slot.as_ref()
                .is_some_and(|slot| slot.conns.contains(&Some(conn)))
        })
    }

    pub fn with_client<T>(
        &mut self,
        client: ClientId,
        act: impl FnOnce(&mut Client, &mut Cx<'_>) -> T,
    ) -> (T, Vec<NetAction>) {
        let mut acts = Vec::new();
        let mut cx = Cx {
            now: self.now,
            wall_ms: EPOCH_MS + i64::try_from(self.now / MILLISECOND).unwrap_or(i64::MAX),
            me: client,
            nodes: self.brokers,
            slowdown: self.clients.slowdown,
            line: Line::First,
            choices: &mut self.choices,
            checker: &mut self.checker,
            actions: &mut acts,
        };
        let done = act(&mut self.clients[client], &mut cx);
        (done, acts)
    }

    /// Something reaches a client on one of its connections, or its own time has come.
    pub fn client(&mut self, client: ClientId, event: Option<(Line, ToClient)>) {
        let (line, event) = event.unzip();
        if let Some(event) = &event {
            self.emit_io(None, |env| {
                let name = env.clients[client].name();
                match event {
                    ToClient::Bytes(bytes) => format!("{name} gets {} bytes", bytes.len()),
                    ToClient::Connected | ToClient::Failed | ToClient::Closed => {
                        format!("{name}: {event:?}")
                    }
                }
            });
        }
        if matches!(event, Some(ToClient::Failed)) {
            self.count("refused-connect");
        }
        if let Some(line) = line
            && matches!(event, Some(ToClient::Failed | ToClient::Closed))
        {
            self.clients.slot_mut(client).conns[line as usize] = None;
        }
        let slack = match event {
            None => MILLISECOND / 5,
            Some(_) => 0,
        };
        let innocent = self.checker.violation().is_none();
        let ((), acts) = self.with_client(client, |client, cx| {
            cx.line = line.unwrap_or(cx.line);
            client.on_event(cx, event);
        });
        if innocent {
            self.checker.set_subject(Subject::Client(client));
        }
        if let Client::Member(_) = &self.clients[client] {
            self.emit_io(None, |env| {
                format!(
                    "{}: {}",
                    env.clients[client].name(),
                    env.clients[client].describe_wait()
                )
            });
        }
        self.act(client, acts, false);
        self.wake_client(client, slack);
    }

    pub fn act(&mut self, client: ClientId, acts: Vec<NetAction>, silently: bool) {
        let mut out = Outcome::default();
        for act in acts {
            match act {
                NetAction::Connect(line, node) => {
                    let to = self.clients.slot_mut(client).route(
                        client,
                        node,
                        self.brokers,
                        &mut self.choices,
                    );
                    let conn = self
                        .net
                        .connect(self.now, client, to, &mut self.choices, &mut out);
                    self.clients.slot_mut(client).conns[line as usize] = Some(conn);
                }
                NetAction::Send(line, bytes) => {
                    self.roll.bytes(&bytes);
                    if let Some(conn) = self.clients.slot_mut(client).conns[line as usize] {
                        self.net
                            .client_sends(self.now, conn, &bytes, &mut self.choices, &mut out);
                    }
                }
                NetAction::Close(line) => {
                    if let Some(conn) = self.clients.slot_mut(client).conns[line as usize].take() {
                        self.net.client_closes(
                            self.now,
                            conn,
                            silently,
                            &mut self.choices,
                            &mut out,
                        );
                    }
                }
            }
        }
        self.deliver(out);
    }

    pub fn add_client(&mut self, id: ClientId, client: Client) {
        let slots = &mut self.clients.slots;
        slots.resize_with(slots.len().max(id + 1), || None);
        slots[id] = Some(Box::new(Slot {
            client,
            timer: u64::MAX,
            conns: [None; 2],
            broker: 0,
        }));
        self.wake_client(id, MILLISECOND);
    }

    /// Restarts the process of a client. `silently`: its connections stay half open.
    pub fn restart_client(&mut self, client: ClientId, silently: bool) {
        let ((), acts) = self.with_client(client, |client, cx| client.restart(cx));
        self.act(client, acts, silently);
        self.wake_client(client, 0);
    }

    pub fn client_timer(&mut self, client: ClientId, at: u64) {
        let slot = self.clients.slot_mut(client);
        if slot.timer == at {
            slot.timer = u64::MAX;
            match slot.client.next_wake() <= self.now {
                true => self.client(client, None),
                false => self.wake_client(client, 0),
            }
        }
    }

    /// Schedules a client's next wake, at least `slack` from now.
    pub fn wake_client(&mut self, client: ClientId, slack: u64) {
        let wants = self.clients[client].next_wake();
        if wants == u64::MAX {
            return;
        }
        let at = wants.max(self.now + slack);
        if at < self.clients.slot_mut(client).timer {
            self.clients.slot_mut(client).timer = at;
            self.schedule(at, Event::Client { client, at });
        }
    }
}

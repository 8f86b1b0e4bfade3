//! The network and the clients on it: what arrives where, and what clients do then.

use trialog_core::ids::{ConnId, ListenerId};
use trialog_core::io::Input;

use super::{Event, World};
use crate::check::About;
use crate::choice::Subsystem;
use crate::client::{Act, Client, Cx, Line, MILLISECOND};
use crate::clock::EPOCH_MS;
use crate::net::{ClientId, MachineId, NetEvent, Outcome, ToClient, ToNode};

const LINES: [Line; 2] = [Line::First, Line::Second];
/// Tells the choice of a node from what clients choose.
const DOOR: u64 = 1 << 32;

impl World {
    pub(super) fn net_event(&mut self, event: NetEvent) {
        let mut out = Outcome::default();
        self.net
            .happens(self.now, event, &mut self.choices, &mut out);
        self.came_of(out);
    }

    pub(super) fn came_of(&mut self, out: Outcome) {
        for (at, party, event) in out.later {
            self.schedule(at, Event::Net(party, event));
        }
        for (machine, input) in out.nodes {
            if !self.machines[machine].runs() {
                continue;
            }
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
            self.step(machine, input);
        }
        for (client, conn, event) in out.clients {
            // Who has gone elsewhere meanwhile does not hear of it.
            let mut lines = LINES.into_iter();
            let line = lines.find(|line| self.conns[client][*line as usize] == Some(conn));
            if let Some(line) = line {
                self.client(client, Some((line, event)));
            }
        }
    }

    /// The client that a connection belongs to.
    pub(super) fn client_of(&self, conn: ConnId) -> Option<ClientId> {
        let mut all = self.conns.iter();
        all.position(|own| own.contains(&Some(conn)))
    }

    pub(super) fn with_client<T>(
        &mut self,
        client: ClientId,
        act: impl FnOnce(&mut Client, &mut Cx<'_>) -> T,
    ) -> (T, Vec<Act>) {
        let mut acts = Vec::new();
        let mut cx = Cx {
            now: self.now,
            wall_ms: EPOCH_MS + i64::try_from(self.now / MILLISECOND).unwrap_or(i64::MAX),
            me: client,
            nodes: self.brokers,
            line: Line::First,
            choices: &mut self.choices,
            checker: &mut self.checker,
            acts: &mut acts,
        };
        let done = act(&mut self.clients[client], &mut cx);
        (done, acts)
    }

    /// Something reaches a client on one of its connections, or its own time has come.
    pub(super) fn client(&mut self, client: ClientId, event: Option<(Line, ToClient)>) {
        let (line, event) = event.unzip();
        if self.log.is_some()
            && let Some(event) = &event
        {
            let name = self.clients[client].name();
            let line = match event {
                ToClient::Bytes(bytes) => format!("{name} gets {} bytes", bytes.len()),
                ToClient::Connected | ToClient::Failed | ToClient::Closed => {
                    format!("{name}: {event:?}")
                }
            };
            self.note(|| line);
        }
        if matches!(event, Some(ToClient::Failed)) {
            self.count("refused-connect");
        }
        if let Some(line) = line
            && matches!(event, Some(ToClient::Failed | ToClient::Closed))
        {
            self.conns[client][line as usize] = None;
        }
        let slack = match event {
            None => MILLISECOND / 5,
            Some(_) => 0,
        };
        let innocent = self.checker.violation().is_none();
        let ((), acts) = self.with_client(client, |client, cx| {
            cx.line = line.unwrap_or(cx.line);
            client.happens(cx, event);
        });
        if innocent {
            self.checker.is_about(About::Client(client));
        }
        if self.log.is_some()
            && let Client::Member(_) = &self.clients[client]
        {
            let (name, stands) = (
                self.clients[client].name(),
                self.clients[client].waits_for(),
            );
            self.note(|| format!("{name}: {stands}"));
        }
        self.act(client, acts, false);
        self.wake_client(client, slack);
    }

    pub(super) fn act(&mut self, client: ClientId, acts: Vec<Act>, silently: bool) {
        let mut out = Outcome::default();
        for act in acts {
            match act {
                Act::Connect(line, node) => {
                    let to = self.door(client, node);
                    let conn = self
                        .net
                        .connect(self.now, client, to, &mut self.choices, &mut out);
                    self.conns[client][line as usize] = Some(conn);
                }
                Act::Send(line, bytes) => {
                    self.roll.bytes(&bytes);
                    if let Some(conn) = self.conns[client][line as usize] {
                        self.net
                            .client_sends(self.now, conn, &bytes, &mut self.choices, &mut out);
                    }
                }
                Act::Close(line) => {
                    if let Some(conn) = self.conns[client][line as usize].take() {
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
        self.came_of(out);
    }

    /// The machine of the node that a client goes to, or of any.
    fn door(&mut self, client: ClientId, node: Option<i32>) -> MachineId {
        let known = node.and_then(|node| usize::try_from(node).ok()?.checked_sub(1));
        match known.filter(|machine| *machine < self.brokers) {
            Some(machine) => self.doors[client] = machine,
            None => return self.next_door(client),
        }
        self.doors[client]
    }

    /// The machine that a client connects to: any at first, and another one whenever the connection was lost or the machine did not answer.
    pub(super) fn next_door(&mut self, client: ClientId) -> MachineId {
        let many = self.brokers as u64;
        let others = self
            .choices
            .below(many - 1, Subsystem::Client, DOOR | client as u64);
        let next = (self.doors[client] as u64 + 1 + others) % many;
        self.doors[client] = usize::try_from(next).unwrap_or(0);
        self.doors[client]
    }

    /// Schedules a client's next wake, at least `slack` from now.
    pub(super) fn wake_client(&mut self, client: ClientId, slack: u64) {
        let wants = self.clients[client].next_wake();
        if wants == u64::MAX {
            return;
        }
        let at = wants.max(self.now + slack);
        if at < self.wakes[client] {
            self.wakes[client] = at;
            self.schedule(at, Event::Client { client, at });
        }
    }
}

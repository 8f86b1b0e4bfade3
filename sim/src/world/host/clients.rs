//! The simulated clients: their timers, their connections, and the events that they receive.

use std::collections::BTreeSet;
use std::ops::{Index, IndexMut};

use trialog_sim_base::choice::{Choices, Subsystem};
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND};
use trialog_sim_base::net::{ClientId, MachineId, Outcome, ToClient};
use trialog_sim_client::committer::Committer;
use trialog_sim_client::group::GroupConsumer;
use trialog_sim_client::{Client, Cx, Line, NetAction};
use trialog_sim_env::Event;
use trialog_wire::ids::ConnId;

use super::Env;
use crate::plan::{CLIENT_IDS, NODES_MAX};

const LINES: [Line; 2] = [Line::First, Line::Second];
/// Separates the choice of a broker from a client's other draws.
const BROKER_CHOICE: u64 = 1 << 32;
/// Clients pause this many times as long while the run is over its budget, or the load is paused.
const SLOWDOWN: u64 = 8;
/// The client id of the first broker's liveness probe.
pub const FIRST_PROBE: ClientId = CLIENT_IDS;
/// The client id of the consumer that reads everything at the end.
pub const FINAL_READER: ClientId = FIRST_PROBE + NODES_MAX;
/// The client id of the importer of old topics.
pub const GAP_IMPORTER: ClientId = FINAL_READER + 1;
/// All client ids are below this.
pub const SLOTS: usize = GAP_IMPORTER + 1;

/// The clients by id, with their timers and connections.
#[derive(Clone, Debug, Default)]
pub struct Clients {
    slots: Vec<Option<Box<Slot>>>,
    /// The clients that do not start before [`release`].
    pub held: BTreeSet<ClientId>,
    /// The run has used up its budget of events.
    pub is_over_budget: bool,
    /// See [`Cx::is_load_paused`].
    pub is_load_paused: bool,
    /// When a client last gave up a connection that a power loss had ended without a reset.
    pub dead_connection_closed_at: u64,
}

#[derive(Clone, Debug)]
pub struct Slot {
    pub client: Box<dyn Client>,
    /// The time of its scheduled timer event, or `u64::MAX`.
    timer: u64,
    /// Its open connections, by [`Line`].
    pub conns: [Option<ConnId>; 2],
    /// The machine at the other end of each, until that loses power.
    peers: [Option<MachineId>; 2],
    /// The broker that it connected to last.
    pub broker: MachineId,
}

impl Clients {
    pub fn iter(&self) -> impl Iterator<Item = (ClientId, &dyn Client)> {
        self.slots
            .iter()
            .enumerate()
            .filter_map(|(id, slot)| Some((id, &*slot.as_ref()?.client)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut dyn Client> {
        self.slots
            .iter_mut()
            .flatten()
            .map(|slot| &mut *slot.client)
    }

    pub fn committers(&self) -> impl Iterator<Item = &Committer> {
        self.iter().filter_map(|(_, client)| client.downcast_ref())
    }

    /// The client that a connection belongs to.
    pub fn owner_of(&self, conn: ConnId) -> Option<ClientId> {
        self.slots.iter().position(|slot| {
            slot.as_ref()
                .is_some_and(|slot| slot.conns.contains(&Some(conn)))
        })
    }

    pub fn power_failed(&mut self, machine: MachineId) {
        for peer in self
            .slots
            .iter_mut()
            .flatten()
            .flat_map(|slot| &mut slot.peers)
        {
            peer.take_if(|peer| *peer == machine);
        }
    }

    fn slowdown(&self) -> u64 {
        if self.is_over_budget || self.is_load_paused {
            SLOWDOWN
        } else {
            1
        }
    }

    pub fn slot(&self, id: ClientId) -> &Slot {
        self.slots[id].as_ref().expect("a client of this run")
    }

    pub fn slot_mut(&mut self, id: ClientId) -> &mut Slot {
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
            .and_then(trialog_sim_machine::machine_of)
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
    type Output = dyn Client;
    fn index(&self, id: ClientId) -> &dyn Client {
        &*self.slot(id).client
    }
}

impl IndexMut<ClientId> for Clients {
    fn index_mut(&mut self, id: ClientId) -> &mut dyn Client {
        &mut *self.slot_mut(id).client
    }
}

/// An event arrives on a connection of a client.
pub fn on_event(env: &mut Env, client: ClientId, conn: ConnId, event: ToClient) {
    // A client that has replaced this connection meanwhile does not get the event.
    let mut lines = LINES.into_iter();
    let line =
        lines.find(|line| env.host.clients.slot_mut(client).conns[*line as usize] == Some(conn));
    if let Some(line) = line {
        step(env, client, Some((line, event)));
    }
}

pub fn with<T>(
    env: &mut Env,
    client: ClientId,
    act: impl FnOnce(&mut dyn Client, &mut Cx<'_>) -> T,
) -> (T, Vec<NetAction>) {
    let mut acts = Vec::new();
    let mut cx = Cx {
        now: env.now,
        wall_ms: EPOCH_MS + i64::try_from(env.now / MILLISECOND).unwrap_or(i64::MAX),
        me: client,
        nodes: env.brokers,
        slowdown: env.host.clients.slowdown(),
        is_load_paused: env.host.clients.is_load_paused,
        line: Line::First,
        choices: &mut env.choices,
        checker: &mut env.host.checker,
        actions: &mut acts,
    };
    let done = act(&mut env.host.clients[client], &mut cx);
    (done, acts)
}

/// Something reaches a client on one of its connections, or its own time has come.
fn step(env: &mut Env, client: ClientId, event: Option<(Line, ToClient)>) {
    let (line, event) = event.unzip();
    if let Some(event) = &event {
        env.emit_io(None, |env| {
            let name = env.host.clients[client].name();
            match event {
                ToClient::Bytes(bytes) => format!("{name} gets {} bytes", bytes.len()),
                ToClient::Connected | ToClient::Failed | ToClient::Closed => {
                    format!("{name}: {event:?}")
                }
            }
        });
    }
    if matches!(event, Some(ToClient::Failed)) {
        env.count("refused-connect");
    }
    if let Some(line) = line
        && matches!(event, Some(ToClient::Failed | ToClient::Closed))
    {
        env.host.clients.slot_mut(client).conns[line as usize] = None;
    }
    let slack = match event {
        None => MILLISECOND / 5,
        Some(_) => 0,
    };
    let ((), acts) = with(env, client, |client, cx| {
        cx.line = line.unwrap_or(cx.line);
        client.on_event(cx, event);
    });
    if env.host.clients[client].is::<GroupConsumer>() {
        env.emit_io(None, |env| {
            format!(
                "{}: {}",
                env.host.clients[client].name(),
                env.host.clients[client].describe_wait()
            )
        });
    }
    act(env, client, acts, false);
    wake(env, client, slack);
}

pub fn act(env: &mut Env, client: ClientId, acts: Vec<NetAction>, silently: bool) {
    let mut out = Outcome::default();
    for act in acts {
        match act {
            NetAction::Connect(line, node) => {
                let to = env.host.clients.slot_mut(client).route(
                    client,
                    node,
                    env.brokers,
                    &mut env.choices,
                );
                let conn = env
                    .net
                    .connect(env.now, client, to, &mut env.choices, &mut out);
                let slot = env.host.clients.slot_mut(client);
                slot.conns[line as usize] = Some(conn);
                slot.peers[line as usize] = Some(to);
            }
            NetAction::Send(line, bytes) => {
                env.add_to_hash(&bytes);
                if let Some(conn) = env.host.clients.slot_mut(client).conns[line as usize] {
                    env.net
                        .client_sends(env.now, conn, &bytes, &mut env.choices, &mut out);
                }
            }
            NetAction::LimitReading(line, bytes_per_second) => {
                if let Some(conn) = env.host.clients.slot(client).conns[line as usize] {
                    env.net.client_limits_reading(conn, bytes_per_second);
                }
            }
            NetAction::Close(line) => {
                if let Some(conn) = env.host.clients.slot_mut(client).conns[line as usize].take() {
                    if env.host.clients.slot(client).peers[line as usize].is_none() {
                        env.host.clients.dead_connection_closed_at = env.now;
                    }
                    env.net
                        .client_closes(env.now, conn, silently, &mut env.choices, &mut out);
                }
            }
        }
    }
    env.deliver(out);
}

pub fn add(env: &mut Env, id: ClientId, client: Box<dyn Client>) {
    let slots = &mut env.host.clients.slots;
    slots.resize_with(slots.len().max(id + 1), || None);
    slots[id] = Some(Box::new(Slot {
        client,
        timer: u64::MAX,
        conns: [None; 2],
        peers: [None; 2],
        broker: 0,
    }));
    wake(env, id, MILLISECOND);
}

/// Starts a client that was held.
pub fn release(env: &mut Env, client: ClientId) {
    env.host.clients.held.remove(&client);
    wake(env, client, MILLISECOND);
}

/// Restarts the process of a client. `silently`: its connections stay half open.
pub fn restart(env: &mut Env, client: ClientId, silently: bool) {
    let ((), acts) = with(env, client, |client, cx| client.restart(cx));
    act(env, client, acts, silently);
    wake(env, client, 0);
}

pub fn on_timer(env: &mut Env, client: ClientId, at: u64) {
    let is_held = env.host.clients.held.contains(&client);
    let slot = env.host.clients.slot_mut(client);
    if slot.timer == at {
        slot.timer = u64::MAX;
        if is_held {
            return;
        }
        match slot.client.next_wake() <= env.now {
            true => step(env, client, None),
            false => wake(env, client, 0),
        }
    }
}

/// Schedules a client's next wake, at least `slack` from now.
pub fn wake(env: &mut Env, client: ClientId, slack: u64) {
    let wants = env.host.clients[client].next_wake();
    if wants == u64::MAX {
        return;
    }
    let at = wants.max(env.now + slack);
    if at < env.host.clients.slot_mut(client).timer {
        env.host.clients.slot_mut(client).timer = at;
        env.schedule(at, Event::Client { client, at });
    }
}

//! The client ends of a hosted cluster's connections.

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;

use bytes::Bytes;
use trialog_sim_base::net::{ClientId, MachineId, Outcome, ToClient};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::FrameDecoder;

use crate::host::Env;

/// All clients of the host share this link.
pub const APPLICATION: ClientId = 0;
/// The link of the host's calls.
pub const CALLER: ClientId = 1;

/// An event on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// Bytes from the broker.
    Bytes(Bytes),
    /// The connection has ended, or could not be opened.
    Closed,
}

#[derive(Debug, Default)]
pub struct Connections {
    open: BTreeMap<ConnId, Connection>,
    received: VecDeque<(ConnId, Received)>,
}

#[derive(Debug)]
struct Connection {
    machine: MachineId,
    /// The process that ran when it was opened.
    incarnation: Option<u64>,
    /// Until the handshake is complete: the bytes to send then.
    unsent: Option<Vec<Bytes>>,
    /// The client has closed it during the handshake.
    is_closing: bool,
    /// For a call: the response so far.
    response: Option<FrameDecoder>,
}

impl Connections {
    pub fn open(&mut self, env: &mut Env, machine: MachineId, is_call: bool) -> ConnId {
        let (client, mut out) = (
            if is_call { CALLER } else { APPLICATION },
            Outcome::default(),
        );
        let conn = env
            .net
            .connect(env.now, client, machine, &mut env.choices, &mut out);
        env.deliver(out);
        self.open.insert(
            conn,
            Connection {
                machine,
                incarnation: running(env, machine),
                unsent: Some(Vec::new()),
                is_closing: false,
                response: is_call.then(|| FrameDecoder::new(u32::MAX)),
            },
        );
        conn
    }

    pub fn send(&mut self, env: &mut Env, conn: ConnId, bytes: Bytes) {
        match self
            .open
            .get_mut(&conn)
            .map(|connection| &mut connection.unsent)
        {
            None => {}
            Some(Some(unsent)) => unsent.push(bytes),
            Some(None) => {
                let mut out = Outcome::default();
                env.net
                    .client_sends(env.now, conn, &bytes, &mut env.choices, &mut out);
                env.deliver(out);
            }
        }
    }

    pub fn close(&mut self, env: &mut Env, conn: ConnId) {
        self.received.retain(|(other, _)| *other != conn);
        match self.open.get_mut(&conn) {
            None => {}
            Some(connection) if connection.unsent.is_some() => connection.is_closing = true,
            Some(_) => {
                self.open.remove(&conn);
                send_fin(env, conn);
            }
        }
    }

    pub fn receive(&mut self) -> Option<(ConnId, Received)> {
        self.received.pop_front()
    }

    /// The response frame of a call; `None` if its connection has ended.
    pub fn response(&mut self, conn: ConnId) -> Poll<Option<Bytes>> {
        let decoder = self
            .open
            .get_mut(&conn)
            .and_then(|connection| connection.response.as_mut());
        match decoder.map(FrameDecoder::next_frame) {
            Some(Ok(None)) => Poll::Pending,
            Some(Ok(frame)) => Poll::Ready(frame),
            Some(Err(_)) | None => Poll::Ready(None),
        }
    }

    /// Takes the events that the network has delivered.
    pub fn route(&mut self, env: &mut Env) {
        for (conn, event) in std::mem::take(&mut env.host.events) {
            let Some(connection) = self.open.get_mut(&conn) else {
                continue;
            };
            match event {
                ToClient::Connected => {
                    let is_closing = connection.is_closing;
                    for bytes in connection.unsent.take().unwrap_or_default() {
                        self.send(env, conn, bytes);
                    }
                    if is_closing {
                        self.close(env, conn);
                    }
                }
                ToClient::Bytes(bytes) => match &mut connection.response {
                    Some(response) => response.push(&bytes),
                    None => self.received.push_back((conn, Received::Bytes(bytes))),
                },
                ToClient::Failed | ToClient::Closed => self.on_end(conn),
            }
        }
    }

    /// Connections hang while their machine is off. Once it has booted, it resets them, as after a retransmission or a keepalive probe.
    pub fn reset_forgotten(&mut self, env: &mut Env) {
        let forgotten = self.open.iter().filter(|(_, connection)| {
            running(env, connection.machine).is_some_and(|now| Some(now) != connection.incarnation)
        });
        for conn in Vec::from_iter(forgotten.map(|(conn, _)| *conn)) {
            send_fin(env, conn);
            self.on_end(conn);
        }
    }

    fn on_end(&mut self, conn: ConnId) {
        if self
            .open
            .remove(&conn)
            .is_some_and(|connection| connection.response.is_none() && !connection.is_closing)
        {
            self.received.push_back((conn, Received::Closed));
        }
    }
}

fn running(env: &Env, machine: MachineId) -> Option<u64> {
    env.machines[machine]
        .runs()
        .then_some(env.machines[machine].incarnation)
}

fn send_fin(env: &mut Env, conn: ConnId) {
    let mut out = Outcome::default();
    env.net
        .client_closes(env.now, conn, false, &mut env.choices, &mut out);
    env.deliver(out);
}

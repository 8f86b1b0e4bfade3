//! Starts the socket tasks, on the network threads if there are any. The tasks report to the driver's inbox.

use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Sender, UnboundedReceiver};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use trialog_base::io::{Component, Parts, Token};
use trialog_wire::ids::{ConnId, ListenerId};

use crate::admission::ACCEPTED_MAX;
use crate::conn::{self, Control, FirstBuffer, Message, ReceiveBuffers, Share, Socket, Task};
use crate::events::ConnectionWarning;
use crate::frame_memory::{FrameMemory, Traffic};
use crate::peer_hosts::PeerHosts;
use crate::socket::SocketOptions;
use crate::spill::Spill;
use crate::tls::{self, Endpoint, State, Tls};

/// The pause after a failed accept, whose likely cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A connection on probation must send its first request within this time.
const PROBATION: Duration = Duration::from_secs(2);

/// Sending to `inbox` fails only after the driver has ended, so the tasks ignore that error.
pub(super) struct Network {
    pub(super) runtime: Handle,
    /// Runs the tasks of TLS listeners and connections.
    pub(super) tls_runtime: Handle,
    /// For the tasks of TLS connections. It leads to `inbox`.
    pub(super) tls_inbox: Sender<Message>,
    pub(super) tls: Tls,
    pub(super) inbox: Sender<Message>,
    pub(super) frame_memory: Arc<FrameMemory>,
    pub(super) spill: Option<Spill>,
    pub(super) receive_buffers: Option<Arc<ReceiveBuffers>>,
    pub(super) sockets: SocketOptions,
    pub(super) hosts: PeerHosts,
}

impl Network {
    /// Accepts connections until the sender of `listening` is dropped.
    pub(super) fn listen(
        &self,
        socket: TcpListener,
        listener: ListenerId,
        mut listening: watch::Receiver<()>,
    ) -> JoinHandle<()> {
        self.sockets.apply_to_listener(&socket);
        let endpoint = self.tls.listener(listener);
        let runtime = self.runtime_for(endpoint.as_ref());
        let buffers = self.receive_buffers.clone().zip(conn::descriptor(&socket));
        let first_buffer = buffers.and_then(|(all, socket)| FirstBuffer::new(all, socket));
        let accepting = accept(socket, listener, endpoint, first_buffer, self.inbox.clone());
        runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = listening.changed() => {}
                () = accepting => {}
            }
        })
    }

    pub(super) fn connect(&self, token: Token, host: String, port: u16, timeout: Duration) {
        let (inbox, sockets) = (self.inbox.clone(), self.sockets);
        let hosts = self.hosts.clone();
        // A probe needs no credentials, and the core reports its failures.
        let is_probe = token.component == Component::Monitor;
        let endpoint = if is_probe {
            None
        } else {
            self.tls.channel(token.component.channel())
        };
        drop(self.runtime_for(endpoint.as_ref()).spawn(async move {
            // A busy driver may miss a warning: the next attempt repeats it.
            let warn = |kind, line| {
                if !is_probe {
                    _ = inbox.try_send(Message::Warning { kind, line });
                }
            };
            let attempt = crate::connect::connect((&host, port), timeout, sockets, endpoint, warn);
            // Only these two act on a refusal.
            let result = if is_probe || token.component == Component::Quorum {
                hosts.watch(&(host.clone(), port), timeout, attempt).await
            } else {
                attempt.await
            };
            let _ = inbox.send(Message::Connected { token, result }).await;
        }));
    }

    pub(super) fn serve(
        &self,
        conn: ConnId,
        traffic: Traffic,
        socket: Socket,
        control: watch::Receiver<Control>,
        out: UnboundedReceiver<Parts>,
    ) -> JoinHandle<()> {
        let inbox = socket.tls.as_ref().map_or(&self.inbox, |_| &self.tls_inbox);
        let (inbox, memory) = (inbox.clone(), self.frame_memory.clone());
        let buffers = (self.receive_buffers.clone()).filter(|_| traffic.is_inbound());
        let task = Task {
            conn,
            traffic,
            control,
            out,
            inbox,
            memory,
            spill: self.spill.clone(),
            receive_buffer: buffers.map(|all| Share::new(all, socket.small_buffer_bytes)),
        };
        match socket.tls {
            Some(state) => self
                .tls_runtime
                .spawn(tls::serve(socket.stream, state, task)),
            None => self.runtime.spawn(conn::serve(socket.stream, task)),
        }
    }

    fn runtime_for(&self, endpoint: Option<&Endpoint>) -> &Handle {
        endpoint.map_or(&self.runtime, |_| &self.tls_runtime)
    }

    pub(super) fn start_probation_timer(&self, conn: ConnId) {
        let inbox = self.inbox.clone();
        drop(self.runtime.spawn(async move {
            sleep(PROBATION).await;
            let _ = inbox.send(Message::ProbationExpired { conn }).await;
        }));
    }
}

pub(super) async fn accept(
    socket: TcpListener,
    listener: ListenerId,
    endpoint: Option<Endpoint>,
    mut first_buffer: Option<FirstBuffer>,
    inbox: Sender<Message>,
) {
    let permits = Arc::new(Semaphore::new(ACCEPTED_MAX));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        match socket.accept().await {
            Ok((stream, peer)) => {
                let peer = conn::address_text(peer);
                let tls = endpoint.clone().map(State::Accepted);
                let descriptors = conn::descriptor(&socket).zip(conn::descriptor(&stream));
                let small_buffer_bytes = (first_buffer.as_mut().zip(descriptors))
                    .and_then(|(first, (listener, stream))| first.on_accepted(listener, stream));
                let socket = Socket {
                    stream,
                    tls,
                    small_buffer_bytes,
                };
                let _ = inbox
                    .send(Message::Accepted {
                        listener,
                        socket,
                        peer,
                        permit,
                    })
                    .await;
            }
            Err(error) => {
                let kind = ConnectionWarning::NotAccepted;
                let line = format!(
                    "Cannot accept a connection: {error}. If file descriptors ran out, raise `ulimit -n` and restart the node."
                );
                let _ = inbox.send(Message::Warning { kind, line }).await;
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

//! The proxy's sockets, which one thread serves.
//!
//! Each direction of a connection has one buffer, and reads again only when it has written that. So
//! a slow or paused peer slows down the other one, as it would without the proxy.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{io, thread};

use rustix::net::sockopt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use trialog_chaos::calls::ReplyMode;

use super::{CONNECT_TIMEOUT, CallEvent, Change, Decisions, Owners, SocketEvent};

const BUFFER_BYTES: usize = 64 << 10;
/// A service has this long to finish the calls of a client that has been reset.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct Service {
    pub index: usize,
    pub name: String,
    pub address: SocketAddr,
}

/// The port of one instance for one service.
pub struct Port {
    pub address: SocketAddr,
    listener: Option<std::net::TcpListener>,
    /// A socket that is only bound. It keeps other programs from the port during an outage.
    _reservation: Option<TcpSocket>,
}

struct Shared<E> {
    events: SyncSender<E>,
    owners: Owners,
    connections: AtomicU64,
}

/// One connection's way to the event loop.
struct Reporter<'a, E> {
    events: &'a SyncSender<E>,
    number: u64,
    /// How to treat the service's next bytes, if they begin a reply.
    reply: Mutex<Option<ReplyMode>>,
}

/// Returns the switch by which each service's ports accept connections.
pub fn serve<E: From<SocketEvent> + Send + 'static>(
    services: Vec<(Service, Vec<Port>)>,
    events: &SyncSender<E>,
    owners: &Owners,
) -> io::Result<Vec<watch::Sender<bool>>> {
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let shared = Arc::new(Shared {
        events: events.clone(),
        owners: owners.clone(),
        connections: AtomicU64::new(0),
    });
    let mut switches = Vec::new();
    for (service, ports) in services {
        let (service, (switch, is_listening)) = (Arc::new(service), watch::channel(true));
        for (port, instance) in ports.into_iter().zip(1..) {
            let (shared, service) = (Arc::clone(&shared), Arc::clone(&service));
            runtime.spawn(shared.listen(service, instance, port, is_listening.clone()));
        }
        switches.push(switch);
    }
    thread::Builder::new().spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    Ok(switches)
}

impl Service {
    pub fn describe_loss(&self, error: &io::Error) -> String {
        let Service { name, address, .. } = self;
        format!(
            "the dependency {name} at {address} became unreachable ({error}), so the run has no findings; keep the service running"
        )
    }
}

impl Port {
    pub fn bind(ip: IpAddr) -> io::Result<Port> {
        let reservation = match ip {
            IpAddr::V4(_) => TcpSocket::new_v4(),
            IpAddr::V6(_) => TcpSocket::new_v6(),
        }?;
        reservation.set_reuseaddr(true)?;
        reservation.bind(SocketAddr::new(ip, 0))?;
        let address = reservation.local_addr()?;
        let (listener, reservation) = match std::net::TcpListener::bind(address) {
            Ok(listener) => (listener, Some(reservation)),
            // Only Linux lets the two sockets share the port.
            Err(_) => {
                drop(reservation);
                (std::net::TcpListener::bind(address)?, None)
            }
        };
        Ok(Port {
            address,
            listener: Some(listener),
            _reservation: reservation,
        })
    }

    fn listen(&mut self) -> io::Result<TcpListener> {
        let first = self.listener.take();
        let listener = first.map_or_else(|| std::net::TcpListener::bind(self.address), Ok)?;
        listener.set_nonblocking(true)?;
        TcpListener::from_std(listener)
    }
}

impl<E: From<SocketEvent> + Send + 'static> Shared<E> {
    async fn listen(
        self: Arc<Self>,
        service: Arc<Service>,
        instance: usize,
        mut port: Port,
        mut is_listening: watch::Receiver<bool>,
    ) {
        while is_listening.wait_for(|is_on| *is_on).await.is_ok() {
            let listener = match port.listen() {
                Ok(listener) => listener,
                Err(error) => {
                    let why = format!("the proxy cannot listen on {}: {error}", port.address);
                    return self.reporter().report(CallEvent::Failed(why));
                }
            };
            let accepting = async {
                loop {
                    let Ok((client, _)) = listener.accept().await else {
                        // Out of descriptors: the connection stays in the queue.
                        sleep(ACCEPT_BACKOFF).await;
                        continue;
                    };
                    tokio::spawn(Arc::clone(&self).relay(Arc::clone(&service), instance, client));
                }
            };
            tokio::select! {
                biased;
                _ = async { is_listening.wait_for(|is_on| !is_on).await.is_ok() } => {}
                () = accepting => {}
            }
        }
    }

    async fn relay(self: Arc<Self>, service: Arc<Service>, instance: usize, mut client: TcpStream) {
        let reporter = self.reporter();
        let (calls, mut call_decisions) = mpsc::unbounded_channel();
        let (replies, mut reply_decisions) = mpsc::unbounded_channel();
        let (is_open, mut reset) = watch::channel(());
        reporter.report(CallEvent::Opened {
            dependency: service.index,
            process: self.owners.latest(instance),
            decisions: Decisions {
                calls,
                replies,
                _is_open: is_open,
            },
        });
        let mut server = match connect(service.address, &client).await {
            Ok(server) => server,
            Err(error) => {
                reporter.report(CallEvent::Failed(service.describe_loss(&error)));
                return reporter.report(CallEvent::Closed);
            }
        };
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        let directions = async {
            tokio::try_join!(
                reporter.relay_calls(from_client, to_server, &mut call_decisions),
                reporter.relay_replies(from_server, to_client, &mut reply_decisions),
            )
        };
        let is_orderly = tokio::select! {
            biased;
            _ = reset.changed() => false,
            ended = directions => ended.is_ok(),
        };
        reporter.report(CallEvent::Closed);
        if is_orderly {
            return;
        }
        // Without it, the client gets an orderly close, which also fails its call.
        let _ = sockopt::set_socket_linger(&client, Some(Duration::ZERO));
        drop(client);
        // A close with unread bytes would be a reset, at which a service may abandon a call.
        if server.shutdown().await.is_ok() {
            let mut sink = tokio::io::sink();
            let _ = timeout(DRAIN_TIMEOUT, tokio::io::copy(&mut server, &mut sink)).await;
        }
    }

    fn reporter(&self) -> Reporter<'_, E> {
        Reporter {
            events: &self.events,
            number: self.connections.fetch_add(1, Ordering::Relaxed),
            reply: Mutex::new(None),
        }
    }
}

impl<E: From<SocketEvent>> Reporter<'_, E> {
    /// It blocks the proxy while the event loop is behind, which no call could pass anyway.
    fn report(&self, event: CallEvent) {
        // After the end of the run, the dropped event resets its connection.
        let _ = self
            .events
            .send(SocketEvent(self.number, Change::Call(event)).into());
    }

    async fn relay_calls(
        &self,
        mut client: impl AsyncRead + Unpin,
        mut server: impl AsyncWrite + Unpin,
        decisions: &mut mpsc::UnboundedReceiver<ReplyMode>,
    ) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        while client.read_buf(&mut buffer).await? > 0 {
            self.report(CallEvent::Sent(buffer.clone()));
            let mode = decisions
                .recv()
                .await
                .ok_or(io::ErrorKind::ConnectionReset)?;
            self.replace_reply(Some(mode));
            // A service may close early, and its last reply must still reach the client.
            if server.write_all(&buffer).await.is_err() {
                return Ok(());
            }
            buffer.clear();
        }
        // The other direction notices a service that has gone.
        let _ = server.shutdown().await;
        Ok(())
    }

    async fn relay_replies(
        &self,
        mut server: impl AsyncRead + Unpin,
        mut client: impl AsyncWrite + Unpin,
        decisions: &mut mpsc::UnboundedReceiver<()>,
    ) -> io::Result<()> {
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        while server.read_buf(&mut buffer).await? > 0 {
            // The report precedes the client's next call, because the client does not have the reply yet.
            if let Some(mode) = self.replace_reply(None) {
                self.report(CallEvent::Replied(mode));
                if mode == ReplyMode::Hold {
                    decisions
                        .recv()
                        .await
                        .ok_or(io::ErrorKind::ConnectionReset)?;
                }
            }
            client.write_all(&buffer).await?;
            buffer.clear();
        }
        client.shutdown().await
    }

    fn replace_reply(&self, mode: Option<ReplyMode>) -> Option<ReplyMode> {
        let mut reply = self.reply.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut reply, mode)
    }
}

/// Neither side waits to fill a packet: each peer has already decided how to batch its bytes.
async fn connect(address: SocketAddr, client: &TcpStream) -> io::Result<TcpStream> {
    let server = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    // A peer that has already gone shows in the first read.
    let _ = client.set_nodelay(true).and(server.set_nodelay(true));
    Ok(server)
}

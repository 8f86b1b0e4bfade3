//! The brokers' real ports. Each connection has a thread that reads and one that writes, so a paused application blocks nothing else.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use trialog_chaos::Process;
use trialog_platform::wildcard::{Families, bind_address};
use trialog_terminal::exit::Failure;
use trialog_wire::ids::NodeId;

use super::dependencies::CallEvent;
use super::instances::Owners;
use super::link::Link;

const READ_BYTES_MAX: usize = 128 << 10;

/// An event of the socket with this number.
pub struct SocketEvent(pub u64, pub Change);

pub enum Change {
    /// Dropping `writer` closes the socket after the bytes that it has taken.
    Opened {
        broker: NodeId,
        peer: Peer,
        writer: Sender<Bytes>,
        /// The instance's port for each advertised one, if they differ.
        ports: BTreeMap<u16, u16>,
    },
    Received(Vec<u8>),
    Closed,
    /// The socket is a connection to a dependency. Those have their own numbers.
    Call(CallEvent),
}

pub enum Peer {
    /// With its process, if that is known.
    Application(Option<Process>),
    /// `--check-command`, or a test's own client.
    Check,
}

/// Sets of listeners, each with one for every broker. Either all instances share one set, or each
/// has its own. The brokers advertise the first. The user's check has the last.
pub struct Listeners {
    sockets: Vec<TcpListener>,
    application_sets: usize,
    ports: Vec<Vec<u16>>,
}

struct Shared<E> {
    events: SyncSender<E>,
    owners: Owners,
    sockets: AtomicU64,
    link: Link,
    application_sets: usize,
    ports: Vec<Vec<u16>>,
}

impl Listeners {
    pub fn bind(
        address: IpAddr,
        first_port: u16,
        brokers: usize,
        application_sets: usize,
        has_check: bool,
    ) -> Result<Listeners, Failure> {
        let sets = application_sets + usize::from(has_check);
        let listeners = (0..).take(brokers * sets).map(|nth: u16| {
            let port = if first_port == 0 || usize::from(nth) >= brokers * application_sets {
                0
            } else {
                first_port.saturating_add(nth)
            };
            let bound = bind_address(&address.to_string(), port, Families::Both)
                .and_then(|listener| Ok((listener.local_addr()?.port(), listener)));
            let (port, listener) = bound.map_err(|error| {
                Failure::config(format_args!(
                    "cannot listen on {address}, port {port}: {error}. See --bind and --port"
                ))
            })?;
            Ok((listener, port))
        });
        let (sockets, ports): (_, Vec<u16>) = listeners.collect::<Result<_, Failure>>()?;
        Ok(Listeners {
            sockets,
            application_sets,
            ports: ports.chunks(brokers).map(<[u16]>::to_vec).collect(),
        })
    }

    /// The ports of each set.
    pub fn ports(&self) -> &[Vec<u16>] {
        &self.ports
    }

    pub fn serve<E: From<SocketEvent> + Send + 'static>(
        self,
        events: &SyncSender<E>,
        owners: &Owners,
        link: Link,
    ) {
        let brokers = self.ports[0].len();
        let shared = Arc::new(Shared {
            events: events.clone(),
            owners: owners.clone(),
            sockets: AtomicU64::new(0),
            link,
            application_sets: self.application_sets,
            ports: self.ports,
        });
        for (index, listener) in self.sockets.into_iter().enumerate() {
            let set = index / brokers;
            let broker = NodeId((index % brokers) as i32 + 1);
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                for stream in listener.incoming() {
                    let shared = Arc::clone(&shared);
                    // Out of descriptors or threads: the client connects again.
                    if stream
                        .and_then(|stream| {
                            thread::Builder::new().spawn(move || shared.read(stream, broker, set))
                        })
                        .is_err()
                    {
                        thread::sleep(Duration::from_millis(100));
                    }
                }
            });
        }
    }
}

impl<E: From<SocketEvent>> Shared<E> {
    fn read(&self, stream: TcpStream, broker: NodeId, set: usize) -> Option<()> {
        stream.set_nodelay(true).ok()?;
        let (stream, socket) = (
            Arc::new(stream),
            self.sockets.fetch_add(1, Ordering::Relaxed),
        );
        let report = |change| self.events.send(SocketEvent(socket, change).into()).ok();
        let ((writer, queue), output) = (mpsc::channel(), Arc::clone(&stream));
        thread::Builder::new()
            .spawn(move || write(&output, &queue))
            .ok()?;
        let ports = std::iter::zip(self.ports[0].clone(), self.ports[set].clone());
        report(Change::Opened {
            broker,
            peer: match self.application_sets {
                sets if set == sets => Peer::Check,
                1 => Peer::Application(self.owners.of(&stream)),
                _ => Peer::Application(self.owners.latest(set + 1)),
            },
            ports: ports
                .filter(|(advertised, port)| advertised != port)
                .collect(),
            writer,
        })?;
        let mut buffer = vec![0; READ_BYTES_MAX];
        loop {
            let chunk_bytes = self.link.chunk_bytes().min(READ_BYTES_MAX);
            match (&*stream).read(&mut buffer[..chunk_bytes]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => return report(Change::Closed),
                Ok(len) => {
                    self.link.pass(len);
                    report(Change::Received(buffer[..len].to_vec()))?;
                }
            }
        }
    }
}

fn write(mut stream: &TcpStream, queue: &Receiver<Bytes>) {
    let Ok(first) = queue.recv() else {
        // A broker that is down resets the connection. franz-go would take an orderly close for a
        // wrong TLS setting, and fail its records. The reset follows when the reader has ended.
        let _ = rustix::net::sockopt::set_socket_linger(stream, Some(Duration::ZERO));
        let _ = stream.shutdown(Shutdown::Read);
        return;
    };
    // After an error, the reader reports the end of the connection.
    if std::iter::once(first)
        .chain(queue)
        .try_for_each(|bytes| stream.write_all(&bytes))
        .is_ok()
    {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

//! The brokers' real ports. Each connection has a thread that reads and one that writes, so a paused application blocks nothing else.

use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, Sender, SyncSender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use trialog_chaos::Process;
use trialog_core::ids::NodeId;

use super::instances::Owners;
use crate::exit::Failure;

/// All connections together carry this much to the brokers, whose disks are in memory.
const BYTES_PER_SECOND: u32 = 512 << 10;
/// An idle link saves up the bytes of this time.
const BURST: Duration = Duration::from_millis(200);

/// An event of the socket with this number.
pub struct SocketEvent(pub u64, pub Change);

pub enum Change {
    /// Dropping `writer` closes the socket after the bytes that it has taken.
    Opened {
        broker: NodeId,
        process: Option<Process>,
        writer: Sender<Bytes>,
    },
    Received(Vec<u8>),
    Closed,
}

/// One listener for each broker, with its port.
pub struct Listeners(Vec<(TcpListener, u16)>);

struct Shared<E> {
    events: SyncSender<E>,
    owners: Owners,
    sockets: AtomicU64,
    /// When the bytes so far have passed the link.
    busy_until: Mutex<Instant>,
}

impl Listeners {
    pub fn bind(address: IpAddr, first_port: u16, brokers: usize) -> Result<Listeners, Failure> {
        let listeners = (0..).take(brokers).map(|nth| {
            let port = if first_port == 0 {
                0
            } else {
                first_port.saturating_add(nth)
            };
            let bound = TcpListener::bind((address, port))
                .and_then(|listener| Ok((listener.local_addr()?.port(), listener)));
            let (port, listener) = bound.map_err(|error| {
                Failure::config(format_args!(
                    "cannot listen on {address}, port {port}: {error}. See --bind and --port"
                ))
            })?;
            Ok((listener, port))
        });
        listeners.collect::<Result<_, _>>().map(Listeners)
    }

    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.0.iter().map(|(_, port)| *port)
    }

    pub fn serve<E: From<SocketEvent> + Send + 'static>(
        self,
        events: &SyncSender<E>,
        owners: &Owners,
    ) {
        let shared = Arc::new(Shared {
            events: events.clone(),
            owners: owners.clone(),
            sockets: AtomicU64::new(0),
            busy_until: Mutex::new(Instant::now()),
        });
        for ((listener, _), id) in self.0.into_iter().zip(1..) {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                for stream in listener.incoming() {
                    let shared = Arc::clone(&shared);
                    // Out of descriptors or threads: the client connects again.
                    if stream
                        .and_then(|stream| {
                            thread::Builder::new().spawn(move || shared.read(stream, NodeId(id)))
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
    fn read(&self, stream: TcpStream, broker: NodeId) -> Option<()> {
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
        report(Change::Opened {
            broker,
            process: self.owners.of(&stream),
            writer,
        })?;
        let mut buffer = [0; 16 << 10];
        loop {
            match (&*stream).read(&mut buffer) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(0) | Err(_) => return report(Change::Closed),
                Ok(len) => {
                    thread::sleep(self.reserve(len));
                    report(Change::Received(buffer[..len].to_vec()))?;
                }
            }
        }
    }

    /// How long these bytes must wait for the link.
    fn reserve(&self, len: usize) -> Duration {
        let (mut busy_until, now) = (
            self.busy_until
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
            Instant::now(),
        );
        *busy_until = now.max(*busy_until) + Duration::from_secs(len as u64) / BYTES_PER_SECOND;
        busy_until.saturating_duration_since(now + BURST)
    }
}

fn write(mut stream: &TcpStream, queue: &Receiver<Bytes>) {
    // After an error, the reader reports the end of the connection.
    if queue
        .iter()
        .try_for_each(|bytes| stream.write_all(&bytes))
        .is_ok()
    {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

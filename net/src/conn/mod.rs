//! One connection: a task that owns the socket, splits its input into frames and sends the core's output. It also
//! [prepares](trialog_base::work::Received::prepare) Produce requests, while their bytes are in its core's cache.

mod buffer;
mod halves;
mod message;
mod outbox;
#[cfg(madsim)]
pub mod planted;
mod reader;
mod receive_buffers;
#[cfg(all(test, not(madsim)))]
mod tests;
mod writer;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{Sender, UnboundedReceiver};
use tokio::sync::watch;
use tokio::time::timeout;
use trialog_base::io::{CloseReason, Parts};
use trialog_wire::ids::ConnId;

#[cfg(not(madsim))]
pub(crate) use self::halves::reset;
pub(crate) use self::halves::{Source, descriptor};
pub use self::message::{Control, Message};
pub(crate) use self::receive_buffers::{FirstBuffer, ReceiveBuffers, Share};
use crate::events::UNKNOWN_PEER;
use crate::frame_memory::{FrameMemory, Traffic};
use crate::spill::Spill;
use crate::tls;

/// How long the peer may take to close its side. Closing first could reset the connection and discard responses in transit.
const LINGER: Duration = Duration::from_millis(250);

/// A TCP connection, and its TLS state if it has one.
pub struct Socket {
    pub(crate) stream: TcpStream,
    pub(crate) tls: Option<tls::State>,
    /// The size of its receive buffer, if that is small. See [`FirstBuffer`].
    pub(crate) small_buffer_bytes: Option<usize>,
}

/// Links a connection's task to the driver.
pub(crate) struct Task {
    pub(crate) conn: ConnId,
    pub(crate) traffic: Traffic,
    pub(crate) control: watch::Receiver<Control>,
    pub(crate) out: UnboundedReceiver<Parts>,
    pub(crate) inbox: Sender<Message>,
    pub(crate) memory: Arc<FrameMemory>,
    pub(crate) spill: Option<Spill>,
    pub(crate) receive_buffer: Option<Share>,
}

/// Runs a plaintext connection to its end.
pub(crate) async fn serve(stream: TcpStream, task: Task) {
    let peer = prepare(&stream);
    let (reading, writing) = halves::split(stream);
    task.run(&peer, reading, writing).await;
}

impl Task {
    /// Exchanges frames until the connection ends.
    pub(crate) async fn run(
        mut self,
        peer: &str,
        mut reading: impl Source,
        mut writing: impl AsyncWrite + Unpin,
    ) {
        let Task {
            conn,
            traffic,
            control,
            out,
            inbox,
            memory,
            spill,
            receive_buffer,
        } = &mut self;
        let budgets = (&*memory, receive_buffer.as_mut());
        let receiving = async {
            let (conn, control) = (*conn, control.clone());
            let reason =
                reader::run(conn, *traffic, peer, &mut reading, control, inbox, budgets).await;
            if reason != CloseReason::PeerClosed || !traffic.is_inbound() {
                return reason;
            }
            // The peer may still read its responses. If it is gone, the next one provokes a reset.
            if inbox.send(Message::HalfClosed { conn }).await.is_ok() {
                reading.reset().await;
            }
            CloseReason::Failed
        };
        let reason = tokio::select! {
            biased;
            reason = writer::run((*conn, peer), &mut writing, control.clone(), out, inbox, spill.as_ref()) => reason,
            reason = receiving => reason,
        };
        if reason == CloseReason::CoreClosed {
            linger(&mut reading, &mut writing).await;
        }
        self.end(reason).await;
    }

    pub(crate) async fn end(&self, reason: CloseReason) {
        let conn = self.conn;
        // The inbox is closed once the driver has ended.
        let _ = self.inbox.send(Message::Ended { conn, reason }).await;
    }
}

impl fmt::Debug for Socket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stream.fmt(f)
    }
}

/// Sets the options of every connection. Returns the remote address.
pub(crate) fn prepare(stream: &TcpStream) -> String {
    let peer = peer_name(stream);
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!("Cannot set TCP_NODELAY on the connection with {peer}: {error}.");
    }
    #[cfg(not(madsim))]
    if let Err(error) = crate::connect::enable_keepalive(stream) {
        tracing::debug!("Cannot enable TCP keepalive on the connection with {peer}: {error}.");
    }
    peer
}

/// The remote address, for the log.
pub(crate) fn peer_name(stream: &TcpStream) -> String {
    let address = stream.peer_addr();
    address.map_or_else(|_| UNKNOWN_PEER.to_owned(), address_text)
}

/// A socket for both families reports an IPv4 peer at a mapped address. No ACL, quota or log sees that.
pub(crate) fn address_text(address: SocketAddr) -> String {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => SocketAddr::from((ip, address.port())).to_string(),
        IpAddr::V6(_) => address.to_string(),
    }
}

/// Closes this side, and discards input until the peer closes its side or [`LINGER`] has passed.
pub(crate) async fn linger(
    reading: &mut (impl AsyncRead + Unpin),
    writing: &mut (impl AsyncWrite + Unpin),
) {
    let closing = async {
        if writing.shutdown().await.is_ok() {
            let mut scratch = vec![0; 4096];
            while matches!(reading.read(&mut scratch).await, Ok(n) if n > 0) {}
        }
    };
    let _ = timeout(LINGER, closing).await;
}

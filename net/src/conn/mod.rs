//! One connection: a task that owns the socket, splits its input into frames and sends the core's output. It never interprets a frame.

mod halves;
mod message;
#[cfg(madsim)]
pub mod planted;
mod reader;
#[cfg(all(test, not(madsim)))]
mod tests;
mod writer;

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{Sender, UnboundedReceiver};
use tokio::sync::watch;
use tokio::time::timeout;
use trialog_core::ids::ConnId;
use trialog_core::io::{CloseReason, Parts};

pub use self::message::{Control, Message};
use crate::events::UNKNOWN_PEER;
use crate::frame_memory::FrameMemory;

/// How long the peer may take to close its side. Closing first could reset the connection and discard responses in transit.
const LINGER: Duration = Duration::from_millis(250);

/// Runs a connection to its end.
pub async fn serve(
    conn: ConnId,
    stream: TcpStream,
    control: watch::Receiver<Control>,
    out: UnboundedReceiver<Parts>,
    inbox: Sender<Message>,
    memory: FrameMemory,
) {
    let peer = peer_name(&stream);
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!("Cannot set TCP_NODELAY on the connection with {peer}: {error}.");
    }
    #[cfg(not(madsim))]
    if let Err(error) = crate::connect::enable_keepalive(&stream) {
        tracing::debug!("Cannot enable TCP keepalive on the connection with {peer}: {error}.");
    }
    let (mut reading, mut writing) = halves::split(stream);
    let reason = tokio::select! {
        biased;
        reason = writer::run(conn, &mut writing, control.clone(), out, &inbox) => reason,
        reason = reader::run(conn, &peer, &mut reading, control, &inbox, &memory) => reason,
    };
    if reason == CloseReason::Asked && writing.shutdown().await.is_ok() {
        let _ = timeout(LINGER, discard(&mut reading)).await;
    }
    // Nobody reads the inbox once the driver has ended.
    let _ = inbox.send(Message::Ended { conn, reason }).await;
}

/// The remote address, for the log.
pub(crate) fn peer_name(stream: &TcpStream) -> String {
    let address = stream.peer_addr();
    address.map_or_else(|_| UNKNOWN_PEER.to_owned(), |address| address.to_string())
}

/// Reads until the peer ends.
async fn discard(from: &mut halves::ReadHalf) {
    let mut scratch = [0; 4096];
    while matches!(from.read(&mut scratch).await, Ok(n) if n > 0) {}
}

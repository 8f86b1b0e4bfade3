//! The messages between the driver and the socket tasks.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;
use trialog_base::io::{CloseReason, ConnectError, Token};
use trialog_base::work::Received;
use trialog_wire::ids::{ConnId, ListenerId};

use super::Socket;
use crate::events::ConnectionWarning;
use crate::frame_memory::Reservation;

/// The core's decisions about a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Control {
    /// Frames may be this long.
    pub limit: u32,
    /// Read nothing for now.
    pub paused: bool,
    /// Flush, then end.
    pub closing: bool,
    /// Move the unsent ones of the connection's first so many bytes to the spill file.
    pub spill_end: u64,
}

/// A message from a socket task to the driver.
#[derive(Debug)]
pub enum Message {
    /// A listener accepted a connection.
    Accepted {
        /// Which listener.
        listener: ListenerId,
        /// The socket.
        socket: Socket,
        /// The peer's address and port.
        peer: String,
        /// The listener may accept another connection when the driver drops this.
        permit: OwnedSemaphorePermit,
    },
    /// An outgoing connection is open, or could not be opened.
    Connected {
        /// The token of the `Connect` effect.
        token: Token,
        /// The socket.
        result: Result<Socket, ConnectError>,
    },
    /// The client has completed the TLS handshake with a certificate. This precedes its frames.
    Certified {
        /// Which connection.
        conn: ConnId,
        /// The user name.
        principal: String,
    },
    /// A connection on probation has had its time to send a request.
    ProbationExpired {
        /// Which connection.
        conn: ConnId,
    },
    /// Complete frames arrived.
    Frames {
        /// On which connection.
        conn: ConnId,
        /// At least one, in order.
        frames: Vec<Received>,
        /// The memory of the first one, if it is large. The others are small.
        reservation: Option<Arc<Reservation>>,
        /// The connection may read further ahead when the driver drops this.
        permit: OwnedSemaphorePermit,
    },
    /// The peer of an accepted connection sends nothing more. This follows its frames.
    HalfClosed {
        /// Which connection.
        conn: ConnId,
    },
    /// Bytes reached the operating system.
    Sent {
        /// On which connection.
        conn: ConnId,
        /// How many.
        bytes: u64,
    },
    /// A rate-limited warning.
    Warning {
        /// Of which kind.
        kind: ConnectionWarning,
        /// The sentence.
        line: String,
    },
    /// Several messages, in order, for one wakeup of the driver. None of them is a batch.
    /// The sender may pass on another batch when the driver drops the permit.
    Batch(Vec<Message>, OwnedSemaphorePermit),
    /// The connection has ended. This is the last message of its task.
    Ended {
        /// Which connection.
        conn: ConnId,
        /// Why.
        reason: CloseReason,
    },
}

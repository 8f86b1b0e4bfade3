//! The receiving half of a connection.
//!
//! It stops reading while the connection is paused, or while a large frame waits for a memory reservation. A frame that has one is read to
//! its end even while paused. Otherwise it would hold the memory for the entire pause, which the peer can cause itself.

use std::future::pending;
use std::io;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep_until;
use trialog_core::ids::ConnId;
use trialog_core::io::CloseReason;
use trialog_core::wire::frame::{FrameDecoder, FrameError, LENGTH_BYTES};
use trialog_core::work::Received;

use super::halves::Source;
use super::message::{Control, Message};
use crate::events::ConnectionWarning;
use crate::frame_memory::{FREE, FrameMemory, Reservation};

/// Bytes of complete frames that may wait for the driver. This bounds what a network thread reads before a pause reaches it.
const READ_AHEAD_BYTES: usize = 2 << 20;
/// A longer frame gets a buffer of its own, because the log may keep it in memory. The log copies shorter batches.
const SHARED_FRAME_MAX: usize = 2048;

/// Reads frames until the peer closes, fails or exceeds the frame limit. Never returns once the core closes the connection: the sending half
/// ends it then.
pub(super) async fn run(
    conn: ConnId,
    is_accepted: bool,
    peer: &str,
    socket: &mut impl Source,
    mut control: watch::Receiver<Control>,
    inbox: &Sender<Message>,
    memory: &FrameMemory,
) -> CloseReason {
    let mut buffer = FrameBuffer {
        decoder: FrameDecoder::new(0),
        previous_len: 0,
        backlogged: false,
    };
    let mut reservation: Option<Reservation> = None;
    let read_ahead = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
    #[cfg(madsim)]
    let mut unfinished = crate::frame_memory::observed::Unfinished::default();
    let (reason, kind, cause) = loop {
        let Control {
            limit,
            paused,
            closing,
        } = *control.borrow_and_update();
        if closing {
            return pending().await;
        }
        buffer.decoder.set_limit(limit);
        let len = buffer.decoder.frame_len().unwrap_or(0);
        if len > FREE && reservation.is_none() && !paused && buffer.expects(len) {
            reservation = memory.reserve_if_plentiful(len);
        }
        let mut space = buffer.space(reservation.is_some());
        let starved = !space.has_remaining_mut();
        let may_read = !starved && (!paused || reservation.is_some());
        let read = tokio::select! {
            biased;
            read = read_or_wait(socket, &mut space, may_read) => read,
            changed = control.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return pending().await,
            },
            granted = memory.reserve(len), if starved && !paused => {
                reservation = Some(granted);
                continue;
            }
            () = overdue(reservation.as_mut(), memory) => {
                let received = buffer.decoder.buffered().saturating_sub(LENGTH_BYTES);
                let cause = format!("it stalled after {received} of {len} bytes of a message while other connections waited for memory. Check that peer and its network.");
                break (CloseReason::Failed, ConnectionWarning::SlowFrame, cause);
            }
        };
        buffer.backlogged = space.get_ref().len() == space.get_ref().capacity();
        match (read, &mut reservation) {
            (Ok(0), _) => return CloseReason::PeerClosed,
            (Ok(bytes), Some(reservation)) => reservation.received(bytes),
            (Ok(_), None) => {}
            (Err(error), _) => match crate::tls::warning_for(&error) {
                Some(kind) => break (CloseReason::Failed, kind, format!("{error}.")),
                None => return CloseReason::Failed,
            },
        }
        // A login lifts the limit, and its client may respond before the change above is seen.
        buffer.decoder.set_limit(control.borrow().limit);
        let (frames, error) = buffer.take_frames(is_accepted);
        #[cfg(madsim)]
        {
            super::planted::split_length(&mut buffer.decoder, limit);
            unfinished.is(buffer.decoder.buffered().saturating_sub(LENGTH_BYTES));
        }
        if !frames.is_empty() {
            let bytes = frames
                .iter()
                .map(|received| size_of::<Received>() + received.frame().len())
                .sum::<usize>()
                .min(READ_AHEAD_BYTES);
            let permit = Arc::clone(&read_ahead)
                .acquire_many_owned(bytes as u32)
                .await;
            let permit = permit.expect("the semaphore is never closed");
            if inbox
                .send(Message::Frames {
                    conn,
                    frames,
                    permit,
                })
                .await
                .is_err()
            {
                return CloseReason::Failed;
            }
            reservation = None;
        }
        if let Some(error) = error {
            let cause = explain(&error);
            break (
                CloseReason::FrameLimit,
                ConnectionWarning::FrameLimit,
                cause,
            );
        }
    };
    // Other connections may be waiting for this memory, so release it before waiting for the inbox.
    drop((buffer, reservation));
    #[cfg(madsim)]
    drop(unfinished);
    let line = format!("Closed connection {conn} with {peer}: {cause}");
    // The driver may have ended.
    let _ = inbox.send(Message::Warning { kind, line }).await;
    reason
}

fn explain(error: &FrameError) -> String {
    match error {
        // The first bytes of a TLS handshake record.
        FrameError::TooLarge { length, .. } if length >> 16 == 0x1603 => {
            "the peer began a TLS handshake, but this listener has no TLS. Check its port and security.protocol.".to_owned()
        }
        _ => format!("{error}. Check that the peer is a Kafka client with this listener's security.protocol, or raise socket.request.max.bytes (before a SASL login: sasl.server.max.receive.size)."),
    }
}

/// Sizes the decoder's buffer, so that a stream of large frames takes one read per frame and no copy, and small frames share a read.
struct FrameBuffer {
    decoder: FrameDecoder,
    /// The length of the last complete frame.
    previous_len: usize,
    /// The last read filled the buffer.
    backlogged: bool,
}

impl FrameBuffer {
    /// A length field alone justifies no allocation, but a similar frame before it does.
    fn expects(&self, len: usize) -> bool {
        len <= FREE.max(2 * self.previous_len).min(READ_AHEAD_BYTES)
    }

    /// Where the next read goes. It is empty if the frame needs a reservation first.
    fn space(&mut self, reserved: bool) -> bytes::buf::Limit<&mut BytesMut> {
        let len = self.decoder.frame_len().unwrap_or(0);
        // Include the next frame's length, to size that frame's buffer.
        let with_next_length = len + 2 * LENGTH_BYTES;
        let allowed = if reserved {
            with_next_length
        } else {
            LENGTH_BYTES + FREE
        };
        let limit = allowed.saturating_sub(self.decoder.buffered());
        let capacity = if len > SHARED_FRAME_MAX && self.expects(len) {
            with_next_length.min(allowed)
        } else if self.backlogged && len.max(self.previous_len) <= SHARED_FRAME_MAX {
            FREE
        } else {
            return self.decoder.space(limit).limit(limit);
        };
        let buffer = self.decoder.space(0);
        if buffer.capacity() < capacity {
            // `reserve` could double the allocation.
            let received = std::mem::replace(buffer, BytesMut::with_capacity(capacity));
            buffer.extend_from_slice(&received);
        }
        buffer.limit(limit)
    }

    fn take_frames(&mut self, are_requests: bool) -> (Vec<Received>, Option<FrameError>) {
        let mut frames = Vec::new();
        loop {
            match self.decoder.next_frame() {
                Ok(Some(frame)) => {
                    self.previous_len = frame.len();
                    if frame.len() > FREE {
                        // The start of the next frame must not keep this one's buffer alive.
                        let rest = self.decoder.space(0);
                        *rest = BytesMut::from(&rest[..]);
                    }
                    frames.push(match are_requests {
                        true => Received::prepare(frame),
                        false => Received::Frame(frame),
                    });
                }
                end => return (frames, end.err()),
            }
        }
    }
}

/// Reads once, or else waits for a reset. A reset discards the unread data, whereas an orderly close does not.
async fn read_or_wait(
    socket: &mut impl Source,
    space: &mut impl BufMut,
    may_read: bool,
) -> io::Result<usize> {
    if may_read {
        socket.read_buf(space).await
    } else {
        socket.reset().await;
        Err(io::ErrorKind::ConnectionReset.into())
    }
}

/// Returns when the frame arrives too slowly while other connections wait for memory.
async fn overdue(reservation: Option<&mut Reservation>, memory: &FrameMemory) {
    let Some(reservation) = reservation else {
        return pending().await;
    };
    loop {
        sleep_until(reservation.overdue_at()).await;
        if memory.is_short() {
            return;
        }
        reservation.renew();
    }
}

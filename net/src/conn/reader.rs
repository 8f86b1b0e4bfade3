//! The receiving half of a connection.
//!
//! It stops reading while the connection is paused, or while a large frame waits for a memory reservation. A frame that has one is read to
//! its end even while paused. Otherwise it would hold the memory for the entire pause, which the peer can cause itself.

use std::future::pending;
use std::io;
use std::sync::Arc;

use bytes::BufMut;
use futures::future::OptionFuture;
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc::Sender;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep_until;
use trialog_base::io::CloseReason;
use trialog_base::work::Received;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::frame::FrameError;

use super::buffer::FrameBuffer;
use super::halves::Source;
use super::message::{Control, Message};
use super::receive_buffers::Share;
use crate::events::ConnectionWarning;
use crate::frame_memory::{Account, Change, FREE, FrameMemory, Traffic};

/// Bytes of complete frames that may wait for the driver. This bounds what a network thread reads before a pause reaches it.
const READ_AHEAD_BYTES: usize = 2 << 20;

/// Reads frames until the peer closes, fails or exceeds the frame limit. Never returns once the core closes the connection: the sending half
/// ends it then.
pub(super) async fn run(
    conn: ConnId,
    traffic: Traffic,
    peer: &str,
    socket: &mut impl Source,
    mut control: watch::Receiver<Control>,
    inbox: &Sender<Message>,
    (memory, mut receive_buffer): (&Arc<FrameMemory>, Option<&mut Share>),
) -> CloseReason {
    let mut buffer = FrameBuffer::new();
    let mut account = Account::new(Arc::clone(memory), traffic);
    let read_ahead = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
    #[cfg(madsim)]
    let mut unfinished = crate::frame_memory::observed::Unfinished::default();
    let (reason, kind, cause) = loop {
        // If so, `control` shows a pause that the earlier frames have caused.
        let is_driver_current = read_ahead.available_permits() == READ_AHEAD_BYTES;
        let Control {
            limit,
            paused,
            closing,
            ..
        } = *control.borrow_and_update();
        if closing {
            drop((buffer, account));
            #[cfg(madsim)]
            drop(unfinished);
            return pending().await;
        }
        buffer.decoder.set_limit(limit);
        let len = buffer.decoder.frame_len().unwrap_or(0);
        let received = buffer.received().len();
        if len > FREE && !paused && buffer.expects(len) {
            account.reserve_ahead(len);
        }
        let has_memory = account.reserved_bytes() > 0;
        let is_stopped = paused && !has_memory;
        let unreserved_bytes = socket.unreserved_bytes();
        let is_spent = |account: &Account| {
            len > FREE && received >= account.reserved_bytes().max(unreserved_bytes)
        };
        let needs_memory = is_spent(&account);
        // A frame that began just before a pause would hold scarce memory throughout it.
        let awaits_driver = needs_memory && !has_memory && !is_driver_current;
        if is_stopped {
            account.release();
        } else if needs_memory && !awaits_driver {
            account.request(len, buffer.received());
        }
        let mut space = buffer.space(account.reserved_bytes());
        // The request above may have been granted at once.
        let may_read = space.has_remaining_mut() && !is_stopped && !is_spent(&account);
        // Otherwise the buffer may hold unread bytes, and the loan pays for them.
        let is_between_frames = may_read && received == 0;
        let loan_due_at = receive_buffer
            .as_ref()
            .and_then(|share| share.loan_due_at());
        let loan_due =
            OptionFuture::from(loan_due_at.filter(|_| is_between_frames).map(sleep_until));
        let read = tokio::select! {
            biased;
            read = read_or_wait(socket, &mut space, may_read) => read,
            changed = control.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return pending().await,
            },
            _ = read_ahead.acquire_many(READ_AHEAD_BYTES as u32), if awaits_driver => continue,
            Some(()) = loan_due => {
                if let (Some(share), Some(socket)) = (&mut receive_buffer, socket.descriptor()) {
                    share.on_idle(socket);
                }
                continue;
            }
            change = account.changed(received, paused) => {
                let cause = match change {
                    Change::Granted => continue,
                    Change::Reduced => {
                        buffer.shrink();
                        continue;
                    }
                    Change::Overdue => format!("it sent only {received} of {len} bytes of a request within trialog.slow.client.timeout.ms, while other connections waited for memory. Check that peer and its network."),
                    Change::Undelivered => "its next request could not start within trialog.slow.client.timeout.ms, while other connections waited for memory. Check that the peer reads its responses, and its quota.".to_owned(),
                };
                break (CloseReason::Failed, ConnectionWarning::SlowFrame, cause);
            }
        };
        buffer.backlogged = space.get_ref().len() == space.get_ref().capacity();
        match read {
            Ok(0) => return CloseReason::PeerClosed,
            Ok(bytes) => {
                if let (Some(share), Some(socket)) = (&mut receive_buffer, socket.descriptor()) {
                    share.on_read(socket, bytes, len, memory);
                }
            }
            Err(error) => match crate::tls::warning_for(&error) {
                Some(kind) => break (CloseReason::Failed, kind, format!("{error}.")),
                None => return CloseReason::Failed,
            },
        }
        // A login lifts the limit, and its client may respond before the change above is seen.
        buffer.decoder.set_limit(control.borrow().limit);
        let (frames, error) = buffer.take_frames(traffic.is_inbound());
        #[cfg(madsim)]
        {
            super::planted::split_length(&mut buffer.decoder, limit);
            unfinished.is(buffer.received().len());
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
                    reservation: account.complete(),
                    permit,
                })
                .await
                .is_err()
            {
                return CloseReason::Failed;
            }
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
    drop((buffer, account));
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

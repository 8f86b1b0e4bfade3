//! The sending half of a connection: gathers the queued responses into vectored writes, without copying.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{Sender, UnboundedReceiver};
use tokio::sync::watch;
use tokio::time::sleep;
use trialog_core::ids::ConnId;
use trialog_core::io::{CloseReason, Parts};

use super::message::{Control, Message};

/// `IOV_MAX`.
const SLICES_MAX: usize = 1024;
/// The kernel copies a write on this thread, which other connections and the state machine may share.
/// So a larger response is sent in parts, and the task yields between them.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// How long a write to a closing connection may make no progress.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends `out` in order, until the driver closes it.
pub(super) async fn run(
    conn: ConnId,
    to: &mut (impl AsyncWrite + Unpin),
    mut control: watch::Receiver<Control>,
    out: &mut UnboundedReceiver<Parts>,
    inbox: &Sender<Message>,
) -> CloseReason {
    let mut batch = Vec::new();
    let mut slices = VecDeque::new();
    while out.recv_many(&mut batch, SLICES_MAX).await > 0 {
        #[cfg(madsim)]
        super::planted::reorder(&mut batch);
        for parts in batch.drain(..) {
            slices.extend(parts.slices().iter().cloned());
        }
        while !slices.is_empty() {
            let wrote = tokio::select! {
                biased;
                wrote = write_some(to, &mut slices) => wrote,
                () = closing_timeout(&mut control) => return CloseReason::CoreClosed,
            };
            match wrote {
                Ok(bytes) => {
                    if inbox.send(Message::Sent { conn, bytes }).await.is_err() {
                        return CloseReason::Failed;
                    }
                }
                Err(_) => return CloseReason::Failed,
            }
            if !slices.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }
    CloseReason::CoreClosed
}

/// Ends when the connection has been closing for too long without a write getting through.
async fn closing_timeout(control: &mut watch::Receiver<Control>) {
    while !control.borrow_and_update().closing {
        if control.changed().await.is_err() {
            break;
        }
    }
    sleep(CLOSING_TIMEOUT).await;
}

/// One gathered write of the front of `slices`; takes off what was written.
async fn write_some(
    to: &mut (impl AsyncWrite + Unpin),
    slices: &mut VecDeque<Bytes>,
) -> io::Result<u64> {
    let mut space = WRITE_BYTES_MAX;
    let gathered: Vec<IoSlice<'_>> = slices
        .iter()
        .take(SLICES_MAX)
        .map_while(|slice| {
            let part = (space > 0).then(|| &slice[..slice.len().min(space)])?;
            space -= part.len();
            Some(IoSlice::new(part))
        })
        .collect();
    let written = to.write_vectored(&gathered).await?;
    to.flush().await?;
    if written == 0 {
        return Err(io::ErrorKind::WriteZero.into());
    }
    let mut left = written;
    while let Some(front) = slices.front_mut() {
        if left < front.len() {
            front.advance(left);
            break;
        }
        left -= front.len();
        slices.pop_front();
        if left == 0 {
            break;
        }
    }
    Ok(written as u64)
}

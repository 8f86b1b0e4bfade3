//! The sending half of a connection: gathers the queued responses into vectored writes, without
//! copying. If the core needs their memory first, it moves them to the spill file.

use std::io;
use std::time::Duration;

use tokio::io::AsyncWrite;
use tokio::sync::mpsc::{Sender, UnboundedReceiver};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use trialog_base::io::{CloseReason, Parts};
use trialog_wire::ids::ConnId;

use super::message::{Control, Message};
use super::outbox::{Outbox, SLICES_MAX, WriteError};
use crate::events::ConnectionWarning;
use crate::spill::Spill;

/// How long a write to a closing connection may make no progress.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(1);
const SPILL_BACKOFF: Duration = Duration::from_secs(1);

/// What has ended a wait of the sender. A number is a [`Control::spill_end`], and a result has the
/// bytes to report as sent.
enum Step {
    Wrote(Result<u64, WriteError>),
    SpillDue(u64),
    Spilled(u64, io::Result<u64>),
    /// The connection has been closing for too long.
    Closed,
}

/// Sends `out` in order, until the driver closes it.
pub(super) async fn run(
    (conn, peer): (ConnId, &str),
    to: &mut (impl AsyncWrite + Unpin),
    mut control: watch::Receiver<Control>,
    out: &mut UnboundedReceiver<Parts>,
    inbox: &Sender<Message>,
    spill: Option<&Spill>,
) -> CloseReason {
    let mut batch = Vec::new();
    let mut outbox = Outbox::default();
    let mut reported = 0;
    // The `spill_end` of the last failed spill, and when to try again.
    let mut failed: Option<(u64, Instant)> = None;
    while out.recv_many(&mut batch, SLICES_MAX).await > 0 {
        #[cfg(madsim)]
        super::planted::reorder(&mut batch);
        for parts in batch.drain(..) {
            outbox.push(&parts);
        }
        while !outbox.is_empty() {
            let retry_at = failed.map(|(_, at)| at);
            let mut step = tokio::select! {
                biased;
                wrote = outbox.write_some(to) => Step::Wrote(wrote),
                step = interruption(&mut control, spill.map(|_| reported), retry_at) => step,
            };
            if let (Step::SpillDue(end), Some(spill)) = (&step, spill) {
                let end = *end;
                while let Ok(parts) = out.try_recv() {
                    outbox.push(&parts);
                }
                step = tokio::select! {
                    biased;
                    spilled = outbox.spill(spill) => Step::Spilled(end, spilled),
                    step = interruption(&mut control, None, None) => step,
                };
            }
            let message = match step {
                Step::Wrote(Ok(bytes)) | Step::Spilled(_, Ok(bytes)) => {
                    reported += bytes;
                    (bytes > 0).then_some(Message::Sent { conn, bytes })
                }
                Step::Wrote(Err(WriteError::Socket)) => return CloseReason::Failed,
                Step::Wrote(Err(WriteError::Spill(error))) => {
                    let line = format!(
                        "Closed connection {conn} with {peer}: its responses cannot be read from their file: {error}."
                    );
                    let _ = inbox.send(warning(line)).await;
                    return CloseReason::Failed;
                }
                Step::Spilled(end, Err(error)) => {
                    let earlier = failed.replace((end, Instant::now() + SPILL_BACKOFF));
                    earlier.is_none_or(|(earlier, _)| earlier != end).then(|| {
                        warning(format!(
                            "Cannot move the unread responses of connection {conn} with {peer} to a file: {error}. Other clients wait for their memory."
                        ))
                    })
                }
                Step::SpillDue(_) => unreachable!("only a connection with a file spills"),
                Step::Closed => return CloseReason::CoreClosed,
            };
            if let Some(message) = message
                && inbox.send(message).await.is_err()
            {
                return CloseReason::Failed;
            }
            if !outbox.is_empty() {
                tokio::task::yield_now().await;
            }
        }
    }
    CloseReason::CoreClosed
}

/// Ends when the connection has been closing for too long, or when a spill is due: the core needs
/// bytes beyond the `reported` ones, and `retry_at` has passed. Without `reported`, none ever is.
async fn interruption(
    control: &mut watch::Receiver<Control>,
    reported: Option<u64>,
    retry_at: Option<Instant>,
) -> Step {
    loop {
        let current = *control.borrow_and_update();
        if current.closing {
            break;
        }
        let is_requested = reported.is_some_and(|reported| current.spill_end > reported);
        let backoff = async {
            if let Some(at) = retry_at {
                sleep_until(at).await;
            }
        };
        tokio::select! {
            biased;
            changed = control.changed() => if changed.is_err() { break },
            () = backoff, if is_requested => return Step::SpillDue(current.spill_end),
        }
    }
    sleep(CLOSING_TIMEOUT).await;
    Step::Closed
}

fn warning(line: String) -> Message {
    let kind = ConnectionWarning::SpillFailed;
    Message::Warning { kind, line }
}

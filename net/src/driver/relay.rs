//! Batches the messages of TLS connections on a machine without spare cores.
//!
//! Plaintext sockets share the stepping thread there, so the driver gets the frames of all ready sockets at once. TLS sockets have their own
//! thread, and each of their frames would otherwise wake the driver and cause a write of its own.

use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, Sender};
use tokio::task::yield_now;

use super::BATCH_MAX;
use crate::conn::Message;

/// Returns a sender whose messages reach `inbox` in order, once the other ready tasks of `runtime` have run.
pub(super) fn start(runtime: &Handle, inbox: Sender<Message>) -> Sender<Message> {
    let (sender, mut messages) = mpsc::channel(BATCH_MAX);
    drop(runtime.spawn(async move {
        while let Some(first) = messages.recv().await {
            yield_now().await;
            let rest = std::iter::from_fn(|| messages.try_recv().ok());
            let batch = std::iter::once(first).chain(rest).take(BATCH_MAX);
            if inbox.send(Message::Batch(batch.collect())).await.is_err() {
                return;
            }
        }
    }));
    sender
}

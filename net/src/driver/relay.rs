//! Batches the messages of TLS connections on a machine without spare cores.
//!
//! Plaintext sockets share the stepping thread there, so the driver gets the frames of all ready sockets at once. TLS sockets have their own
//! thread, and each of their frames would otherwise wake the driver and cause a write of its own.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{self, Sender};
use tokio::task::yield_now;

use super::BATCH_MAX;
use crate::conn::Message;

/// A batch takes one slot of the inbox, so only this bounds the messages of one iteration of the driver.
const BATCHES_MAX: usize = 2;

/// Returns a sender whose messages reach `inbox` in order, once the other ready tasks of `runtime` have run.
pub(super) fn start(runtime: &Handle, inbox: Sender<Message>) -> Sender<Message> {
    let (sender, mut messages) = mpsc::channel(BATCH_MAX);
    let permits = Arc::new(Semaphore::new(BATCHES_MAX));
    drop(runtime.spawn(async move {
        while let Some(first) = messages.recv().await
            && let Ok(permit) = Arc::clone(&permits).acquire_owned().await
        {
            yield_now().await;
            let rest = std::iter::from_fn(|| messages.try_recv().ok());
            let batch = std::iter::once(first).chain(rest).take(BATCH_MAX);
            if inbox
                .send(Message::Batch(batch.collect(), permit))
                .await
                .is_err()
            {
                return;
            }
        }
    }));
    sender
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use trialog_wire::ids::ConnId;

    use super::*;

    #[tokio::test]
    async fn ready_messages_arrive_in_order_and_in_full_batches() {
        let (inbox, mut batches) = mpsc::channel(16);
        let relay = start(&Handle::current(), inbox);
        for bytes in 0..BATCH_MAX as u64 {
            let conn = ConnId(1);
            relay.try_send(Message::Sent { conn, bytes }).unwrap();
        }
        let Some(Message::Batch(batch, _)) = batches.recv().await else {
            panic!("no batch");
        };
        assert_eq!(batch.len(), BATCH_MAX);
        for (message, index) in batch.iter().zip(0..) {
            assert!(matches!(message, Message::Sent { bytes, .. } if *bytes == index));
        }
    }
}

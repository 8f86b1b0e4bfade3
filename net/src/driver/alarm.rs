//! The timer for the machine's next wakeup, which moves after most steps.

use std::pin::Pin;

use tokio::time::{Instant, Sleep, sleep_until};

/// Registering a timer can cost a system call, so a later deadline reuses the pending timer.
#[derive(Default)]
pub(super) struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Returns at `deadline` or earlier. It may be cancelled.
    pub(super) async fn wait(&mut self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else {
            return std::future::pending().await;
        };
        if deadline > Instant::now() {
            self.0.take_if(|timer| timer.deadline() > deadline);
            self.0
                .get_or_insert_with(|| Box::pin(sleep_until(deadline)))
                .await;
            self.0 = None;
        }
    }
}

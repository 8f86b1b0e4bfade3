//! The timer for the machine's next wakeup, which moves after most steps.
//!
//! Moving the runtime's timer to an earlier time costs two system calls. Moving it to a later time
//! is free, whereas leaving it costs a needless wakeup of the thread. For example, a follower sets a
//! deadline of 10 ms for each write, and drops it when the sync ends. With rare writes, the timer
//! follows that deadline. With frequent ones it stays, so that they share it.

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// A timer that had to move to an earlier time twice within this period stays until it fires.
const FREQUENT: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Alarm {
    timer: Option<Pin<Box<Sleep>>>,
    /// When the timer last moved to an earlier time.
    advanced_at: Option<Instant>,
    stays: bool,
}

impl Alarm {
    /// Returns at `deadline` or earlier. It may be cancelled.
    pub(super) async fn wait(&mut self, deadline: Option<Instant>) {
        let Some(deadline) = deadline else {
            return std::future::pending().await;
        };
        let now = Instant::now();
        if deadline <= now {
            return;
        }
        let timer = (self.timer).get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if deadline < timer.deadline() {
            let previous = self.advanced_at.replace(now);
            self.stays = previous.is_some_and(|at| now - at < FREQUENT);
            timer.set(sleep_until(deadline));
        } else if deadline > timer.deadline() && !self.stays {
            // After `Sleep::reset`, the runtime would still wake up at the old time.
            timer.set(sleep_until(deadline));
        }
        timer.await;
        self.timer = None;
        self.stays = false;
    }
}

//! Lets another thread see which broker a blocked client waits for.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The broker that a [`Client`](crate::Client) is calling, and when the call began.
#[derive(Clone, Default)]
pub struct AwaitedBroker(Arc<Mutex<Option<(String, Instant)>>>);

impl AwaitedBroker {
    /// The broker's address, if the call has lasted for `time` or longer.
    #[must_use]
    pub fn slower_than(&self, time: Duration) -> Option<String> {
        let (broker, since) = self.lock().clone()?;
        (since.elapsed() >= time).then_some(broker)
    }

    pub(crate) fn during<T>(&self, broker: &str, call: impl FnOnce() -> T) -> T {
        *self.lock() = Some((broker.to_owned(), Instant::now()));
        let result = call();
        *self.lock() = None;
        result
    }

    fn lock(&self) -> MutexGuard<'_, Option<(String, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

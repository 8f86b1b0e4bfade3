//! How long each topic still waits for the brokers that its missing replicas need.
//!
//! The times are not stored, so the next controller starts each wait again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::Uuid;

/// Growth has no throttle, so a topic stops waiting before it has much data.
const WAIT: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Waits {
    ends: BTreeMap<Uuid, Instant>,
    /// The entries of `ends` that [`Waits::take_ended`] has not returned yet.
    timers: BTreeSet<(Instant, Uuid)>,
}

impl Waits {
    /// Starts the wait of `topic` unless it has one, and returns when that ends.
    pub(super) fn start(&mut self, topic: Uuid, now: Instant) -> Instant {
        *self.ends.entry(topic).or_insert_with(|| {
            self.timers.insert((now + WAIT, topic));
            now + WAIT
        })
    }

    pub(super) fn remove(&mut self, topic: Uuid) {
        if let Some(end) = self.ends.remove(&topic) {
            self.timers.remove(&(end, topic));
        }
    }

    pub(super) fn next_end(&self) -> Option<Instant> {
        self.timers.first().map(|(end, _)| *end)
    }

    /// A topic whose wait has ended. Returns each only once.
    pub(super) fn take_ended(&mut self, now: Instant) -> Option<Uuid> {
        self.next_end().filter(|end| *end <= now)?;
        self.timers.pop_first().map(|(_, topic)| topic)
    }
}

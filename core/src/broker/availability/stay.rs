//! How long a corrupt replica stays after it has returned to the ISR, because its repair could not
//! have finished.
//!
//! Two replicas that have left together return together, and would do so over and over. So each
//! replica waits before it leaves again. The later it is in the assignment, the longer it waits.
//!
//! Two replicas that both have an unreadable batch would also hand the leadership back and forth.
//! Each change shrinks the ISR, and cancels the check that another repair needs. So each replica
//! leads for a while.

use std::time::Duration;

use trialog_base::time::Instant;

/// Longer than another broker's report needs to reach the metadata.
const STAGGER: Duration = Duration::from_secs(2);
/// The time for which a replica leads with an unreadable batch doubles between these bounds.
const TERM_MIN: Duration = Duration::from_secs(5);
const TERM_MAX: Duration = Duration::from_secs(160);

/// What [`availability`](super::availability) remembers about a replica that has returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::broker) struct Stay {
    phase: Phase,
    /// How long the replica has led the last time.
    term: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The ISR cannot spare the replica.
    #[default]
    Needed,
    Until(Instant),
    Over,
}

impl Stay {
    /// When the replica needs a review, because it may leave.
    pub fn end(&self) -> Option<Instant> {
        match self.phase {
            Phase::Until(end) => Some(end),
            Phase::Needed | Phase::Over => None,
        }
    }

    /// Returns whether the stay has ended with this call.
    pub fn expire(&mut self, now: Instant) -> bool {
        let is_due = self.end().is_some_and(|end| end <= now);
        if is_due {
            self.phase = Phase::Over;
        }
        is_due
    }

    pub(super) fn renew(&mut self) {
        self.phase = Phase::Needed;
    }

    /// Whether the replica at `position` in the assignment still waits for the earlier ones.
    pub(super) fn awaits_turn(&mut self, now: Instant, position: usize) -> bool {
        self.lasts(now, STAGGER * position as u32)
    }

    /// Whether the replica's term as the leader continues.
    pub(super) fn is_in_term(&mut self, now: Instant) -> bool {
        if self.phase == Phase::Needed {
            self.term = (self.term * 2).clamp(TERM_MIN, TERM_MAX);
        }
        self.lasts(now, self.term)
    }

    /// The `length` counts from the first call after a renewal.
    fn lasts(&mut self, now: Instant, length: Duration) -> bool {
        if self.phase == Phase::Needed {
            self.phase = Phase::Until(now + length);
        }
        self.end().is_some_and(|end| now < end)
    }
}

//! The rule for work that no timeout bounds: what remains must fall within each timeout.

/// An amount of remaining work. Only a new minimum counts as a fall, so work that is repeated, or
/// that grows as fast as it is done, cannot postpone a deadline forever.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    min: u64,
    fell_at: u64,
}

impl Backlog {
    /// A backlog that has not fallen yet.
    #[must_use]
    pub fn new(remaining: u64) -> Backlog {
        Backlog {
            min: remaining,
            fell_at: 0,
        }
    }

    /// Records how much remains `now`.
    pub fn observe(&mut self, remaining: u64, now: u64) {
        if remaining < self.min {
            self.min = remaining;
            self.fell_at = now;
        }
    }

    /// The time of the last fall, or 0. What waits for the backlog is excused until then.
    #[must_use]
    pub fn fell_at(&self) -> u64 {
        self.fell_at
    }
}

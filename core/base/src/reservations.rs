//! The count of one memory budget whose users reserve before they allocate.

use crate::config::loans::Share;

/// The size of a budget, and the bytes that are reserved in it. Its owner decides who waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reservations {
    planned_bytes: u64,
    /// At most `planned_bytes`.
    limit_bytes: u64,
    /// One large item may take it above the limit.
    used_bytes: u64,
}

impl Reservations {
    /// An unused budget.
    #[must_use]
    pub fn new(bytes: u64) -> Reservations {
        Reservations {
            planned_bytes: bytes,
            limit_bytes: bytes,
            used_bytes: 0,
        }
    }

    /// The current size.
    #[must_use]
    pub fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    /// The sum of the reservations.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// The bytes up to the limit.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }

    /// Whether more than the limit is reserved.
    #[must_use]
    pub fn is_exceeded(&self) -> bool {
        self.used_bytes > self.limit_bytes
    }

    /// Adds a reservation, regardless of the limit.
    pub fn reserve(&mut self, bytes: u64) {
        self.used_bytes += bytes;
    }

    /// Removes a reservation.
    ///
    /// # Panics
    /// If less is reserved.
    pub fn release(&mut self, bytes: u64) {
        assert!(bytes <= self.used_bytes, "the memory was not reserved");
        self.used_bytes -= bytes;
    }

    /// Limits the budget to `share` of its planned size. Existing reservations stay.
    pub fn keep(&mut self, share: Share) {
        self.limit_bytes = share.of(self.planned_bytes);
    }
}

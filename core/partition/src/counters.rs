//! The traffic of a replica's clients, for `trialog top`. No decision depends on it.

/// Totals since the replica was opened. The fetches of followers do not count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCounters {
    /// The requests that have appended or returned records.
    pub requests: u64,
    /// The size of the appended batches.
    pub bytes_in: u64,
    /// The size of the returned batches.
    pub bytes_out: u64,
}

impl PartitionCounters {
    /// Counts a request that has appended `bytes`.
    #[inline]
    pub fn count_produce(&mut self, bytes: u64) {
        self.requests += 1;
        self.bytes_in += bytes;
    }

    /// Counts a request that has returned `bytes`.
    #[inline]
    pub fn count_fetch(&mut self, bytes: u64) {
        self.requests += 1;
        self.bytes_out += bytes;
    }
}

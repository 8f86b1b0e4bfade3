//! Batches that bypass the journal, and wait for others so that they share writes and syncs.
//!
//! They are written together once they fill a *group*, or when the device would have needed to write
//! a full group since the last one. For example, a volume with 125 MB/s writes a group of 1 MiB in
//! 8 ms. Twelve busy partitions then need one write each, and not one for each batch.
//!
//! A longer wait would lose more than it saves: a producer has only five batches of a partition in
//! flight, and sends no more until they are committed.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::LogId;

use crate::config::StoreConfig;

/// A full group has this many times `journal_bypass_bytes`.
const GROUP_FACTOR: u64 = 4;
/// The longest wait, however slow the device is.
const WAIT_MS_MAX: u64 = 10;

#[derive(Clone, Debug, Default)]
pub struct Gathering {
    logs: BTreeSet<LogId>,
    bytes: u64,
    /// When the last group was taken.
    since: Instant,
    /// The time from then until this group is due.
    wait: Duration,
}

impl Gathering {
    /// Adds a batch of `log`. The `device_rate` is in bytes a millisecond.
    pub(super) fn add(&mut self, log: LogId, bytes: u64, device_rate: u64, config: &StoreConfig) {
        self.logs.insert(log);
        self.bytes += bytes;
        let group_bytes = config.journal_bypass_bytes.saturating_mul(GROUP_FACTOR);
        self.wait = if self.bytes >= group_bytes {
            Duration::ZERO
        } else {
            Duration::from_millis((group_bytes / device_rate.max(1)).min(WAIT_MS_MAX))
        };
    }

    /// When the waiting batches are due. `None` if there are none.
    pub fn deadline(&self) -> Option<Instant> {
        (!self.logs.is_empty()).then(|| self.since + self.wait)
    }

    /// Returns the logs with waiting batches, and starts the next group.
    pub fn take(&mut self, now: Instant) -> BTreeSet<LogId> {
        self.since = now;
        self.bytes = 0;
        std::mem::take(&mut self.logs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_waits_for_the_time_of_its_write_unless_it_is_full() {
        let (config, start) = (StoreConfig::default(), Instant(1_000_000_000));
        let wait_ms = |bytes, device_rate| {
            let mut gathering = Gathering::default();
            gathering.take(start);
            assert_eq!(gathering.deadline(), None);
            gathering.add(LogId(0), bytes, device_rate, &config);
            let deadline = gathering.deadline().expect("a batch waits");
            deadline.since(start).as_millis()
        };
        assert_eq!(wait_ms(16 << 10, 125_000), 8);
        assert_eq!(wait_ms(16 << 10, 3_000_000), 0);
        assert_eq!(wait_ms(16 << 10, 0), 10);
        assert_eq!(wait_ms(1 << 20, 125_000), 0);
    }
}

//! A counter for each log, such as its operations in flight.
//!
//! A counter stays when it returns to 0, so the data path does not allocate. Log ids are never
//! reused, so the idle counters are dropped from time to time while new logs appear.

use trialog_wire::ids::LogId;

use crate::indexed_map::IndexedMap;

/// The fewest new logs between two sweeps.
const SWEEP_INTERVAL_MIN: u32 = 16;

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct LogCounts {
    counts: IndexedMap<LogId, u32>,
    /// The first use of this id or a higher one drops the idle counters.
    sweep_at: u32,
}

impl LogCounts {
    /// The count of `log`.
    #[must_use]
    pub fn get(&self, log: LogId) -> u32 {
        self.counts.get(&log).copied().unwrap_or(0)
    }

    /// Adds one.
    pub fn increment(&mut self, log: LogId) {
        if let Some(count) = self.counts.get_mut(&log) {
            *count += 1;
            return;
        }
        if log.0 >= self.sweep_at {
            let all = std::mem::take(&mut self.counts);
            for &(id, count) in all.entries().iter().filter(|(_, count)| *count > 0) {
                self.counts.insert(id, count);
            }
            self.sweep_at = log
                .0
                .saturating_add(SWEEP_INTERVAL_MIN.max(all.len() as u32 / 2));
        }
        self.counts.insert(log, 1);
    }

    /// Subtracts `amount`, which must not exceed the count.
    pub fn subtract(&mut self, log: LogId, amount: u32) {
        if let Some(count) = self.counts.get_mut(&log) {
            *count -= amount;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_idle_counters_are_dropped() {
        let mut counts = LogCounts::default();
        counts.increment(LogId(0));
        for log in (0..1_000).map(LogId) {
            counts.increment(log);
            counts.subtract(log, 1);
        }
        assert_eq!([0, 1, 999].map(|id| counts.get(LogId(id))), [1, 0, 0]);
        assert!(counts.counts.len() < 20);
    }
}

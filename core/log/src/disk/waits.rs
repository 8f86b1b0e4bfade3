//! Measures how long the producers of a log directory wait for its disk, for metrics and
//! `trialog status`. No decision depends on it.

use std::time::Duration;

use trialog_base::time::Instant;
use trialog_extension::report::disk::LONG_WAIT;

const PERIOD: Duration = Duration::from_secs(5);

/// The waits of a log directory since the node's start.
#[derive(Clone, Copy, Debug, Default)]
pub struct DiskWaits {
    /// The journal rounds and the sync rounds that producers have waited for.
    pub commits: u64,
    /// The sum of the longest wait for each.
    pub commit_time: Duration,
    /// The time in which at least one wait of [`LONG_WAIT`] or more was under way.
    pub saturated_time: Duration,
    /// The end of the last long wait.
    counted_until: Instant,
    /// The starts of the previous and the current period, with `saturated_time` at each.
    periods: [(Instant, Duration); 2],
}

impl DiskWaits {
    /// The percentage of `saturated_time` in the last 5 to 10 s.
    #[must_use]
    pub fn saturated_percent(mut self, now: Instant) -> u64 {
        self.rotate(now);
        let (start, before) = self.periods[0];
        let elapsed = now.since(start).max(PERIOD);
        (100 * (self.saturated_time - before).as_millis() / elapsed.as_millis()).min(100) as u64
    }

    pub(crate) fn on_commit(&mut self, since: Instant, now: Instant) {
        self.commits += 1;
        self.commit_time += now.since(since);
        self.on_wait(since, now);
    }

    pub(crate) fn on_wait(&mut self, since: Instant, now: Instant) {
        if now.since(since) >= LONG_WAIT {
            let start = since.max(self.counted_until);
            self.rotate(start);
            self.saturated_time += now.since(start);
            self.counted_until = now;
        }
    }

    fn rotate(&mut self, now: Instant) {
        let next = (now, self.saturated_time);
        if now.since(self.counted_until) >= PERIOD {
            self.periods = [next, next];
        } else if now.since(self.periods[1].0) >= PERIOD {
            self.periods = [self.periods[1], next];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_waits_count_once_and_short_or_old_ones_not_at_all() {
        let at = |ms: u64| Instant(0) + Duration::from_millis(ms);
        let mut waits = DiskWaits::default();
        for start in (60_000..80_000).step_by(100) {
            waits.on_commit(at(start), at(start + 50));
            waits.on_wait(at(start + 10), at(start + 60));
            waits.on_commit(at(start + 70), at(start + 90));
        }
        assert_eq!(
            waits.commit_time / waits.commits as u32,
            Duration::from_millis(35)
        );
        assert_eq!(waits.saturated_percent(at(80_000)), 60);
        assert_eq!(waits.saturated_percent(at(86_000)), 0);
    }
}

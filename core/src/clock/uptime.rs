//! The monotonic clock without its leaps.
//!
//! A bad migration of a virtual machine can move the monotonic clock together with the wall clock.
//! A broker takes a step every few seconds, so a long gap between two steps is either such a leap
//! or a pause of the process. Neither counts here. The wall clock then seems to have jumped, and
//! gets the same distrust as if it had jumped alone.

use std::time::Duration;

use trialog_base::time::Instant;

use super::TOLERANCE_MS;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Uptime {
    last_step: Option<Instant>,
    /// The sum of all leaps.
    skipped: Duration,
}

impl Uptime {
    /// Notes a step. Returns whether the monotonic clock has leapt since the last one.
    pub fn observe(&mut self, mono: Instant) -> bool {
        let leap = self.leap(mono);
        self.skipped += leap.unwrap_or_default();
        self.trust(mono);
        leap.is_some()
    }

    /// The time since the last step, if that is too long to count.
    pub fn leap(&self, mono: Instant) -> Option<Duration> {
        let gap = mono.since(self.last_step?);
        (gap > Duration::from_millis(TOLERANCE_MS.unsigned_abs())).then_some(gap)
    }

    /// Notes a step, and counts all the time since the last one.
    pub fn trust(&mut self, mono: Instant) {
        self.last_step = Some(mono);
    }

    pub fn at(&self, mono: Instant) -> Instant {
        Instant(0) + mono.since(Instant(0) + self.skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_gap_between_steps_does_not_count() {
        let mut uptime = Uptime::default();
        let seconds = [500, 560, 700_000, 700_002].map(|seconds| {
            let mono = Instant(0) + Duration::from_secs(seconds);
            uptime.observe(mono);
            uptime.at(mono).since(Instant(0)).as_secs()
        });
        assert_eq!(seconds, [500, 560, 560, 562]);
    }
}

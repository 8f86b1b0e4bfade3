//! The measured rate of a device, and what follows from it: the window, and the turns of writes.

use std::time::Duration;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;

use crate::Mutant;

const WINDOW_TIME: Duration = Duration::from_millis(16);
const WINDOW_BYTES_MIN: u64 = 2 << 20;
const WINDOW_BYTES_MAX: u64 = 32 << 20;
/// The window follows the rate over this much time with writes in flight.
const RATE_PERIOD: Duration = Duration::from_millis(200);
/// Spread writes take this long for a window, so the rate can grow by a seventh in each period.
const SPREAD_TIME: Duration = Duration::from_millis(14);

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// What the device takes in [`WINDOW_TIME`]; 0 before the first measurement.
    measured_bytes: u64,
    /// When the writes so far would end at the measured rate.
    spread_until: Instant,
    period: Period,
}

/// The writes since the last measurement.
#[derive(Debug, Default)]
struct Period {
    bytes: u64,
    busy: Duration,
    counted_until: Instant,
}

impl Window {
    pub fn bytes(&self) -> u64 {
        (self.measured_bytes).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX)
    }

    /// Counts a write towards the rate, and returns its turn.
    pub fn spread(&mut self, now: Instant, bytes: u64) -> Instant {
        if self.measured_bytes == 0 {
            return now;
        }
        // The higher priorities do not wait, so they must not push the turn far ahead.
        let turn = self.spread_until.clamp(now, now + 2 * WINDOW_TIME);
        let nanos = scale(
            SPREAD_TIME.as_nanos(),
            bytes.into(),
            self.measured_bytes.into(),
        );
        self.spread_until = turn + Duration::from_nanos(nanos);
        turn
    }

    pub fn on_written(
        &mut self,
        now: Instant,
        requested: Instant,
        bytes: u64,
        mutants: &mut Mutants,
    ) {
        let Some(measured) = self.period.add(bytes, requested, now) else {
            return;
        };
        mutate!(mutants, Mutant::IgnoreMeasuredRate => let measured = u64::MAX);
        // One fast or slow moment must not change much.
        self.measured_bytes = measured.clamp(self.bytes() / 4, 2 * self.bytes());
    }
}

impl Period {
    /// Counts a write. At the end of a period, returns the bytes for [`WINDOW_TIME`].
    fn add(&mut self, bytes: u64, requested: Instant, now: Instant) -> Option<u64> {
        self.busy += now - requested.max(self.counted_until);
        self.counted_until = now;
        self.bytes += bytes;
        (self.busy >= RATE_PERIOD).then(|| {
            let busy = std::mem::take(&mut self.busy);
            let bytes = std::mem::take(&mut self.bytes);
            scale(bytes.into(), WINDOW_TIME.as_nanos(), busy.as_nanos())
        })
    }
}

fn scale(value: u128, numerator: u128, denominator: u128) -> u64 {
    u64::try_from(value * numerator / denominator).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_counts_overlapping_time_once_and_idle_time_not_at_all() {
        let mut period = Period::default();
        let at = |ms| Instant(0) + Duration::from_millis(ms);
        assert_eq!(period.add(8_000_000, at(0), at(100)), None);
        assert_eq!(period.add(8_000_000, at(50), at(128)), None);
        assert_eq!(
            period.add(16_000_000, at(5_000), at(5_128)),
            Some(2_000_000)
        );
    }
}

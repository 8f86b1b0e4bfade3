//! Time as an argument: the core's instants, which always come from a driver.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A moment on a node's monotonic clock, in nanoseconds since an origin of the driver's choosing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Instant(pub u64);

impl Instant {
    /// The time from `earlier` to here; zero if `earlier` is later.
    #[must_use]
    #[inline]
    pub fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    #[inline]
    fn add(self, by: Duration) -> Instant {
        Instant(
            self.0
                .saturating_add(u64::try_from(by.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;
    #[inline]
    fn sub(self, earlier: Instant) -> Duration {
        self.since(earlier)
    }
}

/// A moment on a node's wall clock, in milliseconds since 1970-01-01 UTC, as Kafka's timestamps are. May jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct WallMs(pub i64);

/// A node's two clocks at one step. `mono` never goes back from one step to the next; `wall` may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Now {
    /// For timeouts and delays.
    pub mono: Instant,
    /// For timestamps: within a node, the latest plausible present. Ages that delete something need
    /// an [`ExpiryTime`].
    pub wall: WallMs,
}

/// A broker's time is from a wrong clock if it is later than the present by more than this. It is
/// also the default of `message.timestamp.after.max.ms`.
const FUTURE_MS: i64 = 3_600_000;

/// The present as far as ages are concerned. Whatever deletes by age asks it, and never compares
/// with [`Now::wall`].
///
/// An age is never overestimated, even if one clock of the cluster is wrong. It counts from the
/// latest plausible time of arrival, which is what a broker writes, up to the earliest plausible
/// present, which is this. It may lag far behind the true time, and it may go back. So never store
/// it as a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiryTime {
    earliest_ms: i64,
    /// The latest plausible present.
    latest_ms: i64,
    /// For how long `latest_ms` has advanced without a step.
    steady_ms: i64,
}

impl ExpiryTime {
    /// The time of a node that cannot trust its clock yet. Nothing has an age.
    pub const UNKNOWN: ExpiryTime = ExpiryTime {
        earliest_ms: 0,
        latest_ms: i64::MAX,
        steady_ms: 0,
    };

    /// The present is between `earliest` and `latest`, and the node's time has not stepped for
    /// `steady`. Only the node's clock and tests may decide that.
    #[must_use]
    pub fn new(earliest: WallMs, latest: WallMs, steady: Duration) -> ExpiryTime {
        ExpiryTime {
            earliest_ms: earliest.0,
            latest_ms: latest.0,
            steady_ms: millis(steady),
        }
    }

    /// Takes a wall clock at its word. Only the node's clock and tests may do that.
    #[must_use]
    pub const fn trusting(wall: WallMs) -> ExpiryTime {
        ExpiryTime {
            earliest_ms: wall.0,
            latest_ms: wall.0,
            steady_ms: 0,
        }
    }

    /// The minimum age of what has this timestamp; negative if the timestamp is later.
    #[must_use]
    pub fn age_ms(self, timestamp_ms: i64) -> i64 {
        self.earliest_ms.saturating_sub(timestamp_ms)
    }

    /// The minimum age of what a broker has dated with its own time.
    ///
    /// A time in the future must not stop expiry. This node has written it before its time last
    /// stepped, or has found it at its start, so it counts as that moment. For example, a clock is a
    /// year ahead until 12:00. At 12:05, what it has dated is five minutes old.
    ///
    /// The stored time stays as it is, because it may be the present that is wrong: a machine that
    /// boots in 1970 finds all its data in the future. For a time that has come from another node
    /// since the start, use [`ExpiryTime::known_for`] first.
    #[must_use]
    pub fn written_age_ms(self, written_ms: i64) -> i64 {
        if self.is_future(written_ms) {
            self.steady_ms
        } else {
            self.age_ms(written_ms)
        }
    }

    /// Whether a broker that has written this time had a wrong clock.
    #[must_use]
    pub fn is_future(self, written_ms: i64) -> bool {
        written_ms.saturating_sub(self.latest_ms) > FUTURE_MS
    }

    /// Whether this time is in the future by the earliest plausible present.
    #[must_use]
    pub fn may_be_future(self, timestamp_ms: i64) -> bool {
        self.age_ms(timestamp_ms) < -FUTURE_MS
    }

    /// The same present, for times that this node has known only for `span`.
    #[must_use]
    pub fn known_for(self, span: Duration) -> ExpiryTime {
        ExpiryTime {
            steady_ms: self.steady_ms.min(millis(span)),
            ..self
        }
    }

    /// For how long the node's clocks have run without a step. A longer wait on the monotonic clock
    /// proves no age, because that clock can jump too.
    #[must_use]
    pub fn steady_ms(self) -> i64 {
        self.steady_ms
    }

    /// The timestamp below which everything is older than `age_ms`.
    #[must_use]
    pub fn cutoff_ms(self, age_ms: i64) -> i64 {
        self.earliest_ms.saturating_sub(age_ms)
    }

    /// In milliseconds since 1970.
    #[must_use]
    pub fn ms(self) -> i64 {
        self.earliest_ms
    }
}

fn millis(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_of_a_broker_in_the_future_counts_from_the_last_step() {
        let time = ExpiryTime::new(WallMs(1000), WallMs(5000), Duration::from_millis(300));
        let (late, future) = (5000 + FUTURE_MS, 5001 + FUTURE_MS);
        let ages = [400, late, future].map(|ms| time.written_age_ms(ms));
        assert_eq!(ages, [600, 1000 - late, 300]);
        assert_eq!(time.age_ms(future), 1000 - future);
        let loaded = time.known_for(Duration::from_millis(20));
        assert_eq!([400, future].map(|ms| loaded.written_age_ms(ms)), [600, 20]);
        assert!(ExpiryTime::UNKNOWN.written_age_ms(future) < 0);
    }
}

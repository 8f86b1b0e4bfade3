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
    /// For timestamps. Ages that delete something need an [`ExpiryTime`].
    pub wall: WallMs,
}

/// A time that has certainly been reached, even if one clock of the cluster is wrong. Whatever
/// deletes by age compares timestamps with it, and never with [`Now::wall`].
///
/// It may lag far behind the true time, and it may go back. So never store it as a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpiryTime(i64);

impl ExpiryTime {
    /// The time of a node that cannot trust its clock yet. Nothing has an age.
    pub const UNKNOWN: ExpiryTime = ExpiryTime(0);

    /// Takes a wall clock at its word. Only the node's clock and tests may do that.
    #[must_use]
    pub const fn trusting(wall: WallMs) -> ExpiryTime {
        ExpiryTime(wall.0)
    }

    /// The minimum age of what has this timestamp; negative if the timestamp is later.
    #[must_use]
    pub fn age_ms(self, timestamp_ms: i64) -> i64 {
        self.0.saturating_sub(timestamp_ms)
    }

    /// The timestamp below which everything is older than `age_ms`.
    #[must_use]
    pub fn cutoff_ms(self, age_ms: i64) -> i64 {
        self.0.saturating_sub(age_ms)
    }

    /// In milliseconds since 1970.
    #[must_use]
    pub fn ms(self) -> i64 {
        self.0
    }
}

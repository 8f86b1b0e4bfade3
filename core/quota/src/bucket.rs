//! A leaky bucket in integers. Usage fills it, and it drains at the quota's rate. Usage beyond its capacity is debt, which the client waits
//! out.

use std::time::Duration;

use trialog_base::config::quotas::{QuotaKind, QuotaWindow};
use trialog_base::time::Instant;
use trialog_wire::F64Bits;

const MILLION: u64 = 1_000_000;
/// The level of one unit of usage. A rate times nanoseconds has this scale.
const UNIT: u128 = 1_000_000_000_000_000;
/// One percent of a thread, in nanoseconds per second.
const PERCENT_NANOS: f64 = 1e7;

/// Millionths of a unit per second. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate(u64);

impl Rate {
    /// An integer number of units per second.
    pub fn per_second(units: u32) -> Rate {
        Rate((u64::from(units) * MILLION).max(1))
    }

    /// Converts the value of a quota. NaN, which Kafka accepted before 4.4, limits nothing.
    pub fn of_quota(kind: QuotaKind, value: F64Bits) -> Option<Rate> {
        let units = match kind {
            QuotaKind::Request => f64::from_bits(value.0) * PERCENT_NANOS,
            _ => f64::from_bits(value.0),
        };
        (!units.is_nan()).then(|| Rate(((units * MILLION as f64).round() as u64).max(1)))
    }

    /// The level that drains in `time`.
    fn over(self, time: Duration) -> u128 {
        u128::from(self.0).saturating_mul(time.as_nanos())
    }
}

/// A rate with its window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// The sustained rate.
    pub rate: Rate,
    /// Determines the size of a burst.
    pub window: QuotaWindow,
}

impl Limit {
    fn capacity(self) -> u128 {
        self.rate.over(self.window.burst)
    }

    /// The units that an idle client may use at once.
    pub fn burst(self) -> i64 {
        i64::try_from(self.capacity() / UNIT).unwrap_or(i64::MAX)
    }
}

/// The recent usage under one quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// In [`UNIT`]s, at the time `at`.
    level: u128,
    at: Instant,
}

impl Bucket {
    fn level(self, now: Instant, limit: Limit) -> u128 {
        self.level
            .saturating_sub(limit.rate.over(now.since(self.at)))
    }

    /// Adds usage, and returns the delay that results.
    pub fn charge(&mut self, now: Instant, limit: Limit, units: u64) -> Duration {
        let added = u128::from(units) * UNIT;
        self.level = self.level(now, limit).saturating_add(added);
        self.at = now;
        if limit.window.delay_max.is_some() {
            // A bounded delay cannot hold every rate, so the debt needs a bound too. Kafka forgets usage after its windows.
            self.level = self.level.min(limit.capacity().saturating_mul(2));
        }
        self.delay(now, limit)
    }

    /// The time until the debt is paid, as a number of milliseconds that fits `throttle_time_ms`.
    pub fn delay(self, now: Instant, limit: Limit) -> Duration {
        let debt = self.level(now, limit).saturating_sub(limit.capacity());
        if debt == 0 {
            return Duration::ZERO;
        }
        let millis = debt.div_ceil(limit.rate.over(Duration::from_millis(1)));
        let delay = Duration::from_millis(millis.min(i32::MAX as u128) as u64);
        delay.min(limit.window.delay_max.unwrap_or(Duration::MAX))
    }

    /// The number of units that fit without debt, rounded down; `None` if there is debt already.
    pub fn free(self, now: Instant, limit: Limit) -> Option<u64> {
        let free = limit.capacity().checked_sub(self.level(now, limit))?;
        Some(u64::try_from(free / UNIT).unwrap_or(u64::MAX))
    }

    /// When the bucket will be as good as a new one.
    pub fn empty_at(self, rate: Rate) -> Instant {
        let nanos = self.level.div_ceil(u128::from(rate.0));
        self.at + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

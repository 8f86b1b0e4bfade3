//! The clocks of one machine: how far its monotonic and wall time are from the time of the simulation.
//!
//! Owns skew, drift and jumps, but not the simulation's time. The monotonic clock restarts at each boot and never goes back, but it may leap forward. The wall clock may
//! jump either way, as when an operator sets it.

use trialog_base::time::{Instant, Now, WallMs};

/// One machine's view of time. All arithmetic is in integer nanoseconds, so that no platform rounds differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clock {
    /// Simulated time at which the monotonic clock showed `origin`.
    booted: u64,
    /// The monotonic clock's value at boot.
    origin: u64,
    /// How much faster than simulated time this machine runs, in parts per million; negative is slower.
    drift_ppm: i64,
    /// Wall time at simulated time 0, in milliseconds since 1970, moved by jumps.
    wall_base_ms: i64,
    /// It is days off, and must not make anything expire.
    is_wrong: bool,
}

/// A millisecond of simulated time, in nanoseconds.
pub const MILLISECOND: u64 = 1_000_000;
/// A second of simulated time.
pub const SECOND: u64 = 1_000_000_000;

/// The largest error of a wall clock that is not wrong by days.
pub const SKEW_MS_MAX: i64 = 600_000;

/// Simulated time 0 on a wall clock without skew: 2026-01-01T00:00:00Z.
pub const EPOCH_MS: i64 = 1_767_225_600_000;

/// Whether a time that a broker has written is from a clock that was days ahead. `wall_ms` is any
/// other clock.
#[must_use]
pub fn is_days_ahead(written_ms: i64, wall_ms: i64) -> bool {
    written_ms.saturating_sub(wall_ms) > 86_400_000
}

impl Clock {
    /// A clock that is `skew_ms` off and drifts by `drift_ppm`.
    #[must_use]
    pub fn new(skew_ms: i64, drift_ppm: i64) -> Clock {
        Clock {
            booted: 0,
            origin: 1_000_000_000,
            drift_ppm,
            wall_base_ms: EPOCH_MS + skew_ms,
            is_wrong: false,
        }
    }

    /// The machine boots at simulated time `at`, and its monotonic clock restarts.
    pub fn boot(&mut self, at: u64) {
        self.booted = at;
    }

    /// Sets the wall clock to `off_ms` from true time. Relative jumps would add up to hours, and a broker that is an hour behind its clients
    /// rejects their records.
    pub fn set(&mut self, off_ms: i64) {
        self.wall_base_ms = EPOCH_MS + off_ms;
        self.is_wrong = off_ms.abs() > SKEW_MS_MAX;
    }

    /// Moves the monotonic clock forward by `ms`, as a bad migration of a virtual machine does.
    pub fn leap(&mut self, ms: u64) {
        self.origin += ms * MILLISECOND;
    }

    /// The latest wall-clock time by which its node may expire data at simulated time `at`. For a
    /// wrong clock, that is the true time plus the largest error of any other.
    #[must_use]
    pub fn expiry_ms_max(&self, at: u64) -> i64 {
        if !self.is_wrong {
            return self.now(at).wall.0;
        }
        // Clocks drift by less than a thousandth.
        let elapsed_ms = (at / MILLISECOND).cast_signed();
        EPOCH_MS + SKEW_MS_MAX + elapsed_ms + elapsed_ms / 1000 + 1
    }

    fn scaled(&self, span: u64) -> u64 {
        let rate = u128::try_from(1_000_000 + self.drift_ppm).unwrap_or(1_000_000);
        u64::try_from(u128::from(span) * rate / 1_000_000).unwrap_or(u64::MAX)
    }

    /// Both clocks at simulated time `at`.
    #[must_use]
    pub fn now(&self, at: u64) -> Now {
        let elapsed_ms = i64::try_from(self.scaled(at) / 1_000_000).unwrap_or(i64::MAX);
        Now {
            mono: Instant(self.origin + self.scaled(at.saturating_sub(self.booted))),
            wall: WallMs(self.wall_base_ms + elapsed_ms),
        }
    }

    /// The first simulated time at which the monotonic clock shows `mono` or more.
    #[must_use]
    pub fn simulated(&self, mono: Instant) -> u64 {
        let rate = u128::try_from(1_000_000 + self.drift_ppm).unwrap_or(1_000_000);
        let span = u128::from(mono.0.saturating_sub(self.origin)) * 1_000_000;
        self.booted
            .saturating_add(u64::try_from(span.div_ceil(rate)).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wakeup_is_never_early() {
        for drift in [-200, -1, 0, 1, 200] {
            let mut clock = Clock::new(0, drift);
            clock.boot(123_456_789);
            for mono in [
                1_000_000_000,
                1_000_000_001,
                5_432_109_876,
                3_600_000_000_000,
            ] {
                let at = clock.simulated(Instant(mono));
                assert!(clock.now(at).mono >= Instant(mono), "{drift} {mono}");
                assert!(at == 123_456_789 || clock.now(at - 1).mono < Instant(mono));
            }
        }
    }

    #[test]
    fn jumps_move_the_wall_only_and_do_not_add_up() {
        let mut clock = Clock::new(5, 0);
        let before = clock.now(2_000_000);
        assert_eq!(before.wall, WallMs(EPOCH_MS + 7));
        for _ in 0..2 {
            clock.set(-1000);
            let after = clock.now(2_000_000);
            assert_eq!(after.mono, before.mono);
            assert_eq!(after.wall, WallMs(EPOCH_MS + 2 - 1000));
        }
    }
}

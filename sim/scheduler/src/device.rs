//! A device that serves its queue in order, within limits of bytes and operations.

use std::fmt;
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_sim_base::choice::Draws;
use trialog_sim_base::clock::{MILLISECOND, SECOND};

/// A volume with bursts grants its bytes for periods of this many nanoseconds.
const PERIOD: u64 = 100 * MILLISECOND;
const BURST_BYTES_PER_SECOND: u64 = 2_000_000_000;

#[derive(Debug)]
pub struct Device {
    bytes_per_second: u64,
    operations_per_second: u64,
    /// It follows each operation, and does not delay the next.
    latency: Duration,
    /// It is very fast until the bytes of a period are used up, as a cloud volume or a cgroup is.
    has_bursts: bool,
    /// When it has served all that was submitted, in nanoseconds.
    idle_at: u64,
    /// The number of the last period in which it served bytes, and how many.
    used: (u64, u64),
}

impl Device {
    pub fn draw(draws: &mut Draws) -> Device {
        Device {
            bytes_per_second: draws.pick(&[20, 125, 125, 500, 1000]) * 1_000_000,
            operations_per_second: draws.pick(&[500, 3000, 3000, 10_000]),
            latency: Duration::from_micros(draws.pick(&[50, 1000, 5000])),
            has_bursts: draws.one_in(2),
            idle_at: 0,
            used: (0, 0),
        }
    }

    /// Returns when the operation completes.
    pub fn submit(&mut self, now: Instant, bytes: u64) -> Instant {
        let start = self.idle_at.max(now.0);
        let end = if self.has_bursts {
            self.serve_in_bursts(start, bytes)
        } else {
            start + bytes * SECOND / self.bytes_per_second
        };
        self.idle_at = end.max(start + SECOND / self.operations_per_second);
        Instant(self.idle_at) + self.latency
    }

    /// Delays all operations that are submitted from now on.
    pub fn stall(&mut self, now: Instant, duration: Duration) {
        self.idle_at = (Instant(self.idle_at).max(now) + duration).0;
    }

    /// The most bytes that it takes in `time`. `None` if it can exceed its rate for a while.
    pub fn bytes_in(&self, time: Duration) -> Option<u64> {
        (!self.has_bursts).then(|| self.bytes_per_second / 1000 * time.as_millis() as u64)
    }

    fn serve_in_bursts(&mut self, mut at: u64, mut bytes: u64) -> u64 {
        let period_bytes = self.bytes_per_second / (SECOND / PERIOD);
        loop {
            let period = at / PERIOD;
            if self.used.0 != period {
                self.used = (period, 0);
            }
            let served = bytes.min(period_bytes - self.used.1);
            self.used.1 += served;
            bytes -= served;
            at += served * SECOND / BURST_BYTES_PER_SECOND;
            if bytes == 0 {
                return at;
            }
            at = at.max((period + 1) * PERIOD);
        }
    }
}

impl fmt::Display for Device {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a device with {} MB/s{}, {} operations a second, and a latency of {:?}",
            self.bytes_per_second / 1_000_000,
            if self.has_bursts { " in bursts" } else { "" },
            self.operations_per_second,
            self.latency
        )
    }
}

//! Limits the rate at which all cleaning passes together read and write.

use std::time::Duration;

use trialog_base::time::Instant;

/// Unused time carries over for at most this long, so that the latency of the disk does not lower the rate.
const BURST: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, Default)]
pub struct Throttle {
    /// The bytes so far fit the rate at this time.
    pub resumes_at: Instant,
}

impl Throttle {
    pub fn charge(&mut self, now: Instant, bytes: usize, bytes_per_second: Option<u64>) {
        let Some(rate) = bytes_per_second else {
            self.resumes_at = Instant(0);
            return;
        };
        let earliest = Instant(now.0.saturating_sub(BURST.as_nanos() as u64));
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate.max(1);
        self.resumes_at = Instant(self.resumes_at.max(earliest).0.saturating_add(nanos));
    }
}

//! The speed of simulated machines and network links.

use serde::{Deserialize, Serialize};

use crate::choice::Draws;
use crate::clock::SKEW_MS_MAX;
use crate::net::Link;
use crate::text::nanos;

/// The typical latencies of a machine, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pace {
    /// A read, write or directory operation.
    #[serde(with = "nanos")]
    pub disk: u64,
    /// A sync.
    #[serde(with = "nanos")]
    pub sync: u64,
    /// A worker job.
    #[serde(with = "nanos")]
    pub work: u64,
    /// The gap between two chunks of long work, in which other inputs arrive.
    #[serde(with = "nanos")]
    pub chunk: u64,
}

/// The machine of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hardware {
    /// Its latencies.
    #[serde(rename = "latency")]
    pub pace: Pace,
    /// The error of its wall clock.
    pub skew_ms: i64,
    /// The drift of its clocks, in parts per million.
    pub drift_ppm: i64,
}

/// The largest drift. Checkers of timers rely on it.
pub const DRIFT_PPM_MAX: i64 = 500;

impl Hardware {
    /// Draws a machine's latencies and clock errors.
    pub fn draw(mut draws: Draws) -> Hardware {
        let mut log_scale = |low_us: u64, doublings: u64| {
            let base = low_us << draws.below(doublings);
            (base + draws.below(base)) * 1000
        };
        let mut pace = Pace {
            disk: log_scale(10, 7),
            sync: log_scale(150, 7),
            work: log_scale(5, 9),
            chunk: log_scale(1, 14),
        };
        // Without gaps, work that never ends shows as a livelock.
        if draws.one_in(4) {
            pace.chunk = 0;
        }
        Hardware {
            pace,
            skew_ms: draws.around_zero(SKEW_MS_MAX),
            drift_ppm: draws.around_zero(DRIFT_PPM_MAX),
        }
    }
}

/// Draws a link's latency, bandwidth and buffer.
pub fn draw_link(mut draws: Draws) -> Link {
    Link {
        latency: 30_000 << draws.below(9),
        per_kib: draws.between(100, 20_000),
        split_per_million: draws.pick(&[0, 10_000, 100_000, 500_000]),
        buffer: draws.pick(&[4 << 10, 64 << 10, 1 << 20]),
    }
}

//! Makes journal rounds wait for more batches while the device is short of operations.
//!
//! A cloud volume grants a number of operations for each period. Rounds that run back to back use
//! them up early, and the next round then stalls until the period ends. For example, 150 rounds of
//! 0.3 ms are followed by one of 55 ms. Half as many rounds, each twice as large, would never stall.
//!
//! So after two windows with many rounds and such stalls, the directory halves the rate of rounds.
//! That only helps if the batches keep arriving meanwhile. A client that waits for its responses,
//! such as librdkafka with its five requests in flight, would lose half of its throughput. So the
//! spacing ends when the bytes fall, and is not tried again for a while.
//!
//! A light load has too few rounds, and a fast disk no stalls. Only speed depends on this module.

use std::time::Duration;

use trialog_base::time::Instant;

const WINDOW: Duration = Duration::from_millis(250);
/// With fewer rounds in a window, they are not what uses up the operations.
const ROUNDS_MIN: u32 = 75;
/// A round has stalled if it took this long, and [`STALL_FACTOR`] times the window's average.
const STALL_MIN: Duration = Duration::from_millis(10);
const STALL_FACTOR: u32 = 10;
/// The time in stalls from which a window is short of operations.
const STALLS_MIN: Duration = Duration::from_millis(25);
const INTERVAL_MAX: Duration = Duration::from_millis(3);
/// A round may make up for this much lateness of the previous one, since timers have that resolution.
const SLACK: Duration = Duration::from_millis(1);
/// After this time, the directory finds out again whether it needs the spacing.
const STAY: Duration = Duration::from_secs(120);
/// If the bytes fall within this time, the spacing was the cause, and rests for [`PAUSE`].
const TRIAL: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_secs(15);

#[derive(Clone, Debug, Default)]
pub struct RoundSpacing {
    window: Window,
    previous: Window,
    spacing: Option<Spacing>,
    next_trial: Instant,
    /// The bytes that were appended since the last round began.
    waiting_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    start: Instant,
    rounds: u32,
    bytes: u64,
    /// The time in all rounds, and in those that have stalled.
    busy: Duration,
    stalled: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Spacing {
    since: Instant,
    interval: Duration,
    next_round: Instant,
    /// The bytes a millisecond before it began.
    rate_before: u64,
}

impl RoundSpacing {
    pub fn on_append(&mut self, bytes: u64) {
        self.waiting_bytes += bytes;
        self.window.bytes += bytes;
    }

    /// Until when the next round waits. A round with `enough_bytes` would gain nothing.
    pub fn wait_until(&self, now: Instant, enough_bytes: u64) -> Option<Instant> {
        let next = self.spacing?.next_round;
        (now < next && self.waiting_bytes < enough_bytes).then_some(next)
    }

    pub fn on_round_started(&mut self, now: Instant) {
        self.waiting_bytes = 0;
        if let Some(spacing) = &mut self.spacing {
            let late = now.since(spacing.next_round).min(SLACK);
            spacing.next_round = now + spacing.interval.saturating_sub(late);
        }
    }

    pub fn on_round_ended(&mut self, started: Instant, now: Instant) {
        let (duration, window) = (now.since(started), &mut self.window);
        let average = (window.busy - window.stalled) / window.rounds.max(1);
        if duration >= STALL_MIN.max(STALL_FACTOR * average) {
            window.stalled += duration;
        }
        window.busy += duration;
        window.rounds += 1;
        if now.since(window.start) >= WINDOW {
            self.decide(now);
            self.previous = std::mem::take(&mut self.window);
            self.window.start = now;
        }
    }

    /// Decides from the last two windows.
    fn decide(&mut self, now: Instant) {
        let (first, second) = (self.previous, self.window);
        let elapsed = now.since(first.start);
        let rate = (first.bytes + second.bytes) / elapsed.as_millis() as u64;
        let is_short = first.is_short_of_operations() && second.is_short_of_operations();
        let interval = (2 * elapsed / (first.rounds + second.rounds)).min(INTERVAL_MAX);
        match self.spacing {
            Some(spacing) if first.start < spacing.since => {}
            Some(spacing)
                if rate < spacing.rate_before / 4 * 3 || now.since(spacing.since) >= STAY =>
            {
                if now.since(spacing.since) <= TRIAL {
                    self.next_trial = now + PAUSE;
                }
                self.spacing = None;
            }
            Some(spacing) if spacing.interval >= interval => {}
            _ if is_short && self.next_trial <= now => {
                self.spacing = Some(Spacing {
                    since: now,
                    interval,
                    next_round: now,
                    rate_before: rate,
                });
            }
            _ => {}
        }
    }
}

impl Window {
    fn is_short_of_operations(&self) -> bool {
        self.rounds >= ROUNDS_MIN && self.stalled >= STALLS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_micros(300);
    const PERIOD_NANOS: u64 = 100_000_000;

    #[derive(Clone, Copy)]
    enum Load {
        /// A batch arrives at this interval.
        Steady(Duration),
        /// A batch arrives when the previous one is committed.
        Sequential,
    }

    #[derive(Default)]
    struct Counts {
        batches: u64,
        stalls: u64,
        waits: u64,
    }

    /// One minute on a device that grants `limit` rounds in each period.
    fn run(load: Load, limit: u64) -> Counts {
        let (mut spacing, mut counts) = (RoundSpacing::default(), Counts::default());
        let (mut now, mut arrival) = (Instant(0), Instant(0));
        let mut used = vec![0; 700];
        while now.0 < 600 * PERIOD_NANOS {
            now = now.max(arrival);
            if let Some(until) = spacing.wait_until(now, u64::MAX) {
                counts.waits += 1;
                now = until;
            }
            while arrival <= now {
                counts.batches += 1;
                spacing.on_append(1000);
                arrival = match load {
                    Load::Steady(interval) => arrival + interval,
                    Load::Sequential => now + ROUND,
                };
            }
            spacing.on_round_started(now);
            let (started, period) = (now, now.0 / PERIOD_NANOS);
            used[period as usize] += 1;
            if used[period as usize] > limit {
                counts.stalls += 1;
                now = Instant((period + 1) * PERIOD_NANOS);
            }
            now = now + ROUND;
            spacing.on_round_ended(started, now);
        }
        counts
    }

    #[test]
    fn a_steady_load_stops_stalling() {
        assert!(run(Load::Steady(ROUND), 150).stalls < 10);
    }

    #[test]
    fn a_light_load_and_a_fast_disk_never_wait() {
        assert_eq!(run(Load::Steady(Duration::from_millis(2)), 150).waits, 0);
        assert_eq!(run(Load::Steady(ROUND), u64::MAX).waits, 0);
    }

    #[test]
    fn a_sequential_producer_keeps_its_throughput() {
        assert!(run(Load::Sequential, 150).batches > 600 * 145);
    }
}

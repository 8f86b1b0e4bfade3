//! Reads every segment once in each period, so that damage is found while other replicas are intact.
//!
//! The scrubber stores no position. A hash of a segment's name gives it a fixed time within the
//! period, so a broker that restarts every day still reads all its segments. A *sweep* visits the
//! logs in order, and reads the segments whose time has come since the previous sweep.

use std::ops::Range;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::rng::keyed;
use trialog_wire::ids::{LogId, Offset};

use crate::disk::{Io, Timer};
use crate::instrumentation::Mutant;
use crate::partition::{Log, Logs, Scrubbing};

const SWEEPS_PER_PERIOD: u64 = 1_000;
const SWEEP_INTERVAL_MS_MIN: u64 = 500;
/// The scrubber reads so many times as fast as its period requires, so it is mostly idle.
const RATE_FACTOR: u64 = 4;
const BYTES_PER_MS_MIN: u64 = 1_000;
/// The pause after a chunk of logs, and while a log is busy.
const BACKOFF_MS: u64 = 10;

#[derive(Clone, Debug, Default)]
pub struct Scrubber {
    /// The wall times that the current or last sweep covers, in milliseconds.
    window: Range<u64>,
    /// The log that the sweep has reached; `None` between sweeps.
    cursor: Option<LogId>,
    /// The size of the logs that this sweep has reached, and of all in the previous one.
    swept_bytes: u64,
    total_bytes: u64,
}

impl Scrubber {
    /// Sets the timer of the next sweep.
    pub fn schedule(cx: &Cx<'_>, io: &mut Io) {
        if io.config.scrub_period_ms > 0 {
            io.schedule.after(cx, sweep_interval_ms(io), Timer::Scrub);
        }
    }

    pub fn on_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        if io.is_stopping() {
            return;
        }
        mutate!(cx.mutants, Mutant::NeverScrub => return);
        if self.cursor.is_none() {
            self.start_sweep(cx, io);
            mutate!(cx.mutants, Mutant::SkipSegmentsBetweenSweeps
                => self.window.start = self.window.end - sweep_interval_ms(io) / 2);
            self.move_to(io, logs, LogId(0));
        }
        let mut delay_ms = BACKOFF_MS;
        for _ in 0..Logs::CHUNK {
            let Some(id) = self.cursor else {
                return Scrubber::schedule(cx, io);
            };
            match logs.get_mut(id).map(|log| log.scrub(cx, io)) {
                Some(Scrubbing::Started(bytes)) => {
                    delay_ms = (bytes / self.bytes_per_ms(io)).max(1);
                    break;
                }
                Some(Scrubbing::Busy) => break,
                Some(Scrubbing::Done) | None => self.move_to(io, logs, LogId(id.0 + 1)),
            }
        }
        io.schedule.after(cx, delay_ms, Timer::Scrub);
    }

    /// The first sweep also covers the interval before the start, in which the node was restarting.
    fn start_sweep(&mut self, cx: &Cx<'_>, io: &Io) {
        let now_ms = cx.now.wall.0.unsigned_abs();
        let from_ms = match self.window.end {
            0 => now_ms.saturating_sub(3 * sweep_interval_ms(io)),
            previous => previous.min(now_ms),
        };
        self.window = from_ms..now_ms;
        self.total_bytes = std::mem::take(&mut self.swept_bytes);
    }

    fn move_to(&mut self, io: &Io, logs: &mut Logs, from: LogId) {
        self.cursor = logs.first_from(from);
        if let Some(log) = self.cursor.and_then(|id| logs.get_mut(id)) {
            self.swept_bytes += log.view().size_bytes();
            let (period_ms, key) = (io.config.scrub_period_ms, key_of(io, log));
            let time_of = |base: Offset| keyed(key, 0, [base.0.unsigned_abs()]) % period_ms;
            log.select_for_scrub(|base| contains(&self.window, period_ms, time_of(base)));
        }
    }

    fn bytes_per_ms(&self, io: &Io) -> u64 {
        let bytes = self.total_bytes.max(self.swept_bytes);
        (bytes.saturating_mul(RATE_FACTOR) / io.config.scrub_period_ms).max(BYTES_PER_MS_MIN)
    }
}

fn sweep_interval_ms(io: &Io) -> u64 {
    (io.config.scrub_period_ms / SWEEPS_PER_PERIOD).max(SWEEP_INTERVAL_MS_MIN)
}

/// It differs between brokers, so the replicas of a segment are read at different times.
fn key_of(io: &Io, log: &Log) -> u64 {
    let identity = log.identity();
    let topic = u128::from_be_bytes(identity.topic_id.0) as u64;
    let ids = [identity.partition.0, io.config.node_id.0];
    keyed(topic, 0, ids.map(|id| u64::from(id.unsigned_abs())))
}

/// Whether `window` has a time that is `time_ms` into a period.
fn contains(window: &Range<u64>, period_ms: u64, time_ms: u64) -> bool {
    let wait_ms = (time_ms + period_ms - window.start % period_ms) % period_ms;
    wait_ms < window.end - window.start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_windows_have_each_time_once_in_a_period() {
        for time_ms in 0..100 {
            let windows = [1_070..1_095, 1_095..1_095, 1_095..1_130, 1_130..1_170];
            let due = windows
                .iter()
                .filter(|window| contains(window, 100, time_ms));
            assert_eq!(due.count(), 1, "{time_ms}");
            assert!(contains(&(1_070..1_400), 100, time_ms));
        }
    }
}

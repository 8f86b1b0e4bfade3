//! The time by which points expire. One wrong clock cannot advance it far.
//!
//! While a backup runs, its timeline follows the monotonic clock. Only the wall clock measures the
//! pause between two runs, so a pause counts as no longer than two earlier ones have been:
//!
//! | Pauses on the wall clock | On the timeline |
//! |---|---|
//! | A service restarts 8 days later, after an outage or a jump | 5 minutes |
//! | Nightly runs: 1 day, 1 day, 1 day, 9 days | 5 minutes, 5 minutes, 1 day, 1 day and 5 minutes |
//!
//! So a correct jump delays the expiry of the earlier points, but never stops it.

use serde::{Deserialize, Serialize};
use trialog_base::mutate;

use super::catalog::CLOCK_STEP_MIN_MS;
use super::point::Point;
use crate::Mutant;
use crate::io::Host;

/// So much of any pause counts.
pub const TRUSTED_PAUSE_MS: i64 = 300_000;
/// Enough for two weekends between the runs of workdays.
const PAUSES_MAX: usize = 16;

/// The position of a point on the timeline.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timeline {
    /// It starts at the wall clock of the first run, and never goes back.
    time_ms: i64,
    /// The last pauses between runs, on the wall clock, oldest first.
    pauses_ms: Vec<i64>,
}

/// Continues the timeline during one run.
pub struct Stopwatch {
    start: Timeline,
    start_uptime_ms: i64,
}

impl Stopwatch {
    /// Starts a run after the `previous` point, if there is one.
    pub fn start(host: &mut dyn Host, previous: Option<&Point>) -> Stopwatch {
        let now_ms = host.now_ms();
        let mut start = Timeline {
            time_ms: previous.map_or(now_ms, time_of),
            pauses_ms: Vec::new(),
        };
        if let Some(previous) = previous {
            let earlier = previous.timeline.iter().flat_map(|line| &line.pauses_ms);
            start.pauses_ms.extend(earlier);
            let pause_ms = now_ms.saturating_sub(previous.written_ms);
            let counted_ms = pause_ms.clamp(0, start.pause_max_ms());
            mutate!(host.mutants(), Mutant::CountClockJump => let counted_ms = pause_ms.max(0));
            start.time_ms = start.time_ms.saturating_add(counted_ms);
            start.note_pause(pause_ms);
        }
        Stopwatch {
            start,
            start_uptime_ms: host.uptime_ms(),
        }
    }

    /// The position of a point that is written now.
    pub fn read(&self, uptime_ms: i64) -> Timeline {
        let run_ms = uptime_ms - self.start_uptime_ms;
        let mut timeline = self.start.clone();
        timeline.time_ms = timeline.time_ms.saturating_add(run_ms);
        // The old outages of a service are no schedule.
        timeline.pauses_ms.retain(|pause_ms| *pause_ms > run_ms / 4);
        timeline
    }
}

/// The time of a point on the timeline. Releases before 0.8.0 store only the wall clock.
pub fn time_of(point: &Point) -> i64 {
    let timeline = point.timeline.as_ref();
    timeline.map_or(point.written_ms, |timeline| timeline.time_ms)
}

/// The present time on the timeline, for a process that does not write the backup.
pub fn present_ms(newest: &Point, now_ms: i64) -> i64 {
    let pause_ms = now_ms.saturating_sub(newest.written_ms);
    time_of(newest).saturating_add(pause_ms.clamp(0, TRUSTED_PAUSE_MS))
}

impl Timeline {
    /// The longest earlier pause may have been an outage or a jump, so the second longest decides.
    fn pause_max_ms(&self) -> i64 {
        let mut pauses_ms = self.pauses_ms.clone();
        pauses_ms.sort_unstable();
        let usual_ms = pauses_ms.into_iter().nth_back(1).unwrap_or(0);
        usual_ms.max(0).saturating_add(TRUSTED_PAUSE_MS)
    }

    fn note_pause(&mut self, pause_ms: i64) {
        if pause_ms <= -CLOCK_STEP_MIN_MS {
            // A clock that jumps back and forth must not look like a schedule.
            self.pauses_ms.clear();
        } else if pause_ms > TRUSTED_PAUSE_MS {
            self.pauses_ms.push(pause_ms);
            self.pauses_ms
                .drain(..self.pauses_ms.len().saturating_sub(PAUSES_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::{Mutants, Progress};

    const HOUR_MS: i64 = 3_600_000;

    struct Clock(i64, Mutants);

    /// The whole hours that each pause counts as. After it, the backup runs for `run_hours`.
    fn counted(pauses: &[i64], run_hours: i64) -> Vec<i64> {
        let mut point = Point::default();
        let counted = pauses.iter().map(|hours| {
            let mut clock = Clock(point.written_ms + hours * HOUR_MS, Mutants::NONE);
            let stopwatch = Stopwatch::start(&mut clock, Some(&point));
            let before_ms = time_of(&point);
            point.timeline = Some(stopwatch.read(run_hours * HOUR_MS));
            point.written_ms = clock.0 + run_hours * HOUR_MS;
            (time_of(&point) - before_ms) / HOUR_MS - run_hours
        });
        counted.collect()
    }

    #[test]
    fn the_pauses_of_a_schedule_count_even_if_they_differ() {
        assert_eq!(counted(&[24, 24, 24, 216, 24], 0), [0, 0, 24, 24, 24]);
        assert_eq!(counted(&[1, 23, 1, 23, 1, 23], 0), [0, 0, 1, 1, 1, 23]);
    }

    #[test]
    fn jumps_and_old_outages_are_no_schedule() {
        assert_eq!(counted(&[192, -192, 192, -192, 192], 0), [0; 5]);
        assert_eq!(counted(&[48, 48, 48], 200), [0; 3]);
    }

    impl Host for Clock {
        fn now_ms(&self) -> i64 {
            self.0
        }

        fn uptime_ms(&self) -> i64 {
            0
        }

        fn note(&mut self, _: &str) {}

        fn warn(&mut self, _: &str) {}

        fn progress(&mut self, _: Progress) {}

        fn mutants(&mut self) -> &mut Mutants {
            &mut self.1
        }
    }
}

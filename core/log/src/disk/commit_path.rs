//! Decides by measurement whether a log directory commits through its journal or its segments.
//!
//! The journal needs one flush for any number of logs, but writes each byte twice. Segments get each
//! byte once, but each file in a sync round has a cost. Which is faster depends on the device, the
//! file system and the load, so the directory tries both:
//!
//! 1. It uses the journal, and measures the rate of appends over whole writeback cycles. A shorter
//!    window would miss the second write.
//! 2. After two windows in which large rounds took a quarter of the time, the journal may be the
//!    limit. The directory switches to the segments.
//! 3. If they are only a little slower, the device may be short of operations: each batch costs a
//!    write and a sync of its file. So the trial repeats with batches that [gather](Gathering) for a
//!    few milliseconds. On a device without that limit, the wait only costs speed.
//! 4. It returns when the rate falls below the journal's, because the segments are slower or the
//!    load has dropped. It also returns after many windows, to measure the journal again.
//!
//! Only speed depends on the choice: any batch may take either path. Small batches always take the
//! journal, because a sync of their segment would write several times their size. They never gather.

use std::time::Duration;

use trialog_base::time::Instant;
use trialog_wire::ids::LogId;

use super::gathering::Gathering;
use crate::config::StoreConfig;

const WINDOW_MIN: Duration = Duration::from_secs(1);
/// The windows from a failed trial of the segments to the next.
const PAUSE_WINDOWS: u32 = 30;
/// The windows after which the journal's rate is outdated.
const STAY_WINDOWS: u32 = 100;
/// While the segments are faster, this fraction of `journal_bypass_bytes` bypasses the journal.
const BYPASS_DIVISOR: u64 = 32;

#[derive(Clone, Debug, Default)]
pub struct CommitPath {
    path: Path,
    window: Window,
    next_trial: Instant,
    pub gathering: Gathering,
}

#[derive(Clone, Copy, Debug, Default)]
enum Path {
    #[default]
    Journal,
    /// The last window had a backlog. That may have begun late in it, so its rate proves nothing.
    BackloggedJournal,
    Segments(Trial),
}

/// Rates are in bytes a millisecond.
#[derive(Clone, Copy, Debug)]
struct Trial {
    journal_rate: u64,
    window: Duration,
    /// The windows that have ended. The first, a half one, pays for the journal's last writeback.
    ended: u32,
    /// A moving average, so that one slow window does not end the trial.
    rate: u64,
    /// Otherwise each batch is written at once.
    gathers: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    start: Instant,
    bytes: u64,
    /// The time in rounds of at least `journal_bypass_bytes`.
    backlog: Duration,
}

impl CommitPath {
    /// A log with so many bytes to commit syncs its segment.
    pub fn bypass_bytes(&self, config: &StoreConfig) -> u64 {
        match self.path {
            Path::Journal | Path::BackloggedJournal => config.journal_bypass_bytes,
            Path::Segments(_) => config.journal_bypass_bytes / BYPASS_DIVISOR,
        }
    }

    /// Lets a batch of `log` that bypasses the journal wait for others. Returns false if it is to
    /// be written at once.
    pub fn gather(&mut self, log: LogId, bytes: u64, config: &StoreConfig) -> bool {
        match self.path {
            Path::Segments(trial) if trial.gathers && bytes < config.journal_bypass_bytes => {
                // The journal's rate is half of the device's, because it writes each byte twice.
                let device_rate = 2 * trial.journal_rate;
                self.gathering.add(log, bytes, device_rate, config);
                true
            }
            Path::Journal | Path::BackloggedJournal | Path::Segments(_) => false,
        }
    }

    pub fn on_append(&mut self, now: Instant, bytes: u64) {
        if let Path::Segments(trial) = self.path {
            let window = trial.window / if trial.ended == 0 { 2 } else { 1 };
            if now.since(self.window.start) >= window {
                self.path = self.end_trial_window(now, trial);
            }
        }
        self.window.bytes += bytes;
    }

    /// A journal round of at least `journal_bypass_bytes` has taken this time.
    pub fn on_large_round(&mut self, duration: Duration) {
        self.window.backlog += duration;
    }

    /// A writeback cycle has ended.
    pub fn on_written_back(&mut self, now: Instant) {
        let window = now.since(self.window.start);
        if window < WINDOW_MIN || matches!(self.path, Path::Segments(_)) {
            return;
        }
        // The writeback can stall all commits for half of a window.
        let has_backlog = self.window.backlog >= window / 4;
        let journal_rate = self.end_window(now);
        self.path = match self.path {
            _ if !has_backlog => Path::Journal,
            Path::BackloggedJournal if self.next_trial <= now => Path::Segments(Trial {
                journal_rate,
                window,
                ended: 0,
                rate: 0,
                gathers: false,
            }),
            _ => Path::BackloggedJournal,
        };
    }

    fn end_trial_window(&mut self, now: Instant, mut trial: Trial) -> Path {
        let was_idle = now.since(self.window.start) >= 2 * trial.window;
        let rate = self.end_window(now);
        trial.ended = trial.ended.saturating_add(1);
        trial.rate = match trial.ended {
            1 => trial.journal_rate,
            2 => rate,
            _ => (3 * trial.rate + rate) / 4,
        };
        let is_slower = trial.rate < trial.journal_rate;
        if is_slower && trial.ended == 2 {
            let is_close = trial.rate >= trial.journal_rate / 4 * 3;
            if is_close && !was_idle && !trial.gathers {
                return Path::Segments(Trial {
                    ended: 1,
                    gathers: true,
                    ..trial
                });
            }
            self.next_trial = now + PAUSE_WINDOWS * trial.window;
        }
        if is_slower || was_idle || trial.ended > STAY_WINDOWS {
            return Path::Journal;
        }
        Path::Segments(trial)
    }

    /// Starts the next window, and returns the rate of the last.
    fn end_window(&mut self, now: Instant) -> u64 {
        let ended = std::mem::take(&mut self.window);
        self.window.start = now;
        ended.bytes / now.since(ended.start).as_millis().max(1) as u64
    }
}

#[cfg(test)]
impl CommitPath {
    /// A directory whose batches gather, on a device with `device_rate` bytes a millisecond.
    pub fn gathering_at(now: Instant, device_rate: u64) -> CommitPath {
        let trial = Trial {
            journal_rate: device_rate / 2,
            window: WINDOW_MIN,
            ended: 1,
            rate: 0,
            gathers: true,
        };
        let mut path = CommitPath {
            path: Path::Segments(trial),
            ..CommitPath::default()
        };
        path.window.start = now;
        path
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(10);

    #[derive(Default)]
    struct Directory {
        path: CommitPath,
        now: Instant,
        /// The capacity of the segments with batches that gather.
        gathered: u64,
    }

    impl Directory {
        fn gathers(&self) -> bool {
            matches!(self.path.path, Path::Segments(trial) if trial.gathers)
        }

        /// Offers `load` to paths with these capacities. Returns the segments' percentage of the time.
        fn run(&mut self, seconds: u64, load: u64, [journal, segments]: [u64; 2]) -> u64 {
            let mut ticks_on_segments = 0;
            for tick in 1..=100 * seconds {
                self.now = self.now + TICK;
                if matches!(self.path.path, Path::Segments(_)) {
                    ticks_on_segments += 1;
                    let capacity = if self.gathers() {
                        self.gathered
                    } else {
                        segments
                    };
                    self.path.on_append(self.now, load.min(capacity));
                    continue;
                }
                self.path.on_append(self.now, load.min(journal));
                if load > journal {
                    self.path.on_large_round(TICK);
                }
                if tick % 60 == 0 {
                    self.path.on_written_back(self.now);
                }
            }
            ticks_on_segments / seconds
        }
    }

    #[test]
    fn a_load_without_a_backlog_stays_on_the_journal() {
        assert_eq!(Directory::default().run(60, 900, [1000, 2000]), 0);
    }

    #[test]
    fn a_backlog_takes_the_faster_path() {
        assert!(Directory::default().run(600, 1500, [1000, 2000]) >= 95);
        assert!(Directory::default().run(600, 1500, [1000, 700]) <= 5);
    }

    #[test]
    fn batches_gather_only_where_that_beats_the_journal() {
        let run = |segments, gathered| {
            let mut directory = Directory {
                gathered,
                ..Directory::default()
            };
            let percentage = directory.run(60, 3000, [1000, segments]);
            (percentage, directory.gathers())
        };
        assert!(matches!(run(950, 1300), (90.., true)));
        assert!(matches!(run(950, 900), (..=12, false)));
        assert!(matches!(run(2000, 3000), (90.., false)));
    }

    #[test]
    fn the_journal_returns_when_the_load_drops() {
        let mut directory = Directory::default();
        assert!(directory.run(30, 3000, [1000, 2000]) >= 90);
        directory.run(6, 100, [1000, 2000]);
        assert_eq!(directory.run(30, 100, [1000, 2000]), 0);
    }

    #[test]
    fn a_journal_that_was_slow_by_chance_is_measured_again() {
        let mut directory = Directory::default();
        assert!(directory.run(30, 3000, [500, 800]) >= 90);
        directory.run(120, 3000, [1000, 800]);
        assert!(directory.run(600, 3000, [1000, 800]) <= 8);
    }
}

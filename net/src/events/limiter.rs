//! Limits repeated log lines, and counts those that it drops.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

use tokio::time::Instant;
use trialog_base::event::Level;

const WINDOW: Duration = Duration::from_secs(10);

/// The lines of one event name that a window allows.
#[derive(Clone, Copy)]
pub(super) struct Quota {
    /// For one partition, group or peer, so that a noisy one cannot hide the others.
    pub per_subject: u32,
    /// For all subjects. This also bounds the limiter's memory.
    pub total: u32,
}

#[derive(Default)]
pub(super) struct Limiter {
    /// `None` until the first line of a window.
    window_end: Option<Instant>,
    counts: BTreeMap<&'static str, Counts>,
}

#[derive(Default)]
struct Counts {
    by_subject: BTreeMap<u64, u32>,
    logged: u32,
    suppressed: u64,
    /// The highest level of a suppressed line.
    suppressed_level: Option<Level>,
}

impl Limiter {
    /// Counts a line. True if it may be logged.
    pub fn allows(
        &mut self,
        now: Instant,
        level: Level,
        event: &'static str,
        subject: impl Hash,
        quota: Quota,
    ) -> bool {
        self.window_end.get_or_insert(now + WINDOW);
        let counts = self.counts.entry(event).or_default();
        if counts.logged < quota.total {
            let subject = BuildHasherDefault::<DefaultHasher>::new().hash_one(subject);
            let of_subject = counts.by_subject.entry(subject).or_default();
            if *of_subject < quota.per_subject {
                *of_subject += 1;
                counts.logged += 1;
                return true;
            }
        }
        counts.suppressed += 1;
        counts.suppressed_level = counts.suppressed_level.max(Some(level));
        false
    }

    /// Reads the clock only while a window is open.
    pub fn is_window_over(&self, now: impl FnOnce() -> Instant) -> bool {
        self.window_end.is_some_and(|end| end <= now())
    }

    /// Ends the window. Returns the number and the highest level of the dropped lines, for each event name that had any.
    pub fn reset(&mut self) -> impl Iterator<Item = (&'static str, u64, Level)> + use<> {
        let counts = std::mem::take(self).counts.into_iter();
        counts.filter_map(|(event, counts)| {
            Some((event, counts.suppressed, counts.suppressed_level?))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_hides_nothing_else() {
        let (mut limiter, now) = (Limiter::default(), Instant::now());
        let quota = Quota {
            per_subject: 2,
            total: 5,
        };
        let mut allows = |event, subject| limiter.allows(now, Level::Info, event, subject, quota);
        assert_eq!((0..100).filter(|_| allows("a", 0)).count(), 2);
        assert_eq!((1..=100).filter(|subject| allows("a", *subject)).count(), 3);
        assert!(allows("b", 0));
        assert_eq!(limiter.counts["a"].by_subject.len(), 4);
        assert!(!limiter.is_window_over(|| now) && limiter.is_window_over(|| now + WINDOW));
        assert_eq!(Vec::from_iter(limiter.reset()), [("a", 195, Level::Info)]);
        assert!(limiter.allows(now + WINDOW, Level::Info, "a", 0, quota));
    }
}

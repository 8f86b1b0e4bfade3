//! Timers identified by a key. Setting a key again moves its deadline.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::time::Instant;

/// A set of deadlines, at most one for each key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timers<K> {
    due: BTreeSet<(Instant, K)>,
    at: BTreeMap<K, Instant>,
}

impl<K> Default for Timers<K> {
    fn default() -> Timers<K> {
        Timers {
            due: BTreeSet::new(),
            at: BTreeMap::new(),
        }
    }
}

impl<K: Clone + Ord> Timers<K> {
    /// Sets the deadline of `key` to `at`, replacing any earlier setting.
    pub fn set(&mut self, key: K, at: Instant) {
        if let Some(before) = self.at.insert(key.clone(), at) {
            self.due.remove(&(before, key.clone()));
        }
        self.due.insert((at, key));
    }

    /// Cancels the timer of `key`. Returns true if it was set.
    pub fn cancel(&mut self, key: &K) -> bool {
        let at = self.at.remove(key);
        at.is_some_and(|at| self.due.remove(&(at, key.clone())))
    }

    /// When `key` is due.
    #[must_use]
    pub fn when(&self, key: &K) -> Option<Instant> {
        self.at.get(key).copied()
    }

    /// Takes the next key that is due by `now`.
    pub fn take_due(&mut self, now: Instant) -> Option<K> {
        let (at, _) = self.due.first()?;
        if *at > now {
            return None;
        }
        let (_, key) = self.due.pop_first()?;
        self.at.remove(&key);
        Some(key)
    }

    /// When the next key is due.
    #[must_use]
    pub fn next(&self) -> Option<Instant> {
        self.due.first().map(|(at, _)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_expires_once_at_its_latest_setting() {
        let mut timers = Timers::default();
        timers.set("a", Instant(5));
        timers.set("b", Instant(6));
        timers.set("a", Instant(9));
        assert_eq!(timers.next(), Some(Instant(6)));
        assert_eq!(timers.take_due(Instant(8)), Some("b"));
        assert_eq!(timers.take_due(Instant(8)), None);
        assert!(timers.cancel(&"a") && !timers.cancel(&"a"));
        assert_eq!(timers.next(), None);
    }
}

//! An ordered set of logs, for the sets that each batch changes.

use trialog_wire::ids::LogId;

/// Log ids are consecutive, so one word holds up to 64 members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSet {
    /// Each word's first id and its members, in order. No word is empty.
    words: Vec<(u32, u64)>,
}

impl LogSet {
    /// Whether it has no member.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    /// Adds `log`, unless it is a member.
    #[inline]
    pub fn insert(&mut self, log: LogId) {
        let (first, bit) = split(log);
        match self.words.binary_search_by_key(&first, |word| word.0) {
            Ok(index) => self.words[index].1 |= bit,
            Err(index) => self.words.insert(index, (first, bit)),
        }
    }

    /// Removes `log`, if it is a member.
    #[inline]
    pub fn remove(&mut self, log: LogId) {
        let (first, bit) = split(log);
        if let Ok(index) = self.words.binary_search_by_key(&first, |word| word.0) {
            self.words[index].1 &= !bit;
            if self.words[index].1 == 0 {
                self.words.remove(index);
            }
        }
    }

    /// Removes and returns the lowest member.
    pub fn pop_first(&mut self) -> Option<LogId> {
        let first = self.iter().next()?;
        self.remove(first);
        Some(first)
    }

    /// The members, in order.
    pub fn iter(&self) -> impl Iterator<Item = LogId> {
        self.words.iter().flat_map(|&(first, mut bits)| {
            std::iter::from_fn(move || {
                let lowest = bits.trailing_zeros();
                bits &= bits.checked_sub(1)?;
                Some(LogId(first + lowest))
            })
        })
    }
}

impl Extend<LogId> for LogSet {
    fn extend<I: IntoIterator<Item = LogId>>(&mut self, logs: I) {
        logs.into_iter().for_each(|log| self.insert(log));
    }
}

#[inline]
fn split(log: LogId) -> (u32, u64) {
    (log.0 / u64::BITS * u64::BITS, 1 << (log.0 % u64::BITS))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::rng::keyed;

    #[test]
    fn it_equals_a_b_tree() {
        let (mut set, mut model) = (LogSet::default(), BTreeSet::new());
        for step in 0..4_000 {
            let draw = |what, bound| keyed(0, 0, [step, what]) % bound;
            let log = LogId((draw(0, 200) as u32).wrapping_sub(70));
            match draw(1, 3) {
                0 => assert_eq!(set.pop_first(), model.pop_first()),
                1 => {
                    set.remove(log);
                    model.remove(&log);
                }
                _ => {
                    set.insert(log);
                    model.insert(log);
                }
            }
            assert!(set.iter().eq(model.iter().copied()));
            assert_eq!(set.is_empty(), model.is_empty());
        }
    }
}

//! A set of offsets, kept as ranges.

use std::ops::Range;

/// Some offsets of one log. The ranges ascend, are not empty, and do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets(Vec<Range<i64>>);

impl Offsets {
    /// Adds a range.
    pub fn insert(&mut self, new: Range<i64>) {
        if new.is_empty() {
            return;
        }
        let first = self.0.partition_point(|range| range.end < new.start);
        let end = self.0.partition_point(|range| range.start <= new.end);
        let joined = self.0.drain(first..end).fold(new, |joined, range| {
            joined.start.min(range.start)..joined.end.max(range.end)
        });
        self.0.insert(first, joined);
    }

    /// The ranges, in order.
    #[must_use]
    pub fn ranges(&self) -> &[Range<i64>] {
        &self.0
    }

    /// The number of offsets.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0
            .iter()
            .map(|range| range.end.abs_diff(range.start))
            .sum()
    }

    /// Whether the set has this offset.
    #[must_use]
    pub fn contains(&self, offset: i64) -> bool {
        self.0.iter().any(|range| range.contains(&offset))
    }

    /// Shortens a log that ends at `end` until its last offset is not in the set.
    #[must_use]
    pub fn trim(&self, end: i64) -> i64 {
        let last = self.0.iter().find(|range| range.contains(&(end - 1)));
        last.map_or(end, |range| range.start)
    }
}

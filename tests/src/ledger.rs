//! What a cluster has acknowledged and delivered to its clients, and the check that it has kept it.
//!
//! It does no IO. A workload records each response, and reads the topic for the check.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// The partition and offset of a record.
pub type Position = (i32, i64);

/// The values of a topic's records.
pub type Records<V> = BTreeMap<Position, V>;

/// A verdict lists at most so many complaints of one kind.
const EXAMPLES_MAX: usize = 5;

/// The records of one topic that must survive.
#[derive(Clone, Debug)]
pub struct Ledger<V> {
    /// In the order of the responses. After a loss, two values may have the same position.
    acknowledged: Vec<(Position, V)>,
    /// By partition, one past the highest offset in `acknowledged`.
    acknowledged_ends: BTreeMap<i32, i64>,
    /// Duplicates whose acknowledgement had no offset.
    acknowledged_somewhere: BTreeSet<V>,
    delivered: Records<V>,
    complaints: Vec<String>,
}

/// The result of comparing a ledger with its topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The distinct values that were acknowledged.
    pub acknowledged: usize,
    /// The records in the topic.
    pub found: usize,
    /// The acknowledged values that are not at their positions.
    pub lost: usize,
    /// Every violation in words, losses included, with at most a few of a kind.
    pub complaints: Vec<String>,
}

impl<V> Default for Ledger<V> {
    fn default() -> Self {
        Ledger {
            acknowledged: Vec::new(),
            acknowledged_ends: BTreeMap::new(),
            acknowledged_somewhere: BTreeSet::new(),
            delivered: Records::new(),
            complaints: Vec::new(),
        }
    }
}

impl<V: Ord + Debug> Ledger<V> {
    /// Records that a producer has received this position for `value`.
    pub fn acknowledge(&mut self, position: Position, value: V) {
        let (partition, offset) = position;
        let end = self.acknowledged_ends.entry(partition).or_default();
        *end = (offset + 1).max(*end);
        self.acknowledged.push((position, value));
    }

    /// Records an acknowledgement without an offset.
    pub fn acknowledge_somewhere(&mut self, value: V) {
        self.acknowledged_somewhere.insert(value);
    }

    /// Records that a consumer has received `value`. Its position must never deliver another.
    pub fn deliver(&mut self, position: Position, value: V) {
        if let Some(earlier) = self.delivered.get(&position)
            && *earlier != value
        {
            self.complain(format!(
                "{position:?} delivered {earlier:?}, and later {value:?}"
            ));
        }
        self.delivered.insert(position, value);
    }

    /// Records a violation that the workload has found, for the next verdict.
    pub fn complain(&mut self, complaint: String) {
        self.complaints.push(complaint);
    }

    /// The acknowledged records, in the order of the responses.
    pub fn acknowledged(&self) -> &[(Position, V)] {
        &self.acknowledged
    }

    /// The records that consumers have received.
    pub fn delivered(&self) -> &Records<V> {
        &self.delivered
    }

    /// One past the highest acknowledged offset of the partition, or 0.
    pub fn acknowledged_end(&self, partition: i32) -> i64 {
        self.acknowledged_ends.get(&partition).copied().unwrap_or(0)
    }

    /// One past the highest delivered offset of the partition, or 0.
    pub fn delivered_end(&self, partition: i32) -> i64 {
        let mut records = self.delivered.range((partition, 0)..(partition + 1, 0));
        records.next_back().map_or(0, |((_, offset), _)| offset + 1)
    }

    /// The acknowledged records that are not at their positions in `found`.
    pub fn lost(&self, found: &Records<V>) -> Vec<&(Position, V)> {
        let acknowledged = self.acknowledged.iter();
        Vec::from_iter(acknowledged.filter(|(position, value)| found.get(position) != Some(value)))
    }

    /// Compares the ledger with all records of the topic.
    pub fn check(&self, found: &Records<V>) -> Verdict {
        let mut acknowledged = BTreeSet::from_iter(&self.acknowledged_somewhere);
        let mut lost = &acknowledged - &BTreeSet::from_iter(found.values());
        acknowledged.extend(self.acknowledged.iter().map(|(_, value)| value));
        let misplaced = self.lost(found);
        lost.extend(misplaced.iter().map(|(_, value)| value));

        let mut complaints = self.complaints.clone();
        if !lost.is_empty() {
            complaints.push(format!(
                "{} of {} acknowledged values are lost, such as {:?}",
                lost.len(),
                acknowledged.len(),
                Vec::from_iter(lost.iter().take(EXAMPLES_MAX))
            ));
        }
        let replaced = misplaced.iter().filter_map(|(position, value)| {
            let other = found.get(position)?;
            Some(format!(
                "{position:?} was acknowledged for {value:?}, and holds {other:?}"
            ))
        });
        complaints.extend(replaced.take(EXAMPLES_MAX));
        let changed = self.delivered.iter().filter_map(|(position, value)| {
            let now = found.get(position);
            (now != Some(value))
                .then(|| format!("{position:?} delivered {value:?}, and holds {now:?}"))
        });
        complaints.extend(changed.take(EXAMPLES_MAX));
        Verdict {
            acknowledged: acknowledged.len(),
            found: found.len(),
            lost: lost.len(),
            complaints,
        }
    }

    /// Panics if [`Ledger::check`] has a complaint.
    #[track_caller]
    pub fn assert_kept(&self, found: &Records<V>) {
        let verdict = self.check(found);
        assert!(verdict.complaints.is_empty(), "{verdict:#?}");
    }
}

/// The acknowledged offset commits of a group in one topic: the time in ms, and offsets by partition.
#[derive(Clone, Debug, Default)]
pub struct Commits(Vec<(i64, BTreeMap<i32, i64>)>);

impl Commits {
    /// Records a commit. Take its time after the response, so that it is never too early.
    pub fn acknowledge(&mut self, time_ms: i64, offsets: impl IntoIterator<Item = (i32, i64)>) {
        self.0.push((time_ms, offsets.into_iter().collect()));
    }

    /// The number of commits.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// The commits that were acknowledged before this time.
    pub fn before(&self, time_ms: i64) -> Commits {
        let earlier = self.0.iter().filter(|(time, _)| *time < time_ms);
        Commits(earlier.cloned().collect())
    }

    /// All commits but the last, which must exist.
    pub fn without_last(&self) -> Commits {
        Commits(self.0.split_last().expect("a commit").1.to_vec())
    }

    /// The highest committed offset of the partition, or 0.
    pub fn highest(&self, partition: i32) -> i64 {
        let offsets = self
            .0
            .iter()
            .filter_map(|(_, offsets)| offsets.get(&partition));
        offsets.max().copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_acknowledgement_of_a_position_does_not_hide_the_loss_of_an_earlier_one() {
        let mut ledger = Ledger::default();
        ledger.acknowledge((0, 0), "lost");
        ledger.acknowledge((0, 0), "kept");
        let found = Records::from([((0, 0), "kept")]);
        assert_eq!(ledger.lost(&found), [&((0, 0), "lost")]);
        assert_eq!(ledger.check(&found).lost, 1);
    }

    #[test]
    fn a_value_without_an_offset_must_be_somewhere() {
        let mut ledger = Ledger::default();
        ledger.acknowledge_somewhere("a");
        ledger.assert_kept(&Records::from([((1, 7), "a")]));
        assert_eq!(ledger.check(&Records::from([((1, 7), "b")])).lost, 1);
    }

    #[test]
    fn a_delivered_record_must_never_change() {
        let mut ledger = Ledger::default();
        ledger.deliver((0, 0), "a");
        let found = Records::from([((0, 0), "b")]);
        assert_eq!(ledger.check(&found).complaints.len(), 1);
        ledger.deliver((0, 0), "b");
        assert_eq!(ledger.check(&found).complaints.len(), 1);
    }

    #[test]
    fn commits_are_selected_by_time_and_partition() {
        let mut commits = Commits::default();
        commits.acknowledge(20, [(0, 9), (1, 4)]);
        commits.acknowledge(10, [(0, 5)]);
        assert_eq!(
            [0, 1, 2].map(|partition| commits.highest(partition)),
            [9, 4, 0]
        );
        assert_eq!(commits.before(20).highest(0), 5);
    }
}

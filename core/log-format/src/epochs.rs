//! Which leader epoch began at which offset. Kafka's `LeaderEpochFileCache`; KIP-101, KIP-279.

use trialog_wire::ids::{LeaderEpoch, Offset};

use super::checkpoint;

/// Epochs and their start offsets; both strictly grow (starts may repeat only while an epoch is empty and the last).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    entries: Vec<(LeaderEpoch, Offset)>,
    /// The epoch and offset of the last deleted record. Kafka forgets it. It is the only evidence
    /// that a follower whose log ends at the leader's log start has not diverged.
    last_deleted: Option<(LeaderEpoch, Offset)>,
}

impl Epochs {
    /// From the checkpoint file, in its order; entries that go back are dropped.
    pub fn from_entries(entries: impl IntoIterator<Item = (LeaderEpoch, Offset)>) -> Epochs {
        let mut epochs = Epochs::default();
        for (epoch, start) in entries {
            epochs.assign(epoch, start);
        }
        epochs
    }

    /// The entries, oldest first.
    pub fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    /// Reads a `leader-epoch-checkpoint`; `None` if it is damaged.
    pub fn decode(file: &[u8]) -> Option<Epochs> {
        let mut epochs = Epochs::from_entries(checkpoint::decode_epochs(file)?);
        if checkpoint::are_epochs_trimmed(file) {
            epochs.last_deleted = epochs.entries.first().copied();
        }
        Some(epochs)
    }

    /// The checkpoint file, which begins with the last deleted record. Each reader of the file
    /// trims it to the log start.
    pub fn encode(&self) -> Vec<u8> {
        let entries = self.last_deleted.iter().chain(&self.entries);
        let entries = Epochs::from_entries(entries.copied()).entries;
        checkpoint::encode_trimmed_epochs(&entries, self.last_deleted.map(|last| last.1))
    }

    /// The epoch of the record before `start`, if that is the last deleted one.
    pub fn before_start(&self, start: Offset) -> Option<LeaderEpoch> {
        let (epoch, offset) = self.last_deleted?;
        (offset.next() == start).then_some(epoch)
    }

    /// The offset after the last deleted record, or else the start of the first epoch.
    pub fn start(&self) -> Option<Offset> {
        let after_deleted = self.last_deleted.map(|(_, offset)| offset.next());
        after_deleted.or(self.entries.first().map(|first| first.1))
    }

    /// The latest epoch.
    #[inline]
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.0)
    }

    /// Starts `epoch` at `start`, and returns whether that changed anything. Conflicting entries are removed: a follower that led briefly
    /// has an empty epoch that is later than the batches of the next leader.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        let is_known = |last: &(LeaderEpoch, Offset)| last.0 == epoch && last.1 <= start;
        if epoch.0 < 0 || self.entries.last().is_some_and(is_known) {
            return false;
        }
        self.entries
            .retain(|entry| entry.0 <= epoch && entry.1 < start);
        if self.latest() != Some(epoch) {
            assert!(
                self.entries
                    .last()
                    .is_none_or(|last| last.0 < epoch && last.1 < start),
                "epoch {epoch} at offset {start} does not follow {:?}",
                self.entries.last()
            );
            self.entries.push((epoch, start));
        }
        true
    }

    /// The end of `epoch`, or of the greatest one below it; (-1, -1) if unknown. `end` is the log's end.
    pub fn end_offset(&self, epoch: LeaderEpoch, end: Offset) -> (LeaderEpoch, Offset) {
        let unknown = (LeaderEpoch::NONE, Offset(-1));
        if epoch == LeaderEpoch::NONE {
            return unknown;
        }
        if self.latest() == Some(epoch) {
            return (epoch, end);
        }
        let above = self.entries.partition_point(|entry| entry.0 <= epoch);
        let Some(higher) = self.entries.get(above) else {
            return unknown;
        };
        match above.checked_sub(1) {
            Some(index) => (self.entries[index].0, higher.1),
            None => (epoch, higher.1),
        }
    }

    /// The epoch of the record at `offset`.
    pub fn at(&self, offset: Offset) -> LeaderEpoch {
        let after = self.entries.partition_point(|entry| entry.1 <= offset);
        after
            .checked_sub(1)
            .map_or(LeaderEpoch::NONE, |at| self.entries[at].0)
    }

    /// Whether a batch at `offset` may have `epoch`. Within the latest known epoch, a later one is possible. At its start an earlier one is
    /// too, if this node led without writing and then replicated an older batch.
    pub fn allows(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        let known = self.at(offset);
        if known == LeaderEpoch::NONE || epoch.0 < 0 {
            return true;
        }
        if epoch == known {
            return true;
        }
        let is_latest = Some(known) == self.latest();
        let before = self.at(offset.previous());
        let begins = self.entries.last().is_some_and(|last| last.1 == offset);
        is_latest && (epoch > known || begins && epoch >= before)
    }

    /// Whether a batch at `offset` with `epoch` changes the entries.
    #[inline]
    pub fn is_news(&self, offset: Offset, epoch: LeaderEpoch) -> bool {
        let last = self.entries.last();
        last.is_none_or(|last| last.0 < epoch || last.0 > epoch && last.1 == offset)
    }

    /// The log ends at `end` now. True if anything changed.
    pub fn truncate_end(&mut self, end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.1 < end);
        let forgotten = self.last_deleted.take_if(|last| last.1 >= end);
        self.entries.len() != before || forgotten.is_some()
    }

    /// The log begins at `start` now. True if that changed the [file](Self::encode).
    pub fn truncate_start(&mut self, start: Offset) -> bool {
        if self.entries.first().is_none_or(|first| first.1 >= start) {
            return false;
        }
        let stored = self.encode();
        let last = start.previous();
        self.last_deleted = Some((self.at(last), last));
        let after = self.entries.partition_point(|entry| entry.1 <= start);
        self.entries.drain(..after - 1);
        self.entries[0].1 = start;
        self.encode() != stored
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        Epochs::from_entries(entries.iter().map(|e| (LeaderEpoch(e.0), Offset(e.1))))
    }

    #[test]
    fn end_offsets_are_kafkas() {
        let known = epochs(&[(2, 10), (4, 20), (7, 30)]);
        let end = |epoch| {
            let (epoch, offset) = known.end_offset(LeaderEpoch(epoch), Offset(40));
            (epoch.0, offset.0)
        };
        assert_eq!(end(-1), (-1, -1));
        assert_eq!(end(1), (1, 10));
        assert_eq!(end(2), (2, 20));
        assert_eq!(end(3), (2, 20));
        assert_eq!(end(5), (4, 30));
        assert_eq!(end(7), (7, 40));
        assert_eq!(end(8), (-1, -1));
    }

    #[test]
    fn a_batch_is_of_the_epoch_that_its_offset_says() {
        let known = epochs(&[(2, 10), (4, 20), (7, 30)]);
        let allows = |offset, epoch| known.allows(Offset(offset), LeaderEpoch(epoch));
        assert!(allows(5, 1) && allows(5, 9), "nothing is known of it");
        assert!(allows(19, 2) && !allows(19, 1) && !allows(19, 4) && !allows(19, 9));
        assert!(allows(20, 4) && !allows(20, 2));
        assert!(allows(30, 7) && allows(31, 9) && !allows(31, 6));
        assert!(allows(31, -1), "a batch need not say");
        assert!(allows(30, 4) && !allows(30, 2), "nothing was written in 7");
        let mut known = known.clone();
        assert!(
            known.is_news(Offset(30), LeaderEpoch(4)) && !known.is_news(Offset(5), LeaderEpoch(1))
        );
        assert!(known.assign(LeaderEpoch(4), Offset(30)));
        assert_eq!(known, epochs(&[(2, 10), (4, 20)]));
    }

    #[test]
    fn an_epoch_continues_where_a_later_one_had_no_records() {
        let mut known = epochs(&[(2, 10), (5, 30)]);
        assert!(known.assign(LeaderEpoch(2), Offset(30)));
        assert_eq!(known, epochs(&[(2, 10)]));
        assert!(known.assign(LeaderEpoch(4), Offset(40)));
        assert_eq!(known, epochs(&[(2, 10), (4, 40)]));
    }

    #[test]
    fn truncation_keeps_what_is_still_true() {
        let mut known = epochs(&[(2, 10), (4, 20), (7, 30)]);
        assert!(known.truncate_start(Offset(25)));
        assert_eq!(known.entries, epochs(&[(4, 25), (7, 30)]).entries);
        assert!(known.truncate_end(Offset(30)));
        assert_eq!(known.entries, epochs(&[(4, 25)]).entries);
        assert!(!known.truncate_end(Offset(30)));
        assert!(!known.assign(LeaderEpoch(4), Offset(40)));
        assert!(known.assign(LeaderEpoch(9), Offset(25)));
        assert_eq!(known.entries, epochs(&[(9, 25)]).entries);
    }

    #[test]
    fn the_file_shows_that_the_first_record_is_deleted() {
        let mut known = epochs(&[(0, 0), (2, 5)]);
        assert!(known.truncate_start(Offset(1)));
        assert_eq!(known.encode(), b"0\n2\n0 +0\n2 5\n");
        let loaded = Epochs::decode(&known.encode()).expect("it is intact");
        assert_eq!(loaded.encode(), known.encode());
    }

    #[test]
    fn the_epoch_of_the_last_deleted_record_outlasts_an_election_and_a_restart() {
        let mut known = epochs(&[(2, 10), (4, 20)]);
        assert!(known.truncate_start(Offset(30)) && known.assign(LeaderEpoch(7), Offset(30)));
        let mut loaded = Epochs::decode(&known.encode()).expect("it is intact");
        assert!(!loaded.truncate_start(Offset(30)), "the file is up to date");
        assert_eq!(loaded, known);
        assert_eq!(loaded.before_start(Offset(30)), Some(LeaderEpoch(4)));
        assert!(loaded.truncate_end(Offset(0)));
        assert_eq!(loaded.before_start(Offset(30)), None);
    }
}

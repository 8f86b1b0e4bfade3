//! The aborted transactions of a log, and the `.txnindex` files that keep them. Kafka's `TransactionIndex`; KIP-98.
//!
//! A `read_committed` consumer gets all records, and a list of the aborted transactions to skip. A segment's file lists those whose
//! abort marker is in the segment. All entries of a log are in memory, 32 bytes each.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use trialog_wire::ids::{Offset, ProducerId};

const VERSION: i16 = 0;
const ENTRY: usize = 34;

/// A transaction that was aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    pub producer: ProducerId,
    /// Offset of its first record.
    pub first: Offset,
    /// Offset of its abort marker.
    pub last: Offset,
    /// The last stable offset behind the marker: no later entry has a transaction that began below.
    pub stable: Offset,
}

/// The aborted transactions of a log, ordered by the offsets of their markers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedTransactions {
    entries: VecDeque<Aborted>,
}

impl AbortedTransactions {
    /// Adds one unless it is known.
    pub fn insert(&mut self, aborted: Aborted) {
        let at = self.index_of(aborted.last);
        if self.entries.get(at).is_none_or(|e| e.last != aborted.last) {
            self.entries.insert(at, aborted);
        }
    }

    /// Forgets the transaction whose marker is at `marker`, because compaction has removed all its batches.
    pub fn remove(&mut self, marker: Offset) {
        let index = self.index_of(marker);
        if self
            .entries
            .get(index)
            .is_some_and(|entry| entry.last == marker)
        {
            self.entries.remove(index);
        }
    }

    /// The first entry whose marker is at `offset` or above.
    fn index_of(&self, offset: Offset) -> usize {
        self.entries.partition_point(|entry| entry.last < offset)
    }

    /// The log ends at `end` now.
    pub fn truncate_end(&mut self, end: Offset) {
        self.entries.truncate(self.index_of(end));
    }

    /// The first segment begins at `base` now.
    pub fn truncate_start(&mut self, base: Offset) {
        self.entries.drain(..self.index_of(base));
    }

    /// The transactions with records in `from..below`.
    pub fn within(&self, from: Offset, below: Offset) -> impl Iterator<Item = &Aborted> {
        let mut complete = false;
        self.entries
            .range(self.index_of(from)..)
            .take_while(move |entry| !std::mem::replace(&mut complete, entry.stable >= below))
            .filter(move |entry| entry.first < below)
    }

    /// The file of the segment whose offsets are `base..end`; `None` if it has none.
    pub fn encode(&self, base: Offset, end: Offset) -> Option<Bytes> {
        let entries = self.entries.range(self.index_of(base)..self.index_of(end));
        let mut file = Vec::with_capacity(entries.len() * ENTRY);
        for entry in entries {
            file.extend_from_slice(&VERSION.to_be_bytes());
            file.extend_from_slice(&entry.producer.0.to_be_bytes());
            file.extend_from_slice(&entry.first.0.to_be_bytes());
            file.extend_from_slice(&entry.last.0.to_be_bytes());
            file.extend_from_slice(&entry.stable.0.to_be_bytes());
        }
        (!file.is_empty()).then(|| Bytes::from(file))
    }

    /// Loads the file of the segment with offsets `base..end`. Returns false, and loads nothing, if it is invalid.
    pub fn load(&mut self, mut file: Bytes, base: Offset, end: Offset) -> bool {
        if !file.len().is_multiple_of(ENTRY) {
            return false;
        }
        let mut entries = Vec::with_capacity(file.len() / ENTRY);
        let mut min_offset = base;
        while file.has_remaining() {
            let version = file.get_i16();
            let entry = Aborted {
                producer: ProducerId(file.get_i64()),
                first: Offset(file.get_i64()),
                last: Offset(file.get_i64()),
                stable: Offset(file.get_i64()),
            };
            let fits = entry.last >= min_offset && entry.last < end;
            if version != VERSION || !fits || !(Offset(0)..entry.last).contains(&entry.first) {
                return false;
            }
            min_offset = entry.last.next();
            entries.push(entry);
        }
        entries.into_iter().for_each(|entry| self.insert(entry));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aborted(first: i64, last: i64, stable: i64) -> Aborted {
        Aborted {
            producer: ProducerId(first),
            first: Offset(first),
            last: Offset(last),
            stable: Offset(stable),
        }
    }

    /// The transaction that began at 5 was open until 30, and holds the last stable offset there.
    fn three() -> AbortedTransactions {
        let mut all = AbortedTransactions::default();
        for entry in [aborted(2, 8, 5), aborted(10, 20, 5), aborted(5, 30, 31)] {
            all.insert(entry);
        }
        all
    }

    #[test]
    fn a_reader_gets_the_aborted_transactions_that_it_reads() {
        let all = three();
        let within = |from, below| -> Vec<i64> {
            let found = all.within(Offset(from), Offset(below));
            found.map(|entry| entry.first.0).collect()
        };
        assert_eq!(within(0, 40), [2, 10, 5]);
        assert!(within(0, 2).is_empty());
        assert_eq!(within(0, 5), [2]);
        assert_eq!(within(8, 10), [2, 5]);
        assert_eq!(within(9, 10), [5]);
        assert_eq!(within(21, 22), [5]);
        assert!(within(31, 40).is_empty());
    }

    #[test]
    fn files_round_trip_by_segment_and_nonsense_is_rejected() {
        let all = three();
        let (base, end) = (Offset(9), Offset(31));
        let file = all.encode(base, end).expect("two entries");
        assert_eq!(file.len(), 2 * ENTRY);
        assert_eq!(all.encode(Offset(21), Offset(30)), None);
        let mut back = AbortedTransactions::default();
        assert!(back.load(file.clone(), base, end));
        let mut second = all.clone();
        second.truncate_start(base);
        assert_eq!(back, second);
        let rejects = |file: Bytes, base, end| {
            let mut none = AbortedTransactions::default();
            !none.load(file, base, end) && none == AbortedTransactions::default()
        };
        assert!(rejects(file.slice(1..), base, end), "part of an entry");
        assert!(rejects(file.clone(), Offset(21), end), "below the segment");
        assert!(rejects(file.clone(), base, Offset(30)), "above the segment");
        let mut later = file.to_vec();
        later[1] = 1;
        assert!(rejects(later.into(), base, end), "another version");
    }

    #[test]
    fn ends_move() {
        let mut all = three();
        all.insert(aborted(10, 20, 5));
        all.truncate_end(Offset(30));
        let mut left = AbortedTransactions::default();
        left.insert(aborted(10, 20, 5));
        left.insert(aborted(2, 8, 5));
        assert_eq!(all, left);
        all.truncate_start(Offset(21));
        assert_eq!(all, AbortedTransactions::default());
    }
}

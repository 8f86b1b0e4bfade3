//! The transactions in a sequence of batches, and what a `read_committed` consumer makes of such a sequence.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_wire::wire::batch::{BatchHeader, BatchView};

/// A producer id and its epoch.
pub(super) type Producer = (i64, i16);

/// A producer id and the first offset of one of its transactions, as a fetch response lists them.
pub type AbortedTransaction = (i64, i64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub commit: bool,
    pub coordinator_epoch: i32,
}

#[derive(Clone, Debug)]
pub(super) struct Batch {
    pub header: BatchHeader,
    pub marker: Option<Marker>,
    pub bytes: Bytes,
}

/// One transaction in one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub producer_id: i64,
    pub first: i64,
    /// The offset of its marker, and whether that commits it.
    pub end: Option<(i64, bool)>,
}

/// Batches in the order of their offsets, and their transactions.
#[derive(Clone, Debug, Default)]
pub(super) struct Replay {
    /// Each with the index of its transaction in `spans`, if it has transactional records.
    batches: Vec<(Batch, Option<usize>)>,
    /// In the order of their first offsets.
    spans: Vec<Span>,
    /// The index of each producer's open transaction in `spans`.
    open: BTreeMap<i64, usize>,
}

impl Batch {
    pub fn new(BatchView { header, bytes, .. }: BatchView) -> Batch {
        // A marker's record ends with its key (version, type), its value (length, version, coordinator epoch) and a header count of 0.
        let marker = match *bytes {
            [.., 0, 0, 0, kind, _, 0, 0, a, b, c, d, 0]
                if header.is_control() && header.count == 1 =>
            {
                Some(Marker {
                    commit: kind == 1,
                    coordinator_epoch: i32::from_be_bytes([a, b, c, d]),
                })
            }
            _ => None,
        };
        Batch {
            header,
            marker,
            bytes,
        }
    }

    pub fn offset(&self) -> i64 {
        self.header.base_offset.0
    }

    pub fn end(&self) -> i64 {
        self.header.next_offset().0
    }

    pub fn producer(&self) -> Producer {
        (self.header.producer_id.0, self.header.producer_epoch)
    }

    pub fn is_transactional_data(&self) -> bool {
        self.header.is_transactional() && !self.header.is_control()
    }
}

impl Replay {
    pub fn push(&mut self, batch: Batch) {
        let (producer_id, first) = (batch.producer().0, batch.offset());
        if let Some(marker) = batch.marker
            && let Some(index) = self.open.remove(&producer_id)
        {
            self.spans[index].end = Some((first, marker.commit));
        }
        let span = batch.is_transactional_data().then(|| {
            *self.open.entry(producer_id).or_insert_with(|| {
                self.spans.push(Span {
                    producer_id,
                    first,
                    end: None,
                });
                self.spans.len() - 1
            })
        });
        self.batches.push((batch, span));
    }

    /// The offset after the last batch.
    pub fn end(&self) -> i64 {
        self.batches.last().map_or(0, |(batch, _)| batch.end())
    }

    /// The batches that have an offset of at least `from`.
    pub fn batches_from(&self, from: i64) -> impl Iterator<Item = &Batch> {
        self.batches[self.index_of(from)..]
            .iter()
            .map(|(batch, _)| batch)
    }

    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    pub fn open_spans(&self) -> impl Iterator<Item = &Span> {
        self.open.values().map(|index| &self.spans[*index])
    }

    /// The transaction of the batch that contains `offset`.
    pub fn span_at(&self, offset: i64) -> Option<&Span> {
        let (_, span) = self.batches.get(self.index_of(offset))?;
        self.spans.get((*span)?)
    }

    fn index_of(&self, offset: i64) -> usize {
        self.batches
            .partition_point(|(batch, _)| batch.end() <= offset)
    }

    /// Reads `batches` as Kafka's `CompletedFetch` does with the list `aborted`. Describes the first one that it skips although this replay
    /// has its transaction committed, or the reverse.
    pub fn misread<'a>(
        &self,
        mut batches: impl Iterator<Item = &'a Batch>,
        mut aborted: Vec<AbortedTransaction>,
    ) -> Option<String> {
        aborted.sort_unstable_by_key(|(_, first)| std::cmp::Reverse(*first));
        let mut skipped = BTreeSet::new();
        batches.find_map(|batch| {
            while let Some((producer_id, _)) = aborted.pop_if(|(_, first)| *first < batch.end()) {
                skipped.insert(producer_id);
            }
            let (producer_id, offset) = (batch.producer().0, batch.offset());
            if batch.marker.is_some_and(|marker| !marker.commit) {
                skipped.remove(&producer_id);
            }
            (batch.is_transactional_data() && batch.header.count > 0).then_some(())?;
            let (marker, commit) = self.span_at(offset)?.end?;
            let (listed, ends) = if commit { ("include", "commits") } else { ("omit", "aborts") };
            (skipped.contains(&producer_id) == commit).then(|| {
                format!("{listed} the batch of producer {producer_id} at offset {offset}, which the marker at offset {marker} {ends}")
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::ids::{Offset, ProducerId};
    use trialog_wire::wire::batch::{
        ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, RecordToWrite, batches,
        encode_batch,
    };

    use super::*;

    /// One batch per offset: its producer id, and for a marker whether it commits.
    fn replay(log: &[(i64, Option<bool>)]) -> Replay {
        let mut replay = Replay::default();
        for (offset, (producer_id, commit)) in (0..).zip(log) {
            let options = BatchOptions {
                attributes: ATTRIBUTE_TRANSACTIONAL | commit.map_or(0, |_| ATTRIBUTE_CONTROL),
                producer_id: ProducerId(*producer_id),
                ..BatchOptions::default()
            };
            let record = RecordToWrite {
                key: commit.map(|commit| vec![0, 0, 0, u8::from(commit)].into()),
                value: Some(Bytes::from_static(&[0, 0, 0, 0, 0, 7])),
                ..RecordToWrite::default()
            };
            let mut view = batches(&encode_batch(options, &[record]))
                .next()
                .expect("one batch")
                .expect("valid");
            view.header.base_offset = Offset(offset);
            replay.push(Batch::new(view));
        }
        replay
    }

    #[test]
    fn a_list_must_cover_exactly_the_aborted_batches() {
        let (data, abort, commit) = (None, Some(false), Some(true));
        let log = replay(&[
            (1, data),
            (2, data),
            (1, data),
            (1, abort),
            (1, data),
            (2, commit),
            (1, commit),
            (2, data),
        ]);
        let is_misread = |from, aborted: &[_]| {
            log.misread(log.batches_from(from), aborted.to_vec())
                .is_some()
        };
        assert!(!is_misread(0, &[(1, 0)]));
        assert!(is_misread(0, &[]));
        assert!(is_misread(0, &[(1, 2)]));
        assert!(is_misread(0, &[(1, 0), (2, 1)]));
        assert!(
            is_misread(2, &[]),
            "from the middle of the aborted transaction"
        );
        assert!(is_misread(4, &[(1, 0)]), "after its marker");
        assert_eq!(Vec::from_iter(log.open_spans().map(|span| span.first)), [7]);
    }
}

//! Derives the indexes of a segment from its batches, for an upload. The local index files have no checksums, so they are not copied.

use bytes::Bytes;
use trialog_base::mutant::Mutants;
use trialog_base::time::WallMs;
use trialog_base::work::ScannedBatch;
use trialog_wire::ids::Offset;

use super::producers::Producers;
use super::segment::Segment;
use crate::format::epochs::Epochs;
use crate::format::transaction_index::AbortedTransactions;
use crate::types::has_producer;

/// The state that the batches of one segment add up to.
#[derive(Clone, Debug)]
pub struct SegmentSummary {
    segment: Segment,
    index_interval_bytes: u32,
    epochs: Epochs,
    producers: Producers,
    aborted: AbortedTransactions,
}

impl SegmentSummary {
    /// Starts at offset `from`, with the producers of `snapshot` if that is valid.
    #[must_use]
    pub fn new(from: Offset, index_interval_bytes: u32, snapshot: Option<Bytes>) -> SegmentSummary {
        SegmentSummary {
            segment: Segment::new(from, WallMs(0)),
            index_interval_bytes,
            epochs: Epochs::default(),
            aborted: AbortedTransactions::default(),
            producers: snapshot.and_then(Producers::decode).unwrap_or_default(),
        }
    }

    /// Adds the next batch. The first one may begin below `from`.
    pub fn add(&mut self, batch: &ScannedBatch, mutants: &mut Mutants) {
        let header = &batch.header;
        self.segment.base = self.segment.base.min(header.base_offset);
        self.segment
            .push(header, self.index_interval_bytes, WallMs(0), mutants);
        self.epochs.assign(header.leader_epoch, header.base_offset);
        if has_producer(header) {
            if let (_, Some(aborted)) =
                self.producers
                    .apply(header, header.base_offset, batch.marker)
            {
                self.aborted.insert(aborted);
            }
            self.producers.note_high_watermark(header.next_offset());
        }
    }

    /// The first offset.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.segment.base
    }

    /// The bytes of all batches.
    #[must_use]
    pub fn size(&self) -> u32 {
        self.segment.size
    }

    /// The greatest timestamp, or -1.
    #[must_use]
    pub fn max_timestamp(&self) -> i64 {
        self.segment.max.unwrap_or_default().timestamp
    }

    /// The greatest timestamp that a producer has chosen, or -1.
    #[must_use]
    pub fn producer_max_timestamp(&self) -> i64 {
        self.segment.producer_max.unwrap_or(self.max_timestamp())
    }

    /// The leader epochs of the batches.
    #[must_use]
    pub fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    /// The transactions that its markers abort. They are complete only if the snapshot was.
    #[must_use]
    pub fn aborted(&self) -> &AbortedTransactions {
        &self.aborted
    }

    /// The offset index, the time index, and the producer snapshot at the end.
    pub fn into_files(mut self, mutants: &mut Mutants) -> [Bytes; 3] {
        self.segment.finish_index(mutants);
        let index = self.segment.index.unwrap_or_default();
        [
            index.encode_offsets(),
            index.encode_times(),
            self.producers.encode(),
        ]
        .map(Bytes::from)
    }
}

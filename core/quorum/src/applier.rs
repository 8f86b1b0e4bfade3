//! The quorum's output: the queue of events, and how far the log has been turned into them.

use std::collections::VecDeque;

use trialog_base::chunk::ChunkLimits;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::{Read, ReadId};
use trialog_wire::MetadataRecord;
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::local_log::chunk_read;
use super::{Batch, CHUNK_BYTES, Content, Control, QuorumEvent, SnapshotId};
use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Applier {
    /// All batches below this offset have been emitted as events.
    applied: Offset,
    /// The read of committed batches that is in progress.
    read: Option<ReadId>,
    /// The batches, including control batches, that this leader has appended and not applied yet,
    /// in log order.
    in_flight: VecDeque<Batch>,
    /// The snapshot being restored replaces the records that were applied before.
    is_replacing_image: bool,
    /// The latest chunk of the snapshot being restored, which is held until the next one or the end.
    held_chunk: Vec<MetadataRecord>,
    events: VecDeque<QuorumEvent>,
}

impl Applier {
    pub fn applied(&self) -> Offset {
        self.applied
    }

    pub fn in_flight(&self) -> &VecDeque<Batch> {
        &self.in_flight
    }

    pub fn emit(&mut self, event: QuorumEvent) {
        self.events.push_back(event);
    }

    pub fn next_event(&mut self) -> Option<QuorumEvent> {
        self.events.pop_front()
    }

    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Keeps a batch of this leader until it is committed.
    pub fn on_appended(&mut self, batch: Batch) {
        self.in_flight.push_back(batch);
    }

    /// If another leader commits this node's batches, they are read from the log.
    pub fn on_resigned(&mut self) {
        self.in_flight.clear();
        self.emit(QuorumEvent::Resigned);
    }

    /// Takes the next batch to apply, if it is in memory and below `end`.
    pub fn next_local_batch(&mut self, end: Offset) -> Option<Batch> {
        let applied = self.applied;
        let is_next = |batch: &mut Batch| batch.base == applied && batch.last < end;
        self.in_flight.pop_front_if(is_next)
    }

    /// The read of the next batches below `end` that are not in memory.
    pub fn next_read(&self, end: Offset, chunks: ChunkLimits) -> Option<Read> {
        let below = self
            .in_flight
            .front()
            .map_or(end, |first| end.min(first.base));
        (self.applied < below).then(|| chunk_read(self.applied, below, chunks.bytes(CHUNK_BYTES)))
    }

    pub fn is_reading(&self) -> bool {
        self.read.is_some()
    }

    pub fn await_read(&mut self, id: ReadId) {
        self.read = Some(id);
    }

    /// False if `id` is not the awaited read.
    pub fn finish_read(&mut self, id: ReadId) -> bool {
        self.read.take_if(|read| *read == id).is_some()
    }

    /// Emits the metadata records of the next committed batch, or returns its control records.
    pub fn apply(&mut self, batch: Batch, is_local: bool) -> Option<Vec<Control>> {
        let (last, epoch) = (batch.last, batch.epoch);
        self.applied = last.next();
        let event = match batch.content {
            Content::Records(records) if is_local => QuorumEvent::Committed {
                last,
                epoch,
                records,
            },
            Content::Records(records) => QuorumEvent::Loaded {
                last,
                epoch,
                records,
            },
            Content::Control(controls) => return Some(controls),
        };
        self.emit(event);
        None
    }

    /// Emits a batch that a single voter has read at startup.
    pub fn replay(&mut self, batch: Batch) {
        if let Content::Records(records) = batch.content {
            self.emit(QuorumEvent::Loaded {
                last: batch.last,
                epoch: batch.epoch,
                records,
            });
        }
    }

    /// A single voter has replayed its entire log, which ends at `end`.
    pub fn on_replayed(&mut self, end: Offset) {
        self.applied = end;
    }

    /// A snapshot is about to replace the log, and all records that were applied.
    pub fn replace_image(&mut self) {
        self.is_replacing_image = true;
        self.in_flight.clear();
        self.read = None;
        self.held_chunk.clear();
        self.emit(QuorumEvent::SnapshotStarted);
    }

    /// Takes the next chunk of the snapshot `id`, and emits the previous one.
    ///
    /// An image's offset means that the image has everything up to there. So only the last chunk
    /// has the snapshot's offset, and the others leave the image at -1.
    pub fn on_snapshot_chunk(&mut self, cx: &mut Cx, id: SnapshotId, records: Vec<MetadataRecord>) {
        let last = Offset(-1);
        mutate!(cx.mutants, Mutant::ClaimOffsetOfPartialSnapshot => let last = id.end.previous());
        self.emit_held_chunk(last, id.epoch);
        self.held_chunk = records;
    }

    /// The snapshot `id` has no further chunk.
    pub fn on_restored(&mut self, id: SnapshotId) {
        self.emit_held_chunk(id.end.previous(), id.epoch);
        self.applied = id.end;
        if std::mem::take(&mut self.is_replacing_image) {
            self.emit(QuorumEvent::SnapshotLoaded);
        }
    }

    fn emit_held_chunk(&mut self, last: Offset, epoch: LeaderEpoch) {
        let records = std::mem::take(&mut self.held_chunk);
        if !records.is_empty() {
            self.emit(QuorumEvent::Loaded {
                last,
                epoch,
                records,
            });
        }
    }
}

//! The batches that a share partition has read ahead. All of a group's fetches are served from them, so members never read the same
//! offsets in competition, and a lock is taken only in the step that sends its record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_base::time::Instant;
use trialog_wire::Parts;
use trialog_wire::share_fetch_response::AcquiredRecords;

use super::LoadId;
use crate::window::{Batch, batches_from};

/// The parameters of a read.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    pub from: i64,
    /// The end of the offsets that the group could see.
    pub visible: i64,
    pub is_read_committed: bool,
    pub requested_at: Instant,
}

/// The result of one read. It shares its bytes with the log's caches.
#[derive(Clone, Debug)]
pub struct Buffer {
    pub source: Source,
    /// They follow each other from `source.from` on.
    pub batches: Vec<Batch>,
    parts: Parts,
    /// The position after each slice of `parts`.
    slice_ends: Vec<usize>,
}

impl Buffer {
    pub fn new(source: Source, batches: Vec<Batch>, parts: Parts) -> Buffer {
        let slice_ends = parts.slices().iter().scan(0, |end, slice| {
            *end += slice.len();
            Some(*end)
        });
        Buffer {
            source,
            batches,
            slice_ends: slice_ends.collect(),
            parts,
        }
    }

    pub fn offsets(&self) -> Range<i64> {
        self.source.from
            ..self
                .batches
                .last()
                .map_or(self.source.from, |batch| batch.offsets.end)
    }

    /// The batches from `offset` on that fit into `bytes`.
    pub fn within(&self, offset: i64, bytes: usize, at_least_one: bool) -> &[Batch] {
        let batches = batches_from(&self.batches, offset);
        let count =
            batches.partition_point(|batch| batch.bytes.end - batches[0].bytes.start <= bytes);
        &batches[..count.max(at_least_one.into()).min(batches.len())]
    }

    /// The size of the batches from `offset` on.
    pub fn bytes_from(&self, offset: i64) -> usize {
        let batches = batches_from(&self.batches, offset);
        batches
            .last()
            .map_or(0, |last| last.bytes.end - batches[0].bytes.start)
    }

    /// The bytes of those `batches` that have an acquired record.
    pub fn records(&self, batches: &[Batch], acquired: &[AcquiredRecords]) -> Parts {
        let (mut records, mut position) = (Parts::new(), 0);
        for range in acquired {
            let batches = batches_from(batches, range.first_offset);
            let batches = &batches
                [..batches.partition_point(|batch| batch.offsets.start <= range.last_offset)];
            let Some(last) = batches.last() else { continue };
            position = position.max(batches[0].bytes.start);
            let mut index = self.slice_ends.partition_point(|end| *end <= position);
            while position < last.bytes.end {
                let (slice, slice_end) = (&self.parts.slices()[index], self.slice_ends[index]);
                let (base, end) = (slice_end - slice.len(), slice_end.min(last.bytes.end));
                records.push(slice.slice(position - base..end - base));
                (position, index) = (end, index + 1);
            }
        }
        records
    }

    fn size(&self) -> usize {
        self.parts.len() + self.batches.len() * size_of::<Batch>()
    }
}

/// At most one buffer for each share partition.
#[derive(Clone, Debug, Default)]
pub struct Buffers {
    buffers: BTreeMap<LoadId, Buffer>,
    by_age: BTreeSet<(Instant, LoadId)>,
    bytes: usize,
    /// Beyond this size the oldest buffers are dropped, and read again if needed.
    pub bytes_max: usize,
}

impl Buffers {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&self, id: LoadId) -> Option<&Buffer> {
        self.buffers.get(&id)
    }

    pub fn insert(&mut self, id: LoadId, buffer: Buffer) {
        self.remove(id);
        self.bytes += buffer.size();
        while self.bytes > self.bytes_max
            && let Some(&(_, oldest)) = self.by_age.first()
        {
            self.remove(oldest);
        }
        self.by_age.insert((buffer.source.requested_at, id));
        self.buffers.insert(id, buffer);
    }

    pub fn remove(&mut self, id: LoadId) {
        if let Some(buffer) = self.buffers.remove(&id) {
            self.by_age.remove(&(buffer.source.requested_at, id));
            self.bytes -= buffer.size();
        }
    }
}

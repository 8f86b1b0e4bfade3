//! Idle producers, encoded in about 15 bytes each.
//!
//! A job that uses a new producer id for every transaction, as Flink does, leaves one producer in
//! each partition, which must stay known until it expires. Neighbouring ids have similar offsets
//! and timestamps, so a chunk stores each number as its difference from the previous one. The
//! encoding loses nothing, and never leaves the memory.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::{Offset, ProducerId};

use super::producer::{ProducedBatch, Producer, SNAPSHOT_ENTRY};
use crate::instrumentation::Mutant;

/// A lookup decodes one chunk, and a change encodes it again.
const CHUNK_PRODUCERS_MAX: usize = 32;
/// A chunk's entry in the map, and the rounding of its allocation.
const CHUNK_OVERHEAD_BYTES: usize = 112;
/// Snapshots are larger than chunks, and the logs of a broker may write theirs at the same time.
/// The memory counts as at least their size divided by this.
const SNAPSHOT_DIVISOR: usize = 4;

pub(super) type Entry = (ProducerId, Producer);

/// Producers without an open transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct Packed {
    /// By their first id. Their ranges of ids do not overlap.
    chunks: BTreeMap<ProducerId, Chunk>,
    /// The sums over all chunks.
    len: usize,
    chunk_bytes: usize,
    snapshot_entries: usize,
}

#[derive(Clone, Debug)]
struct Chunk {
    bytes: Box<[u8]>,
    last_id: ProducerId,
    /// The earliest `last_timestamp`.
    oldest_ms: i64,
    /// The lowest [`Producer::last_offset`].
    lowest_offset: Offset,
}

impl Packed {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn memory_bytes(&self) -> usize {
        let snapshot_bytes = self.snapshot_entries * SNAPSHOT_ENTRY;
        self.chunk_bytes.max(snapshot_bytes / SNAPSHOT_DIVISOR)
    }

    pub fn get(&self, id: ProducerId) -> Option<Producer> {
        let (_, chunk) = self.chunk_of(id)?;
        let (_, producer) = chunk.entries().find(|entry| entry.0 == id)?;
        Some(producer)
    }

    /// In the order of their ids.
    pub fn iter(&self) -> impl Iterator<Item = Entry> {
        self.chunks.values().flat_map(Chunk::entries)
    }

    /// Adds `added`, whose ids are new and ascending.
    pub fn extend(&mut self, added: Vec<Entry>) {
        let mut added = added.into_iter().peekable();
        while let Some(&(id, _)) = added.peek() {
            let mut later = self.chunks.range((Excluded(id), Unbounded));
            let end = later.next().map(|(first, _)| *first);
            let first = self.chunks.range(..id).next_back().map(|(first, _)| *first);
            let mut entries = first.map_or_else(Vec::new, |first| self.take(first));
            while let Some(entry) = added.next_if(|entry| end.is_none_or(|end| entry.0 < end)) {
                entries.push(entry);
            }
            entries.sort_by_key(|entry| entry.0);
            self.put(&entries);
        }
    }

    pub fn remove(&mut self, id: ProducerId) -> Option<Producer> {
        let (first, chunk) = self.chunk_of(id)?;
        let index = chunk.entries().position(|entry| entry.0 == id)?;
        let mut entries = self.take(first);
        let (_, producer) = entries.remove(index);
        self.put(&entries);
        Some(producer)
    }

    /// Removes the producers whose last timestamp `is_old`, and whose last batch is below `old_end`.
    pub fn expire(&mut self, is_old: impl Fn(i64) -> bool, old_end: Offset, mutants: &mut Mutants) {
        let old = self
            .chunks
            .iter()
            .filter(|(_, chunk)| is_old(chunk.oldest_ms));
        let old = Vec::from_iter(old.map(|(first, chunk)| (*first, chunk.lowest_offset)));
        for (first, lowest_offset) in old {
            let is_due = lowest_offset < old_end;
            mutate!(mutants, Mutant::ExpireWholeProducerChunk => let is_due = true);
            if !is_due {
                continue;
            }
            let mut entries = self.take(first);
            entries.retain(|(_, producer)| {
                !is_old(producer.last_timestamp) || producer.last_offset() >= old_end
            });
            mutate!(mutants, Mutant::ExpireWholeProducerChunk if !entries.is_empty() => continue);
            self.put(&entries);
        }
    }

    fn chunk_of(&self, id: ProducerId) -> Option<(ProducerId, &Chunk)> {
        let (first, chunk) = self.chunks.range(..=id).next_back()?;
        (id <= chunk.last_id).then_some((*first, chunk))
    }

    fn take(&mut self, first: ProducerId) -> Vec<Entry> {
        let chunk = self.chunks.remove(&first).expect("the chunk exists");
        let entries = Vec::from_iter(chunk.entries());
        self.len -= entries.len();
        self.chunk_bytes -= chunk.bytes.len() + CHUNK_OVERHEAD_BYTES;
        self.snapshot_entries -= snapshot_entries(&entries);
        entries
    }

    /// Divides `entries` evenly, so that no chunk is tiny.
    fn put(&mut self, entries: &[Entry]) {
        let chunks = entries.len().div_ceil(CHUNK_PRODUCERS_MAX).max(1);
        for part in entries.chunks(entries.len().div_ceil(chunks).max(1)) {
            let chunk = Chunk::encode(part);
            self.len += part.len();
            self.chunk_bytes += chunk.bytes.len() + CHUNK_OVERHEAD_BYTES;
            self.snapshot_entries += snapshot_entries(part);
            self.chunks.insert(part[0].0, chunk);
        }
    }
}

fn snapshot_entries(entries: &[Entry]) -> usize {
    let counts = entries.iter().map(|(_, producer)| producer.batches.len());
    counts.map(|count| count.max(1)).sum()
}

/// The kinds of number in a chunk. Each is stored as its difference from the last one of its kind.
#[derive(Clone, Copy)]
enum Kind {
    Id,
    Epoch,
    CoordinatorEpoch,
    Timestamp,
    Offset,
    Sequence,
    OffsetDelta,
    /// The number of batches, the number of inherited batches, and whether a marker's offset
    /// follows.
    Shape,
}

const KINDS: usize = Kind::Shape as usize + 1;

impl Chunk {
    /// `entries` is not empty.
    fn encode(entries: &[Entry]) -> Chunk {
        let mut out = Encoder::default();
        let mut oldest_ms = i64::MAX;
        let mut lowest_offset = Offset(i64::MAX);
        for (id, producer) in entries {
            assert!(
                producer.transaction.is_none(),
                "an open transaction is never packed"
            );
            let shape = (producer.inherited.len() << 4)
                | (producer.batches.len() << 1)
                | usize::from(producer.last_marker.is_some());
            out.put(Kind::Id, id.0);
            out.put(Kind::Shape, shape as i64);
            out.put(Kind::Epoch, producer.epoch.into());
            out.put(Kind::CoordinatorEpoch, producer.coordinator_epoch.into());
            for batch in producer.inherited.iter().chain(&producer.batches) {
                out.put(Kind::Sequence, batch.last_sequence.into());
                out.put(Kind::Offset, batch.last_offset.0);
                out.put(Kind::OffsetDelta, batch.offset_delta.into());
                out.put(Kind::Timestamp, batch.timestamp);
            }
            out.put(Kind::Timestamp, producer.last_timestamp);
            if let Some(marker) = producer.last_marker {
                out.put(Kind::Offset, marker.0);
            }
            oldest_ms = oldest_ms.min(producer.last_timestamp);
            lowest_offset = lowest_offset.min(producer.last_offset());
        }
        Chunk {
            bytes: out.bytes.as_slice().into(),
            last_id: entries[entries.len() - 1].0,
            oldest_ms,
            lowest_offset,
        }
    }

    fn entries(&self) -> Decoder<'_> {
        Decoder {
            bytes: self.bytes.iter(),
            previous: [0; KINDS],
        }
    }
}

#[derive(Default)]
struct Encoder {
    bytes: Vec<u8>,
    previous: [i64; KINDS],
}

impl Encoder {
    /// Writes the difference as a zigzag varint.
    fn put(&mut self, kind: Kind, value: i64) {
        let previous = std::mem::replace(&mut self.previous[kind as usize], value);
        let difference = value.wrapping_sub(previous);
        let mut bits = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
        while bits >= 0x80 {
            self.bytes.push(bits as u8 | 0x80);
            bits >>= 7;
        }
        self.bytes.push(bits as u8);
    }
}

struct Decoder<'a> {
    bytes: std::slice::Iter<'a, u8>,
    previous: [i64; KINDS],
}

impl Decoder<'_> {
    fn number(&mut self, kind: Kind) -> i64 {
        let mut bits = 0_u64;
        for (byte, shift) in self.bytes.by_ref().zip((0_u32..).step_by(7)) {
            bits |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                break;
            }
        }
        let difference = (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed();
        let value = &mut self.previous[kind as usize];
        *value = value.wrapping_add(difference);
        *value
    }

    fn batches(&mut self, count: i64) -> VecDeque<ProducedBatch> {
        VecDeque::from_iter((0..count).map(|_| ProducedBatch {
            last_sequence: self.number(Kind::Sequence) as i32,
            last_offset: Offset(self.number(Kind::Offset)),
            offset_delta: self.number(Kind::OffsetDelta) as i32,
            timestamp: self.number(Kind::Timestamp),
        }))
    }
}

impl Iterator for Decoder<'_> {
    type Item = Entry;

    fn next(&mut self) -> Option<Entry> {
        self.bytes.as_slice().first()?;
        let id = ProducerId(self.number(Kind::Id));
        let shape = self.number(Kind::Shape);
        let producer = Producer {
            epoch: self.number(Kind::Epoch) as i16,
            coordinator_epoch: self.number(Kind::CoordinatorEpoch) as i32,
            inherited: self.batches(shape >> 4),
            batches: self.batches((shape >> 1) & 7),
            last_timestamp: self.number(Kind::Timestamp),
            last_marker: (shape & 1 == 1).then(|| Offset(self.number(Kind::Offset))),
            transaction: None,
        };
        Some((id, producer))
    }
}

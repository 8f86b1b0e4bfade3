//! The map from each key to its latest offset: an open-addressing table of key hashes, within a fixed memory limit.
//!
//! The hash is keyed, so a producer cannot construct two keys that collide and erase each other's records. Only jobs read the table. The
//! log passes it from one job to the next, and recordings omit it.

use std::fmt;
use std::hint::black_box;

use bytes::Bytes;
use siphasher::sip128::SipHasher13;
use trialog_wire::ids::Offset;

use super::decode::{CHUNK_RECORDS, Decoded, Record, batch_at};
use super::{InvalidBatch, MapKeys, Mapped};
use crate::rng::scale;
use crate::work::decoders::Decoders;

const HASH_BYTES: usize = 16;
/// A hash, then the offset relative to `base`, plus one. Zero marks a free slot.
const SLOT_BYTES: usize = HASH_BYTES + 4;
const SLOTS_AT_FIRST: usize = 1024;

pub(super) type Hash = [u8; HASH_BYTES];
type Slot = [u8; SLOT_BYTES];

/// The latest offset of each key, from a base offset on.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KeyMap {
    table: Bytes,
    len: usize,
    base: Offset,
    hash_key: [u8; 16],
    slots_max: usize,
    load_factor_ppm: u32,
}

impl fmt::Debug for KeyMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeyMap({} keys)", self.len)
    }
}

impl KeyMap {
    /// An empty map for the records from `base` on. It never uses more than `bytes_max`, even while it grows, and holds at least one key.
    #[must_use]
    pub fn new(base: Offset, bytes_max: u64, load_factor_ppm: u32, hash_key: [u8; 16]) -> KeyMap {
        KeyMap {
            base,
            hash_key,
            load_factor_ppm,
            slots_max: (usize::try_from(bytes_max).unwrap_or(usize::MAX) / SLOT_BYTES).max(2),
            ..KeyMap::default()
        }
    }

    /// Whether a later record has the key with this hash.
    pub(super) fn is_obsolete(&self, hash: &Hash, offset: Offset) -> bool {
        let (slots, _) = self.table.as_chunks();
        !slots.is_empty() && {
            let stored = stored_offset(&slots[find(slots, hash)]);
            stored > 0 && self.base.0 + i64::from(stored - 1) > offset.0
        }
    }

    /// Hashes the keys of a chunk of records, and loads their slots into the CPU's cache.
    pub(super) fn prepare(&self, records: &[Record<'_>]) -> [Hash; CHUNK_RECORDS] {
        self.prepare_in(&self.table, records)
    }

    fn prepare_in(&self, table: &[u8], records: &[Record<'_>]) -> [Hash; CHUNK_RECORDS] {
        let mut hashes = [Hash::default(); CHUNK_RECORDS];
        for (hash, record) in hashes.iter_mut().zip(records) {
            *hash = self.hash(record.key.unwrap_or_default());
        }
        // Nearly every lookup misses the cache. These loads do not depend on each other, so their misses overlap.
        let slots = table.len() / SLOT_BYTES;
        let byte_at = |position| table.get(position).copied().unwrap_or(0);
        let positions = hashes[..records.len()]
            .iter()
            .map(|hash| home(hash, slots) * SLOT_BYTES);
        black_box(positions.fold(0, |sum, at| sum ^ byte_at(at) ^ byte_at(at + 64)));
        hashes
    }

    #[cfg(test)]
    pub(super) fn memory(&self) -> usize {
        self.table.len()
    }

    pub(super) fn hash(&self, key: &[u8]) -> Hash {
        SipHasher13::new_with_key(&self.hash_key)
            .hash(key)
            .as_bytes()
    }

    /// Returns false if the map is full. `table` stands in for `self.table`.
    fn insert(&mut self, table: &mut Vec<u8>, hash: &Hash, offset: Offset) -> bool {
        let Ok(stored) = u32::try_from(offset.next().since(self.base)) else {
            return false;
        };
        if self.len >= table.len() / SLOT_BYTES / 2 {
            self.grow(table);
        }
        let (slots, _) = table.as_chunks_mut();
        let index = find(slots, hash);
        if stored_offset(&slots[index]) == 0 {
            let size = self
                .next_size(slots.len())
                .map_or(slots.len(), |_| self.slots_max);
            let capacity = (size as u64).saturating_mul(self.load_factor_ppm.into()) / 1_000_000;
            if self.len >= (capacity as usize).clamp(1, slots.len() - 1) {
                return false;
            }
            self.len += 1;
        }
        slots[index][..HASH_BYTES].copy_from_slice(hash);
        slots[index][HASH_BYTES..].copy_from_slice(&stored.to_le_bytes());
        true
    }

    /// The table doubles up to an eighth of the limit, and then takes all the rest, so the old and the new table fit together.
    fn next_size(&self, slots: usize) -> Option<usize> {
        let doubled = (2 * slots).max(SLOTS_AT_FIRST);
        match doubled <= self.slots_max / 8 {
            true => Some(doubled),
            false => Some(self.slots_max - slots).filter(|remaining| *remaining > slots),
        }
    }

    fn grow(&self, table: &mut Vec<u8>) {
        let Some(size) = self.next_size(table.len() / SLOT_BYTES) else {
            return;
        };
        let old = std::mem::replace(table, Vec::with_capacity(size * SLOT_BYTES));
        // Write the zeros. A page from a zeroed allocation would fault twice: when it is read, and when it is written.
        table.resize(size * SLOT_BYTES, black_box(0));
        let (slots, _) = table.as_chunks_mut();
        for slot in old.as_chunks().0 {
            if stored_offset(slot) > 0 {
                slots[find(slots, &slot[..HASH_BYTES])] = *slot;
            }
        }
    }
}

fn stored_offset(&[.., a, b, c, d]: &Slot) -> u32 {
    u32::from_le_bytes([a, b, c, d])
}

/// The index at which the search for `hash` starts.
fn home(hash: &[u8], slots: usize) -> usize {
    let word = hash.first_chunk().copied().map_or(0, u64::from_le_bytes);
    scale(word, slots as u64) as usize
}

/// The slot that has `hash`, or else the free one where it belongs. One slot is always free.
#[inline]
fn find(slots: &[Slot], hash: &[u8]) -> usize {
    let mut index = home(hash, slots.len());
    while stored_offset(&slots[index]) > 0 && slots[index][..HASH_BYTES] != *hash {
        index = if index + 1 == slots.len() {
            0
        } else {
            index + 1
        };
    }
    index
}

/// Runs the job, and takes its map.
pub fn map_keys(job: &mut MapKeys) -> Result<Mapped, InvalidBatch> {
    let mut keys = std::mem::take(&mut job.keys);
    let mut table = Vec::from(std::mem::take(&mut keys.table));
    let mut full_at = None;
    let mut decoders = Decoders::default();
    'batches: for &position in &job.batches {
        let batch = Decoded::new(&batch_at(&job.block, position as usize)?, &mut decoders)?;
        for chunk in batch.chunks() {
            let chunk = chunk?;
            for (record, hash) in chunk.iter().zip(&keys.prepare_in(&table, &chunk)) {
                if record.key.is_some()
                    && record.offset >= keys.base
                    && !keys.insert(&mut table, hash, record.offset)
                {
                    full_at = Some(record.offset);
                    break 'batches;
                }
            }
        }
    }
    keys.table = table.into();
    Ok(Mapped { keys, full_at })
}

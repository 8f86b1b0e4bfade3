//! The map from each key to its latest offset: an open-addressing table of key hashes, within a fixed memory limit.
//!
//! The hash is keyed, so a producer cannot construct two keys that collide and erase each other's records. Only jobs read the table. The
//! log passes it from one job to the next, and recordings omit it.
//!
//! Colliding keys are stored in the order of their home slots (Robin Hood hashing), so the search
//! for a missing key ends early. That is the usual search: a pass looks up every record of the log,
//! but maps only its newest keys. In a table that is 90 % full, it reads about 6 slots and not 50.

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
        let latest = |index: usize| self.base.0 + i64::from(stored_offset(&slots[index]) - 1);
        !slots.is_empty() && find(slots, hash).is_ok_and(|index| latest(index) > offset.0)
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
        let mut slot = [0; SLOT_BYTES];
        slot[..HASH_BYTES].copy_from_slice(hash);
        slot[HASH_BYTES..].copy_from_slice(&stored.to_le_bytes());
        match find(slots, hash) {
            Ok(index) => slots[index] = slot,
            Err(_) if self.len >= self.capacity(slots.len()) => return false,
            Err(index) => {
                insert_at(slots, index, slot);
                self.len += 1;
            }
        }
        true
    }

    /// The keys that a table with so many slots may hold.
    fn capacity(&self, slots: usize) -> usize {
        let size = self.next_size(slots).map_or(slots, |_| self.slots_max);
        let capacity = (size as u64).saturating_mul(self.load_factor_ppm.into()) / 1_000_000;
        (capacity as usize).clamp(1, slots - 1)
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
                let index = find(slots, &slot[..HASH_BYTES]).expect_err("each hash has one slot");
                insert_at(slots, index, *slot);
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

/// The slot that has `hash`, or as an error the index where it belongs. One slot is always free.
#[inline]
fn find(slots: &[Slot], hash: &[u8]) -> Result<usize, usize> {
    let start = home(hash, slots.len());
    let mut index = start;
    while stored_offset(&slots[index]) > 0 {
        if slots[index][..HASH_BYTES] == *hash {
            return Ok(index);
        }
        // The subtraction wraps if a run of slots continues at the table's start, and keeps the order.
        let distance_from = |home: usize| index.wrapping_sub(home);
        if distance_from(home(&slots[index], slots.len())) < distance_from(start) {
            break;
        }
        index = next_index(index, slots.len());
    }
    Err(index)
}

/// Moves the keys from `index` up to the next free slot by one.
fn insert_at(slots: &mut [Slot], mut index: usize, mut slot: Slot) {
    while stored_offset(&slot) > 0 {
        std::mem::swap(&mut slots[index], &mut slot);
        index = next_index(index, slots.len());
    }
}

fn next_index(index: usize, slots: usize) -> usize {
    if index + 1 == slots { 0 } else { index + 1 }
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::rng::keyed;

    /// Small tables fill up to their last free slot, so most runs of slots wrap around the end.
    #[test]
    fn a_full_table_finds_the_latest_offset_of_each_key_and_no_other_key() {
        for slots in (2..60).chain([20_000]) {
            let mut keys = KeyMap::new(Offset(0), slots * SLOT_BYTES as u64, 1_000_000, [7; 16]);
            let (mut table, mut latest) = (Vec::new(), BTreeMap::new());
            for offset in 0..4 * slots {
                let key = keyed(0, 0, [slots, offset]) % (2 * slots);
                let (hash, offset) = (keys.hash(&key.to_le_bytes()), Offset(offset.cast_signed()));
                if keys.insert(&mut table, &hash, offset) {
                    latest.insert(key, offset);
                } else {
                    assert!(!latest.contains_key(&key), "a known key needs no space");
                }
            }
            assert_eq!(keys.len, latest.len());
            keys.table = table.into();
            for key in 0..2 * slots {
                let (hash, offset) = (keys.hash(&key.to_le_bytes()), latest.get(&key).copied());
                let earlier = offset.unwrap_or_default().previous();
                assert_eq!(keys.is_obsolete(&hash, earlier), offset.is_some());
                assert!(!keys.is_obsolete(&hash, offset.unwrap_or_default()));
            }
        }
    }
}

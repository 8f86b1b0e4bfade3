//! Decides whether compaction explains why other replicas lack some of a stray's records.
//!
//! Compaction keeps the latest committed record of each key, and tombstones and markers only for a
//! while. Each replica that is compared, a *witness*, can explain what is missing:
//!
//! - any record, if the witness has its key at the same or a later offset;
//! - an expired tombstone also if the witness has no older record with its key;
//! - an expired marker, if the witness has no record of its transaction.
//!
//! A record needs no witness if it has no key, if its transaction was aborted, or if the stray has a
//! later tombstone for it. The caller decides what needs only the stray's batch headers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use siphasher::sip128::SipHasher13;
use trialog_wire::batch::{BatchHeader, BatchView};
use trialog_wire::ids::{Offset, ProducerId};

use super::InvalidBatch;
use super::decode::{Decoded, batch_at};
use super::key_map::Hash;
use crate::work::decoders::Decoders;
use crate::work::scan::end_marker;

/// The memory for one key, with its part of the tree's nodes.
const ENTRY_BYTES: u64 = 80;

/// Updates the missing records with some batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MatchKeys {
    /// Complete batches with valid CRCs.
    pub block: Bytes,
    /// The positions in `block` of the batches to read.
    pub batches: Vec<u32>,
    /// Whose batches they are.
    pub source: KeySource,
    /// Corrupt bytes or a deleted segment precede the block in the stray, and may have had markers.
    pub follows_hole: bool,
    /// The job changes them in place.
    pub missing: MissingRecords,
}

/// The origin of the batches of [`MatchKeys`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// The batches of a stray's segment that a witness lacks, and all its markers.
    Segment {
        /// An earlier job has taken the records below this offset.
        from: Offset,
        /// `delete.retention.ms` has passed since they arrived.
        is_expired: bool,
        /// The markers that a witness lacks.
        lacking_markers: BTreeSet<Offset>,
    },
    /// A later segment of the stray. Only its tombstones and markers count.
    LaterSegment,
    /// A response to a `read_committed` fetch.
    Witness(WitnessBlock),
}

/// Consecutive batches of a witness. The witnesses are searched in the order of their indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessBlock {
    /// The index of the witness.
    pub index: u8,
    /// No other witness follows.
    pub is_last: bool,
    /// The search of this witness begins with these batches.
    pub is_first_block: bool,
    /// The first offset and the producer of each aborted transaction among them.
    pub aborted: BTreeSet<(Offset, ProducerId)>,
}

/// The result of [`MatchKeys`]. A step reads only the fields after `missing`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Matched {
    /// For the next job.
    pub missing: MissingRecords,
    /// The lowest offset that is not explained yet.
    pub first: Option<Offset>,
    /// The lowest offset at which a witness can explain something.
    pub search_from: Option<Offset>,
    /// The same for the witness of this job.
    pub resume_from: Option<Offset>,
    /// More than half of the memory is in use.
    pub is_half_full: bool,
    /// The first record that did not fit. No later batch was read.
    pub full_at: Option<Offset>,
    /// The end of the last batch that has explained a record.
    pub explained_until: Option<Offset>,
}

/// What is missing and not explained yet. Only jobs read it, and recordings omit it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct MissingRecords(Missing);

#[derive(Clone, Default, PartialEq, Eq)]
struct Missing {
    /// The latest record of each key, and of each key in each open transaction of the stray.
    records: BTreeMap<(Hash, Option<ProducerId>), Entry>,
    markers: BTreeMap<(ProducerId, Offset), Entry>,
    /// The keys that each of those transactions has had in `records`.
    open_in_stray: BTreeMap<ProducerId, Vec<Hash>>,
    /// The first offset of each transaction that is open at the end of the witness's last batch.
    open_in_witness: BTreeMap<ProducerId, Offset>,
    /// The hash is keyed, so a producer cannot construct keys that collide.
    hash_key: [u8; 16],
    entries_max: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Entry {
    offset: Offset,
    kind: Kind,
    /// So many witnesses have explained it.
    witnesses: u8,
    /// The next witness still has a record that it ends.
    is_needed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Only a later record with its key can replace it.
    Lasting,
    /// An expired tombstone or marker, which a cleaner removes after the records that it ends.
    Expired,
    /// A tombstone in a later segment, whose own check decides whether it may be deleted.
    LaterTombstone,
}

impl fmt::Debug for MissingRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MissingRecords({})", self.0.len())
    }
}

impl MissingRecords {
    /// An empty set that uses about `bytes_max` at most.
    #[must_use]
    pub fn new(bytes_max: u64, hash_key: [u8; 16]) -> MissingRecords {
        let entries_max = usize::try_from(bytes_max / ENTRY_BYTES).unwrap_or(usize::MAX);
        MissingRecords(Missing {
            hash_key,
            entries_max: entries_max.max(2),
            ..Missing::default()
        })
    }
}

/// Runs the job, and takes its set.
pub fn match_keys(job: &mut MatchKeys) -> Result<Matched, InvalidBatch> {
    let mut missing = std::mem::take(&mut job.missing).0;
    if job.follows_hole {
        missing.forget_transactions();
    }
    let batches = job.batches.iter();
    let batches = batches.map(|position| batch_at(&job.block, *position as usize));
    let mut matched = Matched::default();
    let mut decoders = Decoders::default();
    if let KeySource::Witness(block) = &job.source {
        missing.read_witness(block, batches, &mut decoders)?;
        let awaited = missing.entries();
        let awaited = awaited.filter(|entry| entry.witnesses == block.index);
        matched.resume_from = awaited.map(Entry::search_from).min();
    } else {
        for batch in batches {
            let (batch, before) = (batch?, missing.len());
            matched.full_at = missing.read_stray(&job.source, &batch, &mut decoders)?;
            if missing.len() < before {
                matched.explained_until = Some(batch.header.next_offset());
            }
            if matched.full_at.is_some() {
                break;
            }
        }
    }
    matched.first = missing.entries().map(|entry| entry.offset).min();
    matched.search_from = missing.entries().map(Entry::search_from).min();
    matched.is_half_full = missing.len() > missing.entries_max / 2;
    matched.missing = MissingRecords(missing);
    Ok(matched)
}

impl Entry {
    fn new(offset: Offset, kind: Kind) -> Entry {
        Entry {
            offset,
            kind,
            witnesses: 0,
            is_needed: false,
        }
    }

    /// Only a search from the log's start can show that a witness has nothing older.
    fn search_from(&self) -> Offset {
        if self.kind == Kind::Expired {
            Offset(0)
        } else {
            self.offset
        }
    }

    /// Returns whether it is still missing.
    fn explain(&mut self, block: &WitnessBlock) -> bool {
        self.witnesses += 1;
        self.is_needed = false;
        !block.is_last
    }
}

impl Missing {
    fn len(&self) -> usize {
        self.records.len() + self.markers.len()
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.records.values().chain(self.markers.values())
    }

    fn hash(&self, key: &[u8]) -> Hash {
        let hasher = SipHasher13::new_with_key(&self.hash_key);
        hasher.hash(key).as_bytes()
    }

    fn records_of(&self, key: Hash) -> Vec<(Hash, Option<ProducerId>)> {
        let ids = self.records.range((key, None)..).map(|(id, _)| *id);
        ids.take_while(|(other, _)| *other == key).collect()
    }

    /// Returns the offset of the first record that does not fit.
    fn read_stray(
        &mut self,
        source: &KeySource,
        batch: &BatchView,
        decoders: &mut Decoders,
    ) -> Result<Option<Offset>, InvalidBatch> {
        let header = &batch.header;
        if let Some(marker) = end_marker(header, &batch.bytes) {
            self.end_transaction(header.producer_id, marker.commit);
            if let KeySource::Segment {
                lacking_markers, ..
            } = source
                && lacking_markers.contains(&header.base_offset)
            {
                if self.len() >= self.entries_max {
                    return Ok(Some(header.base_offset));
                }
                let id = (header.producer_id, header.base_offset);
                self.markers.insert(id, Entry::new(id.1, Kind::Expired));
            }
        }
        if header.is_control() {
            return Ok(None);
        }
        for record in Decoded::new(batch, decoders)?.records() {
            let record = record?;
            let Some(key) = record.key.map(|key| self.hash(key)) else {
                continue;
            };
            let kind = match source {
                KeySource::Segment { from, .. } if record.offset < *from => continue,
                KeySource::Segment { .. } if self.len() >= self.entries_max => {
                    return Ok(Some(record.offset));
                }
                KeySource::Segment {
                    is_expired: true, ..
                } if record.is_tombstone => Kind::Expired,
                KeySource::Segment { .. } => Kind::Lasting,
                _ if record.is_tombstone && !self.records_of(key).is_empty() => {
                    Kind::LaterTombstone
                }
                _ => continue,
            };
            self.add(key, header, Entry::new(record.offset, kind));
        }
        Ok(None)
    }

    fn add(&mut self, key: Hash, header: &BatchHeader, entry: Entry) {
        if !header.is_transactional() {
            return self.commit(key, entry);
        }
        let producer = header.producer_id;
        if self.records.insert((key, Some(producer)), entry).is_none() {
            self.open_in_stray.entry(producer).or_default().push(key);
        }
    }

    /// A committed record replaces the earlier one of its key.
    fn commit(&mut self, key: Hash, entry: Entry) {
        let latest = self.records.entry((key, None)).or_insert(entry);
        if latest.offset <= entry.offset {
            *latest = entry;
            if entry.kind == Kind::LaterTombstone {
                self.records.remove(&(key, None));
            }
        }
    }

    fn end_transaction(&mut self, producer: ProducerId, is_commit: bool) {
        for key in self.open_in_stray.remove(&producer).unwrap_or_default() {
            let entry = self.records.remove(&(key, Some(producer)));
            if let Some(entry) = entry.filter(|_| is_commit) {
                self.commit(key, entry);
            }
        }
    }

    /// The next marker of a producer may belong to a later transaction. So the open ones count as
    /// neither aborted nor committed, and only later records of the witnesses can explain theirs.
    fn forget_transactions(&mut self) {
        for (producer, keys) in std::mem::take(&mut self.open_in_stray) {
            for key in keys {
                if let Some(entry) = self.records.remove(&(key, Some(producer))) {
                    self.commit(key, Entry::new(entry.offset, Kind::Lasting));
                }
            }
        }
    }

    /// Reads as a `read_committed` consumer does.
    fn read_witness(
        &mut self,
        block: &WitnessBlock,
        batches: impl Iterator<Item = Result<BatchView, InvalidBatch>>,
        decoders: &mut Decoders,
    ) -> Result<(), InvalidBatch> {
        if block.is_first_block {
            self.open_in_witness.clear();
        }
        let mut upcoming = block.aborted.iter().peekable();
        let (mut aborting, mut end) = (BTreeSet::new(), Offset(0));
        for batch in batches {
            let batch = batch?;
            let (header, producer) = (&batch.header, batch.header.producer_id);
            end = header.next_offset();
            while let Some((_, aborted)) = upcoming.next_if(|(first, _)| *first < end) {
                aborting.insert(*aborted);
            }
            if let Some(marker) = end_marker(header, &batch.bytes) {
                if !marker.commit {
                    aborting.remove(&producer);
                }
                if let Some(first) = self.open_in_witness.remove(&producer) {
                    self.need_markers(block, producer, first..header.base_offset);
                }
            }
            if header.is_control() || header.count == 0 {
                continue;
            }
            if header.is_transactional() {
                (self.open_in_witness.entry(producer)).or_insert(header.base_offset);
                if aborting.contains(&producer) {
                    continue;
                }
            }
            for record in Decoded::new(&batch, decoders)?.records() {
                let record = record?;
                if let Some(key) = record.key {
                    self.on_witness_record(block, self.hash(key), record.offset);
                }
            }
        }
        for (producer, first) in self.open_in_witness.clone() {
            self.need_markers(block, producer, first..end);
        }
        let stays = |entry: &mut Entry| {
            let is_dispensable =
                entry.kind == Kind::Expired && !entry.is_needed && entry.offset < end;
            !(entry.witnesses == block.index && is_dispensable) || entry.explain(block)
        };
        self.records.retain(|_, entry| stays(entry));
        self.markers.retain(|_, entry| stays(entry));
        Ok(())
    }

    /// The witness has a transaction without a marker in `offsets`.
    fn need_markers(
        &mut self,
        block: &WitnessBlock,
        producer: ProducerId,
        offsets: std::ops::Range<Offset>,
    ) {
        let later = self.markers.range_mut((producer, offsets.start)..);
        for (_, entry) in later.take_while(|(id, _)| **id < (producer, offsets.end)) {
            entry.is_needed |= entry.witnesses == block.index;
        }
    }

    fn on_witness_record(&mut self, block: &WitnessBlock, key: Hash, offset: Offset) {
        for id in self.records_of(key) {
            let entry = self.records.get_mut(&id);
            let Some(entry) = entry.filter(|entry| entry.witnesses == block.index) else {
                continue;
            };
            if offset < entry.offset {
                entry.is_needed = true;
            } else if !entry.explain(block) {
                self.records.remove(&id);
            }
        }
    }
}

#[cfg(test)]
mod tests;

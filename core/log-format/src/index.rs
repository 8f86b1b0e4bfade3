//! The sparse indexes of one segment: from offset to position, from timestamp to offset. Kafka's `OffsetIndex` and `TimeIndex`.
//!
//! Owns the rule when an entry is made, the lookups, and the files' bytes. Files: 8 bytes an offset entry (offset less the
//! segment's base, position), 12 bytes a time entry (timestamp, offset less the base), big-endian, no header.

use std::ops::Range;

use bytes::{Buf, Bytes};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::batch::{BatchHeader, NO_TIMESTAMP};
use trialog_wire::ids::Offset;

use super::names::{OFFSET_INDEX, TIME_INDEX};
use crate::instrumentation::Mutant;

/// Bytes of an entry of the offset index.
pub const OFFSET_ENTRY: usize = 8;
/// Bytes of an entry of the time index.
pub const TIME_ENTRY: usize = 12;

/// Both indexes of a segment. Offsets are relative to the segment's base and strictly grow, as positions and timestamps do.
///
/// A *partial* index has only its latest entries in memory. If a file has omitted entries, the first one in memory is durable there too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    offsets: Vec<(u32, u32)>,
    times: Vec<(i64, u32)>,
    /// The earlier entries, which only the files have.
    omitted: EntryCounts,
    /// Bytes of batches since the last entry.
    bytes_since_entry: u64,
}

/// A number of entries for each of the two indexes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryCounts {
    /// Of the offset index.
    pub offsets: u32,
    /// Of the time index.
    pub times: u32,
}

impl EntryCounts {
    /// Applies `change` to both counts.
    #[must_use]
    pub fn map(self, change: impl Fn(u32) -> u32) -> EntryCounts {
        EntryCounts {
            offsets: change(self.offsets),
            times: change(self.times),
        }
    }

    /// The suffix of each file, and the bytes that it has from these entries up to `end`.
    pub fn byte_ranges(self, end: EntryCounts) -> [(&'static str, Range<u64>); 2] {
        let bytes = |from: u32, to: u32, entry: usize| {
            u64::from(from) * entry as u64..u64::from(to) * entry as u64
        };
        [
            (OFFSET_INDEX, bytes(self.offsets, end.offsets, OFFSET_ENTRY)),
            (TIME_INDEX, bytes(self.times, end.times, TIME_ENTRY)),
        ]
    }
}

/// What a lookup searches for.
#[derive(Clone, Copy, Debug)]
pub enum IndexKey {
    /// Relative to the segment's base.
    Offset(i64),
    /// In ms.
    Timestamp(i64),
}

/// The greatest timestamp of a segment and the last offset of the batch that brought it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaxTimestamp {
    /// In ms; -1: none.
    pub timestamp: i64,
    /// Relative to the segment's base.
    pub offset: u32,
}

impl Default for MaxTimestamp {
    fn default() -> MaxTimestamp {
        MaxTimestamp {
            timestamp: NO_TIMESTAMP,
            offset: 0,
        }
    }
}

/// Collects the two index files of a segment, which are read concurrently.
#[derive(Clone, Debug, Default)]
pub struct IndexFiles {
    offsets: Option<Bytes>,
    times: Option<Bytes>,
    received: u8,
}

impl IndexFiles {
    /// Adds a file, or `None` for a missing one. Returns true when both have arrived.
    pub fn add(&mut self, suffix: &str, content: Option<Bytes>) -> bool {
        match suffix {
            TIME_INDEX => self.times = content,
            _ => self.offsets = content,
        }
        self.received += 1;
        self.received == 2
    }

    /// See [`SegmentIndex::decode`].
    pub fn take(&mut self, size: u32, extent: i64) -> Option<SegmentIndex> {
        let files = std::mem::take(self);
        SegmentIndex::decode(files.offsets?, files.times?, size, extent)
    }
}

/// `offset` relative to `base`, if an index can hold it.
#[inline]
pub fn relative(base: Offset, offset: Offset) -> Option<u32> {
    let delta = offset.0.checked_sub(base.0)?;
    i32::try_from(delta)
        .ok()
        .and_then(|delta| u32::try_from(delta).ok())
}

impl SegmentIndex {
    /// Indexes a batch at `position`, with one entry per `interval` bytes. `max` already includes the batch.
    #[inline]
    pub fn note(
        &mut self,
        base: Offset,
        header: &BatchHeader,
        position: u32,
        interval: u32,
        max: MaxTimestamp,
        mutants: &mut Mutants,
    ) {
        if self.bytes_since_entry > u64::from(interval) {
            if let Some(last) = relative(base, header.last_offset()) {
                mutate!(mutants, Mutant::PointIndexBehindBatch
                    => let position = position.saturating_add(header.size() as u32));
                self.offsets.push((last, position));
            }
            self.note_time(max, mutants);
            self.bytes_since_entry = 0;
        }
        self.bytes_since_entry += header.size() as u64;
    }

    /// Prepares a decoded index for the batch at `position`.
    pub fn resume_at(&mut self, position: u32) {
        self.bytes_since_entry =
            u64::from(position - self.offsets.last().map_or(0, |entry| entry.1));
    }

    /// Adds `max` to the time index if it is later than its last entry.
    pub fn note_time(&mut self, max: MaxTimestamp, mutants: &mut Mutants) {
        let last = self.times.last().map_or(NO_TIMESTAMP, |entry| entry.0);
        if max.timestamp > last {
            let offset = max.offset;
            mutate!(mutants, Mutant::TimeIndexLies => let offset = offset.saturating_add(1000));
            self.times.push((max.timestamp, offset));
        }
    }

    /// Whether either index has reached `segment.index.bytes`. The time index keeps its last slot for the roll.
    #[inline]
    pub fn is_full(&self, max_bytes: u32) -> bool {
        let (max, counts) = (max_bytes as usize, self.counts());
        counts.offsets as usize >= (max / OFFSET_ENTRY).max(1)
            || counts.times as usize + 1 >= (max / TIME_ENTRY).max(2)
    }

    /// A position at or before the batch that holds `offset`.
    pub fn position(&self, base: Offset, offset: Offset) -> u32 {
        self.entry(base, offset).map_or(0, |(_, position)| position)
    }

    /// The last entry of the offset index up to `offset`: offset and position.
    pub fn entry(&self, base: Offset, offset: Offset) -> Option<(Offset, u32)> {
        let relative = offset.0.saturating_sub(base.0);
        let after = self
            .offsets
            .partition_point(|entry| i64::from(entry.0) <= relative);
        let (relative, position) = self.offsets[after.checked_sub(1)?];
        Some((base.plus(i64::from(relative)), position))
    }

    /// An offset at or before the first record whose timestamp is at least `timestamp`.
    pub fn offset_before(&self, base: Offset, timestamp: i64) -> Offset {
        let after = self.times.partition_point(|entry| entry.0 < timestamp);
        after
            .checked_sub(1)
            .map_or(base, |at| base.plus(i64::from(self.times[at].1)))
    }

    /// The last entry of the offset index: offset and position.
    pub fn last_position(&self, base: Offset) -> Option<(Offset, u32)> {
        let (offset, position) = self.offsets.last()?;
        Some((base.plus(i64::from(*offset)), *position))
    }

    /// Keeps one entry of each index for every `spacing` bytes of the segment. Returns the remaining offsets and positions.
    pub fn thin(&mut self, base: Offset, spacing: u32) -> Vec<(Offset, u32)> {
        let mut previous = 0;
        self.offsets.retain(|&(_, position)| {
            let is_kept = position - previous >= spacing;
            if is_kept {
                previous = position;
            }
            is_kept
        });
        self.offsets.shrink_to_fit();
        let last_time =
            |offset| self.times[..self.times.partition_point(|entry| entry.1 <= offset)].last();
        self.times = self
            .offsets
            .iter()
            .filter_map(|entry| last_time(entry.0))
            .copied()
            .collect();
        self.times.dedup();
        let absolute = |&(offset, position): &(u32, u32)| (base.plus(i64::from(offset)), position);
        self.offsets.iter().map(absolute).collect()
    }

    /// The last entry of the time index.
    pub fn last_time(&self) -> Option<MaxTimestamp> {
        let (timestamp, offset) = *self.times.last()?;
        Some(MaxTimestamp { timestamp, offset })
    }

    /// Forgets entries of batches that end at or above `end`.
    pub fn truncate(&mut self, base: Offset, end: Offset) {
        let keep = |offset: u32| base.plus(i64::from(offset)) < end;
        self.offsets.retain(|entry| keep(entry.0));
        self.times.retain(|entry| keep(entry.1));
        self.bytes_since_entry = 0;
    }

    /// Bytes in memory.
    pub fn memory(&self) -> u64 {
        (self.offsets.len() * 8 + self.times.len() * 16) as u64
    }

    /// The `.index` file, after the omitted entries.
    pub fn encode_offsets(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY);
        for (offset, position) in &self.offsets {
            out.extend_from_slice(&offset.to_be_bytes());
            out.extend_from_slice(&position.to_be_bytes());
        }
        out
    }

    /// The `.timeindex` file, after the omitted entries.
    pub fn encode_times(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.times.len() * TIME_ENTRY);
        for (timestamp, offset) in &self.times {
            out.extend_from_slice(&timestamp.to_be_bytes());
            out.extend_from_slice(&offset.to_be_bytes());
        }
        out
    }

    /// From both files; `None` if they cannot belong to a segment of `size` bytes and `extent` offsets and must be rebuilt.
    pub fn decode(
        mut offsets: Bytes,
        mut times: Bytes,
        size: u32,
        extent: i64,
    ) -> Option<SegmentIndex> {
        if !offsets.len().is_multiple_of(OFFSET_ENTRY) || !times.len().is_multiple_of(TIME_ENTRY) {
            return None;
        }
        let fits = |offset: u32| i64::from(offset) < extent && offset <= i32::MAX as u32;
        let mut index = SegmentIndex::default();
        while offsets.has_remaining() {
            let entry = (offsets.get_u32(), offsets.get_u32());
            let grows = index
                .offsets
                .last()
                .is_none_or(|last| last.0 < entry.0 && last.1 < entry.1);
            if !grows || entry.1 >= size || !fits(entry.0) {
                return None;
            }
            index.offsets.push(entry);
        }
        while times.has_remaining() {
            let entry = (times.get_i64(), times.get_u32());
            let grows = index
                .times
                .last()
                .is_none_or(|last| last.0 < entry.0 && last.1 <= entry.1);
            if !grows || entry.0 < 0 || !fits(entry.1) {
                return None;
            }
            index.times.push(entry);
        }
        Some(index)
    }
}

/// Partial indexes.
impl SegmentIndex {
    /// Declares that the files have `omitted` entries before the decoded ones.
    #[must_use]
    pub fn after(self, omitted: EntryCounts) -> SegmentIndex {
        SegmentIndex { omitted, ..self }
    }

    /// The entries that only the files have.
    pub fn omitted(&self) -> EntryCounts {
        self.omitted
    }

    /// Whether any entry is omitted.
    pub fn is_partial(&self) -> bool {
        self.omitted != EntryCounts::default()
    }

    /// All entries, including the omitted ones.
    pub fn counts(&self) -> EntryCounts {
        self.with_omitted(self.offsets.len(), self.times.len())
    }

    /// The entries whose relative offsets are below `end`, including the omitted ones.
    pub fn counts_below(&self, end: i64) -> EntryCounts {
        let offsets = self
            .offsets
            .partition_point(|entry| i64::from(entry.0) < end);
        let times = self.times.partition_point(|entry| i64::from(entry.1) < end);
        self.with_omitted(offsets, times)
    }

    fn with_omitted(&self, offsets: usize, times: usize) -> EntryCounts {
        EntryCounts {
            offsets: self.omitted.offsets.saturating_add(offsets as u32),
            times: self.omitted.times.saturating_add(times as u32),
        }
    }

    /// Drops the entries that are `durable` in the files, except for the last of each.
    pub fn omit(&mut self, durable: EntryCounts) {
        fn omit<T>(entries: &mut Vec<T>, omitted: &mut u32, durable: u32) {
            let count = durable
                .saturating_sub(*omitted)
                .min(entries.len() as u32)
                .saturating_sub(1);
            entries.drain(..count as usize);
            entries.shrink_to_fit();
            *omitted += count;
        }
        omit(
            &mut self.offsets,
            &mut self.omitted.offsets,
            durable.offsets,
        );
        omit(&mut self.times, &mut self.omitted.times, durable.times);
    }

    /// Whether the best entry for `key` may be an omitted one.
    pub fn omits(&self, key: IndexKey) -> bool {
        match key {
            IndexKey::Offset(offset) => {
                self.omitted.offsets > 0
                    && self
                        .offsets
                        .first()
                        .is_none_or(|first| offset < i64::from(first.0))
            }
            IndexKey::Timestamp(timestamp) => {
                self.omitted.times > 0
                    && self.times.first().is_none_or(|first| timestamp <= first.0)
            }
        }
    }

    /// Whether no later entry can be better for `key`.
    pub fn reaches(&self, key: IndexKey) -> bool {
        match key {
            IndexKey::Offset(offset) => self
                .offsets
                .last()
                .is_some_and(|last| offset <= i64::from(last.0)),
            IndexKey::Timestamp(timestamp) => {
                self.times.last().is_some_and(|last| timestamp <= last.0)
            }
        }
    }

    /// The position of the first entry in memory.
    pub fn first_position(&self) -> u32 {
        self.offsets.first().map_or(0, |entry| entry.1)
    }

    /// The entries that the files must have: the omitted ones, and the one that follows them.
    pub fn required(&self) -> EntryCounts {
        self.omitted
            .map(|count| count.saturating_add(u32::from(count > 0)))
    }

    /// Whether `found`, which the files have after the omitted entries, starts like the entries in memory.
    pub fn continues(&self, found: &SegmentIndex) -> bool {
        (self.omitted.offsets == 0 || self.offsets.first() == found.offsets.first())
            && (self.omitted.times == 0 || self.times.first() == found.times.first())
    }

    /// Replaces the omitted entries with those of `rebuilt`, which indexes the start of the segment.
    pub fn complete_with(&mut self, mut rebuilt: SegmentIndex) {
        if let Some(first) = self.offsets.first() {
            rebuilt
                .offsets
                .retain(|entry| entry.0 < first.0 && entry.1 < first.1);
        }
        if let Some(first) = self.times.first() {
            rebuilt
                .times
                .retain(|entry| entry.0 < first.0 && entry.1 <= first.1);
        }
        self.offsets.splice(..0, rebuilt.offsets);
        self.times.splice(..0, rebuilt.times);
        self.omitted = EntryCounts::default();
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    fn header(offset: i64, timestamp: i64) -> BatchHeader {
        let batch = encode_batch(
            BatchOptions::default(),
            &[RecordToWrite {
                timestamp,
                ..RecordToWrite::default()
            }],
        );
        BatchHeader {
            base_offset: Offset(offset),
            ..BatchHeader::decode(&batch).expect("valid")
        }
    }

    fn built() -> SegmentIndex {
        let (base, mut index, mut at) = (Offset(100), SegmentIndex::default(), 0);
        let mut max = MaxTimestamp::default();
        for n in 0..100 {
            let header = header(100 + n, 1_000 + n);
            max = MaxTimestamp {
                timestamp: 1_000 + n,
                offset: n as u32,
            };
            index.note(base, &header, at, 500, max, &mut Mutants::default());
            at += header.size() as u32;
        }
        index.note_time(max, &mut Mutants::default());
        index
    }

    #[test]
    fn lookups_never_land_behind_the_target() {
        let index = built();
        let size = header(0, 1).size() as i64;
        for n in 0..100 {
            let position = i64::from(index.position(Offset(100), Offset(100 + n)));
            assert!(position <= n * size, "offset {n}");
            assert!(
                n * size - position <= 500 + 2 * size,
                "offset {n} is too far"
            );
            let before = index.offset_before(Offset(100), 1_000 + n);
            assert!(before <= Offset(100 + n));
        }
    }

    #[test]
    fn files_round_trip_and_nonsense_is_rejected() {
        let index = built();
        let size = 100 * header(0, 1).size() as u32;
        let (offsets, times) = (index.encode_offsets(), index.encode_times());
        let decode = |offsets: &[u8], times: &[u8], size, extent| {
            let (offsets, times) = (offsets.to_vec().into(), times.to_vec().into());
            SegmentIndex::decode(offsets, times, size, extent)
        };
        let back = decode(&offsets, &times, size, 100);
        let mut expected = index.clone();
        expected.bytes_since_entry = 0;
        assert_eq!(back, Some(expected));
        let mut zeros = offsets.clone();
        zeros.extend([0; 16]);
        assert_eq!(decode(&zeros, &times, size, 100), None);
        assert_eq!(decode(&offsets[..7], &times, size, 100), None);
        assert_eq!(decode(&offsets, &times, 10, 100), None);
        assert_eq!(decode(&offsets, &times, size, 99), None);
    }
}

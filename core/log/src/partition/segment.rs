//! One segment of a log: a file of batches and its indexes. Kafka's `LogSegment`.

use bytes::Bytes;
use trialog_base::io::Name;
use trialog_base::mutant::Mutants;
use trialog_base::rng::{Purpose, Rng};
use trialog_base::time::{ExpiryTime, WallMs};

use trialog_wire::batch::{BatchHeader, NO_TIMESTAMP};
use trialog_wire::ids::{FileId, LogId, Offset};

use crate::config::LogConfig;
use crate::format::checksum_marker::ChecksumMarker;
use crate::format::index::{MaxTimestamp, SegmentIndex, relative};
use crate::format::length_marker::LengthMarker;
use crate::format::names::{
    LOG, OFFSET_INDEX, SEGMENT_FILES, TIME_INDEX, TRANSACTION_INDEX, file_name,
};
use crate::format::recovery_snapshot::BatchIdentity;

/// A segment. The last one of a log is active; the others are rolled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The offset in the file name. No record in the segment is below it.
    pub base: Offset,
    /// Bytes accepted so far.
    pub size: u32,
    /// The bytes at the segment's end that are not in the file yet.
    pub unwritten: u32,
    /// Its open file.
    pub file: Option<FileId>,
    /// The segment is rolled, and its index files and the producer snapshot at its end are durable.
    pub sealed: bool,
    /// In memory until the segment is sealed and synced. It becomes partial as it grows.
    pub index: Option<SegmentIndex>,
    /// The segment may have a `.txnindex` file.
    pub has_aborted: bool,
    /// The markers of the `.txnindex` file. Only a crash or an upgrade leaves more than one.
    pub checksums: Vec<ChecksumMarker>,
    /// The indexes were built from the batches since startup.
    pub verified: bool,
    /// A cleaning pass of this process has left only empty batches.
    pub has_no_records: bool,
    /// The maximum timestamp, once it is loaded.
    pub max: Option<MaxTimestamp>,
    /// `max` comes from the `.timeindex` file, which has no checksum.
    pub max_is_from_index: bool,
    /// No timestamp that a producer has chosen is later. Known only if this process has seen all
    /// the batches.
    pub producer_max: Option<i64>,
    /// The maximum timestamp of the batches that are no longer in memory.
    pub evicted_max: MaxTimestamp,
    /// Timestamp of its first batch; `None` without batches or before it is known.
    pub first_timestamp: Option<i64>,
    /// The last batch that was indexed. A rollback may have removed it.
    pub last_batch: Option<BatchIdentity>,
    /// The segment's size at its last recovery snapshot.
    pub snapshot_size: u32,
    /// When it was created or opened.
    pub created: WallMs,
    /// When its last batch has [arrived](super::arrival). After a start, the modification time of
    /// its file.
    pub modified: WallMs,
    /// `modified` is a time of this process, and not one that it has found in a file.
    pub is_dated_since_start: bool,
    /// `modified` is not the time that the last write gave the file.
    pub needs_file_time: bool,
    /// Set while the scrubber has the segment to read.
    pub scrub: Option<Scrub>,
}

/// How far the scrubber has read a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scrub {
    pub position: u32,
    /// The offset after the batch that ends at `position`.
    pub next_offset: Offset,
    /// The size of the segment when it was selected. An active segment may grow faster than it is
    /// read.
    pub size: u32,
}

/// Whether a broker has chosen the timestamp of a batch, and not its producer.
pub fn is_stamped_by_broker(header: &BatchHeader) -> bool {
    header.is_control() || header.is_log_append_time()
}

impl Segment {
    /// An empty segment without a file.
    pub fn new(base: Offset, now: WallMs) -> Segment {
        Segment {
            base,
            size: 0,
            unwritten: 0,
            file: None,
            sealed: false,
            index: Some(SegmentIndex::default()),
            has_aborted: false,
            checksums: Vec::new(),
            verified: false,
            has_no_records: false,
            max_is_from_index: false,
            max: Some(MaxTimestamp::default()),
            producer_max: Some(NO_TIMESTAMP),
            evicted_max: MaxTimestamp::default(),
            first_timestamp: None,
            last_batch: None,
            snapshot_size: 0,
            created: now,
            modified: now,
            is_dated_since_start: false,
            needs_file_time: false,
            scrub: None,
        }
    }

    /// Makes the scrubber read the segment from its first byte.
    pub fn select_for_scrub(&mut self) {
        self.scrub = Some(Scrub {
            position: 0,
            next_offset: self.base,
            size: self.size,
        });
    }

    /// The bytes that a read may expect in the file.
    pub fn written_size(&self) -> u32 {
        self.size - self.unwritten
    }

    /// The marker that the segment has once it is closed.
    pub fn length_marker(&self) -> LengthMarker {
        LengthMarker::new(self.base, self.size.into())
    }

    /// `segment.ms`, less a random jitter per segment, so that segments that started together do not roll together.
    pub fn age_max_ms(&self, config: &LogConfig, rng: &Rng, log: LogId) -> i64 {
        let bound = config.segment_jitter_ms.min(config.segment_ms);
        let bound = u64::try_from(bound).unwrap_or(0);
        let nth = u64::try_from(self.base.0).unwrap_or(0);
        let jitter = rng.below(bound, Purpose::SegmentJitter, u64::from(log.0), nth);
        config.segment_ms - i64::try_from(jitter).unwrap_or(0)
    }

    /// Whether a batch of `size` bytes needs a new segment, by Kafka's rule.
    ///
    /// Old timestamps need not advance. If retention counts from their arrival, so does the roll:
    /// otherwise each append would postpone the expiry of the whole segment. A time in the future
    /// must not postpone the roll either.
    pub fn must_roll(
        &self,
        config: &LogConfig,
        age_max_ms: i64,
        size: usize,
        max_timestamp: i64,
        last: Offset,
        now: WallMs,
    ) -> bool {
        let is_future = |ms: i64| ExpiryTime::trusting(now).is_future(ms);
        let open_ms = if is_future(self.created.0) {
            i64::MAX
        } else {
            now.0.saturating_sub(self.created.0)
        };
        let is_late =
            config.retention_from_arrival && now.0.saturating_sub(max_timestamp) > age_max_ms;
        let waited = match self.first_timestamp {
            Some(first @ 0..) if is_late || is_future(first) => {
                max_timestamp.saturating_sub(first).max(open_ms)
            }
            Some(first @ 0..) => max_timestamp.saturating_sub(first),
            _ => open_ms,
        };
        let full = self
            .index
            .as_ref()
            .is_some_and(|index| index.is_full(config.segment_index_bytes));
        // A replicated batch may exceed `segment.bytes`. It then gets a segment of its own.
        (self.size > 0
            && (self.size as usize + size > config.segment_bytes as usize || waited > age_max_ms))
            || full
            || relative(self.base, last).is_none()
    }

    /// Appends a batch with its final offsets, and returns its position.
    pub fn push(
        &mut self,
        header: &BatchHeader,
        interval: u32,
        now: WallMs,
        mutants: &mut Mutants,
    ) -> u32 {
        let position = self.size;
        self.modified = now;
        self.note(header, position, interval, mutants);
        self.size = self
            .size
            .saturating_add(u32::try_from(header.size()).unwrap_or(u32::MAX));
        position
    }

    /// Updates the indexes and timestamps for a batch at `position`.
    pub fn note(
        &mut self,
        header: &BatchHeader,
        position: u32,
        interval: u32,
        mutants: &mut Mutants,
    ) {
        self.last_batch = Some(BatchIdentity::new(header, position));
        if position == 0 {
            self.first_timestamp = Some(header.max_timestamp);
        }
        if !is_stamped_by_broker(header) {
            self.producer_max = self.producer_max.map(|ms| ms.max(header.max_timestamp));
        }
        let max = self.max.get_or_insert_with(MaxTimestamp::default);
        if header.max_timestamp > max.timestamp {
            *max = MaxTimestamp {
                timestamp: header.max_timestamp,
                offset: relative(self.base, header.last_offset()).unwrap_or(0),
            };
        }
        let max = *max;
        if let Some(index) = &mut self.index {
            index.note(self.base, header, position, interval, max, mutants);
        }
    }

    /// Adds the final time index entry, as Kafka does when a segment is rolled or closed.
    pub fn finish_index(&mut self, mutants: &mut Mutants) {
        let max = self.max.unwrap_or_default();
        if let Some(index) = &mut self.index {
            index.note_time(max, mutants);
        }
    }

    /// Removes the batches from `end` on. `cached` has the timestamp and last offset of each remaining batch in memory.
    pub fn truncate_indexes(&mut self, end: Offset, cached: &[(i64, Offset)]) {
        let base = self.base;
        if let Some(index) = &mut self.index {
            index.truncate(base, end);
        }
        // The sparse index cannot give the new maximum.
        let max = self.max.insert(self.evicted_max);
        for &(timestamp, last) in cached.iter().filter(|(_, last)| *last >= base) {
            if timestamp > max.timestamp {
                *max = MaxTimestamp {
                    timestamp,
                    offset: relative(base, last).unwrap_or(0),
                };
            }
        }
        if self.size == 0 {
            self.first_timestamp = None;
        }
    }

    /// Records that a batch has left memory.
    pub fn note_evicted(&mut self, timestamp: i64, last: Offset) {
        if timestamp > self.evicted_max.timestamp {
            self.evicted_max = MaxTimestamp {
                timestamp,
                offset: relative(self.base, last).unwrap_or(0),
            };
        }
    }

    /// The time that retention uses: the maximum timestamp or, without one, the modification time.
    pub fn largest_timestamp(&self) -> Option<i64> {
        let max = self.max?;
        Some(if max.timestamp > NO_TIMESTAMP {
            max.timestamp
        } else {
            self.modified.0
        })
    }

    /// Empties the indexes, so that a scan can rebuild them.
    pub fn reset_indexes(&mut self) {
        self.snapshot_size = 0;
        self.producer_max = Some(NO_TIMESTAMP);
        self.index = Some(SegmentIndex::default());
        self.max = Some(MaxTimestamp::default());
    }

    pub fn load_max_timestamp(&mut self, index: &SegmentIndex) {
        // The segment was found at startup, so none of its batches is in memory.
        self.evicted_max = index.last_time().unwrap_or_default();
        self.max = Some(self.evicted_max);
        self.max_is_from_index = true;
    }

    /// The names and contents of the offset and time index, if all their entries are in memory.
    pub fn index_files(&self) -> Vec<(Name, Bytes)> {
        let Some(index) = self.index.as_ref().filter(|index| !index.is_partial()) else {
            return Vec::new();
        };
        vec![
            (self.name(OFFSET_INDEX), index.encode_offsets().into()),
            (self.name(TIME_INDEX), index.encode_times().into()),
        ]
    }

    pub fn file_names(&self) -> impl Iterator<Item = Name> {
        let aborted = self.has_aborted.then_some(TRANSACTION_INDEX);
        [LOG, OFFSET_INDEX, TIME_INDEX]
            .into_iter()
            .chain(aborted)
            .map(|suffix| self.name(suffix))
            .chain(self.checksums.iter().map(|marker| marker.name()))
    }

    /// The names of all files that it may have, apart from its length marker.
    pub fn into_file_names(self) -> impl Iterator<Item = Name> {
        let files = SEGMENT_FILES.map(|suffix| self.name(suffix));
        let markers = self.checksums.into_iter().map(ChecksumMarker::name);
        files.into_iter().chain(markers)
    }

    /// Adds the `.txnindex` file to `files`, if there are aborted transactions. Otherwise returns the name of a stale one.
    pub fn add_transaction_index(
        &mut self,
        aborted: Option<Bytes>,
        files: &mut Vec<(Name, Bytes)>,
    ) -> Option<Name> {
        let name = self.name(TRANSACTION_INDEX);
        match aborted {
            Some(content) => {
                self.has_aborted = true;
                files.push((name, content));
                None
            }
            None => self.has_aborted.then_some(name),
        }
    }

    /// The name of one of its files.
    pub fn name(&self, suffix: &str) -> Name {
        file_name(self.base, suffix)
    }
}

//! The remote segments of all partitions: the replay of `__remote_log_metadata`. Only committed records change it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_log::{Epochs, LogView};
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::{RemoteLogRecord, Str};

use crate::binding::{STAMP_SHARD, Stamp, Stamps};
use crate::instrumentation::Mutant;
use crate::segment::{Segment, State};

pub type PartitionKey = (Uuid, PartitionIndex);

/// The remote segments of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteLog {
    pub topic: Str,
    /// The partition of the metadata topic that has its records.
    pub shard: usize,
    /// The greatest end of a finished segment whose deletion has started.
    pub deleted_end: Offset,
    /// The topic is deleted.
    pub is_deleted: bool,
    /// By end offset.
    segments: BTreeMap<(Offset, Uuid), Segment>,
    ends: BTreeMap<Uuid, Offset>,
    /// No segment has more offsets, which bounds a search.
    extent_max: i64,
    /// When this broker last failed to read a segment. It only orders the copies of an offset.
    failed_reads: BTreeMap<Uuid, Instant>,
}

impl RemoteLog {
    pub fn insert(&mut self, segment: Segment) {
        if (Offset(0)..segment.end).contains(&segment.start) && !self.ends.contains_key(&segment.id)
        {
            self.extent_max = self.extent_max.max(segment.end.0 - segment.start.0);
            self.ends.insert(segment.id, segment.end);
            self.segments.insert((segment.end, segment.id), segment);
        }
    }

    /// Retries and former leaders write invalid transitions. Like Kafka, this ignores them.
    pub fn update(&mut self, id: Uuid, state: State, now: Instant, mutants: &mut Mutants) {
        let Some(segment) = self
            .ends
            .get(&id)
            .and_then(|end| self.segments.get_mut(&(*end, id)))
        else {
            return;
        };
        let is_valid = segment.state.may_become(state);
        mutate!(mutants, Mutant::FinishDeletedSegment
            if segment.state == State::DeleteStarted && state == State::CopyFinished
            => let is_valid = true);
        if !is_valid {
            return;
        }
        let end = segment.end;
        if segment.is_finished() {
            self.deleted_end = self.deleted_end.max(end);
        }
        (segment.state, segment.since) = (state, now);
        if state == State::DeleteFinished {
            self.ends.remove(&id);
            self.failed_reads.remove(&id);
            self.segments.remove(&(end, id));
        }
    }

    /// Makes readers prefer other copies. Returns the segment's offsets.
    pub fn note_failed_read(&mut self, id: Uuid, now: Instant) -> Option<Range<Offset>> {
        let offsets = self.segment(id).map(|segment| segment.start..segment.end)?;
        self.failed_reads.insert(id, now);
        Some(offsets)
    }

    pub fn failed_read_at(&self, segment: &Segment) -> Option<Instant> {
        self.failed_reads.get(&segment.id).copied()
    }

    pub fn segment(&self, id: Uuid) -> Option<&Segment> {
        self.segments.get(&(*self.ends.get(&id)?, id))
    }

    /// The segments in every state, by end offset.
    pub fn segments(&self) -> impl ExactSizeIterator<Item = &Segment> + DoubleEndedIterator {
        self.segments.values()
    }

    /// The segment that follows this end offset and id in [`RemoteLog::segments`], or the first.
    pub fn segment_after(&self, position: Option<(Offset, Uuid)>) -> Option<&Segment> {
        let start = position.map_or(Bound::Unbounded, Bound::Excluded);
        let (_, segment) = self.segments.range((start, Bound::Unbounded)).next()?;
        Some(segment)
    }

    /// The segments that end above `offset`, by end offset.
    pub fn above(&self, offset: Offset) -> impl Iterator<Item = &Segment> {
        self.segments
            .range((offset.next(), Uuid::ZERO)..)
            .map(|(_, segment)| segment)
    }

    pub fn covering(&self, offset: Offset) -> impl Iterator<Item = &Segment> {
        self.overlapping(offset..offset.next())
    }

    pub fn overlapping(&self, range: Range<Offset>) -> impl Iterator<Item = &Segment> {
        let Range { start, end } = range;
        let near = self
            .above(start)
            .take_while(move |segment| segment.end.0 - self.extent_max < end.0);
        near.filter(move |segment| segment.start < end)
    }

    /// The finished segments with the same records as `segment`. That also holds in a history that
    /// an unclean election has lost.
    pub fn finished_duplicates(&self, segment: &Segment) -> impl Iterator<Item = &Segment> {
        self.covering(segment.start).filter(|other| {
            other.is_finished()
                && (other.start, other.end, &other.epochs)
                    == (segment.start, segment.end, &segment.epochs)
        })
    }

    /// The finished segments that have `offset` in the history of `segment`, including that one.
    /// Two logs with the same epoch at an offset are equal up to there.
    pub fn equivalents(&self, segment: &Segment, offset: Offset) -> impl Iterator<Item = &Segment> {
        self.covering(offset).filter(move |other| {
            let last = other.end.min(segment.end).previous();
            other.is_finished() && other.epoch_at(last) == segment.epoch_at(last)
        })
    }

    /// The finished segments that have `offset` in the history `epochs`, each with the offset up to
    /// which it follows that history.
    pub fn readable(
        &self,
        epochs: &Epochs,
        offset: Offset,
    ) -> impl Iterator<Item = (&Segment, Offset)> {
        self.covering(offset)
            .filter(|segment| segment.is_finished())
            .map(move |segment| (segment, segment.agrees_until(epochs, offset)))
            .filter(move |span| span.1 > offset)
    }

    /// The best of [`RemoteLog::readable`]. Copies that fail are tried in rotation.
    pub fn find(&self, epochs: &Epochs, offset: Offset) -> Option<(&Segment, Offset)> {
        self.readable(epochs, offset)
            .max_by_key(|(segment, until)| {
                (
                    segment.epoch_at(offset),
                    Reverse(self.failed_read_at(segment)),
                    *until,
                )
            })
    }

    /// The segments that a reader of `range` passes, up to the first missing one, each with the offsets that it reads there.
    pub fn chain(
        &self,
        epochs: &Epochs,
        mut range: Range<Offset>,
    ) -> impl Iterator<Item = (&Segment, Range<Offset>)> {
        std::iter::from_fn(move || {
            let (segment, until) = self
                .find(epochs, range.start)
                .filter(|_| !range.is_empty())?;
            Some((
                segment,
                std::mem::replace(&mut range.start, until)..until.min(range.end),
            ))
        })
    }

    /// The finished segments that overlap `range`, and end within a log of the history `epochs`.
    pub fn copies(
        &self,
        epochs: &Epochs,
        range: Range<Offset>,
        log_end: Offset,
        mutants: &mut Mutants,
    ) -> impl Iterator<Item = &Segment> {
        let from = range.start;
        self.overlapping(range).filter(move |segment| {
            let is_within = segment.end <= log_end;
            let is_candidate = is_within && segment.is_finished();
            mutate!(mutants, Mutant::CountUnfinishedCopy => let is_candidate = is_within);
            if !is_candidate {
                return false;
            }
            let start = from.max(segment.start);
            let agreed = segment.agrees_until(epochs, start);
            mutate!(mutants, Mutant::CountForkedCopy if agreed > start => let agreed = segment.end);
            agreed == segment.end
        })
    }

    /// How far `range` is covered by finished segments that end within it, and within the history `epochs`.
    pub fn copied_end(
        &self,
        epochs: &Epochs,
        range: Range<Offset>,
        mutants: &mut Mutants,
    ) -> Offset {
        let mut end = range.start;
        loop {
            let copies = self.copies(epochs, end..end.next(), range.end, mutants);
            let copy = copies.last();
            mutate!(mutants, Mutant::IgnoreOverlappingCopy
                if range.start < end && copy.is_some_and(|copy| copy.start < end) => return end);
            match copy {
                Some(segment) => end = segment.end,
                None => return end,
            }
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    pub logs: BTreeMap<PartitionKey, RemoteLog>,
    pub stamps: Stamps,
}

impl Catalog {
    /// Applies a record from partition `shard` of the metadata topic. Returns the partition that it is about.
    pub fn apply(
        &mut self,
        shard: usize,
        record: RemoteLogRecord,
        now: Instant,
        mutants: &mut Mutants,
    ) -> Option<PartitionKey> {
        let key;
        match record {
            RemoteLogRecord::RemoteLogSegmentMetadata(record) => {
                let (segment, partition) = (
                    crate::records::segment_of(&record, now)?,
                    record.remote_log_segment_id.topic_id_partition,
                );
                key = (partition.id, PartitionIndex(partition.partition));
                let new = || RemoteLog {
                    topic: partition.name.detached(),
                    shard,
                    ..RemoteLog::default()
                };
                self.logs.entry(key).or_insert_with(new).insert(segment);
            }
            RemoteLogRecord::RemoteLogSegmentMetadataUpdate(record) => {
                let (id, state) = (
                    record.remote_log_segment_id,
                    State::from_id(record.remote_log_segment_state)?,
                );
                key = (
                    id.topic_id_partition.id,
                    PartitionIndex(id.topic_id_partition.partition),
                );
                self.logs.get_mut(&key)?.update(id.id, state, now, mutants);
            }
            RemoteLogRecord::RemotePartitionDeleteMetadata(record) => {
                if let Some(stamp) = Stamp::of(&record).filter(|_| shard == STAMP_SHARD) {
                    self.stamps.apply(stamp);
                    return None;
                }
                key = (
                    record.topic_id_partition.id,
                    PartitionIndex(record.topic_id_partition.partition),
                );
                self.logs.get_mut(&key)?.is_deleted = true;
            }
            // Kafka never writes this one to the topic.
            RemoteLogRecord::RemoteLogSegmentMetadataSnapshot(_) => return None,
        }
        if self.logs[&key].is_deleted && self.logs[&key].segments.is_empty() {
            self.logs.remove(&key);
        }
        Some(key)
    }

    /// The remote part of a local log.
    pub fn of(&self, view: &LogView) -> Option<&RemoteLog> {
        self.logs.get(&(view.topic_id, view.partition))
    }
}

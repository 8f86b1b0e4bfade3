//! The most recent batches of a log, in memory.

use std::collections::VecDeque;
use std::ops::Range;

use trialog_wire::Parts;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use crate::cache::TailBudget;
use crate::types::{Buffer, Read, Records, Source};

/// A response may copy a smaller batch instead of sharing it.
const SHARED_BYTES_MIN: usize = 2048;

#[derive(Clone, Debug)]
pub struct CachedBatch {
    /// See [`TailBudget::appended`].
    sequence: u64,
    /// The bytes that were added to the tail before it, since the tail was last empty.
    position: u64,
    /// The log end before the batch. A replicated batch may start above it.
    pub start: Offset,
    pub base: Offset,
    pub last: Offset,
    pub max_timestamp: i64,
    pub epoch: LeaderEpoch,
    pub crc: u32,
    is_empty: bool,
    pub parts: Parts,
}

impl CachedBatch {
    pub fn add_to(&self, parts: &mut Parts) {
        for slice in self.parts.slices() {
            parts.push(slice.clone());
        }
    }
}

/// Every batch from some offset to the log end. A batch stays at least until it is durable and in its segment.
#[derive(Clone, Debug, Default)]
pub struct Tail {
    batches: VecDeque<CachedBatch>,
    /// [`TailBudget::evictable`] has the oldest batch. Each commit would otherwise look that up,
    /// and miss the CPU's caches.
    is_offered: bool,
}

impl Tail {
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &CachedBatch> {
        self.batches.iter()
    }

    /// The batches that end at or after `offset`.
    pub fn iter_from(&self, offset: Offset) -> impl Iterator<Item = &CachedBatch> {
        // The journal, followers and most consumers need only the newest batches.
        let is_below = |batch: &CachedBatch| batch.last < offset;
        let first = match self.batches.iter().rev().take(3).position(is_below) {
            Some(newer) => self.batches.len() - newer,
            None => self.batches.partition_point(is_below),
        };
        self.batches.range(first..)
    }

    /// Whether it has more than `count` batches, of which the oldest is below `end`.
    pub fn exceeds(&self, count: usize, end: Offset) -> bool {
        self.batches.len() > count && self.batches[0].last < end
    }

    pub fn covers(&self, offset: Offset) -> bool {
        self.batches
            .front()
            .is_some_and(|oldest| oldest.start <= offset)
    }

    /// Returns `None` if the tail does not reach back far enough.
    pub fn read(&self, mut read: Read) -> Option<Records> {
        if !self.covers(read.from) {
            return None;
        }
        let mut records = Records::empty(read.from);
        for batch in self.iter_from(read.from) {
            if batch.is_empty && read.skips_empty_to(batch.last.next()) {
                continue;
            }
            if !read.admits(records.parts.len(), batch.last, batch.parts.len()) {
                if records.parts.is_empty() {
                    records.next = read.next_before(batch.base);
                }
                break;
            }
            if records.parts.is_empty() {
                records.first = batch.base;
                read = read.starting_at(batch.base);
            }
            if batch.parts.len() >= SHARED_BYTES_MIN {
                let source = Source::Tail(batch.sequence);
                let buffer = records.buffer.get_or_insert(Buffer { source, bytes: 0 });
                buffer.bytes += batch.parts.len() as u64;
            }
            batch.add_to(&mut records.parts);
            records.next = batch.last.next();
        }
        Some(records)
    }

    /// The size of the batches that end within `offsets`, whose start the tail covers.
    pub fn bytes_between(&self, offsets: Range<Offset>) -> u64 {
        let position = |offset| match self.iter_from(offset).next() {
            Some(batch) => batch.position,
            None => self.end_position(),
        };
        position(offsets.end) - position(offsets.start)
    }

    fn end_position(&self) -> u64 {
        let newest = self.batches.back();
        newest.map_or(0, |batch| batch.position + batch.parts.len() as u64)
    }

    pub fn push(
        &mut self,
        budget: &mut TailBudget,
        start: Offset,
        header: &BatchHeader,
        parts: Parts,
    ) {
        budget.appended += 1;
        budget.batches += 1;
        budget.bytes += parts.len() as u64;
        self.batches.push_back(CachedBatch {
            sequence: budget.appended,
            position: self.end_position(),
            start,
            base: header.base_offset,
            last: header.last_offset(),
            max_timestamp: header.max_timestamp,
            epoch: header.leader_epoch,
            crc: header.crc,
            is_empty: header.count == 0,
            parts,
        });
    }

    /// Offers the oldest batch for eviction if it is below `end`.
    pub fn allow_eviction(&mut self, budget: &mut TailBudget, id: LogId, end: Offset) {
        if !self.is_offered
            && let Some(oldest) = self.batches.front().filter(|batch| batch.last < end)
        {
            budget.evictable.insert((oldest.sequence, id));
            self.is_offered = true;
        }
    }

    pub fn pop_oldest(&mut self, budget: &mut TailBudget, id: LogId) -> Option<CachedBatch> {
        let oldest = self.batches.pop_front()?;
        self.is_offered = false;
        let key = (oldest.sequence, id);
        // An eviction has removed the lowest key already, which saves the search.
        if budget.evictable.first().is_some_and(|first| *first <= key) {
            budget.evictable.remove(&key);
        }
        budget.bytes -= oldest.parts.len() as u64;
        budget.batches -= 1;
        // Otherwise each log would keep the space of its largest burst.
        if self.batches.capacity() > 4 * self.batches.len() + 64 {
            self.batches.shrink_to(2 * self.batches.len());
        }
        Some(oldest)
    }

    pub fn truncate(&mut self, budget: &mut TailBudget, end: Offset) {
        while let Some(batch) = self.batches.pop_back_if(|batch| batch.base >= end) {
            budget.bytes -= batch.parts.len() as u64;
            budget.batches -= 1;
        }
    }

    pub fn clear(&mut self, budget: &mut TailBudget, id: LogId) {
        while self.pop_oldest(budget, id).is_some() {}
    }
}

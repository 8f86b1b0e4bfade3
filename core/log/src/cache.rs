//! The memory that all logs share: the budget for recent batches, and the cache of blocks and indexes that were read from disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::mutant::Mutants;
use trialog_base::time::Instant;
use trialog_wire::Parts;
use trialog_wire::ids::{LogId, Offset};

use crate::batch_list::{BlockBatch, batches_from, select};
use crate::format::index::SegmentIndex;
use crate::types::{BLOCK_BYTES_MAX, Read, Records, Source};

/// Accounts for the recent batches that the logs keep in memory.
#[derive(Clone, Debug, Default)]
pub struct TailBudget {
    /// Total size of the batches.
    pub bytes: u64,
    /// Their number.
    pub batches: u64,
    /// Batches appended since startup. The count at its append is a batch's sequence number.
    pub appended: u64,
    /// Logs whose oldest cached batch is durable, by that batch's sequence number.
    pub evictable: BTreeSet<(u64, LogId)>,
}

/// Verified blocks and the contents of index files, within one byte budget. Each queue has its oldest entry first.
#[derive(Clone, Debug, Default)]
pub struct BlockCache {
    blocks: VecDeque<Block>,
    indexes: VecDeque<(LogId, Offset, SegmentIndex)>,
    bytes: u64,
    /// Where the latest blocks of each log were. They outlive the blocks, so that a sequential reader needs no index.
    extents: BTreeMap<LogId, VecDeque<Extent>>,
    /// The blocks that are read ahead and not yet requested, by their first offsets, and when each reservation expires.
    reservations: BTreeMap<(LogId, Offset), Instant>,
    /// Segments whose files were opened for reading.
    pub open_files: VecDeque<(LogId, Offset)>,
}

/// Consecutive batches of a segment whose CRCs were verified.
#[derive(Clone, Debug)]
pub struct Block {
    /// Unique until the node restarts.
    pub id: u64,
    pub log: LogId,
    pub segment: Offset,
    pub data: Bytes,
    pub batches: Vec<BlockBatch>,
    /// The log has no record between this offset and the first batch. Compaction leaves such gaps.
    pub from: Offset,
    /// The file position of the first batch.
    pub position: u64,
}

#[derive(Clone, Debug)]
struct Extent {
    segment: Offset,
    offsets: Range<Offset>,
    positions: Range<u64>,
}

/// After this time, the reader of a block that was read ahead is assumed to have stopped.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(5);
const RESERVATIONS_MAX: u64 = 256;
const EXTENTS_PER_LOG: usize = 16;

impl BlockCache {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn read(&self, mutants: &mut Mutants, log: LogId, read: Read) -> Option<Records> {
        let block = self.block_of(log, read.from)?;
        let memory = (&block.data, Source::Block(block.id));
        Some(select(mutants, read, memory, &block.batches))
    }

    /// As [`BlockCache::read`], and adds the cached segments that follow. See [`Read::rest`].
    pub fn read_segments(&self, mutants: &mut Mutants, log: LogId, read: Read) -> Option<Records> {
        let mut records = self.read(mutants, log, read)?;
        if read.skips_empty && records.first < read.from {
            self.continue_in_segment(mutants, log, read, &mut records);
        }
        while let Some(rest) = read.rest(&records)
            && self
                .block_of(log, rest.from)
                .is_some_and(|block| block.position == 0)
            && let Some(more) = self
                .read(mutants, log, rest)
                .filter(|more| !more.parts.is_empty())
        {
            records.extend(more);
        }
        Some(records)
    }

    /// Adds the segment's next block to the `records` of a consumer that resumes within the last batch
    /// of a block, as Kafka reads on to the end of a segment.
    ///
    /// For example, compaction has left offsets 10 and 11 of a compressed batch from 10 to 12. kafka-go
    /// then fetches offset 12, and would repeat that for as long as it gets only this batch.
    fn continue_in_segment(
        &self,
        mutants: &mut Mutants,
        log: LogId,
        read: Read,
        records: &mut Records,
    ) {
        if let Some(block) = self.block_of(log, read.from)
            && batches_from(&block.batches, read.from).len() == 1
            && let Some(rest) = read.remainder(records)
            && (self.block_of(log, rest.from)).is_some_and(|next| next.segment == block.segment)
            && let Some(more) = self.read(mutants, log, rest)
            && !more.parts.is_empty()
        {
            records.extend(more);
            // The budgets count only the length of records without a single buffer.
            records.parts = Parts::from(records.parts.to_bytes());
        }
    }

    /// Moves the start of a read past the cached batches that it [skips](Read::skips_empty).
    pub fn skip_empty(&self, log: LogId, mut read: Read) -> Read {
        while read.skips_empty
            && let Some(block) = self.block_of(log, read.from)
        {
            for batch in batches_from(&block.batches, read.from) {
                if !batch.is_empty || !read.skips_empty_to(batch.last.next()) {
                    return read;
                }
                read.from = batch.last.next();
            }
        }
        read
    }

    /// The newest block that covers `offset`.
    pub fn block_of(&self, log: LogId, offset: Offset) -> Option<&Block> {
        self.blocks.iter().rev().find(|block| {
            block.log == log
                && block.from <= offset
                && block
                    .batches
                    .last()
                    .is_some_and(|batch| batch.last >= offset)
        })
    }

    /// The file position after a block that ends just before `from`.
    pub fn position_after(&self, log: LogId, segment: Offset, from: Offset) -> Option<u64> {
        let mut extents = self.extents.get(&log)?.iter();
        let extent =
            extents.find(|extent| extent.segment == segment && extent.offsets.end == from)?;
        Some(extent.positions.end)
    }

    /// The first offset and the file position of a recent block that had `offset`.
    pub fn position_before(
        &self,
        log: LogId,
        segment: Offset,
        offset: Offset,
    ) -> Option<(Offset, u64)> {
        let mut extents = self.extents.get(&log)?.iter();
        let extent =
            extents.find(|extent| extent.segment == segment && extent.offsets.contains(&offset))?;
        Some((extent.offsets.start, extent.positions.start))
    }

    pub fn index(&self, log: LogId, segment: Offset) -> Option<&SegmentIndex> {
        let mut newest_first = self.indexes.iter().rev();
        newest_first.find_map(|(id, base, index)| ((*id, *base) == (log, segment)).then_some(index))
    }

    pub fn insert_index(&mut self, log: LogId, segment: Offset, index: SegmentIndex, budget: u64) {
        self.remove_index(log, segment);
        self.bytes += index.memory();
        self.indexes.push_back((log, segment, index));
        self.evict(budget);
    }

    pub fn remove_index(&mut self, log: LogId, segment: Offset) {
        let found = self
            .indexes
            .iter()
            .position(|(id, base, _)| (*id, *base) == (log, segment));
        if let Some((.., index)) = found.and_then(|at| self.indexes.remove(at)) {
            self.bytes -= index.memory();
        }
    }

    pub fn insert_block(&mut self, block: Block, budget: u64) {
        let extents = self.extents.entry(block.log).or_default();
        extents.truncate(EXTENTS_PER_LOG - 1);
        extents.push_front(Extent {
            segment: block.segment,
            offsets: block.from
                ..block
                    .batches
                    .last()
                    .map_or(block.from, |batch| batch.last.next()),
            positions: block.position..block.position + block.data.len() as u64,
        });
        self.bytes += block.data.len() as u64;
        self.blocks.push_back(block);
        self.evict(budget);
    }

    /// Reserves space for a block that is read ahead. At most half of the budget is reserved, or a single block.
    pub fn reserve(&mut self, log: LogId, from: Offset, now: Instant, budget: u64) -> bool {
        self.reservations.retain(|_, expiry| *expiry > now);
        let limit = (budget / 2 / BLOCK_BYTES_MAX).clamp(1, RESERVATIONS_MAX);
        (self.reservations.len() as u64) < limit
            && self
                .reservations
                .insert((log, from), now + RESERVATION_TIMEOUT)
                .is_none()
    }

    /// Ends the reservation for `from`, if there is one.
    pub fn release(&mut self, log: LogId, from: Offset) {
        self.reservations.remove(&(log, from));
    }

    /// Keeps the newest block and the newest index, which a read is about to use. Reserved blocks go last.
    pub fn evict(&mut self, budget: u64) {
        while self.bytes > budget {
            let mut older = self.blocks.range(..self.blocks.len().saturating_sub(1));
            let last_resort = (older.len() > 0 && self.indexes.len() <= 1).then_some(0);
            let unreserved =
                older.position(|block| !self.reservations.contains_key(&(block.log, block.from)));
            if let Some(block) = unreserved
                .or(last_resort)
                .and_then(|at| self.blocks.remove(at))
            {
                self.bytes -= block.data.len() as u64;
            } else if self.indexes.len() > 1
                && let Some((.., index)) = self.indexes.pop_front()
            {
                self.bytes -= index.memory();
            } else {
                return;
            }
        }
    }

    /// Drops the blocks of the segments with these `bases`, and keeps their indexes and open files.
    pub fn remove_blocks(&mut self, log: LogId, bases: impl std::ops::RangeBounds<Offset>) {
        self.blocks.retain(|block| {
            let stays = block.log != log || !bases.contains(&block.segment);
            self.bytes -= if stays { 0 } else { block.data.len() as u64 };
            stays
        });
    }

    /// Drops everything cached for the segments of `log` whose base offsets are in `bases`.
    pub fn invalidate(&mut self, log: LogId, bases: impl std::ops::RangeBounds<Offset>) {
        let stays = |id: LogId, base: Offset| id != log || !bases.contains(&base);
        self.blocks.retain(|block| stays(block.log, block.segment));
        self.indexes.retain(|(id, base, _)| stays(*id, *base));
        if let Some(extents) = self.extents.get_mut(&log) {
            extents.retain(|extent| stays(log, extent.segment));
            if extents.is_empty() {
                self.extents.remove(&log);
            }
        }
        self.open_files.retain(|(id, base)| stays(*id, *base));
        let blocks = self.blocks.iter().map(|block| block.data.len() as u64);
        self.bytes = blocks
            .chain(self.indexes.iter().map(|(.., index)| index.memory()))
            .sum();
    }
}

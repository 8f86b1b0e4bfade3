//! The records that were read from the object store, and the queue of requests to tiered storage.
//!
//! A read never waits for the object store. A miss returns nothing and requests the block, which then serves this fetch or a later one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, ProducerId};

use crate::batch_list::{BlockBatch, batches_from, select};
use crate::format::transaction_index::Aborted;
use crate::instrumentation::Mutant;
use crate::types::{Buffer, Read, ReadId, Records, Source, TimestampQuery};

/// An unused block is dropped after this time.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// For so long after its download, a block is evidence that its object is intact. A reader that
/// misses must find the block when it returns, also after a slow download and a backoff.
const EVIDENCE_AGE_MAX: Duration = IDLE_MAX;

/// Work for tiered storage.
#[derive(Clone, Copy, Debug)]
pub enum RemoteRequest {
    /// A reader is at this offset. Load its block and the following ones.
    Read(Offset),
    /// Find a record by its timestamp.
    Lookup(ReadId, TimestampQuery),
    /// A follower is behind its leader's local log, which starts at this offset and epoch.
    Restore(Offset, LeaderEpoch),
    /// Local retention waits until the copy of the oldest segment is found.
    FindCopy,
}

/// Verified batches of a remote segment.
#[derive(Clone, Debug)]
pub struct RemoteBlock {
    /// The block has every batch of the log in this range.
    pub offsets: Range<Offset>,
    /// The batches.
    pub bytes: Bytes,
    /// The offsets of each batch, and its position in `bytes`.
    pub batches: Vec<BlockBatch>,
    /// The aborted transactions that overlap the block.
    pub aborted: Vec<Aborted>,
}

impl RemoteBlock {
    /// The batches that have offsets from `from` on.
    #[must_use]
    pub fn batches_from(&self, from: Offset) -> &[BlockBatch] {
        batches_from(&self.batches, from)
    }

    fn memory(&self) -> u64 {
        (self.bytes.len() + size_of_val(&self.batches[..]) + size_of_val(&self.aborted[..])) as u64
    }
}

#[derive(Clone, Debug)]
struct Cached {
    block: RemoteBlock,
    loaded: Instant,
    used: Instant,
    /// No reader has reached its end yet.
    is_unread: bool,
}

/// The cache and the queue.
#[derive(Clone, Debug, Default)]
pub struct RemoteCache {
    /// By end offset. The blocks of a log do not overlap.
    blocks: BTreeMap<(LogId, Offset), Cached>,
    requests: VecDeque<(LogId, RemoteRequest)>,
    /// The positions of readers whose block has failed to load, or has no metadata yet.
    pub unavailable: BTreeSet<(LogId, Offset)>,
    /// Requests to the object store are failing.
    pub is_store_failing: bool,
}

impl RemoteCache {
    /// Queues a request.
    pub fn request(&mut self, cx: &mut Cx<'_>, log: LogId, request: RemoteRequest) {
        self.requests.push_back((log, request));
        cx.wake(Trigger::Remote);
    }

    /// Takes the queued requests.
    pub fn take_requests(&mut self) -> VecDeque<(LogId, RemoteRequest)> {
        std::mem::take(&mut self.requests)
    }

    /// The block with `offset`.
    #[must_use]
    pub fn block(&self, log: LogId, offset: Offset) -> Option<&RemoteBlock> {
        let ((of, _), cached) = self.blocks.range((log, offset.next())..).next()?;
        (*of == log && cached.block.offsets.contains(&offset)).then_some(&cached.block)
    }

    /// Adds a block. To stay within `bytes_max`, evicts the blocks that were read, and then the others, oldest first.
    pub fn insert(&mut self, now: Instant, log: LogId, mut block: RemoteBlock, bytes_max: u64) {
        // The copies of different replicas overlap. If the read-ahead 28..60 replaced the block
        // 0..45, a reader that returns later would load both again without end.
        while let Some(old) = self.block(log, block.offsets.start) {
            block.offsets.start = old.offsets.end;
        }
        if block.offsets.is_empty() {
            return;
        }
        let Range { start, end } = block.offsets;
        self.blocks
            .retain(|key, old| key.0 != log || key.1 <= start || end <= old.block.offsets.start);
        let mut bytes = block.memory() + self.bytes();
        while bytes > bytes_max
            && let Some((&key, old)) = self
                .blocks
                .iter()
                .min_by_key(|(_, old)| (old.is_unread, old.used))
        {
            bytes -= old.block.memory();
            self.blocks.remove(&key);
        }
        self.blocks.insert(
            (log, end),
            Cached {
                block,
                loaded: now,
                used: now,
                is_unread: true,
            },
        );
    }

    pub(super) fn bytes(&self) -> u64 {
        self.blocks
            .values()
            .map(|cached| cached.block.memory())
            .sum()
    }

    /// The memory of the blocks that wait for their readers.
    #[must_use]
    pub fn unread_bytes(&self) -> u64 {
        self.blocks
            .values()
            .filter(|cached| cached.is_unread)
            .map(|cached| cached.block.memory())
            .sum()
    }

    /// The memory of a cached block, or 0 if its reader has reached its end.
    #[must_use]
    pub fn unread_bytes_of(&self, log: LogId, block: &RemoteBlock) -> u64 {
        let cached = self.blocks.get(&(log, block.offsets.end));
        cached
            .filter(|cached| cached.is_unread)
            .map_or(0, |_| block.memory())
    }

    /// Estimates the number of readers: one for each run of unread blocks, one for each of the
    /// `positions` that has no block, and at least one for each log with a block.
    #[must_use]
    pub fn readers(&self, positions: &[(LogId, Offset)]) -> usize {
        let mut by_log = BTreeMap::<LogId, usize>::new();
        let mut run_end = None;
        for (&(log, end), cached) in &self.blocks {
            let begins_run = cached.is_unread && run_end != Some((log, cached.block.offsets.start));
            *by_log.entry(log).or_default() += usize::from(begins_run);
            run_end = cached.is_unread.then_some((log, end));
        }
        for &(log, offset) in positions {
            *by_log.entry(log).or_default() += usize::from(self.block(log, offset).is_none());
        }
        by_log.into_values().map(|readers| readers.max(1)).sum()
    }

    /// Drops the blocks that are no longer used.
    pub fn expire(&mut self, now: Instant) {
        self.blocks
            .retain(|_, cached| now.since(cached.used) < IDLE_MAX);
    }

    /// Drops the block with the offset `from`, unless it was downloaded recently.
    /// Consumers may keep a block in the cache long after its object was corrupted.
    pub(super) fn drop_old_block(&mut self, now: Instant, log: LogId, from: Offset) {
        if let Some(block) = self.block(log, from)
            && let key = (log, block.offsets.end)
            && now.since(self.blocks[&key].loaded) > EVIDENCE_AGE_MAX
        {
            self.blocks.remove(&key);
        }
    }

    pub(super) fn forget(&mut self, log: LogId) {
        self.blocks.retain(|key, _| key.0 != log);
    }

    /// Skips the ends of blocks that have nothing for a consumer who may read up to `below`: no
    /// batch, or only [empty ones](Read::skips_empty). Such a topic was once compacted, or imported.
    pub(super) fn skip_gaps(&self, log: LogId, mut from: Offset, below: Offset) -> Offset {
        let is_omitted = |batch: &BlockBatch| batch.is_empty && batch.last.next() < below;
        while let Some(block) = self.block(log, from)
            && block.batches_from(from).iter().all(is_omitted)
        {
            from = block.offsets.end;
        }
        from
    }

    pub(super) fn read(&mut self, cx: &mut Cx<'_>, log: LogId, read: Read) -> Records {
        if read.from >= read.below || (read.max_bytes == 0 && !read.at_least_one) {
            return Records::empty(read.from);
        }
        self.request(cx, log, RemoteRequest::Read(read.from));
        let key = self
            .block(log, read.from)
            .map(|block| (log, block.offsets.end));
        let Some(cached) = key.and_then(|key| self.blocks.get_mut(&key)) else {
            return Records::empty(read.from);
        };
        let block = &cached.block;
        let source = Source::Remote(log, block.offsets.end);
        let mut records = select(cx.mutants, read, (&block.bytes, source), &block.batches);
        mutate!(cx.mutants, Mutant::ChargeEntireRemoteBlock
            if records.buffer.is_none() && !records.parts.is_empty()
            => records.buffer = Some(Buffer { source, bytes: block.bytes.len() as u64 }));
        cached.used = cx.now.mono;
        cached.is_unread = records.next < cached.block.offsets.end;
        records
    }

    /// The aborted transactions with records in `from..below`, if one block has that range.
    pub(super) fn aborted(
        &self,
        log: LogId,
        from: Offset,
        below: Offset,
    ) -> Option<impl Iterator<Item = (ProducerId, Offset)>> {
        let block = self
            .block(log, self.skip_gaps(log, from, below))
            .filter(|block| below <= block.offsets.end)?;
        let overlapping = block
            .aborted
            .iter()
            .filter(move |entry| entry.last >= from && entry.first < below);
        Some(overlapping.map(|entry| (entry.producer, entry.first)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(start: i64, end: i64) -> RemoteBlock {
        RemoteBlock {
            offsets: Offset(start)..Offset(end),
            batches: vec![BlockBatch {
                at: 0,
                len: 0,
                base: Offset(start),
                last: Offset(end - 1),
                is_empty: false,
            }],
            bytes: Bytes::new(),
            aborted: Vec::new(),
        }
    }

    #[test]
    fn a_reader_skips_a_block_of_empty_batches_unless_it_ends_the_log() {
        let (mut cache, log) = (RemoteCache::default(), LogId(0));
        let mut empty = block(0, 10);
        empty.batches[0].is_empty = true;
        cache.insert(Instant(0), log, empty, u64::MAX);
        let start_below = |end| cache.skip_gaps(log, Offset(3), Offset(end)).0;
        assert_eq!([10, 11].map(start_below), [3, 10]);
    }

    #[test]
    fn only_a_recent_download_is_evidence() {
        let (mut cache, log) = (RemoteCache::default(), LogId(0));
        cache.insert(Instant(0), log, block(0, 10), u64::MAX);
        cache.insert(Instant(0), log, block(10, 20), u64::MAX);
        let mut cached_after = |age| {
            cache.drop_old_block(Instant(0) + age, log, Offset(3));
            [3, 13].map(|offset| cache.block(log, Offset(offset)).is_some())
        };
        assert_eq!(cached_after(EVIDENCE_AGE_MAX), [true, true]);
        assert_eq!(cached_after(2 * EVIDENCE_AGE_MAX), [false, true]);
    }

    #[test]
    fn an_overlapping_read_ahead_keeps_the_block_of_its_reader() {
        let (mut cache, log) = (RemoteCache::default(), LogId(0));
        for (start, end) in [(0, 45), (28, 60), (30, 50)] {
            cache.insert(Instant(0), log, block(start, end), u64::MAX);
        }
        let end_at = |offset| Some(cache.block(log, Offset(offset))?.offsets.end.0);
        assert_eq!(
            [0, 44, 45, 60].map(end_at),
            [Some(45), Some(45), Some(60), None]
        );
    }
}

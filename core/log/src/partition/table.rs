//! All logs of a node, by id, by partition and by log directory, and the limits that they share.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::indexed_map::IndexedMap;
use trialog_base::io::Cx;
use trialog_wire::ids::{FileId, LogId, Offset, Uuid};

use super::checkpointed::Checkpointed;
use super::log::Log;
use crate::disk::{Folder, Io};
use crate::format::LogKey;
use crate::types::ReadId;

/// Limits the work of one step.
const EVICTIONS_MAX: usize = 1000;
const FILE_CLOSES_MAX: usize = 16;
/// A cached batch takes about 300 bytes beside its own, so the budget limits their number too.
const BYTES_PER_BATCH: u64 = 512;
/// The number of batches that any budget allows.
const BATCHES_MIN: u64 = 4_096;

#[derive(Clone, Debug)]
pub struct Logs {
    by_id: IndexedMap<LogId, Box<Log>>,
    /// Ids are never reused.
    next_id: LogId,
    by_partition: IndexedMap<LogKey, LogId>,
    by_directory: Vec<BTreeSet<LogId>>,
    /// The truncation counts of deleted logs whose partitions may come back to this node.
    departed: BTreeMap<LogKey, u32>,
}

impl Logs {
    /// Logs that one step of a long task visits.
    pub const CHUNK: usize = 500;

    pub fn new(directories: usize) -> Logs {
        Logs {
            by_id: IndexedMap::default(),
            next_id: LogId(0),
            by_partition: IndexedMap::default(),
            by_directory: vec![BTreeSet::new(); directories],
            departed: BTreeMap::new(),
        }
    }

    #[inline]
    pub fn get(&self, id: LogId) -> Option<&Log> {
        self.by_id.get(&id).map(Box::as_ref)
    }

    #[inline]
    pub fn get_mut(&mut self, id: LogId) -> Option<&mut Log> {
        self.by_id.get_mut(&id).map(Box::as_mut)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Log> {
        self.by_id.iter().map(|(_, log)| log.as_ref())
    }

    /// The lowest id of a log that is not below `from`.
    pub fn first_from(&self, from: LogId) -> Option<LogId> {
        self.by_id.keys_from(from).next().copied()
    }

    /// The ids of a chunk of logs from `from` on, and the start of the next chunk.
    pub fn chunk_from(&self, cx: &Cx<'_>, from: LogId) -> (Vec<LogId>, Option<LogId>) {
        let mut ids = self.by_id.keys_from(from).copied();
        (
            ids.by_ref().take(cx.chunks.items(Logs::CHUNK)).collect(),
            ids.next(),
        )
    }

    pub fn find(&self, key: LogKey) -> Option<LogId> {
        self.by_partition.get(&key).copied()
    }

    pub fn in_directory(&self, dir: usize) -> &BTreeSet<LogId> {
        &self.by_directory[dir]
    }

    /// Whether a read from disk is in progress.
    pub fn has_read(&self, read: ReadId) -> bool {
        read.log
            .and_then(|id| self.get(id))
            .is_some_and(|log| log.reads().contains(read))
    }

    pub fn next_id(&self) -> LogId {
        self.next_id
    }

    /// Adds a log whose id is [`next_id`](Logs::next_id).
    pub fn insert(&mut self, log: Log) {
        self.by_directory[log.dir()].insert(log.identity().id);
        self.by_id.insert(self.next_id, Box::new(log));
        let next = self.next_id.0.checked_add(1);
        self.next_id = LogId(next.expect("fewer than 2^32 logs since startup"));
    }

    pub fn remove(&mut self, io: &mut Io, id: LogId) {
        if let Some(log) = self.by_id.remove(&id) {
            self.by_directory[log.dir()].remove(&id);
            log.cancel_timers(io);
        }
    }

    /// Switches a held log to its copy in another log directory. See [`Log::relocate`].
    pub fn relocate(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        id: LogId,
        folder: Folder,
        files: Vec<(Offset, FileId)>,
        entries: Checkpointed,
    ) {
        if let Some(log) = self.by_id.get_mut(&id) {
            self.by_directory[log.dir()].remove(&id);
            self.by_directory[folder.dir].insert(id);
            log.relocate(cx, io, folder, files, entries);
        }
    }

    /// Sets the topic id that recovery has read. If several logs hold the partition, the first one is found until another claims it.
    pub fn identify(&mut self, id: LogId, topic_id: Uuid) -> Option<LogKey> {
        let log = self.get_mut(id)?;
        log.set_topic_id(topic_id);
        let key = log.identity().key();
        if !self.by_partition.contains_key(&key) {
            self.by_partition.insert(key, id);
        }
        Some(key)
    }

    /// Makes `id` the log of its partition in this topic.
    pub fn claim(&mut self, id: LogId, topic_id: Uuid) {
        self.unclaim(id);
        if let Some(key) = self.identify(id, topic_id) {
            self.by_partition.insert(key, id);
        }
    }

    pub fn unclaim(&mut self, id: LogId) {
        if let Some(key) = self.get(id).map(|log| log.identity().key())
            && self.find(key) == Some(id)
        {
            self.by_partition.remove(&key);
        }
    }

    /// A log is gone, but the journal may still have entries for it.
    pub fn note_departed(&mut self, key: LogKey, truncations: u32) {
        let known = self.departed.entry(key).or_default();
        *known = truncations.max(*known);
    }

    /// The partition's topic is deleted, so it cannot come back.
    pub fn forget_departed(&mut self, key: LogKey) {
        self.departed.remove(&key);
    }

    /// The truncation count for a new log, which voids the journal entries of a departed one.
    pub fn take_initial_truncations(&mut self, key: LogKey) -> u32 {
        self.departed
            .remove(&key)
            .map_or(0, |count| count.saturating_add(1))
    }

    /// Drops the oldest durable batches from memory, until the rest fits the budget.
    pub fn evict_batches(&mut self, io: &mut Io) {
        let bytes_max = io.cache_share.of(io.config.hot_bytes);
        let batches_max = (bytes_max / BYTES_PER_BATCH).max(BATCHES_MIN);
        for _ in 0..EVICTIONS_MAX {
            if io.tails.bytes <= bytes_max && io.tails.batches <= batches_max {
                return;
            }
            let Some((_, id)) = io.tails.evictable.pop_first() else {
                return;
            };
            if let Some(log) = self.get_mut(id) {
                log.evict_oldest_batch(io);
            }
        }
    }

    /// Closes segments that were opened for reading, until `limit` are left.
    pub fn close_read_files(&mut self, cx: &mut Cx<'_>, io: &mut Io, limit: usize) {
        for _ in 0..FILE_CLOSES_MAX {
            let is_over_limit = io.blocks.open_files.len() > limit;
            let Some((id, base)) = io.blocks.open_files.pop_front_if(|_| is_over_limit) else {
                return;
            };
            match self.get_mut(id) {
                Some(log) if log.reads().is_empty() => log.close_read_file(cx, io, base),
                Some(_) => io.blocks.open_files.push_back((id, base)),
                None => {}
            }
        }
    }
}

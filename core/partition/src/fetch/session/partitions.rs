//! The partitions of one fetch session: what the fetcher knows of each, and which are due.

use std::collections::BTreeMap;

use trialog_base::indexed_map::IndexedMap;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_metadata::Topics;
use trialog_wire::ids::Offset;
use trialog_wire::{ErrorCode, Str};

use super::PARTITIONS_PER_FETCH;
use super::capacity::bytes_of;
use crate::fetch::{DetachedKeys, FetchKey, FetchPosition, FetchResult, TopicRef};
use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SessionPartitions {
    cached: IndexedMap<FetchKey, Cached>,
    /// The partitions to read next, unsorted: their ranks, and their indexes in `cached`. A partition
    /// that a request in progress has taken is absent, unless it has changed since.
    due: Vec<(u64, usize)>,
    /// Those beyond [`PARTITIONS_PER_FETCH`], so that no request sorts more than it reads.
    overflow: BTreeMap<u64, usize>,
    next_rank: u64,
    /// The sum of [`bytes_of`] the partitions.
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cached {
    /// In a session that uses topic ids: the topic's name, once it is known.
    pub name: Option<Str>,
    /// Partitions are served in this order. One that returns records moves to the end.
    rank: u64,
    due: Due,
    /// The last response had all that the fetcher may read, and the partition has not changed since.
    is_unchanged: bool,
    /// Its index in the last fetch that waited for it.
    slot: u16,
    position: FetchPosition,
    pub high_watermark: Offset,
    log_start: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Due {
    No,
    /// At this index of [`SessionPartitions::due`].
    At(u16),
    InOverflow,
}

impl SessionPartitions {
    /// The partitions of a full response. All are due.
    pub fn of_response(results: &[FetchResult], topics: &Topics) -> SessionPartitions {
        let (mut partitions, mut detached) = (Self::default(), DetachedKeys::default());
        for result in results {
            let index = partitions.put(&result.key, result.position, &mut detached);
            partitions.cached.at_mut(index).1.learn(result, topics);
        }
        partitions
    }

    pub fn len(&self) -> usize {
        self.cached.len()
    }

    pub fn due_len(&self) -> usize {
        self.due.len() + self.overflow.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn keys(&self) -> impl Iterator<Item = &FetchKey> {
        self.cached.keys()
    }

    pub fn get(&self, key: &FetchKey) -> Option<&Cached> {
        self.cached.get(key)
    }

    /// Adds a partition or updates its position, makes it due, and returns its index.
    pub fn put(
        &mut self,
        key: &FetchKey,
        position: FetchPosition,
        detached: &mut DetachedKeys,
    ) -> usize {
        let index = self.cached.position(key);
        let index = index.unwrap_or_else(|| self.add(detached.key(key), position));
        self.update(index, position);
        index
    }

    /// As [`put`](Self::put), but a partition whose consumer has reached its end is not due.
    ///
    /// For example, a response has offsets 5 to 9 and the high watermark 10. The partition stays due,
    /// because a client that discards the response need not list it again. If the next request lists
    /// offset 10, a read would find nothing, unless the partition has changed in between.
    pub fn put_unless_at_end(
        &mut self,
        key: &FetchKey,
        position: FetchPosition,
        detached: &mut DetachedKeys,
        mutants: &mut Mutants,
    ) {
        let Some(index) = self.cached.position(key) else {
            self.put(key, position, detached);
            return;
        };
        let (_, cached) = self.cached.at_mut(index);
        let is_at_end = position.offset == cached.high_watermark
            && position.offset >= Offset(0)
            && position.current_leader_epoch == cached.position.current_leader_epoch
            && position.last_fetched_epoch.is_none();
        let skips_read = is_at_end && cached.is_unchanged;
        mutate!(mutants, Mutant::SkipChangedPartition => let skips_read = is_at_end);
        if skips_read {
            cached.position = position;
            self.dequeue(index);
        } else {
            self.update(index, position);
        }
    }

    fn update(&mut self, index: usize, position: FetchPosition) {
        let (_, cached) = self.cached.at_mut(index);
        // A follower drops a response to a fetch of its previous leader epoch, so the high watermark
        // is reported again.
        if cached.position.current_leader_epoch != position.current_leader_epoch {
            cached.high_watermark = Offset(-1);
        }
        cached.position = position;
        self.enqueue(index);
    }

    /// Drops a partition, and returns the session's copy of its key.
    pub fn forget(&mut self, key: &FetchKey) -> Option<FetchKey> {
        Some(self.remove(self.cached.position(key)?))
    }

    /// Drops any one partition.
    pub fn pop(&mut self) -> Option<FetchKey> {
        Some(self.remove(self.len().checked_sub(1)?))
    }

    /// Returns whether the session has the partition.
    pub fn mark_due(&mut self, key: &FetchKey) -> bool {
        let index = self.cached.position(key);
        index.inspect(|index| self.enqueue(*index)).is_some()
    }

    pub fn mark_all_due(&mut self) {
        (0..self.len()).for_each(|index| self.enqueue(index));
    }

    /// Takes one partition for a waiting fetch, whether it is due or not. Also returns its slot.
    pub fn take(&mut self, key: &FetchKey) -> Option<(FetchPosition, &mut u16)> {
        let index = self.cached.position(key)?;
        self.dequeue(index);
        let (_, cached) = self.cached.at_mut(index);
        cached.is_unchanged = false;
        Some((cached.position, &mut cached.slot))
    }

    pub fn set_slot(&mut self, key: &FetchKey, slot: u16) {
        if let Some(cached) = self.cached.get_mut(key) {
            cached.slot = slot;
        }
    }

    /// Takes the first due partitions, at most [`PARTITIONS_PER_FETCH`].
    pub fn take_due(&mut self) -> Vec<(FetchKey, FetchPosition)> {
        if self.overflow.is_empty() {
            self.due.sort_unstable_by_key(|(rank, _)| *rank);
        } else {
            for (rank, index) in self.due.drain(..) {
                self.cached.at_mut(index).1.due = Due::InOverflow;
                self.overflow.insert(rank, index);
            }
            let sorted = std::iter::from_fn(|| self.overflow.pop_first());
            self.due.extend(sorted.take(PARTITIONS_PER_FETCH));
        }
        Vec::from_iter(self.due.drain(..).map(|(_, index)| {
            let (key, cached) = self.cached.at_mut(index);
            cached.due = Due::No;
            cached.is_unchanged = false;
            (key.clone(), cached.position)
        }))
    }

    /// Records the result that the fetcher is about to receive. Returns false if it has nothing new,
    /// and can be left out of the response.
    pub fn record_result(&mut self, result: &FetchResult, topics: &Topics) -> bool {
        let Some(index) = self.cached.position(&result.key) else {
            return false;
        };
        let (_, cached) = self.cached.at_mut(index);
        let failed = result.error != ErrorCode::NONE;
        let has_changed = failed
            || !result.records.is_empty()
            || cached.high_watermark != result.high_watermark
            || cached.log_start != result.log_start
            || result.preferred_replica.is_some()
            || result.diverging.is_some();
        let is_unchanged = cached.due == Due::No && result.is_complete();
        cached.learn(result, topics);
        if !result.is_quiet() {
            // A failing partition moves to the end too, so that it cannot starve the others.
            let yields = failed && self.due_len() > 0;
            if !result.records.is_empty() || yields {
                self.dequeue(index);
                self.cached.at_mut(index).1.rank = self.new_rank();
            }
            self.enqueue(index);
        }
        self.cached.at_mut(index).1.is_unchanged = is_unchanged;
        has_changed
    }

    /// Asserts that `due` matches the partitions.
    pub fn check(&self) {
        let mut count = 0;
        for (index, (_, cached)) in self.cached.entries().iter().enumerate() {
            match cached.due {
                Due::No => continue,
                Due::At(at) => assert_eq!(self.due[usize::from(at)], (cached.rank, index)),
                Due::InOverflow => assert_eq!(self.overflow[&cached.rank], index),
            }
            count += 1;
        }
        assert_eq!(count, self.due_len());
    }

    fn add(&mut self, key: FetchKey, position: FetchPosition) -> usize {
        self.bytes += bytes_of(&key);
        let cached = Cached {
            name: None,
            rank: self.new_rank(),
            due: Due::No,
            is_unchanged: false,
            slot: 0,
            position,
            high_watermark: Offset(-1),
            log_start: Offset(-1),
        };
        self.cached.insert(key, cached)
    }

    fn remove(&mut self, index: usize) -> FetchKey {
        let key = self.cached.entries()[index].0.clone();
        self.dequeue(index);
        self.cached.remove(&key);
        self.bytes -= bytes_of(&key);
        if let Some((_, moved)) = self.cached.entries().get(index) {
            match moved.due {
                Due::No => {}
                Due::At(at) => self.due[usize::from(at)].1 = index,
                Due::InOverflow => _ = self.overflow.insert(moved.rank, index),
            }
        }
        key
    }

    fn new_rank(&mut self) -> u64 {
        self.next_rank += 1;
        self.next_rank
    }

    fn enqueue(&mut self, index: usize) {
        let (_, cached) = self.cached.at_mut(index);
        cached.is_unchanged = false;
        if cached.due != Due::No {
            return;
        }
        if self.due.len() < PARTITIONS_PER_FETCH {
            cached.due = Due::At(self.due.len() as u16);
            self.due.push((cached.rank, index));
        } else {
            cached.due = Due::InOverflow;
            self.overflow.insert(cached.rank, index);
        }
    }

    fn dequeue(&mut self, index: usize) {
        let (_, cached) = self.cached.at_mut(index);
        match std::mem::replace(&mut cached.due, Due::No) {
            Due::No => {}
            Due::At(at) => {
                self.due.swap_remove(usize::from(at));
                if let Some((_, moved)) = self.due.get(usize::from(at)) {
                    self.cached.at_mut(*moved).1.due = Due::At(at);
                }
            }
            Due::InOverflow => _ = self.overflow.remove(&cached.rank),
        }
    }
}

impl Cached {
    /// The fetcher takes no high watermark from a result with an error or a diverging epoch, so the
    /// next response repeats it.
    fn learn(&mut self, result: &FetchResult, topics: &Topics) {
        if let (TopicRef::Id(id), None) = (&result.key.topic, &self.name) {
            self.name = topics.by_id(*id).map(|topic| topic.name.clone());
        }
        let is_ok = result.error == ErrorCode::NONE && result.diverging.is_none();
        self.high_watermark = if is_ok {
            result.high_watermark
        } else {
            Offset(-1)
        };
        self.log_start = result.log_start;
    }
}

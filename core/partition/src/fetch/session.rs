//! Fetch sessions: the broker caches a fetcher's partitions and positions, so that requests and responses list only changes (KIP-227).
//!
//! Owns the cache of sessions; `capacity` has its limits and evictions. Never waits, and never reads a log. A session's epoch counts its
//! requests, which detects a repeated request or a lost response.
//!
//! The cost of a request depends on the partitions that changed, not on the size of its session. Only *due* partitions are read. A partition
//! with nothing to return stops being due until it changes ([`Sessions::mark_due`]) or a request lists it again. One request takes at most
//! [`PARTITIONS_PER_FETCH`] due partitions, and leaves the others to the next.

mod capacity;
mod partitions;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::rng::{Purpose, Rng};
use trialog_base::time::Instant;
use trialog_metadata::Topics;
use trialog_wire::ids::{PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Str};

use capacity::{bytes_of, bytes_of_all};
use partitions::SessionPartitions;

use super::{DetachedKeys, FetchKey, FetchPosition, FetchResult, TopicRef};
use crate::instrumentation::Mutant;

/// The session id that means no session.
pub const NO_SESSION: i32 = 0;
/// The epoch that requests a new session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch that requests a fetch without a session, and closes the session that the request names.
const FINAL_EPOCH: i32 = -1;
/// The most partitions of a session that one request reads.
pub const PARTITIONS_PER_FETCH: usize = 1_000;

/// The session fields of a fetch request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The session id; 0 for none.
    pub id: i32,
    /// The session epoch; 0 requests a new session, -1 no session.
    pub epoch: i32,
    /// Whether the request names topics by id. This is fixed for the lifetime of a session.
    pub uses_topic_ids: bool,
    /// The sender is a follower with ClusterAction. Its session takes precedence over those of consumers.
    pub is_follower: bool,
    /// A partition at its end needs no read. That is false for a follower, whose read reports its
    /// progress, and for a consumer that a read may redirect to its rack.
    pub skips_at_end: bool,
    /// The partitions that the request lists. A later entry for a partition replaces an earlier one.
    pub positions: Vec<(FetchKey, FetchPosition)>,
    /// The partitions to drop.
    pub forgotten: Vec<FetchKey>,
}

/// The kind of a fetch, which determines the contents of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchContext {
    /// The response has all requested partitions, and no session.
    Sessionless,
    /// The response has all requested partitions, and a new session if the cache has space.
    Full {
        /// Whether the request names topics by id.
        uses_topic_ids: bool,
        /// See [`SessionRequest::is_follower`].
        is_follower: bool,
    },
    /// The response has only the partitions that changed.
    Incremental {
        /// The session id.
        id: i32,
        /// The epoch that the session must still have when the response is built.
        epoch: i32,
    },
}

impl FetchContext {
    /// The id of the existing session that the fetch belongs to.
    #[must_use]
    pub fn session(self) -> Option<i32> {
        match self {
            FetchContext::Incremental { id, .. } => Some(id),
            FetchContext::Sessionless | FetchContext::Full { .. } => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Session {
    uses_topic_ids: bool,
    is_follower: bool,
    epoch: i32,
    created: Instant,
    used: Instant,
    /// The number of partitions and the bytes under which the cache counts the session.
    size: usize,
    counted_bytes: usize,
    partitions: SessionPartitions,
    /// [`Sessions::generation`] at its last request.
    generation: u64,
}

/// All sessions of a broker, at most `max.incremental.fetch.session.cache.slots`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sessions {
    slots: usize,
    bytes_max: usize,
    /// The bytes of `sessions`, at most `bytes_max`.
    held_bytes: usize,
    sessions: BTreeMap<i32, Session>,
    by_use: BTreeSet<(Instant, i32)>,
    /// The sessions of consumers, by size.
    consumers: BTreeSet<(usize, i32)>,
    /// The sessions that are old enough to yield to a larger one: consumers before followers, then by size.
    evictable: BTreeSet<((bool, usize), i32)>,
    /// Removed sessions, with the partitions that still have to be unsubscribed from them.
    retired: Vec<(i32, Session)>,
    /// Partitions that have left a session, and still have to be unsubscribed from it.
    dropped: Vec<(i32, FetchKey)>,
    /// The bytes of the partitions in `retired` and `dropped`.
    leaving_bytes: usize,
    /// The number of session ids generated so far.
    ids_generated: u64,
    /// Counts the calls of [`Sessions::make_all_due`].
    generation: u64,
}

impl Sessions {
    /// An empty cache for at most `slots` sessions of `bytes_max` together. Kafka counts only
    /// sessions, each of any size.
    #[must_use]
    pub fn new(slots: usize, bytes_max: usize) -> Sessions {
        Sessions {
            slots,
            bytes_max,
            held_bytes: 0,
            sessions: BTreeMap::new(),
            by_use: BTreeSet::new(),
            consumers: BTreeSet::new(),
            evictable: BTreeSet::new(),
            retired: Vec::new(),
            dropped: Vec::new(),
            leaving_bytes: 0,
            ids_generated: 0,
            generation: 0,
        }
    }

    /// The estimated memory of all sessions.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.held_bytes
    }

    /// Applies a request to its session, and returns the partitions to read, in serving order. Partitions of a session must be returned to it
    /// with [`Sessions::complete`] or [`Sessions::restore_due`].
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR. The session is unchanged, unless it outgrew the
    /// cache and was removed.
    pub fn open(
        &mut self,
        now: Instant,
        request: SessionRequest,
        mutants: &mut Mutants,
    ) -> Result<(FetchContext, Vec<(FetchKey, FetchPosition)>), ErrorCode> {
        if matches!(request.epoch, INITIAL_EPOCH | FINAL_EPOCH) {
            self.remove(request.id);
            let context = if request.epoch == FINAL_EPOCH {
                FetchContext::Sessionless
            } else {
                FetchContext::Full {
                    uses_topic_ids: request.uses_topic_ids,
                    is_follower: request.is_follower,
                }
            };
            return Ok((context, deduplicate(request.positions)));
        }
        let session = self.sessions.get(&request.id);
        let session = session.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        mutate!(mutants, Mutant::ForgetFetchSession if session.epoch == 8
            => return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND));
        if session.epoch != request.epoch {
            return Err(ErrorCode::INVALID_FETCH_SESSION_EPOCH);
        }
        if session.uses_topic_ids != request.uses_topic_ids {
            return Err(ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR);
        }
        if !self.reserve_growth(now, &request) {
            // The fetcher starts over, and is served without a session if that does not fit either.
            self.remove(request.id);
            return Err(ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
        }
        let session = self.sessions.get_mut(&request.id);
        let session = session.ok_or(ErrorCode::FETCH_SESSION_ID_NOT_FOUND)?;
        let mut detached = DetachedKeys::default();
        for (key, position) in &request.positions {
            let partitions = &mut session.partitions;
            if request.skips_at_end {
                partitions.put_unless_at_end(key, *position, &mut detached, mutants);
            } else {
                partitions.put(key, *position, &mut detached);
            }
        }
        for key in request
            .forgotten
            .iter()
            .filter_map(|key| session.partitions.forget(key))
        {
            self.leaving_bytes += bytes_of(&key);
            self.dropped.push((request.id, key));
        }
        if session.partitions.len() == 0 {
            self.remove(request.id);
            return Ok((FetchContext::Sessionless, deduplicate(request.positions)));
        }
        session.epoch = next_epoch(session.epoch);
        let context = FetchContext::Incremental {
            id: request.id,
            epoch: session.epoch,
        };
        if std::mem::replace(&mut session.generation, self.generation) != self.generation {
            session.partitions.mark_all_due();
        }
        let positions = session.partitions.take_due();
        self.touch(now, request.id);
        Ok((context, positions))
    }

    /// Frees the bytes for the partitions that `request` adds to its session. False if they do not fit.
    fn reserve_growth(&mut self, now: Instant, request: &SessionRequest) -> bool {
        let keys = || request.positions.iter().map(|(key, _)| key);
        // Assuming that every partition is new saves the lookups.
        if bytes_of_all(keys()).is_some_and(|bytes| self.has_free_bytes(bytes)) {
            return true;
        }
        // Otherwise the session could be evicted for itself.
        self.touch(now, request.id);
        let session = &self.sessions[&request.id];
        let is_follower = session.is_follower && request.is_follower;
        let added = bytes_of_all(keys().filter(|key| session.partitions.get(key).is_none()));
        added.is_some_and(|bytes| bytes == 0 || self.free_bytes(now, bytes, is_follower))
    }

    /// Creates or updates the session for a response of `results`, removes the results that the fetcher already knows, and returns the session
    /// id.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH if the session was removed or got a later request meanwhile. The response then has no partitions.
    pub fn complete(
        &mut self,
        now: Instant,
        rng: &Rng,
        context: FetchContext,
        topics: &Topics,
        results: &mut Vec<FetchResult>,
    ) -> Result<i32, ErrorCode> {
        match context {
            FetchContext::Sessionless => Ok(NO_SESSION),
            FetchContext::Full {
                uses_topic_ids,
                is_follower,
            } => {
                let bytes = bytes_of_all(results.iter().map(|result| &result.key));
                let fits = bytes.is_some_and(|bytes| self.free_bytes(now, bytes, is_follower))
                    && self.free_slot(now, results.len(), is_follower);
                if !fits {
                    return Ok(NO_SESSION);
                }
                Ok(self.create(now, rng, uses_topic_ids, is_follower, topics, results))
            }
            FetchContext::Incremental { id, epoch } => {
                let session = self
                    .sessions
                    .get_mut(&id)
                    .filter(|session| session.epoch == epoch)
                    .ok_or(ErrorCode::INVALID_FETCH_SESSION_EPOCH)?;
                results.retain(|result| session.partitions.record_result(result, topics));
                Ok(id)
            }
        }
    }

    /// Makes a changed partition due in session `id`, and returns its key there. `None` if the session does not have it.
    pub fn mark_due(
        &mut self,
        id: i32,
        topic_id: Uuid,
        topic: &Str,
        partition: PartitionIndex,
    ) -> Option<FetchKey> {
        let session = self.sessions.get_mut(&id)?;
        let topic = if session.uses_topic_ids {
            TopicRef::Id(topic_id)
        } else {
            TopicRef::Name(topic.clone())
        };
        let key = FetchKey { topic, partition };
        session.partitions.mark_due(&key).then_some(key)
    }

    /// True if session `id` has not reported the high watermark of `result` yet.
    #[must_use]
    pub fn is_high_watermark_new(&self, id: i32, result: &FetchResult) -> bool {
        let session = self.sessions.get(&id);
        let cached = session.and_then(|session| session.partitions.get(&result.key));
        cached.is_some_and(|cached| cached.high_watermark != result.high_watermark)
    }

    /// Makes all partitions of each session due at its next request.
    pub fn make_all_due(&mut self) {
        self.generation += 1;
    }

    /// Records the index of each partition in the fetch that begins to wait in session `id`.
    pub fn set_slots<'a>(&mut self, id: i32, keys: impl Iterator<Item = &'a FetchKey>) {
        if let Some(session) = self.sessions.get_mut(&id) {
            for (key, slot) in keys.zip(0..) {
                session.partitions.set_slot(key, slot);
            }
        }
    }

    /// Takes one partition of a session, as [`Sessions::open`] does with those that are due. Also
    /// returns its index in the last fetch that waited for it, which may be an earlier one.
    pub fn take(&mut self, id: i32, key: &FetchKey) -> Option<(FetchPosition, &mut u16)> {
        self.sessions.get_mut(&id)?.partitions.take(key)
    }

    /// Makes partitions due again that were taken for a request, but will not be in its response.
    pub fn restore_due<'a>(
        &mut self,
        context: FetchContext,
        keys: impl Iterator<Item = &'a FetchKey>,
    ) {
        let session = context.session().and_then(|id| self.sessions.get_mut(&id));
        let Some(session) = session else {
            return;
        };
        for key in keys {
            session.partitions.mark_due(key);
        }
    }

    /// How many partitions a session has, and how many of them are due.
    #[must_use]
    pub fn partitions_of(&self, id: i32) -> (usize, usize) {
        let session = self.sessions.get(&id);
        session.map_or((0, 0), |session| {
            (session.partitions.len(), session.partitions.due_len())
        })
    }

    /// The next partition to unsubscribe from a session that no longer has it, with that session's id.
    pub fn next_dropped(&mut self) -> Option<(i32, FetchKey)> {
        loop {
            if let Some((id, key)) = self.dropped.pop() {
                self.leaving_bytes -= bytes_of(&key);
                let session = self.sessions.get(&id);
                if session.is_some_and(|session| session.partitions.get(&key).is_some()) {
                    continue;
                }
                return Some((id, key));
            }
            let (id, session) = self.retired.last_mut()?;
            let id = *id;
            if let Some(key) = session.partitions.pop() {
                self.dropped.push((id, key));
            } else {
                self.retired.pop();
            }
        }
    }

    /// The name of the partition's topic, as cached by the session of `context`.
    #[must_use]
    pub fn name_of(&self, context: FetchContext, key: &FetchKey) -> Option<&Str> {
        let cached = self
            .sessions
            .get(&context.session()?)?
            .partitions
            .get(key)?;
        cached.name.as_ref()
    }

    fn create(
        &mut self,
        now: Instant,
        rng: &Rng,
        uses_topic_ids: bool,
        is_follower: bool,
        topics: &Topics,
        results: &[FetchResult],
    ) -> i32 {
        let id = self.draw_id(rng);
        let session = Session {
            uses_topic_ids,
            is_follower,
            epoch: next_epoch(INITIAL_EPOCH),
            created: now,
            used: now,
            size: 0,
            counted_bytes: 0,
            partitions: SessionPartitions::of_response(results, topics),
            generation: self.generation,
        };
        self.sessions.insert(id, session);
        self.touch(now, id);
        id
    }

    /// A positive id that no present session has.
    fn draw_id(&mut self, rng: &Rng) -> i32 {
        loop {
            let draw = rng.below(
                i32::MAX as u64,
                Purpose::FetchSession,
                0,
                self.ids_generated,
            );
            self.ids_generated += 1;
            let id = i32::try_from(draw).unwrap_or(0).max(1);
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    /// Asserts that the indexes match the sessions and their partitions.
    pub fn check(&self) {
        self.check_capacity();
        for session in self.sessions.values() {
            session.partitions.check();
        }
    }
}

/// The epoch of the next request. It wraps to 1, because 0 requests a new session.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Compares topics once for each run of partitions, and then only numbers.
fn has_duplicates(positions: &[(FetchKey, FetchPosition)]) -> bool {
    let mut topics = BTreeMap::new();
    let mut numbers = Vec::with_capacity(positions.len());
    for run in positions.chunk_by(|a, b| a.0.topic == b.0.topic) {
        let next = topics.len();
        let topic = *topics.entry(&run[0].0.topic).or_insert(next);
        numbers.extend(run.iter().map(|(key, _)| (topic, key.partition)));
    }
    // Unlike the unstable sort, this is linear for a client that rotates an ordered list.
    numbers.sort();
    numbers.windows(2).any(|pair| pair[0] == pair[1])
}

/// Removes duplicate partitions. Each keeps the index of its first entry, and the position of its last.
fn deduplicate(positions: Vec<(FetchKey, FetchPosition)>) -> Vec<(FetchKey, FetchPosition)> {
    if positions.len() < 2 || !has_duplicates(&positions) {
        return positions;
    }
    let mut indexes = BTreeMap::new();
    let mut once: Vec<(FetchKey, FetchPosition)> = Vec::with_capacity(positions.len());
    for (key, position) in positions {
        let index = *indexes.entry(key.clone()).or_insert(once.len());
        match once.get_mut(index) {
            Some(earlier) => earlier.1 = position,
            None => once.push((key, position)),
        }
    }
    once
}

#[cfg(test)]
mod tests;

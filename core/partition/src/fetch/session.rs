//! Fetch sessions: the broker caches a fetcher's partitions and positions, so that requests and responses list only changes (KIP-227).
//!
//! Owns the cache of sessions; `capacity` has its limits and evictions. Never waits, and never reads a log. A session's epoch counts its
//! requests, which detects a repeated request or a lost response.
//!
//! The cost of a request depends on the partitions that changed, not on the size of its session. Only *due* partitions are read. A partition
//! with nothing to return stops being due until it changes ([`Sessions::mark_due`]) or a request lists it again. One request takes at most
//! [`PARTITIONS_PER_FETCH`] due partitions, and leaves the others to the next.

mod capacity;

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::rng::{Purpose, Rng};
use trialog_base::time::Instant;
use trialog_metadata::Topics;
use trialog_wire::ids::{Offset, PartitionIndex, Uuid};
use trialog_wire::{ErrorCode, Str};

use capacity::{BYTES_MAX, bytes_of, bytes_of_all};

use super::{DetachedKeys, FetchKey, FetchPosition, FetchResult, TopicRef};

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
    /// The sum of [`bytes_of`] its partitions.
    bytes: usize,
    /// The number of partitions and the bytes under which the cache counts the session.
    size: usize,
    counted_bytes: usize,
    /// The partitions by rank, which is the order in which they are served. A partition that returns records moves to the end.
    order: BTreeMap<u64, FetchKey>,
    partitions: BTreeMap<FetchKey, Cached>,
    next_rank: u64,
    /// The ranks of the partitions to read next. A partition that a request in progress has taken is absent, unless it has changed since.
    due: BTreeSet<u64>,
    /// [`Sessions::generation`] at its last request.
    generation: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Cached {
    /// In a session that uses topic ids: the topic's name, once it is known.
    name: Option<Str>,
    rank: u64,
    position: FetchPosition,
    high_watermark: Offset,
    log_start: Offset,
}

/// The high watermark that the fetcher takes from `result`. It takes none with an error or a diverging epoch, so the next response repeats it.
fn learnt_high_watermark(result: &FetchResult) -> Offset {
    match result.error == ErrorCode::NONE && result.diverging.is_none() {
        true => result.high_watermark,
        false => Offset(-1),
    }
}

impl Cached {
    fn learn_name(&mut self, key: &FetchKey, topics: &Topics) {
        if let (TopicRef::Id(id), None) = (&key.topic, &self.name) {
            self.name = topics.by_id(*id).map(|topic| topic.name.clone());
        }
    }
}

impl Session {
    fn put(
        &mut self,
        key: FetchKey,
        position: FetchPosition,
        high_watermark: Offset,
        log_start: Offset,
    ) {
        if let Some(cached) = self.partitions.get_mut(&key) {
            // A follower drops a response to a fetch of its previous leader epoch, so the high watermark is reported again.
            if cached.position.current_leader_epoch != position.current_leader_epoch {
                cached.high_watermark = Offset(-1);
            }
            cached.position = position;
            self.due.insert(cached.rank);
            return;
        }
        let rank = self.next_rank;
        self.next_rank += 1;
        self.bytes += bytes_of(&key);
        self.due.insert(rank);
        self.order.insert(rank, key.clone());
        let cached = Cached {
            name: None,
            rank,
            position,
            high_watermark,
            log_start,
        };
        self.partitions.insert(key, cached);
    }

    /// Drops a partition; returns its key if there was one.
    fn forget(&mut self, key: &FetchKey) -> Option<FetchKey> {
        let cached = self.partitions.remove(key)?;
        self.bytes -= bytes_of(key);
        self.due.remove(&cached.rank);
        self.order.remove(&cached.rank)
    }

    /// Takes the first due partitions, at most [`PARTITIONS_PER_FETCH`].
    fn take_due(&mut self) -> Vec<(FetchKey, FetchPosition)> {
        let mut positions = Vec::new();
        while positions.len() < PARTITIONS_PER_FETCH
            && let Some(rank) = self.due.pop_first()
        {
            if let Some(key) = self.order.get(&rank)
                && let Some(cached) = self.partitions.get(key)
            {
                positions.push((key.clone(), cached.position));
            }
        }
        positions
    }

    /// Caches the topic's name, if it was not known before.
    fn learn_name(&mut self, key: &FetchKey, topics: &Topics) {
        if let Some(cached) = self.partitions.get_mut(key) {
            cached.learn_name(key, topics);
        }
    }

    /// Records the result that the fetcher is about to receive. Returns false if it has nothing new, and can be left out of the response.
    fn record_result(&mut self, result: &FetchResult, topics: &Topics) -> bool {
        let Some(cached) = self.partitions.get_mut(&result.key) else {
            return false;
        };
        cached.learn_name(&result.key, topics);
        let failed = result.error != ErrorCode::NONE;
        let has_changed = failed
            || !result.records.is_empty()
            || cached.high_watermark != result.high_watermark
            || cached.log_start != result.log_start
            || result.preferred_replica.is_some()
            || result.diverging.is_some();
        cached.high_watermark = learnt_high_watermark(result);
        cached.log_start = result.log_start;
        // A failing partition moves to the end too, so that it cannot starve the others.
        let yields = failed && !self.due.is_empty();
        if !result.records.is_empty() || yields {
            let rank = std::mem::replace(&mut cached.rank, self.next_rank);
            self.next_rank += 1;
            let to = cached.rank;
            if let Some(key) = self.order.remove(&rank) {
                self.order.insert(to, key);
            }
            if self.due.remove(&rank) {
                self.due.insert(to);
            }
        }
        if !result.is_quiet() {
            self.due.insert(cached.rank);
        }
        has_changed
    }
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
    /// An empty cache for at most `slots` sessions.
    #[must_use]
    pub fn new(slots: usize) -> Sessions {
        Sessions {
            slots,
            bytes_max: BYTES_MAX,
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
            session.put(detached.key(key), *position, Offset(-1), Offset(-1));
        }
        for key in request
            .forgotten
            .iter()
            .filter_map(|key| session.forget(key))
        {
            self.leaving_bytes += bytes_of(&key);
            self.dropped.push((request.id, key));
        }
        if session.partitions.is_empty() {
            self.remove(request.id);
            return Ok((FetchContext::Sessionless, deduplicate(request.positions)));
        }
        session.epoch = next_epoch(session.epoch);
        let context = FetchContext::Incremental {
            id: request.id,
            epoch: session.epoch,
        };
        if std::mem::replace(&mut session.generation, self.generation) != self.generation {
            session.due = session.order.keys().copied().collect();
        }
        let positions = session.take_due();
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
        let added = bytes_of_all(keys().filter(|key| !session.partitions.contains_key(key)));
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
                results.retain(|result| session.record_result(result, topics));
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
        let rank = session.partitions.get(&key)?.rank;
        session.due.insert(rank);
        Some(key)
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

    /// Takes one partition of a session, as [`Sessions::open`] does with those that are due.
    pub fn take(&mut self, id: i32, key: &FetchKey) -> Option<FetchPosition> {
        let session = self.sessions.get_mut(&id)?;
        let cached = session.partitions.get(key)?;
        session.due.remove(&cached.rank);
        Some(cached.position)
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
            if let Some(cached) = session.partitions.get(key) {
                session.due.insert(cached.rank);
            }
        }
    }

    /// How many partitions a session has, and how many of them are due.
    #[must_use]
    pub fn partitions_of(&self, id: i32) -> (usize, usize) {
        let session = self.sessions.get(&id);
        session.map_or((0, 0), |session| {
            (session.partitions.len(), session.due.len())
        })
    }

    /// The next partition to unsubscribe from a session that no longer has it, with that session's id.
    pub fn next_dropped(&mut self) -> Option<(i32, FetchKey)> {
        loop {
            if let Some((id, key)) = self.dropped.pop() {
                self.leaving_bytes -= bytes_of(&key);
                let session = self.sessions.get(&id);
                if session.is_some_and(|session| session.partitions.contains_key(&key)) {
                    continue;
                }
                return Some((id, key));
            }
            let (id, session) = self.retired.last_mut()?;
            let id = *id;
            if let Some((rank, key)) = session.order.pop_first() {
                session.partitions.remove(&key);
                session.due.remove(&rank);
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
        let mut session = Session {
            uses_topic_ids,
            is_follower,
            epoch: next_epoch(INITIAL_EPOCH),
            created: now,
            used: now,
            bytes: 0,
            size: 0,
            counted_bytes: 0,
            order: BTreeMap::new(),
            partitions: BTreeMap::new(),
            next_rank: 0,
            due: BTreeSet::new(),
            generation: self.generation,
        };
        let mut detached = DetachedKeys::default();
        for result in results {
            session.put(
                detached.key(&result.key),
                result.position,
                learnt_high_watermark(result),
                result.log_start,
            );
            session.learn_name(&result.key, topics);
        }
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
            assert_eq!(session.order.len(), session.partitions.len());
            assert!(
                session
                    .due
                    .iter()
                    .all(|rank| session.order.contains_key(rank))
            );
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

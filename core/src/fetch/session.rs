//! Fetch sessions: what a fetcher asked before, so that it names only what changes (KIP-227).
//!
//! Owns the cache of sessions; `capacity` has its limits and evictions. Never waits, never reads. The epoch of a session
//! counts its requests: two answers to one request, or one that was lost, are told apart by it.
//!
//! A request costs what has moved, not what its session holds: a partition with nothing to tell leaves the set of those that are due
//! until it moves ([`Sessions::mark_due`]) or is asked for anew. A request takes [`LOOKED_AT`] of them at most; the next takes the rest.

mod capacity;

use std::collections::{BTreeMap, BTreeSet};

use capacity::{BYTES_MAX, bytes_of, bytes_of_all};

use super::{DetachedKeys, FetchAsk, FetchKey, FetchResult, TopicRef};
use crate::ids::{Offset, PartitionIndex, Uuid};
use crate::metadata::Topics;
use crate::rng::{Purpose, Rng};
use crate::situation::Situation;
use crate::time::Instant;
use crate::wire::{ErrorCode, Str};

/// "No session".
pub const NO_SESSION: i32 = 0;
/// The epoch that asks for a new session.
const INITIAL_EPOCH: i32 = 0;
/// The epoch that asks for no session, and ends the one that is named.
const FINAL_EPOCH: i32 = -1;
/// So many partitions of a session are looked at for one request.
pub const LOOKED_AT: usize = 1_000;

/// What a fetch says of its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// Its id; 0 is none.
    pub id: i32,
    /// Its epoch; 0 asks for a new session, -1 for none.
    pub epoch: i32,
    /// Does the request name topics by id? A session never changes that.
    pub uses_topic_ids: bool,
    /// The sender is a follower with ClusterAction. Its session takes precedence over those of consumers.
    pub is_follower: bool,
    /// The partitions that the request names. A later mention of a partition replaces an earlier one.
    pub asks: Vec<(FetchKey, FetchAsk)>,
    /// The partitions to drop.
    pub forgotten: Vec<FetchKey>,
}

/// How a fetch is to be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchContext {
    /// Everything that was asked, and no session.
    Sessionless,
    /// Everything that was asked, and a new session if there is room.
    Full {
        /// Does the request name topics by id?
        uses_topic_ids: bool,
        /// See [`SessionRequest::is_follower`].
        is_follower: bool,
    },
    /// What changed.
    Incremental {
        /// The session.
        id: i32,
        /// The epoch that it must still have when the answer leaves.
        epoch: i32,
    },
}

impl FetchContext {
    /// The session that the fetch goes on with.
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
    /// In the order in which they are served: who got records goes to the end.
    order: BTreeMap<u64, FetchKey>,
    partitions: BTreeMap<FetchKey, Cached>,
    next_place: u64,
    /// The places of those to look at next. One that a request in work looks at is not among them, unless it moved since.
    due: BTreeSet<u64>,
    /// [`Sessions::generation`] at its last request.
    generation: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Cached {
    /// What the topic was called when it was last known, of a session that names topics by id.
    name: Option<Str>,
    place: u64,
    ask: FetchAsk,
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

impl Session {
    fn put(&mut self, key: FetchKey, ask: FetchAsk, high_watermark: Offset, log_start: Offset) {
        if let Some(cached) = self.partitions.get_mut(&key) {
            // A follower drops a response to its former epoch, so it is told again.
            if cached.ask.current_leader_epoch != ask.current_leader_epoch {
                cached.high_watermark = Offset(-1);
            }
            cached.ask = ask;
            self.due.insert(cached.place);
            return;
        }
        let place = self.next_place;
        self.next_place += 1;
        self.bytes += bytes_of(&key);
        self.due.insert(place);
        self.order.insert(place, key.clone());
        let cached = Cached {
            name: None,
            place,
            ask,
            high_watermark,
            log_start,
        };
        self.partitions.insert(key, cached);
    }

    /// Drops a partition; returns its key if there was one.
    fn forget(&mut self, key: &FetchKey) -> Option<FetchKey> {
        let cached = self.partitions.remove(key)?;
        self.bytes -= bytes_of(key);
        self.due.remove(&cached.place);
        self.order.remove(&cached.place)
    }

    /// Takes the first of those that are due.
    fn take_due(&mut self) -> Vec<(FetchKey, FetchAsk)> {
        let mut asks = Vec::new();
        while asks.len() < LOOKED_AT
            && let Some(place) = self.due.pop_first()
        {
            if let Some(key) = self.order.get(&place)
                && let Some(cached) = self.partitions.get(key)
            {
                asks.push((key.clone(), cached.ask));
            }
        }
        asks
    }

    /// Learns the names of a topic that was not known before.
    fn learn_name(&mut self, key: &FetchKey, topics: &Topics) {
        if let TopicRef::Id(id) = &key.topic
            && let Some(cached) = self.partitions.get_mut(key)
            && cached.name.is_none()
        {
            cached.name = topics.by_id(*id).map(|topic| topic.name.clone());
        }
    }

    /// Notes what the fetcher is about to learn; false if it learns nothing and the partition can be left out.
    fn note(&mut self, result: &FetchResult) -> bool {
        let Some(cached) = self.partitions.get_mut(&result.key) else {
            return false;
        };
        let failed = result.error != ErrorCode::NONE;
        let news = failed
            || !result.records.is_empty()
            || cached.high_watermark != result.high_watermark
            || cached.log_start != result.log_start
            || result.preferred_replica.is_some()
            || result.diverging.is_some();
        cached.high_watermark = learnt_high_watermark(result);
        cached.log_start = result.log_start;
        // Those that keep failing do not keep the others from their turn.
        let yields = failed && !self.due.is_empty();
        if !result.records.is_empty() || yields {
            let place = std::mem::replace(&mut cached.place, self.next_place);
            self.next_place += 1;
            let to = cached.place;
            if let Some(key) = self.order.remove(&place) {
                self.order.insert(to, key);
            }
            if self.due.remove(&place) {
                self.due.insert(to);
            }
        }
        if !result.is_quiet() {
            self.due.insert(cached.place);
        }
        news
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
    /// Sessions that are gone, with the partitions that do not know it yet.
    retired: Vec<(i32, Session)>,
    /// Partitions that a session has dropped and that do not know it yet.
    dropped: Vec<(i32, FetchKey)>,
    /// The bytes of the partitions in `retired` and `dropped`.
    leaving_bytes: usize,
    /// How many ids were drawn.
    drawn: u64,
    /// Counts the calls of [`Sessions::make_all_due`].
    generation: u64,
}

impl Sessions {
    /// No sessions yet, and room for `slots`.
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
            drawn: 0,
            generation: 0,
        }
    }

    /// Applies what a request says of its session and tells what is to be looked at for it, in the order to serve. Of a session, that
    /// goes back with [`Sessions::answer`] or [`Sessions::give_back`].
    ///
    /// # Errors
    /// FETCH_SESSION_ID_NOT_FOUND, INVALID_FETCH_SESSION_EPOCH or FETCH_SESSION_TOPIC_ID_ERROR; the session is as before.
    pub fn open(
        &mut self,
        now: Instant,
        request: SessionRequest,
    ) -> Result<(FetchContext, Vec<(FetchKey, FetchAsk)>), ErrorCode> {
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
            return Ok((context, last_mentions(request.asks)));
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
        for (key, ask) in &request.asks {
            session.put(detached.key(key), *ask, Offset(-1), Offset(-1));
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
            return Ok((FetchContext::Sessionless, last_mentions(request.asks)));
        }
        session.epoch = next_epoch(session.epoch);
        let context = FetchContext::Incremental {
            id: request.id,
            epoch: session.epoch,
        };
        if std::mem::replace(&mut session.generation, self.generation) != self.generation {
            session.due = session.order.keys().copied().collect();
        }
        let asks = session.take_due();
        self.touch(now, request.id);
        Ok((context, asks))
    }

    /// Frees the bytes for the partitions that `request` adds to its session. False if they do not fit.
    fn reserve_growth(&mut self, now: Instant, request: &SessionRequest) -> bool {
        let keys = || request.asks.iter().map(|(key, _)| key);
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

    /// Settles the session for an answer of `results`, drops from them what the fetcher knows already, and returns the session's id.
    ///
    /// # Errors
    /// INVALID_FETCH_SESSION_EPOCH if the session went on while the answer was made; the answer then carries nothing.
    pub fn answer(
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
                for result in &*results {
                    session.learn_name(&result.key, topics);
                }
                results.retain(|result| session.note(result));
                Ok(id)
            }
        }
    }

    /// The partition has moved: it is due in session `id`, under the name that is returned. `None` if the session does not have it.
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
        let place = session.partitions.get(&key)?.place;
        session.due.insert(place);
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
    pub fn take(&mut self, id: i32, key: &FetchKey) -> Option<FetchAsk> {
        let session = self.sessions.get_mut(&id)?;
        let cached = session.partitions.get(key)?;
        session.due.remove(&cached.place);
        Some(cached.ask)
    }

    /// What was taken for a request that is not answered is due again.
    pub fn give_back<'a>(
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
                session.due.insert(cached.place);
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

    /// A partition that need not tell session `id` of its moves any more.
    pub fn next_left(&mut self) -> Option<(i32, FetchKey)> {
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
            if let Some((place, key)) = session.order.pop_first() {
                session.partitions.remove(&key);
                session.due.remove(&place);
                self.dropped.push((id, key));
            } else {
                self.retired.pop();
            }
        }
    }

    /// What the topic of a partition was called when the session of `context` last knew it.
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
            next_place: 0,
            due: BTreeSet::new(),
            generation: self.generation,
        };
        let mut detached = DetachedKeys::default();
        for result in results {
            session.put(
                detached.key(&result.key),
                result.ask,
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
            let draw = rng.below(i32::MAX as u64, Purpose::FetchSession, 0, self.drawn);
            self.drawn += 1;
            let id = i32::try_from(draw).unwrap_or(0).max(1);
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }

    /// Tells what each session knows, the one that was used first first.
    pub fn describe(&self, out: &mut Situation) {
        out.count(self.sessions.len());
        for (used, id) in &self.by_use {
            let Some(session) = self.sessions.get(id) else {
                continue;
            };
            out.session(*id);
            out.moment(*used);
            out.moment(session.created);
            out.number(i64::from(session.epoch));
            out.flag(session.uses_topic_ids);
            out.flag(session.is_follower);
            for (place, key) in &session.order {
                key.describe(out);
                out.flag(session.due.contains(place));
                if let Some(cached) = session.partitions.get(key) {
                    out.number(cached.ask.offset.0);
                    out.number(i64::from(cached.ask.max_bytes));
                    out.number(cached.high_watermark.0);
                    out.number(cached.log_start.0);
                }
            }
        }
    }

    /// Asserts that the orders name exactly the sessions that there are.
    pub fn check(&self) {
        self.check_capacity();
        for session in self.sessions.values() {
            assert_eq!(session.order.len(), session.partitions.len());
            assert!(
                session
                    .due
                    .iter()
                    .all(|place| session.order.contains_key(place))
            );
        }
    }
}

/// The epoch of the next request; 0 is never met again.
fn next_epoch(epoch: i32) -> i32 {
    epoch.checked_add(1).unwrap_or(1)
}

/// Each partition once, where it was mentioned first, with what was asked last.
fn last_mentions(asks: Vec<(FetchKey, FetchAsk)>) -> Vec<(FetchKey, FetchAsk)> {
    if asks.len() < 2 {
        return asks;
    }
    let mut places = BTreeMap::new();
    let mut once: Vec<(FetchKey, FetchAsk)> = Vec::with_capacity(asks.len());
    for (key, ask) in asks {
        let place = *places.entry(key.clone()).or_insert(once.len());
        match once.get_mut(place) {
            Some(earlier) => earlier.1 = ask,
            None => once.push((key, ask)),
        }
    }
    once
}

#[cfg(test)]
mod tests;

//! The limits of the session cache, in slots and in bytes, and which session is evicted for which (KIP-227).
//!
//! | A new session of | evicts, in this order |
//! |---|---|
//! | anyone | a session that was not used for [`EVICTION`] |
//! | a follower | a consumer's session of any age: the smallest for a slot, the largest for bytes |
//! | anyone | for a slot, a smaller session that is older than [`EVICTION`]; a consumer never evicts a follower's |

use std::time::Duration;

use trialog_base::time::Instant;

use super::Sessions;
use crate::fetch::{FetchKey, TopicRef};

/// Kafka's `MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`.
const EVICTION: Duration = Duration::from_mins(2);
/// A session that was not used for so long is removed even while the cache has space. Its client has
/// probably died; any other opens a new one.
const EXPIRATION: Duration = Duration::from_mins(10);
/// An upper estimate of the memory for one partition of a session, without its topic's name.
pub(super) const PARTITION_BYTES: usize = 448;
/// No topic has a longer name.
const NAME_BYTES_MAX: usize = 249;

/// The bytes that a partition counts for. Its name counts in full, because partitions that join in separate requests do not share it.
pub(super) fn bytes_of(key: &FetchKey) -> usize {
    PARTITION_BYTES + name_bytes(key)
}

/// The bytes that these partitions count for; `None` if no session may hold them. A session would repeat an overlong name in every
/// response, for a topic that can never exist.
pub(super) fn bytes_of_all<'a>(keys: impl Iterator<Item = &'a FetchKey>) -> Option<usize> {
    keys.map(|key| (name_bytes(key) <= NAME_BYTES_MAX).then(|| bytes_of(key)))
        .sum()
}

fn name_bytes(key: &FetchKey) -> usize {
    match &key.topic {
        TopicRef::Id(_) => 0,
        TopicRef::Name(name) => name.as_bytes().len(),
    }
}

impl Sessions {
    /// True if the sessions can grow by `bytes` without an eviction.
    pub(super) fn has_free_bytes(&self, bytes: usize) -> bool {
        self.held_bytes.max(self.leaving_bytes) + bytes <= self.bytes_max
    }

    /// Evicts sessions until `bytes` more fit. False if they cannot.
    pub(super) fn free_bytes(&mut self, now: Instant, bytes: usize, is_follower: bool) -> bool {
        // A client that closes sessions faster than they are cleaned up gets no new one. It must not shut out followers meanwhile.
        let leaving_max = self.bytes_max * if is_follower { 2 } else { 1 };
        if bytes > self.bytes_max || self.leaving_bytes + bytes > leaving_max {
            return false;
        }
        let held_max = self.bytes_max - bytes;
        while self.held_bytes > held_max
            && let Some(id) = self.stale(now)
        {
            self.remove(id);
        }
        if is_follower && self.held_bytes > held_max && self.follower_bytes() <= held_max {
            while self.held_bytes > held_max
                && let Some(&(_, id)) = self.consumers.last()
            {
                self.remove(id);
            }
        }
        self.held_bytes <= held_max
    }

    /// Frees a slot for a session of `size` partitions. False if no session yields to it.
    pub(super) fn free_slot(&mut self, now: Instant, size: usize, is_follower: bool) -> bool {
        if let Some(&(used, id)) = self.by_use.first()
            && now.since(used) > EXPIRATION
        {
            self.remove(id);
        }
        if self.sessions.len() < self.slots {
            return true;
        }
        let consumer = self
            .consumers
            .first()
            .filter(|_| is_follower)
            .map(|(_, id)| *id);
        let smaller = self
            .evictable
            .first()
            .filter(|(rank, _)| *rank < (is_follower, size));
        let evicted = self.stale(now).or(consumer).or(smaller.map(|(_, id)| *id));
        if let Some(id) = evicted {
            self.remove(id);
        }
        evicted.is_some()
    }

    fn stale(&self, now: Instant) -> Option<i32> {
        let (used, id) = self.by_use.first()?;
        (now.since(*used) > EVICTION).then_some(*id)
    }

    fn follower_bytes(&self) -> usize {
        let followers = self.sessions.values().filter(|session| session.is_follower);
        followers.map(|session| session.counted_bytes).sum()
    }

    /// Marks a session as used, and counts it at its current size.
    pub(super) fn touch(&mut self, now: Instant, id: i32) {
        self.uncount(id);
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        session.used = now;
        session.size = session.partitions.len();
        session.counted_bytes = session.partitions.bytes();
        self.held_bytes += session.partitions.bytes();
        self.by_use.insert((now, id));
        if !session.is_follower {
            self.consumers.insert((session.size, id));
        }
        if now.since(session.created) > EVICTION {
            self.evictable
                .insert(((session.is_follower, session.size), id));
        }
    }

    pub(super) fn remove(&mut self, id: i32) {
        self.uncount(id);
        if let Some(session) = self.sessions.remove(&id) {
            self.leaving_bytes += session.partitions.bytes();
            self.retired.push((id, session));
        }
    }

    fn uncount(&mut self, id: i32) {
        if let Some(session) = self.sessions.get(&id) {
            self.by_use.remove(&(session.used, id));
            self.consumers.remove(&(session.size, id));
            self.evictable
                .remove(&((session.is_follower, session.size), id));
            self.held_bytes -= session.counted_bytes;
        }
    }

    /// Asserts that the limits hold, and that the totals and the eviction orders match the sessions.
    pub(super) fn check_capacity(&self) {
        assert!(
            self.sessions.len() <= self.slots,
            "more fetch sessions than slots"
        );
        assert!(
            self.held_bytes <= self.bytes_max,
            "fetch sessions exceed their memory limit"
        );
        let held = self
            .sessions
            .values()
            .flat_map(|session| session.partitions.keys());
        assert_eq!(self.held_bytes, held.map(bytes_of).sum::<usize>());
        let retired = self
            .retired
            .iter()
            .flat_map(|(_, session)| session.partitions.keys());
        let leaving = retired.chain(self.dropped.iter().map(|(_, key)| key));
        assert_eq!(self.leaving_bytes, leaving.map(bytes_of).sum::<usize>());
        assert_eq!(self.by_use.len(), self.sessions.len());
        for (used, id) in &self.by_use {
            assert_eq!(self.sessions[id].used, *used);
        }
        let consumers = self
            .sessions
            .iter()
            .filter(|(_, session)| !session.is_follower);
        assert_eq!(
            self.consumers,
            consumers.map(|(id, session)| (session.size, *id)).collect()
        );
        for (rank, id) in &self.evictable {
            let session = &self.sessions[id];
            assert_eq!(*rank, (session.is_follower, session.size));
        }
    }
}

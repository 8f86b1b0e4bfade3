//! The estimated memory of a partition's state. The state is the replay of the log, so the runtime
//! derives it from the latest record of each key, and no handler has to keep count. A machine reports
//! only what it never stores.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::rng::keyed;
use trialog_wire::Str;
use trialog_wire::ids::ProducerId;

use super::{Machine, Record};

/// The charges of one partition. The maps use hashes, because keys and ids may be long.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Ledger {
    /// By record key.
    stored: Charges,
    /// By shared part. See [`Machine::shared_state`].
    shared: Charges,
    /// The shared part of each record key that has one.
    parts: BTreeMap<u64, u64>,
    /// Each shared part with each of its record keys.
    users: BTreeSet<(u64, u64)>,
    /// The sum of `stored` and `shared`, by id.
    stored_by_id: Charges,
    /// By id.
    unstored: Charges,
    /// The lowest charge for a record. It stands in for the counts of a machine that was discarded.
    pub(super) record_bytes_min: usize,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Charges {
    /// No entry is 0.
    by_hash: BTreeMap<u64, usize>,
    sum: usize,
}

impl Ledger {
    pub(super) fn stored_bytes(&self) -> usize {
        self.stored.sum + self.shared.sum
    }

    pub(super) fn unstored_bytes(&self) -> usize {
        self.unstored.sum
    }

    /// The part of [`Ledger::stored_bytes`] and [`Ledger::unstored_bytes`] that belongs to `id`.
    pub(super) fn bytes_of(&self, id: &str) -> usize {
        let id = hash(id.as_bytes());
        self.stored_by_id.get(id) + self.unstored.get(id)
    }

    /// Replaces the charge for the key of a record that was written or loaded. A record with a
    /// `producer` never lowers it, because its transaction may abort.
    pub(super) fn charge<M: Machine>(&mut self, record: &Record, producer: Option<ProducerId>) {
        let (key, before) = (hash(&record.key), self.stored_bytes());
        let kept = producer.and_then(|_| self.stored.by_hash.get(&key));
        let bytes_min = self.record_bytes_min.max(kept.copied().unwrap_or(0));
        let bytes = record
            .value
            .as_ref()
            .map_or(0, |_| M::state_bytes(record).max(bytes_min));
        self.stored.set(key, bytes);
        self.release_shared(key);
        if let Some((identity, bytes)) = M::shared_state(record) {
            let part = hash(&identity);
            self.parts.insert(key, part);
            self.users.insert((part, key));
            self.shared.set(part, bytes);
        }
        if self.stored_bytes() != before {
            let id = hash(record.id().unwrap_or_default());
            let bytes = self.stored_by_id.get(id) + self.stored_bytes();
            self.stored_by_id.set(id, bytes.saturating_sub(before));
        }
    }

    /// Replaces the charge for the state of `id` that no record shows.
    pub(super) fn charge_unstored(&mut self, id: &Str, bytes: usize) {
        self.unstored.set(hash(id.as_bytes()), bytes);
    }

    fn release_shared(&mut self, key: u64) {
        let Some(part) = self.parts.remove(&key) else {
            return;
        };
        self.users.remove(&(part, key));
        if self
            .users
            .range((part, 0)..=(part, u64::MAX))
            .next()
            .is_none()
        {
            self.shared.set(part, 0);
        }
    }
}

impl Charges {
    fn get(&self, hash: u64) -> usize {
        self.by_hash.get(&hash).copied().unwrap_or(0)
    }

    fn set(&mut self, hash: u64, bytes: usize) {
        let previous = match bytes {
            0 => self.by_hash.remove(&hash),
            _ => self.by_hash.insert(hash, bytes),
        };
        self.sum = self.sum + bytes - previous.unwrap_or(0);
    }
}

pub(super) fn hash(key: &[u8]) -> u64 {
    key.chunks(32).fold(0, |hash, chunk| {
        let mut words = [[0; 8]; 4];
        words.as_flattened_mut()[..chunk.len()].copy_from_slice(chunk);
        keyed(hash, key.len() as u64, words.map(u64::from_le_bytes))
    })
}

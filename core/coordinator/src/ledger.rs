//! The estimated memory of a partition's state. The state is the replay of the log, so the runtime
//! derives it from the latest record of each key, and no handler has to keep count.

use std::collections::BTreeMap;

use trialog_base::rng::keyed;

use super::{Machine, Record};

/// The charge for each key of one partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Ledger {
    /// By a hash of the key, which may be long. Keys without a charge have no entry.
    charges: BTreeMap<u64, usize>,
    /// The sum of `charges`.
    bytes: usize,
}

impl Ledger {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Replaces the charge for the key of a record that was written or loaded.
    pub(super) fn charge<M: Machine>(&mut self, record: &Record) {
        let bytes = record.value.as_ref().map_or(0, |_| M::state_bytes(record));
        let key = hash(&record.key);
        let previous = match bytes {
            0 => self.charges.remove(&key),
            _ => self.charges.insert(key, bytes),
        };
        self.bytes = self.bytes + bytes - previous.unwrap_or(0);
    }
}

fn hash(key: &[u8]) -> u64 {
    key.chunks(32).fold(0, |hash, chunk| {
        let mut words = [[0; 8]; 4];
        words.as_flattened_mut()[..chunk.len()].copy_from_slice(chunk);
        keyed(hash, key.len() as u64, words.map(u64::from_le_bytes))
    })
}

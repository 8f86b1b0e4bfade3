//! The map of a state machine's groups or transactional ids, with the size that their limit applies to.

use std::collections::BTreeMap;
use std::collections::btree_map::RangeMut;
use std::ops::{Deref, RangeBounds};

use trialog_base::config::Config;
use trialog_base::config::limits::{Limit, RESERVE_DIVISOR};
use trialog_metadata::Image;
use trialog_wire::Str;

/// An id counts once for every started block of this many bytes. Ids can have 32 KiB.
const ID_BYTES_PER_WEIGHT: usize = 256;

/// How much of a limit one partition of an internal topic uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The current size. It exceeds `capacity` after the limit was lowered.
    pub used: usize,
    /// The size at which new ids are rejected.
    pub capacity: usize,
}

impl Usage {
    /// Each partition of `topic` gets an equal share of the limit, so a failover moves no broker past the total.
    pub fn of_partition(
        config: &Config,
        image: &Image,
        topic: &str,
        limit: Limit,
        used: usize,
    ) -> Usage {
        let partitions = image
            .topics
            .by_name(topic)
            .map_or(1, |topic| topic.partitions.len());
        let capacity = config.limit(limit).div_ceil(partitions.max(1));
        Usage { used, capacity }
    }

    /// The same, with the reserve beyond the limit.
    #[must_use]
    pub fn with_reserve(self) -> Usage {
        let capacity = self
            .capacity
            .saturating_add(self.capacity / RESERVE_DIVISOR);
        Usage { capacity, ..self }
    }

    /// Whether there is space for `id`.
    pub fn fits(self, id: &str) -> bool {
        self.used + weight(id) <= self.capacity
    }
}

/// Values by an id that clients choose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdMap<V> {
    values: BTreeMap<Str, V>,
    /// The sum of the weights of the keys.
    weight: usize,
}

impl<V> Default for IdMap<V> {
    fn default() -> IdMap<V> {
        IdMap {
            values: BTreeMap::new(),
            weight: 0,
        }
    }
}

impl<V> Deref for IdMap<V> {
    type Target = BTreeMap<Str, V>;

    fn deref(&self) -> &BTreeMap<Str, V> {
        &self.values
    }
}

impl<V> IdMap<V> {
    /// The number of ids, where a long one counts several times.
    pub fn weight(&self) -> usize {
        self.weight
    }

    /// The part of [`IdMap::weight`] that belongs to `id`; 0 if it is absent.
    pub fn weight_of(&self, id: &str) -> usize {
        usize::from(self.values.contains_key(id)) * weight(id)
    }

    /// Adds or replaces the value of `id`. The caller checks the limit.
    pub fn insert(&mut self, id: Str, value: V) {
        let added = weight(&id);
        if self.values.insert(id, value).is_none() {
            self.weight += added;
        }
    }

    /// Removes `id`, if it is present.
    pub fn remove(&mut self, id: &str) {
        if self.values.remove(id).is_some() {
            self.weight -= weight(id);
        }
    }

    /// The value of `id`.
    pub fn get_mut(&mut self, id: &str) -> Option<&mut V> {
        self.values.get_mut(id)
    }

    /// The entries whose ids are in `range`.
    pub fn range_mut<K, R>(&mut self, range: R) -> RangeMut<'_, Str, V>
    where
        K: Ord + ?Sized,
        R: RangeBounds<K>,
        Str: std::borrow::Borrow<K>,
    {
        self.values.range_mut(range)
    }

    /// All values, in the order of their ids.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.values.values_mut()
    }
}

fn weight(id: &str) -> usize {
    id.len().div_ceil(ID_BYTES_PER_WEIGHT).max(1)
}

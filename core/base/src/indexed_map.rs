//! An ordered map whose lookups usually take constant time, for the partitions of the data path.
//!
//! The entries are in an array, and a B-tree has the position of each key. A table of hints in front
//! of the tree remembers one position for each [`Bucket`]. A lookup uses the hint if that entry has
//! the key, and searches the tree otherwise. So no result depends on a hint, and a client that
//! chooses colliding keys only gets the speed of the tree.

use std::collections::BTreeMap;

use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

/// A key of an [`IndexedMap`].
pub trait Bucket: Ord + Clone {
    /// A cheap number whose low bits differ among the keys of a typical map.
    fn bucket(&self) -> usize;
}

impl Bucket for LogId {
    #[inline]
    fn bucket(&self) -> usize {
        self.0 as usize
    }
}

impl Bucket for (Uuid, PartitionIndex) {
    #[inline]
    fn bucket(&self) -> usize {
        (u128::from_le_bytes(self.0.0) as usize).wrapping_add(self.1.0 as usize)
    }
}

/// See the module. Its memory shrinks with its length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexedMap<K, V> {
    entries: Vec<(K, V)>,
    positions: BTreeMap<K, usize>,
    /// Empty, or a power of two of positions, which may be outdated.
    hints: Vec<u32>,
}

impl<K, V> Default for IndexedMap<K, V> {
    fn default() -> Self {
        IndexedMap {
            entries: Vec::new(),
            positions: BTreeMap::new(),
            hints: Vec::new(),
        }
    }
}

impl<K: Bucket, V> IndexedMap<K, V> {
    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether it has no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Where the entry of `key` is. Only [`remove`](Self::remove) changes a position.
    #[inline]
    pub fn position(&self, key: &K) -> Option<usize> {
        let hint = *self.hints.get(self.hint_index(key))? as usize;
        match self.entries.get(hint) {
            Some((found, _)) if found == key => Some(hint),
            _ => self.positions.get(key).copied(),
        }
    }

    /// The entries, by position.
    #[must_use]
    pub fn entries(&self) -> &[(K, V)] {
        &self.entries
    }

    /// The entry at `position`, which must be below the length.
    pub fn at_mut(&mut self, position: usize) -> (&K, &mut V) {
        let (key, value) = &mut self.entries[position];
        (key, value)
    }

    /// Whether `key` has a value.
    pub fn contains_key(&self, key: &K) -> bool {
        self.position(key).is_some()
    }

    /// The value of `key`.
    pub fn get(&self, key: &K) -> Option<&V> {
        Some(&self.entries[self.position(key)?].1)
    }

    /// The value of `key`.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        Some(self.at_mut(self.position(key)?).1)
    }

    /// Sets the value of `key`, and returns its position.
    pub fn insert(&mut self, key: K, value: V) -> usize {
        if let Some(position) = self.position(&key) {
            self.entries[position].1 = value;
            return position;
        }
        let position = self.len();
        self.positions.insert(key.clone(), position);
        self.entries.push((key, value));
        if self.hints.len() < 2 * self.len() {
            self.rebuild_hints();
        }
        self.set_hint(position);
        position
    }

    /// Removes the entry of `key`. The last entry takes its position.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let position = self.positions.remove(key)?;
        let (_, value) = self.entries.swap_remove(position);
        if let Some((moved, _)) = self.entries.get(position) {
            *self.positions.get_mut(moved).expect("each key is indexed") = position;
            self.set_hint(position);
        }
        if self.entries.capacity() > 2 * self.len() + 4 {
            self.entries.shrink_to(self.len() * 3 / 2);
            self.rebuild_hints();
        }
        Some(value)
    }

    /// The keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.positions.keys()
    }

    /// The keys from `first` on, in order.
    pub fn keys_from(&self, first: K) -> impl Iterator<Item = &K> {
        self.positions.range(first..).map(|(key, _)| key)
    }

    /// The entries, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        let positions = self.positions.iter();
        positions.map(|(key, position)| (key, &self.entries[*position].1))
    }

    fn hint_index(&self, key: &K) -> usize {
        key.bucket() & self.hints.len().wrapping_sub(1)
    }

    fn set_hint(&mut self, position: usize) {
        let index = self.hint_index(&self.entries[position].0);
        self.hints[index] = position as u32;
    }

    fn rebuild_hints(&mut self) {
        self.hints = vec![0; (3 * self.len()).next_power_of_two()];
        (0..self.len()).for_each(|position| self.set_hint(position));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::keyed;

    #[test]
    fn it_equals_a_b_tree_and_returns_its_memory() {
        // With the second stride, all keys share one hint.
        for stride in [1, 1 << 20] {
            let (mut map, mut model) = (IndexedMap::default(), BTreeMap::new());
            for step in 0..4_000 {
                let draw = |what, bound| keyed(0, 0, [step, what]) % bound;
                let [key, other] = [0, 1].map(|what| LogId(draw(what, 100) as u32 * stride));
                let is_growing = step / 500 % 2 == 0;
                if is_growing == (draw(2, 10) > 0) {
                    let position = map.insert(key, step);
                    assert_eq!(map.entries()[position], (key, step));
                    model.insert(key, step);
                } else {
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                assert_eq!(map.get(&other), model.get(&other));
                assert!(map.iter().eq(&model));
                assert!(map.entries.capacity() <= 2 * map.len() + 4);
            }
        }
    }
}

//! Builds ordered sets and maps by insertion, which compiles to less code than `collect`.
//!
//! `FromIterator` and `From<[T; N]>` of the B-trees instantiate a stable sort and a bulk build for
//! each type of input. They are faster for long sorted input, so hot code with such input uses them.

use std::collections::{BTreeMap, BTreeSet};

/// The set of `items`. Of equal items it keeps the first, so they must be interchangeable.
pub fn set_of<T: Ord>(items: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut set = BTreeSet::new();
    for item in items {
        set.insert(item);
    }
    set
}

/// The map of `entries`. As with `collect`, the last value of a key wins.
pub fn map_of<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    for (key, value) in entries {
        map.insert(key, value);
    }
    map
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_give_the_same_result_as_collect() {
        let entries = [(2, 'b'), (1, 'c'), (2, 'a'), (1, 'c')];
        assert_eq!(map_of(entries), BTreeMap::from(entries));
        assert_eq!(set_of(entries), BTreeSet::from(entries));
    }
}

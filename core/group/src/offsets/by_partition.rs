//! A map by group, topic and partition that stores each name once, not once per partition.

use std::collections::BTreeMap;
use std::ops::Bound;

use trialog_wire::Str;

/// A group id, a topic and a partition.
pub type OffsetKey = (Str, Str, i32);

/// The values of one group, by topic and partition.
pub(super) type Topics<V> = BTreeMap<Str, BTreeMap<i32, V>>;

/// Values by group, topic and partition. No inner map is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ByPartition<V> {
    groups: BTreeMap<Str, Topics<V>>,
    /// The number of values.
    len: usize,
    /// The number of topics, summed over the groups.
    topic_count: usize,
}

impl<V> Default for ByPartition<V> {
    fn default() -> ByPartition<V> {
        ByPartition {
            groups: BTreeMap::new(),
            len: 0,
            topic_count: 0,
        }
    }
}

impl<V> ByPartition<V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn topic_count(&self) -> usize {
        self.topic_count
    }

    /// All values of `group`.
    pub(super) fn group(&self, group: &str) -> Option<&Topics<V>> {
        self.groups.get(group)
    }

    /// The topics and partitions for which `group` has a value.
    pub(super) fn partitions(&self, group: &str) -> impl Iterator<Item = (&Str, i32)> {
        let topics = self.groups.get(group).into_iter().flatten();
        topics.flat_map(|(topic, partitions)| {
            partitions.keys().map(move |partition| (topic, *partition))
        })
    }

    /// The first group after `after`, by name.
    pub(super) fn next_group(&self, after: Option<&Str>) -> Option<&Str> {
        let after = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut groups = self.groups.range::<Str, _>((after, Bound::Unbounded));
        groups.next().map(|(name, _)| name)
    }

    /// The entries after `last`, in key order.
    pub(super) fn after(&self, last: &OffsetKey) -> impl Iterator<Item = (OffsetKey, &V)> {
        let (last_group, last_topic, last_partition) = last;
        self.groups
            .range::<Str, _>(last_group..)
            .flat_map(move |(group, topics)| {
                let start = if group == last_group {
                    Bound::Included(last_topic)
                } else {
                    Bound::Unbounded
                };
                topics.range::<Str, _>((start, Bound::Unbounded)).flat_map(
                    move |(topic, partitions)| {
                        let is_last = (group, topic) == (last_group, last_topic);
                        let start = if is_last {
                            Bound::Excluded(*last_partition)
                        } else {
                            Bound::Unbounded
                        };
                        partitions
                            .range((start, Bound::Unbounded))
                            .map(|(index, value)| ((group.clone(), topic.clone(), *index), value))
                    },
                )
            })
    }

    pub(super) fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&V> {
        self.groups.get(group)?.get(topic)?.get(&partition)
    }

    /// The partition's value, inserted if absent. The names are copied, so that they keep no frame or batch in memory.
    pub(super) fn entry(&mut self, group: &Str, topic: &Str, partition: i32) -> &mut V
    where
        V: Default,
    {
        let topics = named(&mut self.groups, group);
        let partitions = named(topics, topic);
        self.topic_count += usize::from(partitions.is_empty());
        partitions.entry(partition).or_insert_with(|| {
            self.len += 1;
            V::default()
        })
    }

    pub(super) fn remove(&mut self, group: &str, topic: &str, partition: i32) -> Option<V> {
        let topics = self.groups.get_mut(group)?;
        let partitions = topics.get_mut(topic)?;
        let removed = partitions.remove(&partition);
        self.len -= usize::from(removed.is_some());
        if partitions.is_empty() {
            topics.remove(topic);
            self.topic_count -= 1;
        }
        if topics.is_empty() {
            self.groups.remove(group);
        }
        removed
    }
}

fn named<'a, V: Default>(map: &'a mut BTreeMap<Str, V>, name: &Str) -> &'a mut V {
    if !map.contains_key(name) {
        map.insert(name.detached(), V::default());
    }
    map.get_mut(name).expect("it is present")
}

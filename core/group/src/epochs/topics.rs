//! The subscribed topics of a group, and a hash that detects changes to their metadata.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_metadata::{Image, Topic};
use trialog_wire::Str;

/// The topics of a group by name, whether they exist or not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Topics {
    subscribed: BTreeMap<Str, Subscribed>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Subscribed {
    /// The number of members that name the topic, plus the regular expressions that match it. At least 1.
    subscribers: u32,
    /// The cached hash of the topic's committed metadata: `Some(None)` if the topic does not exist, `None` if not yet computed.
    hash: Option<Option<u64>>,
}

impl Topics {
    pub(crate) fn contains(&self, name: &str) -> bool {
        self.subscribed.contains_key(name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Str> {
        self.subscribed.keys()
    }

    /// The group's existing copy of `name`, or a new copy.
    pub(crate) fn interned(&self, name: &Str) -> Str {
        let known = self.subscribed.get_key_value(name.as_str());
        known.map_or_else(|| name.detached(), |(known, _)| known.clone())
    }

    pub(crate) fn add(&mut self, names: &[Str]) {
        for name in names {
            let subscribed = self.subscribed.entry(name.clone()).or_default();
            subscribed.subscribers += 1;
        }
    }

    pub(crate) fn remove(&mut self, names: &[Str]) {
        for name in names {
            if let Some(subscribed) = self.subscribed.get_mut(name) {
                subscribed.subscribers -= 1;
                if subscribed.subscribers == 0 {
                    self.subscribed.remove(name);
                }
            }
        }
    }

    /// Invalidates the cached hashes of changed topics. Returns true if the group subscribes to any of them.
    pub(crate) fn forget_hashes(&mut self, changed: &BTreeSet<&Str>) -> bool {
        let mut any = false;
        if changed.len() < self.subscribed.len() {
            for name in changed {
                if let Some(subscribed) = self.subscribed.get_mut(*name) {
                    subscribed.hash = None;
                    any = true;
                }
            }
        } else {
            for (name, subscribed) in &mut self.subscribed {
                if changed.contains(name) {
                    subscribed.hash = None;
                    any = true;
                }
            }
        }
        any
    }

    /// A hash of the ids, partitions and racks of the subscribed topics that exist; 0 if none does. It is only compared with itself, so it need
    /// not equal Apache Kafka's hash: a migration between the two causes one extra assignment.
    pub(crate) fn hash(&mut self, image: &Image) -> i64 {
        let mut hash = Hash::default();
        let mut any = false;
        for (name, subscribed) in &mut self.subscribed {
            let cached = subscribed.hash.get_or_insert_with(|| {
                image
                    .topics
                    .by_name(name)
                    .map(|topic| topic_hash(topic, image))
            });
            if let Some(cached) = cached {
                hash.add(&cached.to_be_bytes());
                any = true;
            }
        }
        if any { hash.0.cast_signed() } else { 0 }
    }
}

fn topic_hash(topic: &Topic, image: &Image) -> u64 {
    let mut hash = Hash::default();
    hash.add(&topic.id.0);
    for (number, partition) in &topic.partitions {
        hash.add(&number.to_be_bytes());
        let rack = |broker| image.brokers.get(broker)?.rack.as_deref();
        let racks: BTreeSet<&str> = set_of(partition.replicas.iter().filter_map(rack));
        for rack in racks {
            hash.add(&(rack.len() as u64).to_be_bytes());
            hash.add(rack.as_bytes());
        }
    }
    hash.0
}

/// FNV-1a, 64 bits: the same in every release, as the hash is kept in a record.
struct Hash(u64);

impl Default for Hash {
    fn default() -> Hash {
        Hash(0xcbf2_9ce4_8422_2325)
    }
}

impl Hash {
    fn add(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}

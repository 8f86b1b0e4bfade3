//! When the racks of replicas justify a new group epoch.
//!
//! Kafka's `Utils.computeTopicHash` includes the racks of each partition, so a reassignment may start an epoch. The assignors ignore
//! racks, so the model allows that epoch and does not require it.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_metadata::Image;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::Str;

#[derive(Clone, Debug, Default)]
pub(super) struct Racks {
    /// The racks of each subscribed partition when the group first saw it.
    first_seen: BTreeMap<(Uuid, i32), BTreeSet<Str>>,
    have_changed: bool,
    /// The coordinator caches its hashes until a load or a change of topics.
    pub may_rehash: bool,
}

impl Racks {
    pub(super) fn observe<'a>(&mut self, image: &Image, topics: impl Iterator<Item = &'a Uuid>) {
        for topic in topics.filter_map(|id| image.topics.by_id(*id)) {
            for (index, partition) in &topic.partitions {
                let racks = partition
                    .replicas
                    .iter()
                    .filter_map(|id| image.brokers.get(id)?.rack.clone());
                let racks: BTreeSet<Str> = set_of(racks);
                self.have_changed |= *self
                    .first_seen
                    .entry((topic.id, *index))
                    .or_insert_with(|| racks.clone())
                    != racks;
            }
        }
    }

    /// Whether this heartbeat may start an epoch for no other reason.
    pub(super) fn allow_epoch(&mut self) -> bool {
        std::mem::take(&mut self.may_rehash) && self.have_changed
    }
}

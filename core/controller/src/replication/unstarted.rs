//! Unstarted replicas: those that were placed on a broker that was down, and has not run since.
//!
//! They have never been in the ISR, so UnregisterBroker drops them. For example, with two of three
//! brokers gone for good, a new topic has one replica in sync, and takes no write with `acks=all`.
//! Once one of them is unregistered it has two replicas, for which the default minimum ISR is 1.
//!
//! A partition shows such a replica only until its first change. So the review stores, for each
//! topic, the brokers on which all its replicas are unstarted. Another controller may leave that
//! list outdated. A replica that is known to have all committed records is therefore never dropped.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_extension::entry::StateKey;
use trialog_extension::replication::{decode_unstarted, encode_unstarted};
use trialog_extension::report::unstarted::ReplicaCounts;
use trialog_metadata::{Image, Partition};
use trialog_wire::ids::Uuid;
use trialog_wire::{MetadataRecord, PartitionChangeRecord};

use super::{state, state_record};
use crate::Controller;
use crate::reassignments::is_reassigned;

/// The replicas of each registered broker that is not active.
#[must_use]
pub fn replicas_of_inactive_brokers(image: &Image) -> BTreeMap<i32, ReplicaCounts> {
    let inactive = inactive_brokers(image).map(|id| (id, ReplicaCounts::default()));
    let mut counts = BTreeMap::from_iter(inactive);
    for topic in image.topics.iter() {
        let listed = listed_brokers(image, topic.id);
        for partition in topic.partitions.values() {
            for id in &partition.replicas {
                if let Some(counts) = counts.get_mut(id) {
                    counts.assigned += 1;
                    counts.unstarted +=
                        usize::from(listed.contains(id) && can_drop(partition, *id));
                }
            }
        }
    }
    counts
}

impl Controller {
    /// The change that drops the replica of `broker`, if that is unstarted.
    pub(crate) fn without_unstarted(
        &self,
        topic: Uuid,
        partition: &Partition,
        broker: i32,
    ) -> Option<PartitionChangeRecord> {
        let index = partition.replicas.iter().position(|id| *id == broker)?;
        if self.image.is_active(broker)
            || !can_drop(partition, broker)
            || !listed_brokers(&self.image, topic).contains(&broker)
        {
            return None;
        }
        let mut next = partition.clone();
        next.replicas.remove(index);
        if index < next.directories.len() {
            next.directories.remove(index);
        }
        next.removing_replicas.retain(|id| *id != broker);
        self.reassigned(topic, partition, next)
    }

    /// The record that updates the topic's list of brokers, if that has changed.
    pub(super) fn review_unstarted(&self, id: Uuid) -> Option<MetadataRecord> {
        let topic = self.image.topics.by_id(id)?;
        let listed = listed_brokers(&self.image, id);
        let brokers = set_of(inactive_brokers(&self.image).filter(|broker| {
            let partitions = topic.partitions.values();
            let mut assigned = partitions
                .filter(|partition| partition.replicas.contains(broker))
                .peekable();
            assigned.peek().is_some()
                && assigned.all(|partition| {
                    (listed.contains(broker) || partition.partition_epoch == 0)
                        && !is_complete(partition, *broker)
                })
        }));
        (brokers != listed)
            .then(|| state_record(StateKey::Unstarted(id), encode_unstarted(&brokers)))
    }
}

fn inactive_brokers(image: &Image) -> impl Iterator<Item = i32> {
    let ids = image.brokers.keys().copied();
    ids.filter(|id| !image.is_active(*id))
}

fn listed_brokers(image: &Image, topic: Uuid) -> BTreeSet<i32> {
    decode_unstarted(state(image, StateKey::Unstarted(topic)))
}

/// Whether the metadata counts on the replica of `broker` for committed records.
fn is_complete(partition: &Partition, broker: i32) -> bool {
    let sets = [&partition.isr, &partition.elr, &partition.last_known_elr];
    sets.into_iter().any(|set| set.contains(&broker))
}

/// Whether the replica of `broker` may be dropped. A reassignment keeps its target, but a
/// reassignment that only waits to remove this replica is no obstacle.
fn can_drop(partition: &Partition, broker: i32) -> bool {
    let is_leaving =
        partition.adding_replicas.is_empty() && partition.removing_replicas.contains(&broker);
    partition.replicas.len() > 1
        && !is_complete(partition, broker)
        && (is_leaving || !is_reassigned(partition))
}

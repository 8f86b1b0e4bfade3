//! Decides whether a broker may take a log that it has deleted for a lost one, because the replica
//! is assigned to it again.
//!
//! It can tell them apart unless the replica has become electable, or its disk has not recorded the
//! deletion. Kafka gives up its previous epoch after any crash
//! (`LogManager.readBrokerEpochFromCleanShutdownFiles`).

use std::collections::{BTreeMap, BTreeSet};

use trialog_core::ids::{PartitionIndex, Uuid};
use trialog_core::log::format::checkpoint::CLEAN_SHUTDOWN;
use trialog_core::log::format::manifest::{self, Manifest};
use trialog_core::metadata::Image;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::machine::Machine;
use trialog_sim_model::medium;

/// A broker id, a topic id and a partition index.
type Replica = (i32, Uuid, i32);

/// Finds the replicas whose logs a broker has had to delete.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReturnedReplicas {
    /// The replicas in the previous image, and whether each was being added.
    assigned: BTreeMap<Replica, bool>,
    /// The replicas that were removed, and whether each has been electable since.
    removed: BTreeMap<Replica, bool>,
    topic_names: BTreeMap<Uuid, String>,
    starts: BTreeMap<i32, Starts>,
}

/// The replicas that a broker's disk has listed when its processes started.
#[derive(Clone, Debug, Default)]
struct Starts {
    incarnation: Option<u64>,
    latest: BTreeSet<Replica>,
    /// At the other starts since its last registration. Their doubt passes to the next process.
    unregistered: BTreeSet<Replica>,
    is_registered: bool,
}

impl ReturnedReplicas {
    pub fn on_metadata(&mut self, image: &Image) {
        for topic in image.topics.iter() {
            self.topic_names
                .entry(topic.id)
                .or_insert_with(|| topic.name.to_string());
        }
        let assigned = image
            .topics
            .partitions_after(None)
            .flat_map(|(topic, index, partition)| {
                partition
                    .replicas
                    .iter()
                    .map(move |id| ((*id, topic, index), partition.adding_replicas.contains(id)))
            });
        for (replica, was_adding) in std::mem::replace(&mut self.assigned, assigned.collect()) {
            if self
                .assigned
                .get(&replica)
                .is_none_or(|is_adding| *is_adding && !was_adding)
            {
                self.removed.insert(replica, false);
            }
        }
        for ((id, topic, index), was_electable) in &mut self.removed {
            let state = image.topics.partition(*topic, *index);
            *was_electable |=
                state.is_some_and(|state| state.isr.contains(id) || state.elr.contains(id));
        }
    }

    /// Broker `id` is about to make a step.
    pub fn before_step(&mut self, id: i32, machine: &Machine) {
        let starts = self.starts.entry(id).or_default();
        if starts.incarnation.replace(machine.incarnation) == Some(machine.incarnation) {
            return;
        }
        let known = self.assigned.keys().chain(self.removed.keys()).copied();
        let listed = known.filter(|&(broker, topic, index)| {
            broker == id && lists(&machine.disk, topic, &self.topic_names[&topic], index)
        });
        let previous = std::mem::replace(&mut starts.latest, listed.collect());
        if !std::mem::take(&mut starts.is_registered) {
            starts.unregistered.extend(previous);
        }
    }

    /// A new incarnation of broker `id` has appeared in the metadata, and has been checked.
    pub fn on_registered(&mut self, id: i32) {
        let starts = self.starts.entry(id).or_default();
        starts.unregistered.clear();
        starts.is_registered = true;
    }

    /// Whether broker `id` has no records of a returned replica, and cannot know that it needs none.
    pub fn may_seem_lost(&self, id: i32, machine: &Machine, image: &Image) -> bool {
        let mut removed = self.removed.iter().filter(|(replica, _)| replica.0 == id);
        removed.any(|(replica, was_electable)| {
            let (_, topic, index) = *replica;
            let was_listed = self.starts.get(&id).is_some_and(|starts| {
                starts.latest.contains(replica) || starts.unregistered.contains(replica)
            });
            let is_expected = image.topics.partition(topic, index).is_some_and(|state| {
                state.replicas.contains(&id)
                    && (*was_electable || (was_listed && !state.adding_replicas.contains(&id)))
            });
            let log = machine.node().and_then(|node| {
                node.store()
                    .view(node.store().find(topic, PartitionIndex(index))?)
            });
            is_expected && log.is_none_or(|log| log.end.0 == 0)
        })
    }
}

/// Whether a manifest lists the log or, after a clean shutdown, a checkpoint does. A log directory
/// without a manifest may have had any log.
fn lists(disk: &Disk, topic: Uuid, name: &str, index: i32) -> bool {
    let log = format!("{name}-{index}");
    (0..disk.roots()).any(|root| {
        let listing = disk
            .content(root, &[], manifest::FILE)
            .and_then(Manifest::decode);
        let is_clean = disk.content(root, &[], CLEAN_SHUTDOWN).is_some();
        let point = medium::checkpoint(disk, (root, &log), "recovery-point-offset-checkpoint");
        listing.is_none_or(|listing| listing.logs.contains_key(&(topic, PartitionIndex(index))))
            || (is_clean && point > Some(0))
    })
}

//! Decides whether a broker may take a log that it has deleted for a lost one, because the replica
//! is assigned to it again.
//!
//! It can tell them apart unless the replica has become electable, or its disk has not recorded the
//! deletion. Kafka gives up its previous epoch after any crash
//! (`LogManager.readBrokerEpochFromCleanShutdownFiles`).

use std::collections::{BTreeMap, BTreeSet};

use trialog_log::format::checkpoint::CLEAN_SHUTDOWN;
use trialog_log::format::manifest::{self, Manifest};
use trialog_sim_base::disk::Disk;
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;
use trialog_sim_model::Log;
use trialog_sim_model::observation::Step;
use trialog_sim_model::replicas::{Phase, ReplicaHistory};
use trialog_wire::ids::PartitionIndex;

/// Remembers which logs each broker could miss at its starts.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReturnedReplicas {
    starts: BTreeMap<MachineId, Starts>,
}

/// The logs that a broker's disk has listed when its processes started. No file names an incarnation.
#[derive(Clone, Debug, Default)]
struct Starts {
    incarnation: Option<u64>,
    latest: BTreeSet<Log>,
    /// At the other starts since its last registration. Their doubt passes to the next process.
    unregistered: BTreeSet<Log>,
    is_registered: bool,
}

impl ReturnedReplicas {
    /// A node is about to make a step.
    pub fn before_step(&mut self, step: &Step<'_>, history: &ReplicaHistory) {
        let machine = &step.machines[step.machine];
        let starts = self.starts.entry(step.machine).or_default();
        if starts.incarnation.replace(machine.incarnation) == Some(machine.incarnation) {
            return;
        }
        let is_cluster = step.machines.len() > 1;
        let known = history.logs_of(step.machine).filter(|_| is_cluster);
        let listed = known.filter(|log| lists(&machine.disk, *log, history.name(*log)));
        let previous = std::mem::replace(&mut starts.latest, listed.collect());
        if !std::mem::take(&mut starts.is_registered) {
            starts.unregistered.extend(previous);
        }
    }

    /// A new incarnation of the broker has appeared in the metadata, and has been checked.
    pub fn on_registered(&mut self, at: MachineId) {
        let starts = self.starts.entry(at).or_default();
        starts.unregistered.clear();
        starts.is_registered = true;
    }

    /// Whether the broker has no records of a returned replica, and cannot know that it needs none.
    pub fn may_seem_lost(
        &self,
        at: MachineId,
        machine: &Machine,
        history: &ReplicaHistory,
    ) -> bool {
        let assigned = history
            .logs_of(at)
            .filter_map(|log| history.assigned_to(at, log));
        assigned.filter(|it| it.is_returned).any(|replica| {
            let log = replica.id.log;
            let was_listed = self.starts.get(&at).is_some_and(|starts| {
                starts.latest.contains(&log) || starts.unregistered.contains(&log)
            });
            let is_expected =
                replica.was_electable || (was_listed && replica.phase != Phase::Adding);
            let view = machine.node().and_then(|node| {
                node.store()
                    .view(node.store().find(log.topic, PartitionIndex(log.index))?)
            });
            is_expected && view.is_none_or(|view| view.end.0 == 0)
        })
    }
}

/// Whether a manifest lists the log or, after a clean shutdown, a checkpoint does. A log directory
/// without a manifest may have had any log.
fn lists(disk: &Disk, log: Log, dir: &str) -> bool {
    let key = (log.topic, PartitionIndex(log.index));
    (0..disk.roots()).any(|root| {
        let listing = disk
            .content(root, &[], manifest::FILE)
            .and_then(Manifest::decode);
        let is_clean = disk.content(root, &[], CLEAN_SHUTDOWN).is_some();
        let point = medium::checkpoint(disk, (root, dir), "recovery-point-offset-checkpoint");
        listing.is_none_or(|listing| listing.logs.contains_key(&key))
            || (is_clean && point > Some(0))
    })
}

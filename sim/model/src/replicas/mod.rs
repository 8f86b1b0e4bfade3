//! The history of every replica. All checkers ask it, and key their own state by its [`ReplicaId`].
//!
//! A machine and a directory name do not identify a replica: a topic can be deleted and created
//! again, a replica removed and added again, and a disk replaced. Each of these begins a new
//! *incarnation*, of which a broker learns late. Until then it keeps the previous one's files.
//!
//! | Source | Module | What it shows |
//! |---|---|---|
//! | The newest metadata | `partition` | When an incarnation is assigned, electable and removed |
//! | Each step of a node | `changes`, `discards` | Which incarnation has the files, and what it has synced or discarded |
//! | The faults | `faults` | Whose files are corrupt, damaged or repaired |
//!
//! The history reports no violation.

mod changes;
mod discards;
mod faults;
mod partition;
mod replica;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use trialog_metadata::Image;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;
use trialog_wire::ids::{Offset, Uuid};

use crate::Log;
use crate::topics::Topics;
use changes::Process;
pub use changes::{ReplicaChange, ReplicaState};
use partition::PartitionHistory;
pub use replica::{Phase, Replica, ReplicaId};

/// Every incarnation of every replica of a run.
#[derive(Clone, Debug, Default)]
pub struct ReplicaHistory {
    /// Those of deleted topics stay.
    partitions: BTreeMap<Log, PartitionHistory>,
    /// The partitions that have had each directory name, oldest first.
    namesakes: BTreeMap<String, Vec<Log>>,
    /// The latest topic of each name.
    topics: BTreeMap<String, Uuid>,
    /// The offset of the newest metadata.
    metadata_offset: Option<Offset>,
    /// The latest process of each machine.
    processes: BTreeMap<MachineId, Process>,
    /// The partitions that a fault has ever hit, so that no question scans the others.
    faulted: BTreeSet<Log>,
    /// The damaged folders that are no replica: the metadata log, and logs that were set aside.
    damaged_folders: BTreeSet<(MachineId, String)>,
}

impl ReplicaHistory {
    /// The name of a partition's directory. It is empty if no node has had the partition.
    #[must_use]
    pub fn name(&self, log: Log) -> &str {
        let history = self.partitions.get(&log);
        history.map_or("", |history| &history.name)
    }

    /// The partition that has this directory name in the newest metadata.
    #[must_use]
    pub fn log_named(&self, dir: &str) -> Option<Log> {
        let log = *self.namesakes.get(dir)?.last()?;
        (!self.partitions[&log].is_deleted).then_some(log)
    }

    /// The number of a partition, if a simulated client has created its topic and it still exists.
    #[must_use]
    pub fn partition_of(&self, log: Log) -> Option<TopicPartition> {
        let history = self.partitions.get(&log)?;
        history.number.filter(|_| !history.is_deleted)
    }

    /// Like [`Self::partition_of`], but also after the topic's deletion, of which a broker may not
    /// know yet.
    pub(crate) fn number_of(&self, log: Log) -> Option<TopicPartition> {
        self.partitions.get(&log)?.number
    }

    /// The replicas of a partition in the newest metadata.
    pub fn assigned(&self, log: Log) -> impl Iterator<Item = &Replica> {
        self.incarnations(log).filter(|it| it.is_assigned())
    }

    /// The machine's replica of a partition in the newest metadata. Its broker may not have it yet.
    #[must_use]
    pub fn assigned_to(&self, machine: MachineId, log: Log) -> Option<&Replica> {
        self.assigned(log).find(|it| it.id.machine == machine)
    }

    /// The incarnation whose files the machine has or had last. The metadata may have removed it.
    #[must_use]
    pub fn held_by(&self, machine: MachineId, log: Log) -> ReplicaId {
        let on_machine = || self.incarnations_on(machine, log);
        let held = on_machine().find(|it| it.phase != Phase::Superseded);
        let first = ReplicaId {
            machine,
            log,
            incarnation: 0,
        };
        held.or_else(|| on_machine().last())
            .map_or(first, |it| it.id)
    }

    /// The partitions of which the machine has or had a replica, except those of deleted topics.
    pub fn logs_of(&self, machine: MachineId) -> impl Iterator<Item = Log> {
        let existing = self.partitions.iter().filter(|(_, it)| !it.is_deleted);
        existing
            .map(|(log, _)| *log)
            .filter(move |log| self.incarnations_on(machine, *log).next().is_some())
    }

    /// When the machine's replica last may have missed records that others have since removed: it
    /// was assigned, empty, damaged or repaired.
    #[must_use]
    pub fn renewed_at(&self, machine: MachineId, log: Log) -> Option<u64> {
        let times = self.incarnations_on(machine, log).map(|it| it.renewed_at);
        times.max().flatten()
    }

    /// Whether the partition with this directory name has only one replica, on another machine.
    pub(crate) fn is_only_elsewhere(&self, machine: MachineId, dir: &str) -> bool {
        self.log_named(dir).is_some_and(|log| {
            self.assigned(log).count() == 1 && self.assigned_to(machine, log).is_none()
        })
    }

    /// Whether a later topic has the name of this partition's topic. The clients' `topics` give it
    /// the name when they request it, which is before any node has it.
    pub(crate) fn has_successor(&self, log: Log, topics: &Topics) -> bool {
        self.partitions.get(&log).is_some_and(|history| {
            let number = history.number.map(|tp| tp.topic);
            self.topics.get(&history.topic) != Some(&log.topic)
                || (number.is_some() && number != topics.named(&history.topic))
        })
    }

    /// Follows the metadata, unless `image` is no newer than an earlier one.
    pub(crate) fn observe_metadata(&mut self, image: &Image, topics: &Topics, now: u64) {
        if self.metadata_offset >= Some(image.offset) {
            return;
        }
        self.metadata_offset = Some(image.offset);
        for (log, history) in &mut self.partitions {
            if !history.is_deleted && image.topics.partition(log.topic, log.index).is_none() {
                history.delete();
            }
        }
        for topic in image.topics.iter() {
            for (&index, state) in &topic.partitions {
                let log = Log {
                    topic: topic.id,
                    index,
                };
                let history = self.partition(log, &topic.name);
                if history.number.is_none() {
                    let number = topics.named(&topic.name);
                    history.number = number.map(|topic| TopicPartition { topic, index });
                }
                history.follow(state, now);
            }
        }
    }

    /// The history of a partition, which begins at its first mention.
    fn partition(&mut self, log: Log, topic: &str) -> &mut PartitionHistory {
        self.partitions.entry(log).or_insert_with(|| {
            let history = PartitionHistory::new(log, topic);
            let namesakes = self.namesakes.entry(history.name.clone()).or_default();
            namesakes.push(log);
            self.topics.insert(topic.to_owned(), log.topic);
            history
        })
    }

    /// All incarnations of a partition's replicas, oldest first.
    fn incarnations(&self, log: Log) -> impl Iterator<Item = &Replica> {
        let history = self.partitions.get(&log).into_iter();
        history.flat_map(|history| &history.replicas)
    }

    fn incarnations_on(&self, machine: MachineId, log: Log) -> impl Iterator<Item = &Replica> {
        self.incarnations(log)
            .filter(move |it| it.id.machine == machine)
    }
}

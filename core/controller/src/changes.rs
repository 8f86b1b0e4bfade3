//! Computes the PartitionChangeRecord for departing brokers, a new ISR, an election, a directory change or a reassignment. KIP-497, KIP-841.
//!
//! Decides for one partition at a time. Writes nothing.

use std::collections::BTreeSet;

use trialog_base::config::{PropertyType, TopicKey, topic_key};
use trialog_metadata::{Partition, Resource, features};
use trialog_wire::PartitionChangeRecord;
use trialog_wire::ids::{NodeId, Uuid};

use super::Controller;
use super::election::{Election, Rules, Steps};

/// Names of topic properties.
pub(super) const MIN_INSYNC_REPLICAS: &str = topic_key::MIN_INSYNC_REPLICAS.name;
pub(super) const UNCLEAN_ELECTION: &str = topic_key::UNCLEAN_LEADER_ELECTION_ENABLE.name;

/// Brokers that must leave the ISR.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Leaving {
    pub(super) brokers: BTreeSet<i32>,
    /// They may have lost synced records, so they leave the ELR too.
    pub(super) unclean: bool,
    /// The broker's new log directories, set only if one of them is new: a disk was replaced.
    pub(super) replaced_by: Option<Vec<Uuid>>,
}

impl Leaving {
    /// Whether the departure changes `partition`.
    pub(super) fn concerns(&self, partition: &Partition) -> bool {
        let eligible = partition.elr.iter().filter(|_| self.unclean);
        let mut members = partition.isr.iter().chain(eligible);
        members.any(|id| self.brokers.contains(id)) || self.leaves_directory(partition)
    }

    /// Whether a replica is in a log directory that its broker no longer has.
    fn leaves_directory(&self, partition: &Partition) -> bool {
        let Some(directories) = &self.replaced_by else {
            return false;
        };
        let mut brokers = self.brokers.iter();
        brokers.any(|id| {
            let directory = partition.directory(NodeId(*id));
            directory.is_some_and(|dir| dir.names_directory() && !directories.contains(&dir))
        })
    }
}

impl Controller {
    /// The change when brokers leave. They leave the ISR, as does every member that cannot lead, and a remaining member leads. If none remains,
    /// the former members move to the ELR: they have all committed records, and the first to return leads. Without KIP-966 they stay in the ISR
    /// instead.
    pub(super) fn without(
        &self,
        topic: Uuid,
        partition: &Partition,
        leaving: &Leaving,
    ) -> Option<PartitionChangeRecord> {
        let rules = self.rules(topic);
        self.next(partition, leaving, &rules)
    }

    /// The change that an election of this type makes.
    pub(super) fn elected(
        &self,
        topic: Uuid,
        partition: &Partition,
        election: Election,
    ) -> Option<PartitionChangeRecord> {
        let rules = Rules {
            election,
            ..self.rules(topic)
        };
        self.next(partition, &Leaving::default(), &rules)
    }

    /// The last resort of an operator's unclean election: the only replica's broker is back without that log directory, and leads with an empty log.
    /// The directory may only have failed, in which case the broker serves nothing. With several replicas that would block the election of another.
    pub(super) fn elected_empty(
        &self,
        topic: Uuid,
        partition: &Partition,
    ) -> Option<PartitionChangeRecord> {
        let [last] = &partition.replicas[..] else {
            return None;
        };
        if !partition.elr.is_empty() || !self.image.is_active(*last) {
            return None;
        }
        let mut next = partition.clone();
        next.directories.fill(Uuid::UNASSIGNED);
        next.isr.clear();
        let rules = Rules {
            election: Election::Unclean,
            ..self.rules(topic)
        };
        next.elect(&rules, |id| id == *last);
        self.difference(partition, &next)
    }

    fn next(
        &self,
        partition: &Partition,
        leaving: &Leaving,
        rules: &Rules,
    ) -> Option<PartitionChangeRecord> {
        let able = |id: i32| !leaving.brokers.contains(&id) && self.can_lead(id, partition);
        let isr: Vec<i32> = partition
            .isr
            .iter()
            .copied()
            .filter(|id| able(*id))
            .collect();
        let mut next = partition.clone();
        if rules.elr || !isr.is_empty() {
            next.replace_isr(rules, isr);
        }
        if leaving.unclean {
            let stays = |id: &i32| !leaving.brokers.contains(id);
            next.elr.retain(stays);
            // Without KIP-966 fenced brokers stay in the ISR, but one that may have lost records must not lead before the others.
            if next.isr.iter().any(stays) {
                next.isr.retain(stays);
            }
        }
        self.finish_change(partition, next, leaving, rules)
    }

    /// The change when the leader proposes a new ISR.
    pub(super) fn with_isr(
        &self,
        topic: Uuid,
        partition: &Partition,
        isr: Vec<i32>,
        leader_recovery_state: i8,
    ) -> Option<PartitionChangeRecord> {
        let rules = self.rules(topic);
        let mut next = partition.clone();
        next.replace_isr(&rules, isr);
        next.leader_recovery_state = leader_recovery_state;
        self.finish_change(partition, next, &Leaving::default(), &rules)
    }

    /// The change when the leader requests a new epoch. Like every change, it ends a reassignment that
    /// has been overdue since an election.
    pub(super) fn with_new_epoch(&self, partition: &Partition) -> PartitionChangeRecord {
        let mut next = partition.clone();
        next.end_reassignment();
        let ended = (next.replicas.contains(&partition.leader.0))
            .then(|| self.difference(partition, &next));
        PartitionChangeRecord {
            leader: partition.leader.0,
            ..ended.flatten().unwrap_or_default()
        }
    }

    /// The change when a broker's replica moves to another directory. If the broker is in `leaving`, it also leaves the ISR and the ELR.
    pub(super) fn with_directory(
        &self,
        topic: Uuid,
        partition: &Partition,
        (broker, directory): (NodeId, Uuid),
        leaving: &Leaving,
    ) -> Option<PartitionChangeRecord> {
        let rules = self.rules(topic);
        let mut next = partition.clone();
        let replicas = next.replicas.iter().zip(&mut next.directories);
        for (_, dir) in replicas.filter(|(id, _)| **id == broker.0) {
            *dir = directory;
        }
        if leaving.concerns(partition) {
            let stays = |id: &i32| !leaving.brokers.contains(id);
            let isr = partition.isr.iter().copied().filter(stays).collect();
            next.replace_isr(&rules, isr);
            next.elr.retain(stays);
        }
        self.finish_change(partition, next, leaving, &rules)
    }

    /// The change when a reassignment starts or is cancelled. `next` has the new replica lists.
    pub(super) fn reassigned(
        &self,
        topic: Uuid,
        partition: &Partition,
        next: Partition,
    ) -> Option<PartitionChangeRecord> {
        self.finish_change(partition, next, &Leaving::default(), &self.rules(topic))
    }

    /// Completes the state `next`: ends a finished reassignment, elects a leader and replaces lost directories. Returns the record for the
    /// difference.
    fn finish_change(
        &self,
        partition: &Partition,
        mut next: Partition,
        leaving: &Leaving,
        rules: &Rules,
    ) -> Option<PartitionChangeRecord> {
        // Without KIP-966, the last member stays in the ISR when it leaves. Kafka's target ISR is
        // empty then, and completes no reassignment (`PartitionReassignmentReplicas`).
        let is_leaving = |id: &i32| leaving.brokers.contains(id);
        if next.isr.is_empty() || !next.isr.iter().all(is_leaving) {
            next.end_reassignment();
        }
        let incomplete = self.incomplete_target(rules, &next);
        let able = |id: i32| {
            !leaving.brokers.contains(&id) && self.can_lead(id, partition) && Some(id) != incomplete
        };
        next.elect(rules, able);
        self.replace_directories(&mut next, leaving);
        self.difference(partition, &next)
    }

    /// The replica that self-healing is still filling, which an unclean election must skip. Otherwise the restart of a partition's only
    /// broker would elect it and complete the move, and so lose records that were safe without self-healing. It is a candidate
    /// once all original replicas are gone.
    fn incomplete_target(&self, rules: &Rules, partition: &Partition) -> Option<i32> {
        let target = *partition.adding_replicas.first()?;
        let is_original = |id: &i32| *id != target && self.has_online_replica(*id, partition);
        if rules.election != Election::Unclean
            || !partition.replicas.iter().any(is_original)
            || partition.isr.contains(&target)
            || partition.elr.contains(&target)
        {
            return None;
        }
        let mut steps = self
            .image
            .balance_state()
            .running
            .into_iter()
            .map(|running| running.step);
        steps
            .any(|step| step.topic_id == rules.topic && partition.is_in_move(&step))
            .then_some(target)
    }

    /// Moves the replicas of a replaced log directory to the directory with the fewest, where they are replicated again.
    ///
    /// The only replica of a partition restarts empty, as in Kafka. Its broker chooses the directory, and waits if one has failed that may hold
    /// the log. The last electable one of several replicas stays offline: as an empty leader it would truncate the others.
    fn replace_directories(&self, next: &mut Partition, leaving: &Leaving) {
        let Some(directories) = &leaving.replaced_by else {
            return;
        };
        let fewest = directories.iter().min_by_key(|id| self.replicas.get(id));
        for (at, id) in next.replicas.iter().enumerate() {
            // `directories` says nothing about other brokers. One of them is the only replica if this change completed a reassignment.
            if !leaving.brokers.contains(id) {
                continue;
            }
            // With an empty ISR and ELR the last known leader leads next.
            let is_empty = next.isr.is_empty() && next.elr.is_empty();
            let last_known = next.last_known_elr.iter().filter(|_| is_empty);
            let mut complete = next
                .isr
                .iter()
                .chain(&next.elr)
                .chain(last_known)
                .peekable();
            let is_gone = |dir: &Uuid| dir.names_directory() && !directories.contains(dir);
            if let [directory] = next.directories.as_mut_slice()
                && is_gone(directory)
            {
                *directory = Uuid::UNASSIGNED;
            } else if complete.peek().is_some()
                && !complete.any(|member| member == id)
                && let Some(directory) = next.directories.get_mut(at).filter(|dir| is_gone(dir))
                && let Some(fewest) = fewest
            {
                *directory = *fewest;
                next.last_known_elr.retain(|member| member != id);
            }
        }
    }

    /// Whether the ELR feature is enabled (KIP-966).
    pub(super) fn keeps_elr(&self) -> bool {
        self.image
            .features
            .contains_key(features::ELIGIBLE_LEADER_REPLICAS_VERSION)
    }

    pub(super) fn rules(&self, topic: Uuid) -> Rules {
        let min_isr = self.topic_property(topic, topic_key::MIN_INSYNC_REPLICAS);
        let min_isr = usize::try_from(min_isr).unwrap_or(1);
        let election = match self.topic_property(topic, topic_key::UNCLEAN_LEADER_ELECTION_ENABLE) {
            true => Election::Unclean,
            false => Election::Online,
        };
        Rules {
            topic,
            election,
            min_isr,
            elr: self.keeps_elr(),
        }
    }

    /// The effective value of a topic's property: its override, or else the cluster's default.
    pub(super) fn topic_property<T>(&self, topic: Uuid, key: TopicKey<T>) -> T
    where
        T: for<'a> PropertyType<Borrowed<'a> = T>,
    {
        let Some(topic) = self.image.topics.by_id(topic) else {
            return self.config.topic_default(key);
        };
        let overrides = self.image.config(&Resource::topic(topic.name.clone()));
        self.config.topic_value(key, overrides)
    }

    /// Whether broker `id` is active and still has the replica that the metadata refers to. A replica whose log directory was lost or wiped
    /// returns empty, and must not lead as if it were complete (KIP-858).
    pub(super) fn can_lead(&self, id: i32, partition: &Partition) -> bool {
        self.image.is_active(id) && self.has_online_replica(id, partition)
    }

    /// Whether the replica of broker `id` is in an online log directory.
    pub(super) fn has_online_replica(&self, id: i32, partition: &Partition) -> bool {
        let broker = self.image.brokers.get(&id);
        let directory = partition.directory(NodeId(id));
        let (Some(broker), Some(directory)) = (broker, directory) else {
            return false;
        };
        !directory.names_directory()
            || broker.log_dirs.is_empty()
            || broker.log_dirs.contains(&directory)
    }

    /// The record that turns `before` into `next`; `None` if they are the same.
    fn difference(&self, before: &Partition, next: &Partition) -> Option<PartitionChangeRecord> {
        let changed = |before: &Vec<i32>, next: &Vec<i32>| (before != next).then(|| next.clone());
        let mut record = PartitionChangeRecord {
            isr: changed(&before.isr, &next.isr),
            replicas: changed(&before.replicas, &next.replicas),
            adding_replicas: changed(&before.adding_replicas, &next.adding_replicas),
            removing_replicas: changed(&before.removing_replicas, &next.removing_replicas),
            eligible_leader_replicas: changed(&before.elr, &next.elr),
            last_known_elr: changed(&before.last_known_elr, &next.last_known_elr),
            ..Default::default()
        };
        let has_directories = self.image.metadata_version() >= features::DIRECTORIES_FROM;
        if has_directories && next.directories != before.directories {
            record.directories = Some(next.directories.clone());
        }
        // Removing a replica must bump the leader epoch, so that its broker notices. Setting the leader does that, even to the same one.
        let leaves = |id: &i32| !next.replicas.contains(id);
        if next.leader != before.leader || before.replicas.iter().any(leaves) {
            record.leader = next.leader.0;
        }
        if next.leader_recovery_state != before.leader_recovery_state {
            record.leader_recovery_state = next.leader_recovery_state;
        }
        (record != PartitionChangeRecord::default()).then_some(record)
    }
}

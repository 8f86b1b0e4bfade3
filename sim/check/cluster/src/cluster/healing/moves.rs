//! When the controller may start a move of its own, and when it may cancel one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::time::Instant;
use trialog_extension::balance::{Move, Reason};
use trialog_metadata::Partition;
use trialog_sim_base::text::plain;
use trialog_sim_model::moves::{count_racks, is_fully_cordoned, is_outage};
use trialog_wire::ids::{NodeId, Uuid};

use crate::cluster::assignments::is_reassigning;
use crate::cluster::metadata::{Metadata, minus};
use crate::cluster::{Checked, PartitionId, ensure};

/// What one controller knows about the brokers that are down. Times are on its monotonic clock.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct Absences {
    activated_at: Instant,
    /// The time of the last batch before which each broker was unfenced.
    unfenced_at: BTreeMap<i32, Instant>,
    /// The same for the last batch before which each log directory was registered.
    online_at: BTreeMap<Uuid, Instant>,
    /// The replicas that a broker got after it went down. They are no sign of an outage.
    placed_while_down: BTreeSet<(i32, PartitionId)>,
}

/// The cluster and the settings at one decision.
pub(super) struct Situation<'a> {
    pub metadata: &'a Metadata,
    pub absences: &'a Absences,
    pub now: Instant,
    pub enabled: BTreeSet<Reason>,
    pub delay: Duration,
    pub is_paused: bool,
    pub excluded: Vec<i32>,
}

impl Absences {
    pub fn new(activated_at: Instant) -> Absences {
        Absences {
            activated_at,
            unfenced_at: BTreeMap::new(),
            online_at: BTreeMap::new(),
            placed_while_down: BTreeSet::new(),
        }
    }

    /// Call before each batch.
    pub fn observe(&mut self, now: Instant, metadata: &Metadata) {
        let unfenced = metadata.brokers.values().filter(|broker| !broker.fenced);
        self.unfenced_at
            .extend(unfenced.map(|broker| (broker.broker_id, now)));
        let online = metadata
            .brokers
            .values()
            .flat_map(|broker| &broker.log_dirs);
        self.online_at.extend(online.map(|id| (*id, now)));
        self.placed_while_down
            .retain(|(broker, _)| !metadata.is_active(*broker));
    }

    pub fn note_placement(
        &mut self,
        metadata: &Metadata,
        id: PartitionId,
        before: &[i32],
        after: &[i32],
    ) {
        let added = minus(after, before).into_iter();
        let down = added.filter(|broker| !metadata.is_active(*broker));
        self.placed_while_down
            .extend(down.map(|broker| (broker, id)));
    }
}

impl Situation<'_> {
    pub fn check_start(&self, step: &Move, before: &Partition) -> Checked {
        let Move {
            reason, from, to, ..
        } = step;
        let (added, removed) = (minus(to, from), minus(from, to));
        let racks = |replicas: &[i32]| count_racks(&self.metadata.brokers, replicas);
        let replaces_dead = matches!(removed[..], [source]
            if self.is_dead(source) || self.is_in_dead_directory(source, before));
        let is_open = |id: &i32| self.metadata.is_active(*id) && !self.is_closed(*id);
        let rules = [
            (
                self.enabled.contains(reason),
                "trialog.balance does not enable that",
            ),
            (!self.is_paused, "self-healing is paused"),
            (
                !self.is_outage(),
                "several brokers, a third or more, are down",
            ),
            (
                to.len() == from.len(),
                "that changes the replication factor",
            ),
            (added.len() <= 1, "that replaces several replicas"),
            (racks(to) >= racks(from), "they span fewer racks"),
            (before.leader != NodeId::NONE, "the partition has no leader"),
            (
                added.iter().all(is_open),
                "the target is down, cordoned or excluded",
            ),
            match reason {
                Reason::DeadBroker => (
                    replaces_dead,
                    "it has not seen the source fenced, or its directory offline, for the delay",
                ),
                Reason::NewBroker => (before.isr.len() == from.len(), "a replica is out of sync"),
            },
        ];
        for (holds, objection) in rules {
            ensure!(
                holds,
                SelfHealing,
                "the controller moves the replicas to {} for {}, although {objection}",
                plain(&to),
                reason.name()
            );
        }
        Ok(())
    }

    /// `own` is the reassignment in progress, unless that is an operator's.
    pub fn check_cancellation(
        &self,
        own: Option<&Move>,
        before: &Partition,
        after: &Partition,
    ) -> Checked {
        ensure!(
            own.is_some(),
            SelfHealing,
            "the controller changes an operator's reassignment"
        );
        ensure!(
            own.is_some_and(|step| step.from == after.replicas) && !is_reassigning(after),
            SelfHealing,
            "the controller ends its move without restoring the replicas"
        );
        let has_returned = own.is_some_and(|step| step.reason == Reason::DeadBroker)
            && before
                .removing_replicas
                .iter()
                .all(|id| before.isr.contains(id));
        for &target in &before.adding_replicas {
            let electable = [&before.isr, &before.elr, &before.last_known_elr];
            ensure!(
                electable.iter().all(|set| !set.contains(&target)),
                SelfHealing,
                "the controller cancels its move to the electable replica on broker {target}"
            );
            // A target that lacks space reports its replica as lost.
            let is_lost = before.directory(NodeId(target)) == Some(Uuid::LOST)
                || !self.metadata.is_online(target, before);
            let is_useless = has_returned || self.is_dead(target) || self.is_closed(target);
            ensure!(
                (is_lost && self.metadata.is_active(target)) || (is_useless && !self.is_paused),
                SelfHealing,
                "the controller cancels its move to broker {target} without a cause, or in a pause"
            );
        }
        Ok(())
    }

    fn is_dead(&self, id: i32) -> bool {
        let unfenced_at = self.absences.unfenced_at.get(&id).copied();
        self.now
            .since(unfenced_at.unwrap_or(self.absences.activated_at))
            >= self.delay
    }

    fn is_in_dead_directory(&self, id: i32, partition: &Partition) -> bool {
        let directory = partition.directory(NodeId(id));
        directory.is_some_and(|directory| {
            let online_at = self.absences.online_at.get(&directory).copied();
            directory != Uuid::LOST
                && !self.metadata.is_online(id, partition)
                && self
                    .now
                    .since(online_at.unwrap_or(self.absences.activated_at))
                    >= self.delay
        })
    }

    fn is_closed(&self, id: i32) -> bool {
        self.excluded.contains(&id) || self.metadata.brokers.get(&id).is_none_or(is_fully_cordoned)
    }

    fn is_outage(&self) -> bool {
        let metadata = self.metadata;
        let mut down: BTreeSet<i32> = BTreeSet::new();
        for (id, state) in &metadata.partitions {
            down.extend(state.replicas.iter().copied().filter(|broker| {
                metadata.brokers.contains_key(broker)
                    && !metadata.is_active(*broker)
                    && !self.absences.placed_while_down.contains(&(*broker, *id))
            }));
        }
        let up = metadata
            .brokers
            .keys()
            .filter(|id| metadata.is_active(**id));
        is_outage(up.count(), down.len())
    }
}

//! The replicas of each partition, compared with each other after every step.
//!
//! A client loses a record only if a replica that lacks it is elected, which takes further faults. These rules need none: every member of the ISR
//! and ELR has synced all committed records, the logs agree below the high watermark, and no replica truncates below its own high watermark.
//! Two logs agree at an offset if the leader epoch there is the same. Reads the nodes' state; [`stored`](trialog_sim_model::stored) reads their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use trialog_core::node::Node;
use trialog_log::LogView;
use trialog_metadata::{Image, OFFSETS_TOPIC};
use trialog_partition::Partition;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Grade, Invariant, Rule, Subject};
use trialog_sim_machine::{Machine, machine_of};
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::observation::Check;
use trialog_sim_model::replicas::{ReplicaChange, ReplicaId, ReplicaState};
use trialog_sim_model::rollback::Cause;
use trialog_sim_model::{Log, Model, Offsets};
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex};
use trialog_wire::wire::Str;

use crate::committed_epochs::CommittedEpochs;

/// A broker must remove a replica within this many nanoseconds after its image reassigns it.
pub(crate) const REMOVAL_TIMEOUT: u64 = 10 * SECOND;

#[derive(Clone, Debug, Default)]
struct History {
    log: Log,
    /// The leader epoch of each committed offset; NONE where the record was deleted before the checker saw it.
    epochs: CommittedEpochs,
    /// ISR and ELR by the newest metadata.
    electable: Vec<i32>,
    /// Its topic sets `flush.ms` or `flush.messages`.
    loose_flush: bool,
    /// With `loose_flush`, the replicas that have not caught up since a power loss.
    unflushed: BTreeSet<ReplicaId>,
    /// The machines that have not caught up since their disks were wiped or restored.
    destroyed: BTreeSet<MachineId>,
    /// The leader epoch in the newest metadata.
    leader_epoch: i32,
    /// No replica has had a record at this offset or above.
    end_max: i64,
    /// The offsets that rollbacks may have reused.
    void: Offsets,
    /// The cause and the first offset of the rollbacks, by leader epoch.
    rollbacks: BTreeMap<i32, (Cause, i64)>,
    /// The winners of the last unclean election, until one leads. Each may still be truncating for its former leader.
    unclean_winners: Vec<ReplicaId>,
    /// The replicas that were truncating when they were last seen, perhaps before a restart.
    truncating: BTreeSet<ReplicaId>,
    /// Its topic or an operator has permitted unclean elections.
    may_elect_uncleanly: bool,
    /// An operator has requested one, and it has not happened yet.
    awaits_unclean_election: bool,
    /// The epoch and the log end of each leader that can commit alone, after its last step.
    lone_leaders: BTreeMap<MachineId, (LeaderEpoch, i64)>,
}

/// The committed history of each partition.
#[derive(Clone, Debug, Default)]
pub struct Replicas {
    histories: BTreeMap<Log, History>,
    /// Since when each machine has held a replica that its own image assigns to other brokers.
    moved: BTreeMap<ReplicaId, u64>,
}

fn violate(model: &mut Model, of: &Partition, end: Offset, rule: Rule, what: &str) {
    let dir = format!("{}-{}", of.topic, of.index);
    let subject = model.topics.subject_of_dir(&dir, Some(end.0 - 1));
    model.violate_of(subject, rule, format!("{dir}: {what}"));
}

fn find(node: &Node, log: Log) -> Option<&Partition> {
    node.partitions().find(log.topic, PartitionIndex(log.index))
}

/// The log of a replica that is open and not being truncated.
fn log<'a>(node: &'a Node, replica: &Partition) -> Option<LogView<'a>> {
    let view = node.store().view(replica.log);
    view.filter(|view| view.health.is_online() && replica.is_open() && !replica.is_truncating())
}

impl History {
    fn end(&self) -> Offset {
        Offset(self.epochs.end())
    }

    /// Whether the replica's last record below `end` is the committed one.
    fn agrees(&self, node: &Node, replica: &Partition, end: Offset) -> bool {
        let last = Offset(end.0 - 1);
        let committed = self.epochs.at(last.0);
        let actual = node.store().epoch_at(replica.log, last);
        self.void.contains(last.0)
            || committed
                .is_none_or(|epoch| actual == epoch || [actual, epoch].contains(&LeaderEpoch::NONE))
    }

    /// The end of the committed records that a replica has below `end`.
    fn shared_end(&self, node: &Node, replica: &Partition, end: Offset) -> Offset {
        let mut ends = (0..=end.min(self.end()).0).rev().map(Offset);
        ends.find(|end| self.agrees(node, replica, *end))
            .unwrap_or(Offset(0))
    }

    /// Any of the `candidates` may lead next, with no more than the records that it has synced.
    fn roll_back(&mut self, cause: Cause, candidates: &[MachineId], model: &mut Model) {
        let replicas = model.replicas();
        let kept = candidates.iter().map(|at| {
            let assigned = replicas.assigned_to(*at, self.log);
            let intact = assigned.filter(|_| !replicas.is_faulty(*at, self.log));
            intact.map_or(0, |replica| self.void.trim(replica.synced_end))
        });
        self.roll_back_to(cause, kept.min().unwrap_or(0), model);
    }

    fn roll_back_to(&mut self, cause: Cause, from: i64, model: &mut Model) {
        self.epochs.truncate(from);
        let (_, first) = self
            .rollbacks
            .entry(self.leader_epoch)
            .or_insert((cause, from));
        *first = from.min(*first);
        self.make_void(cause, from..self.end_max, model);
    }

    /// A tiered follower that diverges below its local log empties that log. If it wins an unclean
    /// election meanwhile, it leads without any record, whenever it learns of the election.
    ///
    /// Kafka loses the same records: `UnifiedLog.truncateTo` calls `truncateFullyAndStartAt`, which
    /// moves the log start past the remote ones.
    fn has_emptied_winner(&mut self, replica: ReplicaId, is_emptied: bool, leads: bool) -> bool {
        let is_winner = self.unclean_winners.contains(&replica);
        if is_winner && leads {
            self.unclean_winners.clear();
        }
        is_winner && is_emptied
    }

    fn make_void(&mut self, cause: Cause, offsets: Range<i64>, model: &mut Model) {
        self.void.insert(offsets.clone());
        model.roll_back_log(self.log, cause, offsets);
    }

    /// The deepest rollback that a replica in this leader epoch has not learned of.
    fn missed_rollback(&self, epoch: LeaderEpoch) -> Option<(Cause, i64)> {
        let later = self
            .rollbacks
            .range(epoch.0 + 1..)
            .map(|(_, rollback)| *rollback);
        later.min_by_key(|(_, from)| *from)
    }

    /// A leader that needs no follower can write and commit its last batches in the step that
    /// removes its replica, closes its log or deposes it. That step shows no leader with an open log.
    /// If the leader has missed a rollback, the offsets of those batches are void too. Returns them.
    ///
    /// Kafka commits them as well: `Partition.maybeIncrementLeaderHW` uses the leader's own ISR.
    fn on_lone_leader_end(&mut self, machine: MachineId) -> Option<(Cause, Range<i64>)> {
        let (epoch, end) = self.lone_leaders.remove(&machine)?;
        let (cause, from) = self.missed_rollback(epoch)?;
        Some((cause, from..end))
    }

    fn electable_replicas(&self, model: &Model) -> impl Iterator<Item = ReplicaId> {
        let machines = self.electable.iter().filter_map(|id| machine_of(*id));
        machines.filter_map(|at| Some(model.replicas().assigned_to(at, self.log)?.id))
    }

    fn check_electable(&mut self, machines: &[Machine], model: &mut Model) {
        if self.loose_flush
            && self
                .electable_replicas(model)
                .all(|id| self.unflushed.contains(&id))
        {
            let replicas = model.replicas().assigned(self.log);
            let replicas = Vec::from_iter(replicas.map(|replica| replica.id.machine));
            self.roll_back(Cause::Flush, &replicas, model);
        }
        let end = self.end();
        for id in &self.electable {
            // A broker opens its replicas only after its registration, which removes it from the ISR and ELR if it may have lost records.
            if let Some(at) =
                machine_of(*id).filter(|at| !model.replicas().is_replica_damaged(*at, self.log))
                && !self.destroyed.contains(&at)
                && let Some(node) = machines.get(at).and_then(Machine::node)
                && let Some(replica) = find(node, self.log)
                && let Some(view) = log(node, replica)
                && (view.acknowledged < end || !self.agrees(node, replica, end))
            {
                let what = format!(
                    "the offsets below {end} are committed, but node {id}, which is in the ISR or ELR, {} {}",
                    if view.acknowledged < end {
                        "has synced only those below"
                    } else {
                        "has different records in its log, which is synced up to"
                    },
                    view.acknowledged
                );
                let rule = Invariant::Lost.graded(Grade::UnsafeState);
                violate(model, replica, end, rule, &what);
            }
        }
    }
}

impl Check for Replicas {
    fn on_metadata(&mut self, image: &Image, machines: &[Machine], model: &mut Model) {
        self.observe_metadata(image, machines, model);
    }

    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        self.replica_changed(change, model);
    }

    fn on_step_end(&mut self, machine: MachineId, node: &Node, model: &mut Model) {
        self.observe_lone_leaders(machine, node, model);
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        for history in self.histories.values_mut() {
            history.lone_leaders.remove(&machine);
        }
    }

    fn on_power_loss(&mut self, machine: MachineId, machines: &[Machine], model: &mut Model) {
        self.power_failed(machine, machines, model);
    }

    fn on_cluster_audit(&mut self, machines: &[Machine], model: &mut Model) {
        self.audit(machines, model);
    }
}

impl Replicas {
    /// An operator requests an unclean election, which permits one rollback of `log`.
    pub fn unclean_election_requested(&mut self, log: Log) {
        if let Some(history) = self.histories.get_mut(&log) {
            history.may_elect_uncleanly = true;
            history.awaits_unclean_election = true;
        }
    }

    /// The disks of `machine` are wiped or restored, which its broker may not notice. Its replicas
    /// lack committed records until they have caught up, and lose them if they lead before.
    pub fn disks_destroyed(&mut self, machine: MachineId) {
        for history in self.histories.values_mut() {
            history.destroyed.insert(machine);
        }
    }

    /// Updates the electable replicas from `image`, the newest metadata image that any node has.
    fn observe_metadata(&mut self, image: &Image, machines: &[Machine], model: &mut Model) {
        self.histories
            .retain(|log, _| image.topics.by_id(log.topic).is_some());
        for (topic, index, partition) in image.topics.partitions_after(None) {
            let log = Log { topic, index };
            let history = self.histories.entry(log).or_default();
            history.log = log;
            let rules = model.topics.rules_in(image, topic);
            history.loose_flush |= rules.loose_flush;
            history.may_elect_uncleanly |= rules.unclean;
            history.leader_epoch = partition.leader_epoch.0;
            let electable = [partition.isr.as_slice(), &partition.elr].concat();
            // An unclean election replaces the entire ISR and ELR. Its winner may be fenced again within the same image.
            let is_unclean = partition.leader_epoch.0 > 0
                && !electable.is_empty()
                && !electable.iter().any(|id| history.electable.contains(id));
            history.electable = electable;
            if is_unclean && (std::mem::take(&mut history.awaits_unclean_election) || rules.unclean)
            {
                let winners = Vec::from_iter(history.electable_replicas(model));
                let candidates = Vec::from_iter(winners.iter().map(|id| id.machine));
                history.roll_back(Cause::UncleanElection, &candidates, model);
                history.unclean_winners = winners;
            }
            history.check_electable(machines, model);
        }
    }

    /// See [`History::on_lone_leader_end`].
    fn observe_lone_leaders(&mut self, machine: MachineId, node: &Node, model: &mut Model) {
        let histories = self.histories.iter_mut();
        for (key, history) in histories.filter(|(_, history)| history.may_elect_uncleanly) {
            let alone = find(node, *key).filter(|replica| {
                let is_only_member = replica.assignment().isr.len() == 1;
                replica.leads() && is_only_member && replica.has_enough_replicas()
            });
            if let Some(replica) = alone
                && let Some(view) = log(node, replica)
            {
                let state = (replica.assignment().leader_epoch, view.end.0);
                history.lone_leaders.insert(machine, state);
            } else if let Some((cause, offsets)) = history.on_lone_leader_end(machine) {
                history.make_void(cause, offsets, model);
            }
        }
    }

    /// Rolls back the partitions whose only electable replica was on the destroyed disks of `machine`. Returns those that have other
    /// replicas, and so need an unclean election.
    pub fn disks_lost(
        &mut self,
        machine: MachineId,
        image: &Image,
        model: &mut Model,
    ) -> Vec<(Str, i32)> {
        let mut offline = Vec::new();
        let is_lost = |id: &i32| machine_of(*id) == Some(machine);
        for (topic, index, partition) in image.topics.partitions_after(None) {
            if let Some(history) = self.histories.get_mut(&Log { topic, index })
                && partition.replicas.iter().any(is_lost)
                && history.electable.iter().all(is_lost)
            {
                let cause = match partition.replicas.len() {
                    1 => Cause::OneReplica,
                    _ => Cause::OneInSyncReplica,
                };
                history.roll_back(cause, &[], model);
                let topic = image
                    .topics
                    .by_id(topic)
                    .filter(|_| cause == Cause::OneInSyncReplica);
                offline.extend(topic.map(|topic| (topic.name.clone(), index)));
            }
        }
        offline
    }

    /// The power of `machine` has failed.
    fn power_failed(&mut self, machine: MachineId, machines: &[Machine], model: &mut Model) {
        for history in self.histories.values_mut().filter(|it| it.loose_flush) {
            let replica = model.replicas().assigned_to(machine, history.log);
            history.unflushed.extend(replica.map(|replica| replica.id));
            history.check_electable(machines, model);
        }
    }

    /// Checks that no broker keeps a replica that was reassigned.
    fn audit(&mut self, machines: &[Machine], model: &mut Model) {
        let before = std::mem::take(&mut self.moved);
        for (at, machine) in machines.iter().enumerate() {
            let Some(node) = machine.node() else { continue };
            for replica in node.partitions().iter() {
                let known = node
                    .image()
                    .topics
                    .partition(replica.topic_id, replica.index.0);
                if known
                    .is_none_or(|state| state.replicas.iter().any(|id| machine_of(*id) == Some(at)))
                {
                    continue;
                }
                let key = model.replicas().held_by(at, Log::of(replica));
                let since = before.get(&key).copied().unwrap_or(model.now);
                self.moved.insert(key, since);
                let removal = Debtor::Timer(at).owes_since(since).within(REMOVAL_TIMEOUT);
                if let Some(overdue) = model.overdue(removal) {
                    let what = format!(
                        "node {} keeps a replica that was reassigned: {overdue}",
                        at + 1
                    );
                    violate(
                        model,
                        replica,
                        replica.high_watermark(),
                        Invariant::Replay.suspected(),
                        &what,
                    );
                }
            }
        }
    }

    fn replica_changed(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        let ReplicaChange {
            id: incarnation,
            machine,
            machines,
            node,
            replica,
            before,
            after,
        } = *change;
        let (id, high_watermark, epoch) = (machine + 1, after.high_watermark, after.epoch);
        let Some(history) = self.histories.get_mut(&incarnation.log) else {
            return;
        };
        if after.is_truncating {
            history.truncating.insert(incarnation);
            return;
        }
        let Some(view) = log(node, replica) else {
            return;
        };
        history.end_max = history.end_max.max(view.end.0);
        let committed = |seen: ReplicaState| (seen.high_watermark, seen.epoch, seen.is_truncating);
        if before.map(committed) == Some(committed(after)) {
            return;
        }
        let was_truncating = history.truncating.remove(&incarnation);
        let is_emptied = was_truncating && view.config.tiering.is_some() && view.start == view.end;
        if history.has_emptied_winner(incarnation, is_emptied, replica.leads()) {
            history.roll_back(Cause::UncleanElection, &[machine], model);
        }
        if history.destroyed.contains(&machine) {
            let shared_end = history.shared_end(node, replica, view.acknowledged);
            if shared_end < history.end() {
                if !replica.leads() {
                    return;
                }
                // `witnesses` checks that it has waited for the replicas with the other records.
                history.roll_back_to(Cause::OneInSyncReplica, shared_end.0, model);
            }
            // An intact replica can keep the records of such a rollback, and lead again.
            if view.acknowledged.0 >= history.end_max {
                history.destroyed.remove(&machine);
            }
        }
        // An isolated leader that is alone in its ISR still commits.
        if replica.leads()
            && let Some((cause, from)) = history.missed_rollback(epoch)
        {
            return history.make_void(cause, from..high_watermark.0, model);
        }
        if high_watermark >= history.end() {
            history.unflushed.remove(&incarnation);
        }
        // It may have lost the records below its checkpointed high watermark, or have older ones.
        if model.replicas().is_replica_damaged(machine, history.log) && !replica.leads() {
            return;
        }
        let mut fail = |invariant: Invariant, what: String| {
            let rule = invariant.graded(Grade::UnsafeState);
            violate(model, replica, high_watermark, rule, &what);
        };
        // An empty replica steps back to the start of the batch in which its leader's log begins.
        if let Some(before) = before.filter(|_| view.log_start < view.end)
            && before.high_watermark > high_watermark
            && !history.void.contains(before.high_watermark.0 - 1)
        {
            let before = before.high_watermark;
            fail(
                Invariant::HighWatermarkRegressed,
                format!(
                    "node {id} truncated to {high_watermark}, below its high watermark {before}"
                ),
            );
        }
        if !history.agrees(node, replica, high_watermark.min(history.end())) {
            fail(
                Invariant::InconsistentOffset,
                format!(
                    "the log of node {id} differs from the committed records below its high watermark {high_watermark}"
                ),
            );
        }
        if replica.leads() {
            if view.last_epoch != epoch {
                let last = view.last_epoch;
                fail(
                    Invariant::LeaderEpoch,
                    format!(
                        "node {id} leads in epoch {epoch}, and the last epoch of its log is {last}"
                    ),
                );
            }
            let epoch_at = |offset| node.store().epoch_at(replica.log, Offset(offset));
            history.epochs.extend_to(high_watermark.0, epoch_at);
        }
        history.check_electable(machines, model);
    }
}

/// A partition whose replication has not recovered; one of the clients' topics if there is any.
///
/// Every replica must be in sync, unless [`is_beyond_repair`]. Then a leader must serve if an intact replica is in sync.
#[must_use]
pub fn under_replicated(image: &Image, machines: &[Machine], model: &Model) -> Option<String> {
    let stuck = image
        .topics
        .partitions_after(None)
        .filter_map(|(topic, index, state)| {
            let leader = machine_of(state.leader.0).and_then(|at| machines.get(at)?.node());
            let replica =
                leader.and_then(|node| node.partitions().find(topic, PartitionIndex(index)));
            let is_served = replica.is_some_and(Partition::is_open);
            if is_served && state.isr.len() == state.replicas.len() {
                return None;
            }
            let dir = format!("{}-{index}", image.topics.by_id(topic)?.name);
            match model.topics.subject_of_dir(&dir, None) {
                Subject::Partition(tp, _) if is_beyond_repair(image, state, tp, model) => {
                    let mut isr = state.isr.iter().filter_map(|id| machine_of(*id));
                    (!is_served
                        && can_report(image)
                        && isr.any(|at| !model.replicas().is_corrupt_on(at, tp)))
                    .then_some(dir)
                }
                _ => Some(dir),
            }
        });
    stuck.min_by_key(|dir| dir.starts_with(OFFSETS_TOPIC))
}

/// Whether a partition has a corrupt replica, and no intact leader from which a broker could repair it.
#[must_use]
pub fn is_beyond_repair(
    image: &Image,
    state: &trialog_metadata::Partition,
    tp: TopicPartition,
    model: &Model,
) -> bool {
    let has_intact_leader =
        machine_of(state.leader.0).is_some_and(|at| !model.replicas().is_corrupt_on(at, tp));
    model.replicas().is_corrupt(tp) && !(has_intact_leader && can_report(image))
}

/// Without directory ids a broker cannot report a corrupt replica.
fn can_report(image: &Image) -> bool {
    image
        .brokers
        .values()
        .all(|broker| !broker.log_dirs.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_emptied_log_is_excused_only_between_an_unclean_election_and_the_leadership() {
        let [other, winner] = [0, 1].map(|incarnation| ReplicaId {
            machine: 1,
            log: Log::default(),
            incarnation,
        });
        let mut history = History::default();
        assert!(!history.has_emptied_winner(winner, true, false));
        history.unclean_winners = vec![winner];
        assert!(!history.has_emptied_winner(other, true, true));
        assert!(!history.has_emptied_winner(winner, false, false));
        assert!(history.has_emptied_winner(winner, true, false));
        assert!(history.has_emptied_winner(winner, true, true));
        assert!(!history.has_emptied_winner(winner, true, true));
    }

    #[test]
    fn a_removed_leader_voids_its_tail_only_after_a_rollback_that_it_missed() {
        let cause = Cause::UncleanElection;
        let mut history = History::default();
        history.rollbacks.insert(6, (cause, 19));
        history.lone_leaders.insert(0, (LeaderEpoch(5), 21));
        history.lone_leaders.insert(1, (LeaderEpoch(6), 30));
        assert_eq!(history.on_lone_leader_end(0), Some((cause, 19..21)));
        assert_eq!(history.on_lone_leader_end(0), None);
        assert_eq!(history.on_lone_leader_end(1), None);
        assert_eq!(history.on_lone_leader_end(2), None);
    }
}

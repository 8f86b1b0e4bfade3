//! Checks retention across both tiers: a log start moves neither too far nor too late, and uploads and deletions end.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_log::LogView;
use trialog_sim_base::Subject;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::clock::{EPOCH_MS, is_days_ahead};
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::Machine;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{LogId, Offset, PartitionIndex};
use trialog_wire::wire::batch::BatchHeader;

use super::repairs::Condition;
use super::{
    COPY_STARTED, DELETE_FINISHED, DELETE_STARTED, Segment, TieredModel, covered_end, exists,
    key_of, replicas,
};

#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines {
    /// For each leader: since when its log start has been due to move.
    starts: BTreeMap<MachineId, BTreeMap<(LogId, Offset), u64>>,
    has_marked_obsolete: bool,
}

impl TieredModel {
    /// The leader may drop a remote batch only if it was deleted, is old, or has `retention.bytes` behind it.
    pub(super) fn check_new_start(&self, view: &LogView<'_>, model: &Model) -> Result<(), String> {
        let (key, start, config) = (key_of(view), view.log_start, view.config);
        if start.0 <= self.partitions[&key].log_start {
            return Ok(());
        }
        let name = format!("{}-{}", view.topic, view.partition);
        let Subject::Partition(tp, _) = model.topics.subject_of_dir(&name, None) else {
            return Ok(());
        };
        let batches = self.finished(key).flat_map(|segment| &segment.batches);
        let batches = BTreeMap::from_iter(batches.map(|header| (header.next_offset(), header)));
        let dropped = self
            .finished(key)
            .filter(|segment| segment.offsets.end == start.0);
        let arrival_ms = (dropped.map(|segment| segment.arrival_ms).min())
            .filter(|_| config.retention_from_arrival && start < view.start);
        let is_young = |header: &&BatchHeader| {
            let arrival_ms = arrival_ms.filter(|_| header.next_offset() == start);
            // A time that a broker's wrong clock has written says nothing about the age.
            let wall_ms = model.clocks.wall_ms_max();
            let is_right = |ms: &i64| !is_days_ahead(*ms, wall_ms);
            let is_of_broker = header.is_control() || header.is_log_append_time();
            let timestamp = Some(header.max_timestamp).filter(|ms| !is_of_broker || is_right(ms));
            let since_ms = timestamp
                .max(arrival_ms.filter(is_right))
                .unwrap_or(EPOCH_MS);
            !(0..wall_ms - since_ms).contains(&config.retention_ms)
        };
        if model.rollbacks.includes(tp) || !batches.contains_key(&start) {
            return Ok(());
        }
        // Timestamps need not ascend, so an expired batch proves nothing about earlier ones.
        let explained = (self.partitions[&key].log_start).max(model.partitions.kept_from(tp));
        let dropped = batches.range(..=start).rev().map(|(_, header)| *header);
        let mut dropped = dropped.take_while(|header| header.next_offset().0 > explained);
        let Some(young) = dropped.find(is_young) else {
            return Ok(());
        };
        let later = batches
            .values()
            .filter(|header| (young.next_offset()..view.start).contains(&header.base_offset));
        let bytes = view.size_bytes() + later.map(|header| header.size() as u64).sum::<u64>();
        if !(0..=bytes.cast_signed()).contains(&config.retention_bytes) {
            return Err(format!(
                "{name} now starts at {start}, although the batch at {} has not expired, and only {bytes} of {} bytes follow it in both tiers",
                young.base_offset, config.retention_bytes
            ));
        }
        Ok(())
    }

    /// A leader with current remote metadata must move its log starts within a few periodic checks. That needs no object store.
    pub fn audit_starts(&mut self, node_view: &NodeView<'_>, model: &Model) -> Result<(), String> {
        let now = model.now;
        let (at, machine) = (node_view.machine, &node_view.machines[node_view.machine]);
        let before = self.deadlines.starts.remove(&at).unwrap_or_default();
        let Some(remote) = node_view
            .node()
            .and_then(|node| node.remote())
            .filter(|remote| remote.gauges().lagging_metadata_partitions == 0 && !machine.stopping)
        else {
            return Ok(());
        };
        for (node, replica, view) in replicas(machine).filter(|(_, replica, view)| {
            replica.usable(None).is_ok() && view.log_start < view.start
        }) {
            let position = (replica.log, view.log_start);
            let since = before
                .get(&position)
                .copied()
                .or(self.is_current(remote).then_some(now));
            let Some((since, reason)) = since
                .zip(self.reason_to_move(&view, machine.times(now).1.ms()))
                .filter(|_| !node.store().is_full(view.dir))
            else {
                continue;
            };
            let interval = node
                .config()
                .remote_log_manager_task_interval_ms()
                .unsigned_abs()
                .saturating_mul(MILLISECOND);
            let new_start = Debtor::Node(at)
                .owes_since(since)
                .within(interval.saturating_mul(2));
            if let Some(overdue) = model.overdue(new_start) {
                return Err(format!(
                    "{}-{} still starts at {} on its leader, although that offset is {reason}: {overdue}",
                    view.topic, view.partition, view.log_start
                ));
            }
            self.deadlines
                .starts
                .entry(at)
                .or_default()
                .insert(position, since);
        }
        Ok(())
    }

    fn reason_to_move(&self, view: &LogView<'_>, wall_ms: i64) -> Option<&'static str> {
        let (start, config) = (view.log_start.0, view.config);
        let remote =
            Vec::from_iter(self.finished(key_of(view)).filter(|segment| {
                start < segment.offsets.end && segment.offsets.start < view.start.0
            }));
        let (first, later) =
            remote.split_at(remote.partition_point(|segment| segment.offsets.start <= start));
        let Some(oldest) = first.first() else {
            return Some("in neither tier");
        };
        let is_old = |header: &BatchHeader| {
            (0..wall_ms.saturating_sub(config.retention_ms)).contains(&header.max_timestamp)
        };
        let has_arrived_late = |segment: &&Segment| {
            config.retention_from_arrival
                && segment.arrival_ms >= wall_ms.saturating_sub(config.retention_ms)
        };
        if config.delete
            && config.retention_ms >= 0
            && !first.iter().any(has_arrived_late)
            && first
                .iter()
                .flat_map(|segment| &segment.batches)
                .all(is_old)
        {
            return Some("past retention.ms");
        }
        // The metadata does not give the size of an overlap.
        let end = later.iter().try_fold(oldest.offsets.end, |end, next| {
            (next.offsets.start == end).then_some(next.offsets.end)
        });
        let bytes =
            view.size_bytes() + later.iter().map(|segment| segment.size as u64).sum::<u64>();
        (config.delete
            && first.len() == 1
            && end == Some(view.start.0)
            && (0..=bytes.cast_signed()).contains(&config.retention_bytes))
        .then_some("past retention.bytes")
    }

    /// Notes, once, the segments whose deletion the run waits for. Others keep expiring, so there may never be a time without a deletion.
    pub fn mark_obsolete(&mut self, machines: &[Machine]) {
        if std::mem::replace(&mut self.deadlines.has_marked_obsolete, true) {
            return;
        }
        let obsolete = Vec::from_iter(
            self.segments
                .values()
                .map(|segment| self.is_obsolete(segment, machines)),
        );
        for (segment, is_obsolete) in self.segments.values_mut().zip(obsolete) {
            segment.was_obsolete = is_obsolete;
        }
    }

    /// Whether the partition's leader has to delete a segment.
    fn is_obsolete(&self, segment: &Segment, machines: &[Machine]) -> bool {
        let (topic, index) = segment.partition;
        let mut leaders = machines
            .iter()
            .filter_map(Machine::node)
            .filter_map(|node| {
                let replica = node.partitions().find(topic, PartitionIndex(index))?;
                node.store()
                    .view(replica.log)
                    .filter(|_| replica.usable(None).is_ok())
            });
        let is_replaced = || {
            self.finished(segment.partition)
                .filter(|other| other.condition == Condition::Intact)
                .any(|other| other.offsets == segment.offsets && other.epochs == segment.epochs)
        };
        leaders.any(|view| {
            segment.state == DELETE_STARTED
                || segment.offsets.end <= view.log_start.0
                || (segment.state == COPY_STARTED && is_replaced())
        })
    }

    /// The local segments of tiered logs, their offsets without a copy, and the copies whose
    /// deletion is due.
    pub fn backlogs(&self, machines: &[Machine]) -> [u64; 3] {
        let views = machines.iter().flat_map(replicas).map(|(.., view)| view);
        let tiered = Vec::from_iter(views.filter(|view| view.config.tiering.is_some()));
        let without_copy = tiered.iter().map(|view| {
            let copied_end = covered_end(self.finished(key_of(view)), view.start.0, |_| true);
            u64::try_from(view.end.0 - copied_end).unwrap_or(0)
        });
        let obsolete = self.segments.values().filter(|segment| {
            segment.state != DELETE_FINISHED
                && (segment.was_obsolete || !exists(machines, segment.partition.0))
        });
        [
            tiered.iter().map(|view| view.segments as u64).sum(),
            without_copy.sum(),
            obsolete.count() as u64,
        ]
    }

    /// The offsets that a partition's leader on this machine has in neither tier, although it has
    /// copies of earlier ones. Each comes with its topic and partition.
    pub fn holes_after_copies(&self, machine: &Machine) -> Vec<(String, i32, Range<i64>)> {
        let led = replicas(machine).filter(|(_, replica, _)| replica.leads());
        let holes = led.filter_map(|(.., view)| {
            let missing = |range| self.first_missing(key_of(&view), range, |_| true);
            let first = missing(view.log_start.0..view.start.0)?;
            let starts = self.finished(key_of(&view)).map(|copy| copy.offsets.start);
            let end = starts
                .filter(|start| (first + 1..view.start.0).contains(start))
                .min();
            let hole = first..end.unwrap_or(view.start.0);
            (first > view.log_start.0).then(|| (view.topic.to_owned(), view.partition.0, hole))
        });
        holes.collect()
    }

    /// An upload, a repair or a deletion that is due.
    pub fn unfinished(&self, machines: &[Machine]) -> Option<String> {
        for machine in machines {
            for (node, replica, view) in replicas(machine)
                .filter(|(_, replica, _)| replica.leads() && replica.has_enough_replicas())
            {
                let Some(tiering) = view
                    .config
                    .tiering
                    .filter(|tiering| !tiering.is_copy_disabled)
                else {
                    continue;
                };
                let dir = format!("{}-{}", view.topic, view.partition);
                let files = machine.disk.durable_files(view.dir, &dir);
                let segments = medium::segments(&files);
                let later: usize = segments.values().skip(1).map(|segment| segment.len()).sum();
                let is_stable = node
                    .store()
                    .last_stable_offset(replica.log, replica.high_watermark())
                    == view.end;
                // A last replica stays online with a corrupt batch, but must not upload or delete it.
                let is_due = is_stable && !view.health.is_corrupt();
                if is_due && (0..later as i64).contains(&tiering.local_retention_bytes) {
                    return Some(format!("the local retention of {dir}"));
                }
                // No local retention may depend on this upload.
                let active = segments.keys().next_back().copied().unwrap_or(0);
                let closed = view.start.max(view.log_start).0..active;
                if is_due
                    && (tiering.copy_lag_ms == 0 || tiering.copy_lag_bytes == 0)
                    && let Some(offset) = self.first_missing(key_of(&view), closed, |_| true)
                {
                    return Some(format!("the upload of offset {offset} of {dir}"));
                }
                if let Some(offset) =
                    self.first_missing(key_of(&view), view.log_start.0..view.start.0, |_| true)
                {
                    return Some(format!(
                        "the move of the start of {dir} past the deleted offset {offset}"
                    ));
                }
            }
        }
        let is_due = |segment: &Segment| {
            let observed = &self.partitions[&segment.partition];
            match exists(machines, segment.partition.0) {
                true => segment.was_obsolete && self.is_obsolete(segment, machines),
                // Only a broker that has seen the deletion of a topic deletes its objects.
                false => {
                    observed.is_deleted
                        || observed
                            .hosts
                            .iter()
                            .any(|(at, incarnation)| machines[*at].incarnation == *incarnation)
                }
            }
        };
        self.segments
            .iter()
            .find(|(_, segment)| segment.state != DELETE_FINISHED && is_due(segment))
            .map(|(name, _)| format!("the deletion of {name}"))
            .or_else(|| self.unfinished_repair(machines))
    }
}

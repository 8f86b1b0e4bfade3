//! Checks that records past their retention are deleted within a few retention checks. Like Kafka, a node deletes only entire segments from the
//! start of the log. The check ignores the last segment. Only the leader must delete records by their age.
//!
//! Owns the time since which the first segment of each log has been due for deletion.

use std::collections::BTreeMap;

use trialog_base::io::{DiskOp, Effect, Name};
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::is_days_ahead;
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::ledger::{Backlog, Debtor, Obligation};
use trialog_sim_model::observation::{Check, Checks, NodeAudit, Step};
use trialog_sim_model::replicas::ReplicaId;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{DirId, Offset, PartitionIndex};
use trialog_wire::wire::batch::BatchHeader;

/// A cleaning pass opens a segment to map it and to clean it. A second pass may begin before the
/// next retention check.
const CLEANER_OPENS_PER_SEGMENT: u64 = 4;

/// The checker of retention.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retention {
    /// For each machine and log: its first segment, if that has expired.
    segments: BTreeMap<MachineId, BTreeMap<String, Expired>>,
    /// The names with which each process has opened its directories.
    dirs: BTreeMap<MachineId, BTreeMap<DirId, Name>>,
}

#[derive(Clone, Copy, Debug)]
struct Expired {
    replica: ReplicaId,
    base: i64,
    since: u64,
    /// Retention waits for a cleaning pass in its log, as in Kafka
    /// (`LogCleanerManager.deletableLogs`).
    cleaning: Backlog,
    /// It goes only after a write: it is below the start of a tiered log, which must be checkpointed,
    /// or a truncation of its log must be recorded.
    needs_space: bool,
    /// It goes once its copy is verified or repaired, but the node has lost contact with the metadata
    /// quorum and lacks some of its commits.
    awaits_metadata: bool,
    /// A full disk has caused that until this time. Kafka exits if it cannot write its metadata log.
    metadata_blocked_until: u64,
}

impl Check for Retention {
    fn on_step(
        &mut self,
        step: &Step<'_>,
        effects: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        _: &mut Model,
    ) {
        for effect in effects {
            if let Effect::Disk { op, .. } = effect {
                self.disk_op_issued(step.machine, op, step.now);
            }
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.segments.remove(&machine);
        self.dirs.remove(&machine);
    }

    fn on_clock_jump(&mut self, _: &mut Model) {
        self.segments.clear();
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        self.audit_retention(audit.open_logs, audit.checks, audit.view, model);
    }
}

impl Expired {
    fn deletion(&self, machine: MachineId, dir: &str, checks: Checks, model: &Model) -> Obligation {
        let mut deletion = Debtor::Cluster
            .owes_since(self.since)
            .within(checks.initial_delay)
            .within(checks.every.saturating_mul(3))
            .excused_until(self.cleaning.fell_at(), "a cleaning pass");
        if self.needs_space {
            deletion = deletion.needing_space_on(machine);
        }
        // A replica first looks for the segment's copy, and replaces a lost one, which takes
        // commits of the remote metadata.
        if self.base < model.tiers.copied_end(dir) {
            deletion = deletion.needing_store().excused_until(
                model.tiers.metadata_backlog_at,
                "a falling backlog of remote metadata",
            );
            deletion = deletion.excused_until(
                model.tiers.metadata_stalled_at,
                "a stalled commit of the remote metadata",
            );
            deletion = deletion.excused_until(
                self.metadata_blocked_until,
                "a full disk that stopped the node's metadata",
            );
        }
        deletion
    }
}

impl Retention {
    /// Follows the cleaner, which alone opens files in the background.
    pub(crate) fn disk_op_issued(&mut self, machine: MachineId, op: &DiskOp, now: u64) {
        if let DiskOp::MakeDir { name, dir, .. } | DiskOp::OpenDir { name, dir, .. } = op {
            self.dirs
                .entry(machine)
                .or_default()
                .insert(*dir, name.clone());
        } else if let DiskOp::Open { dir, file, .. } = op
            && file.is_background()
            && let Some(name) = self.dirs.get(&machine).and_then(|dirs| dirs.get(dir))
            && let Some(segments) = self.segments.get_mut(&machine)
            && let Some(expired) = segments.get_mut(log_of(name.as_str()))
        {
            expired.cleaning.decrement(now);
        }
    }

    /// Checks that no first segment has been due for deletion for more than three retention checks.
    fn audit_retention(
        &mut self,
        dirs: &[(usize, String)],
        checks: Checks,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let before = self.segments.remove(&node_view.machine).unwrap_or_default();
        let mut due = BTreeMap::new();
        for (root, dir) in dirs {
            let Some(mut expired) = Self::due_segment((*root, dir), checks, node_view, model)
            else {
                continue;
            };
            if let Some(known) = before
                .get(dir)
                .filter(|known| (known.replica, known.base) == (expired.replica, expired.base))
            {
                expired.since = known.since;
                expired.cleaning = known.cleaning;
                expired.needs_space |= known.needs_space;
                expired.metadata_blocked_until = if known.awaits_metadata || expired.awaits_metadata
                {
                    model.ledger.full_until(node_view.machine)
                } else {
                    known.metadata_blocked_until
                };
            }
            due.insert(dir.clone(), expired);
            let deletion = expired.deletion(node_view.machine, dir, checks, model);
            if let Some(overdue) = model.overdue(deletion) {
                let (node, base) = (node_view.machine + 1, expired.base);
                model.violate_of(
                    model.topics.subject_of_dir(dir, None),
                    Invariant::Retained,
                    format!(
                        "node {node} has not deleted the expired segment {base} of {dir}: {overdue}"
                    ),
                );
            }
        }
        self.segments.insert(node_view.machine, due);
    }

    fn due_segment(
        (root, dir): (usize, &str),
        checks: Checks,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> Option<Expired> {
        let (name, index) = dir.rsplit_once('-')?;
        let topic = node_view.image.topics.id(name)?;
        let properties = if model.tiers.toggled.contains(name) {
            node_view
                .image
                .config(&Resource::topic(name.to_owned().into()))
        } else {
            model.topics.admin.properties(topic)?
        };
        let value = |name: &str| properties.get(name)?.parse::<i64>().ok();
        let (mut age, mut size) = (value("retention.ms"), value("retention.bytes"));

        let deletes = (properties.get("cleanup.policy"))
            .or(model.topics.default_of("cleanup.policy"))
            .is_none_or(|policy| policy.contains("delete"));
        let is_tiered = model.topics.rules_with(properties).tiered;
        if !deletes || (age.is_none() && size.is_none() && !is_tiered) {
            return None;
        }
        let files = node_view.disk.durable_files(root, dir);
        let segments = medium::segments(&files);
        let ((base, first), end) = segments.iter().zip(segments.keys().skip(1)).next()?;
        // Kafka's `UnifiedLog.deletableSegments` also keeps a segment that reaches above the high watermark.
        let replica = node_view.node().and_then(|node| {
            node.partitions()
                .find(topic, PartitionIndex(index.parse().ok()?))
        });
        if replica.is_some_and(|replica| replica.high_watermark().0 < *end) {
            return None;
        }
        let mut needs_space = replica.is_some_and(|replica| replica.is_truncating());
        let mut awaits_metadata = false;
        let log = node_view.node().zip(replica);
        let view = log.and_then(|(node, replica)| node.store().view(replica.log));
        let mut is_last_copy = view.as_ref().is_none_or(|view| view.log_start.0 < *end);
        let counts_from_arrival = view
            .as_ref()
            .is_some_and(|view| view.config.retention_from_arrival);
        if is_tiered {
            let view = view?;
            needs_space |= *end <= view.log_start.0;
            let brokers = [
                Resource::broker(node_view.node()?.config().node_id()),
                Resource::all_brokers(),
            ];
            let dynamic = |name: &str| {
                let mut levels = brokers.iter().map(|level| node_view.image.config(level));
                levels.find_map(|level| level.get(&format!("log.{name}"))?.parse().ok())
            };
            let local = |name: &str| {
                value(name)
                    .or_else(|| dynamic(name))
                    .or_else(|| model.topics.default_of(name)?.parse().ok())
                    .filter(|limit| *limit != -2)
            };
            if *end <= view.copied_end.0 {
                is_last_copy = false;
                let now = node_view.machines[node_view.machine].clock.now(model.now);
                awaits_metadata = node_view.image.offset < node_view.newest.offset
                    && !node_view.node()?.quorum().is_current(now.mono);
                (age, size) = (
                    local("local.retention.ms").or(age),
                    local("local.retention.bytes").or(size),
                );
            } else if view.log_start < view.start {
                // The log's first segment is remote, and `tiered/retention` checks that one.
                return None;
            }
        }
        let all: usize = segments.values().map(|segment| segment.len()).sum();
        let is_too_large = size.is_some_and(|size| size >= 0 && (all - first.len()) as i64 >= size);
        let (machine, file) = (node_view.machine, format!("{base:020}.log"));
        // A node believes a time index only if the segment's batches or its file time agree. Without
        // timestamps, a segment is as old as its file (Kafka's `LogSegment.largestTimestamp`).
        let is_corrupt = model.replicas().was_file_corrupted(machine, dir, &file);
        let needs_old_file = (is_last_copy && counts_from_arrival)
            || newest(first, checks.wall_ms).is_some_and(|newest| newest < 0)
            || newest(first, checks.wall_ms) < newest(first, i64::MAX)
            || is_corrupt;
        // A fault may have overwritten the newest batch. Kafka's `LogSegment.largestTimestamp` still
        // has its time, from the last entry of the time index.
        let indexed_ms = (files.get(format!("{base:020}.timeindex").as_str()))
            .filter(|_| is_corrupt)
            .and_then(|index| last_timestamp(index));
        // `removals/arrivals` checks the node's time, which differs after its clock has gone back.
        let closed =
            log.and_then(|(node, replica)| node.store().closed_segment(replica.log, Offset(*base)));
        let file_ms = (node_view.disk.modified(root, dir, &file).map(|time| time.0))
            .max(closed.map(|closed| closed.arrival_ms))
            .filter(|_| needs_old_file);
        let is_leader = node_view.node().is_none_or(|node| {
            replica.is_some_and(|replica| replica.assignment().leader.0 == node.config().node_id())
        });
        let is_old = age.is_some_and(|age| {
            let newest = newest(first, checks.wall_ms).max(file_ms).max(indexed_ms);
            age >= 0 && newest.is_some_and(|newest| checks.wall_ms - newest > age)
        }) && (is_leader || !is_last_copy);
        let replica = model.replicas().held_by(machine, node_view.log_named(dir)?);
        (is_too_large || is_old).then(|| Expired {
            replica,
            base: *base,
            since: model.now,
            cleaning: Backlog::new(CLEANER_OPENS_PER_SEGMENT * segments.len() as u64),
            needs_space,
            awaits_metadata,
            metadata_blocked_until: 0,
        })
    }
}

/// The log in a directory. One that has moved was opened as `<log>.<id>-future`.
pub(crate) fn log_of(dir: &str) -> &str {
    let moved = dir
        .strip_suffix("-future")
        .and_then(|name| name.rsplit_once('.'));
    moved.map_or(dir, |(log, _)| log)
}

/// The timestamp of the last entry of a time index. An entry is a timestamp and a relative offset.
fn last_timestamp(index: &[u8]) -> Option<i64> {
    let entry = index.as_chunks::<12>().0.last()?;
    entry.first_chunk().copied().map(i64::from_be_bytes)
}

/// The greatest timestamp of a segment.
///
/// A time that a broker's clock has written while it was days ahead of `wall_ms` is no timestamp.
pub fn newest(mut segment: &[u8], wall_ms: i64) -> Option<i64> {
    let mut newest = None;
    while let Ok(header) = BatchHeader::decode(segment) {
        let is_of_broker = header.is_control() || header.is_log_append_time();
        let is_wrong = is_of_broker && is_days_ahead(header.max_timestamp, wall_ms);
        newest = newest.max(Some(if is_wrong { -1 } else { header.max_timestamp }));
        segment = segment.get(header.size()..)?;
    }
    newest
}

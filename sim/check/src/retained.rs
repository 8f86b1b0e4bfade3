//! Checks that a quiet cluster keeps no segment past its retention.
//!
//! Faults, load and cleaning passes can all delay a deletion, so none has a deadline while they
//! last. The audits only note the first segment of each log, if that has expired. Once the clients
//! have finished, the run waits for each segment that two audits in a row have found.
//!
//! Like Kafka, a node deletes only entire segments from the start of the log. The check ignores the
//! last segment. Only the leader must delete records by their age.

use std::collections::BTreeMap;

use trialog_metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{SECOND, is_days_ahead};
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::observation::{Check, Checks, NodeAudit};
use trialog_sim_model::replicas::ReplicaId;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{Offset, PartitionIndex};
use trialog_wire::wire::batch::BatchHeader;

/// A quiet cluster has this long to delete a segment, in addition to three retention checks.
const QUIET_TIMEOUT: u64 = 30 * SECOND;
/// A run does not wait for retention checks that take longer.
const CHECKS_TIME_MAX: u64 = 180 * SECOND;

/// The checker of retention.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retention {
    /// For each machine and log: its first segment, if that has expired.
    segments: BTreeMap<MachineId, BTreeMap<String, Expired>>,
    has_timed_out: bool,
}

#[derive(Clone, Copy, Debug)]
struct Expired {
    /// Its replica and its base offset.
    segment: (ReplicaId, i64),
    /// How long its node may take for three retention checks.
    checks_time: u64,
    /// Two audits have found it.
    is_lasting: bool,
    awaited_since: Option<u64>,
}

impl Check for Retention {
    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.segments.remove(&machine);
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        let NodeAudit { view, checks, .. } = *audit;
        let checks_time = (checks.every.saturating_mul(3)).saturating_add(checks.initial_delay);
        let before = self.segments.remove(&view.machine).unwrap_or_default();
        let logs = audit.open_logs.iter();
        let expired = logs.filter_map(|(root, dir)| {
            let segment = Self::due_segment((*root, dir), checks, view, model)?;
            let known = before.get(dir).filter(|known| known.segment == segment);
            let expired = Expired {
                segment,
                checks_time,
                is_lasting: known.is_some(),
                awaited_since: known.and_then(|known| known.awaited_since),
            };
            (checks_time <= CHECKS_TIME_MAX).then(|| (dir.clone(), expired))
        });
        self.segments.insert(view.machine, expired.collect());
    }
}

impl Retention {
    /// Whether a quiet cluster still has time to delete an expired segment.
    pub(crate) fn is_awaited(&mut self, model: &mut Model) -> bool {
        let mut is_awaited = false;
        for (machine, logs) in &mut self.segments {
            for (dir, expired) in logs.iter_mut().filter(|(_, expired)| expired.is_lasting) {
                is_awaited = true;
                let since = *expired.awaited_since.get_or_insert(model.now);
                let deletion = Debtor::Survivors { chains: 1 }.owes_since(since);
                let timeout = QUIET_TIMEOUT + expired.checks_time;
                if let Some(overdue) = model.overdue(deletion.within(timeout)) {
                    let (node, (_, base)) = (machine + 1, expired.segment);
                    let message = format!(
                        "node {node} has not deleted the expired segment {base} of {dir}, although the cluster is quiet: {overdue}"
                    );
                    let subject = model.topics.subject_of_dir(dir, None);
                    model.violate_of(subject, Invariant::Retained, message);
                    self.has_timed_out = true;
                }
            }
        }
        is_awaited && !self.has_timed_out
    }

    fn due_segment(
        (root, dir): (usize, &str),
        checks: Checks,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> Option<(ReplicaId, i64)> {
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
        let log = node_view.node().zip(replica);
        let view = log.and_then(|(node, replica)| node.store().view(replica.log));
        let mut is_last_copy = view.as_ref().is_none_or(|view| view.log_start.0 < *end);
        let counts_from_arrival = view
            .as_ref()
            .is_some_and(|view| view.config.retention_from_arrival);
        if is_tiered {
            let view = view?;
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
        (is_too_large || is_old).then_some((replica, *base))
    }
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

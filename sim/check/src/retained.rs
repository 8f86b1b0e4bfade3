//! Checks that records past their retention are deleted within a few retention checks. Like Kafka, a node deletes only entire segments from the
//! start of the log. The check ignores the last segment.
//!
//! Owns the time since which the first segment of each log has been due for deletion.

use std::collections::BTreeMap;

use trialog_core::ids::PartitionIndex;
use trialog_core::metadata::Resource;
use trialog_core::wire::batch::BatchHeader;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::observation::{Check, Checks, NodeAudit};
use trialog_sim_model::{Model, NodeView, medium};

/// The checker of retention.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retention {
    /// For each machine and log: its first segment, and since when that has been expired.
    segments: BTreeMap<MachineId, BTreeMap<String, (i64, u64)>>,
}

impl Check for Retention {
    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.segments.remove(&machine);
    }

    fn on_clock_jump(&mut self, _: &mut Model) {
        self.segments.clear();
    }

    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        self.audit_retention(audit.open_logs, audit.checks, audit.view, model);
    }
}

impl Retention {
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
            let Some(base) = self.due_segment((*root, dir), checks, node_view, model) else {
                continue;
            };
            let known = before.get(dir).filter(|(known, _)| *known == base);
            let since = known.map_or(model.now, |(_, since)| {
                (*since).max(node_view.fault_free_since)
            });
            // A replica looks for a segment's copy before it deletes the segment.
            let has_copy = base < model.tiers.copied_end(dir);
            let since = since.max(if has_copy {
                model.tiers.disturbed_until
            } else {
                0
            });
            due.insert(dir.clone(), (base, since));
            if model.now.saturating_sub(since)
                > checks
                    .every
                    .saturating_mul(3)
                    .saturating_add(checks.initial_delay)
                    .saturating_add(4 * SECOND + node_view.latency_max)
            {
                model.violate_of(
                    model.topics.subject_of_dir(dir, None),
                    Invariant::Retained,
                    format!("the first segment of {dir}, {base}, has been past its retention for {} s, and it is still there", (model.now - since) / SECOND),
                );
            }
        }
        self.segments.insert(node_view.machine, due);
    }

    fn due_segment(
        &self,
        (root, dir): (usize, &str),
        checks: Checks,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> Option<i64> {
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
        if is_tiered {
            let view = node_view.node()?.store().view(replica?.log)?;
            // The segment goes once the new log start is checkpointed, which needs free space. Kafka
            // takes the directory offline instead: `CheckpointFileWithFailureHandler.write`.
            let contended_until = node_view.machines[node_view.machine].contended_until;
            if *end <= view.log_start.0 && model.now < contended_until {
                return None;
            }
            let local = |name: &str| {
                value(name)
                    .or_else(|| model.topics.default_of(name)?.parse().ok())
                    .filter(|limit| *limit != -2)
            };
            if *end <= view.copied_end.0 {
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
        let is_old = age.is_some_and(|age| {
            let newest = newest(first);
            age >= 0 && newest.is_some_and(|newest| checks.wall_ms - newest > age)
        });
        (is_too_large || is_old).then_some(*base)
    }
}

/// The greatest timestamp of a segment.
pub fn newest(mut segment: &[u8]) -> Option<i64> {
    let mut newest = None;
    while let Ok(header) = BatchHeader::decode(segment) {
        newest = newest.max(Some(header.max_timestamp));
        segment = segment.get(header.size()..)?;
    }
    newest
}

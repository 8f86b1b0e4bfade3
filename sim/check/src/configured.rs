//! Checks that all partitions of a topic follow its configuration: no segment outgrows the topic's `internal.segment.bytes`. (`segment.bytes`
//! is at least 1 MiB, and no run writes that much.)
//!
//! Owns the time since which each log has had its limit.

use std::collections::BTreeMap;

use trialog_metadata::Resource;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::medium;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::ledger::Debtor;
use trialog_sim_model::observation::{Check, NodeAudit};
use trialog_sim_model::replicas::ReplicaId;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::wire::batch::BatchHeader;

const SEGMENT_BYTES: &str = "internal.segment.bytes";
/// Within this time a partition applies its new configuration.
const SETTLE_TIME: u64 = 6 * SECOND;

/// The segment size limit of a log.
#[derive(Clone, Copy, Debug)]
struct Limit {
    segment_bytes: usize,
    /// The number of changes to the topic's configuration. It may change and change back between two audits.
    altered: u64,
    since: u64,
    /// The limit applies to the batches from this offset on.
    known_from: Option<i64>,
}

/// The checker of segment sizes.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentSizes {
    limits: BTreeMap<MachineId, BTreeMap<ReplicaId, Limit>>,
}

impl Check for SegmentSizes {
    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        self.audit_segments(audit.logs, audit.view, model);
    }
}

impl SegmentSizes {
    /// Checks that no batch was appended to a segment in which it did not fit.
    fn audit_segments(
        &mut self,
        dirs: &[(usize, String)],
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        let mut before = self.limits.remove(&node_view.machine).unwrap_or_default();
        for (root, dir) in dirs {
            let Some((segment_bytes, altered)) = self.segment_bytes(dir, node_view, model) else {
                continue;
            };
            let Some(log) = node_view.log_named(dir) else {
                continue;
            };
            let replica = model.replicas().held_by(node_view.machine, log);
            let files = node_view.disk.durable_files(*root, dir);
            let Some((base, content)) = medium::segments(&files).pop_last() else {
                continue;
            };
            let (last, end) = last_batch(content, base);
            let fresh = Limit {
                segment_bytes,
                altered,
                since: model.now,
                known_from: None,
            };
            let known = before
                .remove(&replica)
                .filter(|known| (known.segment_bytes, known.altered) == (segment_bytes, altered));
            let mut limit = known.unwrap_or(fresh);
            if limit.known_from.is_some_and(|from| from <= last)
                && last > base
                && content.len() > segment_bytes
            {
                model.violate_of(
                    model.topics.subject_of_dir(dir, Some(last)),
                    Invariant::Configured,
                    format!("a batch appended at {last} grew segment {base} of {dir} to {} bytes, but internal.segment.bytes is {segment_bytes}", content.len()),
                );
            }
            let change = Debtor::Node(node_view.machine).owes_since(limit.since);
            if model.overdue(change.within(SETTLE_TIME)).is_some() {
                // With relaxed flushing, batches from before the change may not be durable yet.
                let appended = node_view.view(log).map_or(end, |view| view.end.0);
                limit.known_from.get_or_insert(appended.max(end));
            }
            let limits = self.limits.entry(node_view.machine).or_default();
            limits.insert(replica, limit);
        }
    }

    fn segment_bytes(
        &self,
        dir: &str,
        node_view: &NodeView<'_>,
        model: &Model,
    ) -> Option<(usize, u64)> {
        let (name, _) = dir.rsplit_once('-')?;
        let topic = node_view.image.topics.id(name)?;
        let properties = model.topics.admin.properties(topic)?;
        let bytes = properties.get(SEGMENT_BYTES)?;
        // A broker of a cluster may lag behind the metadata.
        let known = node_view
            .image
            .config(&Resource::topic(name.to_owned().into()));
        if model.is_cluster() && known.get(SEGMENT_BYTES) != Some(bytes) {
            return None;
        }
        let bytes = bytes.parse().ok()?;
        (bytes > 0).then(|| (bytes, model.topics.admin.altered(topic)))
    }
}

/// The base offset and the next offset of a segment's last batch.
fn last_batch(mut segment: &[u8], base: i64) -> (i64, i64) {
    let mut last = (base, base);
    while let Ok(header) = BatchHeader::decode(segment) {
        last = (header.base_offset.0, header.next_offset().0);
        segment = segment.get(header.size()..).unwrap_or_default();
    }
    last
}

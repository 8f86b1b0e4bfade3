//! A topic with `flush.ms` or `flush.messages` commits records before it syncs them. Checks that the syncs lag by no more than these settings
//! allow.

use std::collections::BTreeMap;

use trialog_core::node::Node;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::medium::Cursor;
use trialog_sim_base::net::MachineId;
use trialog_sim_model::ledger::Obligation;
use trialog_sim_model::observation::{Check, NodeAudit};
use trialog_sim_model::{Log, Model, NodeView};
use trialog_wire::ids::{LeaderEpoch, LogId};

/// The checker of delayed flushes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Flushes {
    /// For each replica in a leader epoch: a time, and its high watermark at that time.
    unflushed: BTreeMap<Key, (u64, i64)>,
}

/// The last field is the flush limits and how often the topic was altered: a change resets it.
type Key = (MachineId, LogId, LeaderEpoch, (u32, u32, u64));

impl Check for Flushes {
    fn on_node_audit(&mut self, audit: &NodeAudit<'_>, model: &mut Model) {
        if let Some(node) = audit.view.node() {
            self.audit_flushes(node, audit.view, model);
        }
    }
}

impl Flushes {
    /// Checks that the broker has synced the records that were committed at an earlier audit.
    fn audit_flushes(&mut self, node: &Node, node_view: &NodeView<'_>, model: &mut Model) {
        for replica in node.partitions().iter().filter(|replica| replica.is_open()) {
            let properties = model.topics.admin.properties(replica.topic_id);
            let value = |name| properties?.get(name)?.parse::<u32>().ok();
            let (ms, records) = match (value("flush.ms"), value("flush.messages")) {
                (Some(ms), _) => (ms, 0),
                (None, Some(records)) => (0, records),
                (None, None) => continue,
            };
            let key = (
                node_view.machine,
                replica.log,
                replica.assignment().leader_epoch,
                (ms, records, model.topics.admin.altered(replica.topic_id)),
            );
            let now = (model.now, replica.high_watermark().0);
            let (since, end) = *self.unflushed.entry(key).or_insert(now);
            // The broker may have yet to learn of the setting.
            let flush = Obligation::metadata_commit(node_view.machines.len(), since)
                .within(u64::from(ms) * MILLISECOND);
            let overdue = model.overdue(flush);
            // After a fault, the log may have other records.
            let is_fault_free = since >= model.ledger.fault_free_since();
            if is_fault_free && overdue.is_none() {
                continue;
            }
            self.unflushed.insert(key, now);
            let dir = format!("{}-{}", replica.topic, replica.index);
            let due = end.min(now.1) - i64::from(records);
            if let Some(overdue) = overdue.filter(|_| is_fault_free)
                && let Some(view) = node.store().view(replica.log)
                && !model
                    .replicas()
                    .is_faulty(node_view.machine, Log::of(replica))
                && let Err(why) = match view.config.compact || model.topics.was_compacted(&dir) {
                    true => {
                        Cursor::default().reach_compacted(node_view.disk, (view.dir, &dir), due)
                    }
                    false => Cursor::default().reach(node_view.disk, (view.dir, &dir), due),
                }
            {
                model.violate_of(
                    model.topics.subject_of_dir(&dir, Some(due - 1)),
                    Invariant::Unsynced.suspected(),
                    format!(
                        "a flush is overdue: {dir} was committed up to {end}, but {why}: {overdue}"
                    ),
                );
            }
        }
    }
}

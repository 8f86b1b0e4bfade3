//! Checks that the records which a replica counts as synced are on its medium.
//!
//! The rules of the high watermark take each node's word for how far its log is synced, and the
//! checker of responses reads only the disk of the node that responds. This one reads the disk of every
//! replica, also of the metadata log, in the step that moves its synced offset.

use std::collections::BTreeMap;

use trialog_base::io::Effect;
use trialog_coordinator::TraceEvent;
use trialog_group::Groups;
use trialog_log::LogView;
use trialog_sim_base::Invariant;
use trialog_sim_base::disk::Disk;
use trialog_sim_base::medium::Cursor;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::node_id;
use trialog_sim_model::Model;
use trialog_sim_model::observation::{Check, Step};
use trialog_sim_model::replicas::ReplicaChange;
use trialog_wire::ids::LogId;

/// The checker of synced offsets.
#[derive(Clone, Debug, Default)]
pub struct SyncedLogs(BTreeMap<(MachineId, LogId), Checked>);

/// How far one log of a running process is checked.
#[derive(Clone, Debug)]
struct Checked {
    dir: String,
    end: i64,
    cursor: Cursor,
}

impl Check for SyncedLogs {
    fn on_replica_change(&mut self, change: &ReplicaChange<'_>, model: &mut Model) {
        let (node, replica) = (change.node, change.replica);
        let has_moved = (change.before).is_none_or(|before| before.durable != change.after.durable);
        if has_moved
            && !replica.is_truncating()
            && let Some(view) = node.store().view(replica.log)
            && (view.acknowledged <= view.durable
                || !(model.topics.rules_in(node.image(), replica.topic_id)).loose_flush)
        {
            let disk = &change.machines[change.machine].disk;
            self.check((change.machine, replica.log), &view, disk, model);
        }
    }

    fn on_step(
        &mut self,
        step: &Step<'_>,
        _: &[Effect],
        _: &mut Vec<TraceEvent<Groups>>,
        model: &mut Model,
    ) {
        let machine = &step.machines[step.machine];
        if let Some(node) = machine.node()
            && let Some(log) = node.quorum().log()
            && let Some(view) = node.store().view(log)
        {
            self.check((step.machine, log), &view, &machine.disk, model);
        }
    }

    fn on_process_end(&mut self, machine: MachineId, _: &mut Model) {
        self.0.retain(|(on, _), _| *on != machine);
    }
}

impl SyncedLogs {
    fn check(
        &mut self,
        key: (MachineId, LogId),
        view: &LogView<'_>,
        disk: &Disk,
        model: &mut Model,
    ) {
        let end = view.acknowledged.0;
        // The contents of a disk that a fault has changed prove nothing about its node.
        if !view.health.is_online() || end <= view.start.0 || disk.was_faulty() {
            return;
        }
        let checked = self.0.entry(key).or_insert_with(|| Checked {
            dir: format!("{}-{}", view.topic, view.partition),
            end: 0,
            cursor: Cursor::default(),
        });
        let previous = std::mem::replace(&mut checked.end, end);
        if end < previous {
            checked.cursor = Cursor::default();
        }
        if end <= previous {
            return;
        }
        let Checked { dir, cursor, .. } = checked;
        // Until a move is durable, the original in another log directory has the records.
        let is_synced = cursor.reach(disk, (view.dir, dir), end).is_ok()
            || (0..disk.roots()).any(|root| cursor.reach_compacted(disk, (root, dir), end).is_ok());
        if !is_synced && let Err(found) = cursor.reach_compacted(disk, (view.dir, dir), end) {
            let message = format!(
                "node {} counts the offsets of {dir} below {end} as synced, so they can be committed, but {found}",
                node_id(key.0)
            );
            let subject = model.topics.subject_of_dir(dir, Some(end - 1));
            model.violate_of(subject, Invariant::Unsynced, message);
        }
    }
}

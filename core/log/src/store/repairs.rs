//! Sets the files of a corrupt log aside, so that the replica can be replicated again. The store's caller decides when that is safe.
//!
//! The directory is renamed to `-stray` with the tag `repairing`, which marks the partition's next log as incomplete, also after a restart.
//! When that log has caught up, or the replica is deleted, the tag becomes `corrupt`. A log that is corrupt before it has caught up is
//! deleted. Only `strays` removes the corrupt files.

use trialog_base::event::{Event, Level, StorageEvent};
use trialog_base::io::Cx;
use trialog_wire::ids::{LogId, NodeId, PartitionIndex, Uuid};

use super::state::LogStore;
use crate::format::LogKey;
use crate::format::names::repaired_name;
use crate::instrumentation::Mark;
use crate::partition::Disposal;

impl LogStore {
    /// Removes a corrupt log from service, to be replicated again from `leader`. An offline log is set aside, and
    /// [`Deleted`](crate::LogEvent::Deleted) follows. An online log only goes offline, and needs another call.
    pub fn start_repair(&mut self, cx: &mut Cx<'_>, id: LogId, leader: NodeId) {
        let Some(view) = self.view(id).filter(|_| !self.io.is_stopping()) else {
            return;
        };
        let (dir, key) = (view.dir, (view.topic_id, view.partition));
        let log = format!("{}-{}", view.topic, view.partition);
        if !view.health.is_offline() {
            let message = format!("{} has a corrupt or missing batch", self.path_of(id));
            self.with_log(cx, id, |log, cx, io| log.take_offline(cx, io, message));
            return;
        }
        let disposal = match self.repairs.unfinished.contains_key(&key) {
            true => Disposal::Remove,
            false => Disposal::Repair,
        };
        if let Some((_, name)) = self.retire_replica(cx, id, disposal) {
            self.repairs.add(dir, name);
        }
        if let Some((dir, name)) = self
            .repairs
            .unfinished
            .get(&key)
            .and_then(|all| all.first())
        {
            let kept = format!("{}/{name}", self.io.path(*dir));
            let started = StorageEvent::RepairStarted { log, leader, kept };
            cx.out.event(Event::Storage(started));
        }
    }

    /// The log directory of a partition's corrupt files, while their replacement is incomplete.
    #[must_use]
    pub fn repair_directory(&self, topic_id: Uuid, partition: PartitionIndex) -> Option<usize> {
        let directories = self.repairs.unfinished.get(&(topic_id, partition))?;
        directories.first().map(|(dir, _)| *dir)
    }

    /// Whether any repair is unfinished.
    #[must_use]
    pub fn has_repairs(&self) -> bool {
        !self.repairs.unfinished.is_empty()
    }

    /// Whether a log replaces a corrupt one, and may be incomplete.
    #[must_use]
    pub fn is_repairing(&self, id: LogId) -> bool {
        let unfinished = &self.repairs.unfinished;
        !unfinished.is_empty()
            && (self.logs.get(id)).is_some_and(|log| unfinished.contains_key(&log.identity().key()))
    }

    /// Notifies the operator, once per repair, if the disk with the corrupt files that a log replaces is full.
    pub fn report_repair_on_full_disk(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(identity) = self.logs.get(id).map(|log| log.identity()) else {
            return;
        };
        let key = identity.key();
        let mut directories = self.repairs.unfinished.get(&key).into_iter().flatten();
        let Some((dir, name)) = directories.find(|(dir, _)| self.is_full(*dir)) else {
            return;
        };
        if self.repairs.reported_full.insert(key) {
            let (log, path) = (identity.name(), self.io.path(*dir));
            let message = format!(
                "The repair of {log} is waiting for space: {path} is full. The corrupt files in {path}/{name} are kept until other replicas have confirmed their records. Free space on that disk, or move those files to another disk and leave their directory in place"
            );
            self.io.report(cx, Level::Error, message);
        }
    }

    /// Records that a log has caught up, if it replaces a corrupt one.
    pub fn finish_repair(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(identity) = self.logs.get(id).map(|log| log.identity()) else {
            return;
        };
        let (key, name) = (identity.key(), identity.name());
        if !self.repairs.unfinished.contains_key(&key) {
            return;
        }
        for kept in self.end_repair(cx, key) {
            let log = name.clone();
            cx.out.mark(Mark::ReplicaRepaired);
            cx.out
                .event(Event::Storage(StorageEvent::Repaired { log, kept }));
        }
    }

    /// Cancels the repair of a replica that is being deleted, so that a later replica of the partition does not count as incomplete.
    pub(super) fn cancel_repair(&mut self, cx: &mut Cx<'_>, id: LogId) {
        // An incomplete log that cannot be deleted now still needs its marker at the next startup.
        let Some(view) = self
            .view(id)
            .filter(|view| self.io.is_running(view.dir))
            .filter(|_| self.is_repairing(id))
        else {
            return;
        };
        self.abandon_repair(cx, view.topic_id, view.partition);
    }

    /// Cancels the repair of a partition of which this broker has no replica any more.
    pub fn abandon_repair(&mut self, cx: &mut Cx<'_>, topic_id: Uuid, partition: PartitionIndex) {
        for kept in self.end_repair(cx, (topic_id, partition)) {
            let message = format!(
                "A repair is cancelled, because the replica is deleted from this broker. The corrupt files are kept in {kept} until the other replicas have confirmed their records"
            );
            self.io.report(cx, Level::Warn, message);
        }
    }

    /// Changes the tag of a partition's `repairing` directories to `corrupt`, and returns their new paths.
    pub(super) fn end_repair(&mut self, cx: &mut Cx<'_>, key: LogKey) -> Vec<String> {
        self.repairs.reported_full.remove(&key);
        let mut paths = Vec::new();
        for (dir, from) in self.repairs.unfinished.remove(&key).unwrap_or_default() {
            let (io, to) = (&mut self.io, repaired_name(from.as_str()));
            paths.push(format!("{}/{to}", io.path(dir)));
            // If the rename is lost, the partition's log counts as incomplete after the next startup, until it has caught up.
            if io.is_running(dir) {
                let rename = io.volumes[dir].root.rename(from.clone(), to.clone());
                io.ops.detach(cx, rename.op);
                self.on_repair_renamed(cx, key, &from, &to);
            }
        }
        paths
    }
}

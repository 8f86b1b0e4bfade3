//! Follows repairs and moves between log directories, and checks each completed move.

use trialog_core::event::StorageEvent;
use trialog_core::ids::{NodeId, PartitionIndex, Uuid};

use super::World;
use crate::check::{Invariant, Subject, moved};
use crate::machine::path;
use crate::net::MachineId;

impl World {
    pub(super) fn on_storage_event(&mut self, machine: MachineId, event: &StorageEvent) {
        let subject = self.checker.subject_of_dir(event.log(), None);
        match (event, subject) {
            (StorageEvent::RepairStarted { .. }, Subject::Partition(tp, _)) => {
                self.checker.repair_started(machine, tp)
            }
            (StorageEvent::Repaired { .. }, Subject::Partition(tp, _)) => {
                self.checker.repaired(machine, tp)
            }
            (StorageEvent::Moved { log, .. }, subject) => {
                self.checker.log_moved(machine, log);
                // A fault may have changed the original after it was copied.
                let is_damaged = matches!(subject, Subject::Partition(tp, _)
                    if self.checker.is_corrupt_on(machine, tp) || self.checker.has_corrupt_time_index(tp));
                if let Some((invariant, message)) = self.check_move(machine, log, is_damaged) {
                    self.checker.violate_of(subject, invariant, message);
                }
            }
            _ => {}
        }
    }

    /// The paths of a log's directories, one a line. Of a tag such as `.corrupt-…-stray`, only the words are shown.
    /// A `repairing` directory without files is marked as `empty`.
    pub(crate) fn script_directories(&self, machine: MachineId, dir: &str) -> String {
        let disk = &self.machines[machine].disk;
        let mut paths = Vec::new();
        for root in 0..disk.roots() {
            for name in disk.list(root, &[]).unwrap_or_default() {
                let (log, tag) = name.rsplit_once('.').unwrap_or((&name, ""));
                let words = tag.split('-').filter(|word| {
                    ["repairing", "corrupt", "stray", "future", "delete"].contains(word)
                });
                let mut line = [vec![&*format!("{}/{log}", path(root))], words.collect()]
                    .concat()
                    .join(" ");
                let files = disk.list(root, &[name.as_str()]).unwrap_or_default();
                if tag.starts_with("repairing-") && files.is_empty() {
                    line.push_str(" empty");
                }
                paths.extend((log == dir).then_some(line));
            }
        }
        paths.sort_unstable();
        match paths.is_empty() {
            true => "none".to_owned(),
            false => paths.join("\n"),
        }
    }

    /// A broker that is still moving a log.
    pub(super) fn moving_broker(&self) -> Option<MachineId> {
        let mut nodes = self.machines.iter().map(|machine| machine.node());
        nodes.position(|node| node.is_some_and(|node| node.store().move_count() > 0))
    }

    fn check_move(
        &self,
        machine: MachineId,
        dir: &str,
        is_damaged: bool,
    ) -> Option<(Invariant, String)> {
        let (node, disk) = (self.machines[machine].node()?, &self.machines[machine].disk);
        let (name, index) = dir.rsplit_once('-')?;
        let (topic, index) = (node.image().topics.by_name(name)?, index.parse().ok()?);
        let store = node.store();
        let view = store.view(store.find(topic.id, PartitionIndex(index))?)?;
        let assigned = topic
            .partitions
            .get(&index)?
            .directory(NodeId(node.config().node_id()))?;
        // The broker may have reported the replica as lost since the assignment.
        if Some(assigned) != store.directory_id(view.dir) && assigned != Uuid::LOST {
            let message =
                format!("{dir} has moved, but the metadata assigns it to log directory {assigned}");
            return Some((Invariant::Assignment, message));
        }
        let source =
            (0..disk.roots()).find(|root| *root != view.dir && disk.list(*root, &[dir]).is_some());
        let difference =
            moved::equals_original(disk, source.filter(|_| !is_damaged)?, &view).err()?;
        Some((Invariant::Unsynced, difference))
    }
}

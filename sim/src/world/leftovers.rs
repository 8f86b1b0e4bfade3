//! Logs that a node finds at startup and must not serve: an outdated duplicate in another log directory, and an unreadable log of a deleted topic.

use trialog_core::ids::{NodeId, Uuid};
use trialog_core::io::{DiskOp, Name};

use super::node::newest;
use super::{Event, Stage, World};
use crate::check::{About, Invariant};
use crate::choice::Subsystem;
use crate::client::SECOND;
use crate::faults::Fault;
use crate::net::MachineId;

const PARTITION_METADATA: &str = "partition.metadata";

/// The leftovers that are waiting to be injected.
#[derive(Debug, Default)]
pub(super) struct Leftovers {
    duplicate: Option<Duplicate>,
    /// The deleted topics whose logs were left unreadable.
    deleted: Vec<(MachineId, Uuid)>,
    /// The next node that deletes the log of a deleted topic crashes, and that log becomes unreadable.
    pub(super) interrupts_deletion: bool,
}

/// The synced files of a log, which appear in the machine's other log directory at its next start.
#[derive(Debug)]
struct Duplicate {
    machine: MachineId,
    root: usize,
    dir: String,
    files: Vec<(String, Vec<u8>)>,
}

impl World {
    /// Copies a log of a machine with two log directories. The process crashes when the copy is a few seconds old.
    pub(super) fn duplicate_log(&mut self, machine: MachineId) {
        let disk = &self.machines[machine].disk;
        if disk.roots() != 2 {
            return;
        }
        let logs = self.partitions(machine);
        let logs: Vec<_> = logs
            .filter(|(root, dir, _)| self.is_assigned_to(machine, *root, dir) == Some(true))
            .collect();
        let nth = self
            .choices
            .below(logs.len() as u64, Subsystem::FaultShape, 701);
        let Some((root, dir, _)) = logs.into_iter().nth(usize::try_from(nth).unwrap_or(0)) else {
            return;
        };
        let files = disk.lasting(root, &dir).into_iter();
        let files = files
            .map(|(name, content)| (name.to_owned(), content.to_vec()))
            .collect();
        self.leftovers.duplicate = Some(Duplicate {
            machine,
            root,
            dir,
            files,
        });
        self.schedule(
            self.now + 2 * SECOND,
            Event::Death(machine, Fault::ProcessCrash),
        );
    }

    /// Does the metadata place the log `dir` of a machine in the log directory `root`?
    fn is_assigned_to(&self, machine: MachineId, root: usize, dir: &str) -> Option<bool> {
        let (name, index) = dir.rsplit_once('-')?;
        let topic = newest(&self.machines)?.topics.by_name(name)?;
        let state = topic.partitions.get(&index.parse().ok()?)?;
        let assigned = state.directory(NodeId(i32::try_from(machine + 1).ok()?));
        Some(assigned == self.machines[machine].node()?.store().directory_id(root))
    }

    /// The machine is about to start: installs the duplicate, if the original is still there.
    pub(super) fn install_duplicate(&mut self, machine: MachineId) {
        let duplicate = self
            .leftovers
            .duplicate
            .take_if(|duplicate| duplicate.machine == machine);
        let Some(Duplicate {
            root, dir, files, ..
        }) = duplicate.filter(|_| self.stage == Stage::Safety)
        else {
            return;
        };
        let (disk, other) = (&mut self.machines[machine].disk, 1 - root);
        let is_free = disk.list(other, &[&dir]).is_none() && disk.lasting(other, &dir).is_empty();
        if !is_free || disk.content(root, &[&dir], PARTITION_METADATA).is_none() {
            return;
        }
        for (name, content) in files {
            if let Some(name) = Name::new(name) {
                disk.install(other, Name::new(&dir).as_ref(), &name, &content);
            }
        }
        self.fault_of(machine, About::Node, || {
            format!("an older copy of {dir} appears in log directory {other}")
        });
        self.count(Fault::DuplicateLog.name());
    }

    /// A node issues `op`. If that starts to delete a log of a deleted topic, the node may crash and leave the log unreadable.
    pub(super) fn interrupt_deletion(&mut self, machine: MachineId, op: &DiskOp) {
        if self.leftovers.interrupts_deletion
            && self.stage == Stage::Safety
            && let DiskOp::Rename { dir, from, to } = op
            && to.as_str().ends_with("-delete")
            && let Ok(root) = usize::try_from(dir.0)
            && let Some(topic) = self.deleted_topic_of(machine, root, from.as_str())
        {
            self.leftovers.interrupts_deletion = false;
            self.leftovers.deleted.push((machine, topic));
            self.machines[machine]
                .disk
                .spoil(root, &[from.as_str()], PARTITION_METADATA, 0);
            self.fault_of(machine, About::Node, || {
                format!("{from}/{PARTITION_METADATA} becomes unreadable before its deletion")
            });
            self.count(Fault::UnreadableLeftover.name());
            self.schedule(self.now, Event::Death(machine, Fault::ProcessCrash));
        }
    }

    /// A node starts to serve. It must have given up the logs of deleted topics, whose directory names a later topic needs.
    pub(super) fn check_leftovers(&mut self, machine: MachineId) {
        let Some(node) = self.machines[machine].node() else {
            return;
        };
        let mut logs = node.store().logs().filter_map(|log| node.store().view(log));
        if let Some(log) =
            logs.find(|log| self.leftovers.deleted.contains(&(machine, log.topic_id)))
        {
            let message = format!(
                "node {} keeps the log {}-{} of a deleted topic",
                machine + 1,
                log.topic,
                log.partition
            );
            self.checker.violate(Invariant::Replay, message);
        }
    }

    fn deleted_topic_of(&self, machine: MachineId, root: usize, dir: &str) -> Option<Uuid> {
        let machine = &self.machines[machine];
        let text = str::from_utf8(machine.disk.content(root, &[dir], PARTITION_METADATA)?).ok()?;
        let id: Uuid = text.split_whitespace().last()?.parse().ok()?;
        let node = machine.node().filter(|node| node.is_ready())?;
        node.image().topics.by_id(id).is_none().then_some(id)
    }
}

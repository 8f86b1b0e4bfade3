//! The scenario commands that list, back up, damage and destroy the disks of a machine.

use trialog_base::io::Input;
use trialog_log::DiskUsage;
use trialog_log::format::names::{LOG, STRAY_SUFFIX};
use trialog_sim_base::damage::{Cell, Extent, How};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::path;
use trialog_sim_model::image::METADATA_LOG;

use super::Runner;
use crate::world::actors::inject::{Disasters, LostMetadata, SecondQuorum, damage};
use crate::world::actors::tiering::Tiering;

impl Runner {
    /// The paths of a log's directories, one a line. Of a tag such as `.corrupt-…-stray`, only the words are shown.
    /// A `repairing` directory without files is marked as `empty`.
    pub(crate) fn directories(&self, machine: MachineId, dir: &str) -> String {
        let disk = &self.env.machines[machine].disk;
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

    pub(crate) fn stray_segments(&self, machine: MachineId, dir: &str) -> String {
        let disk = &self.env.machines[machine].disk;
        let mut count = 0;
        for root in 0..disk.roots() {
            for name in disk.list(root, &[]).unwrap_or_default() {
                let (log, tag) = name.rsplit_once('.').unwrap_or_default();
                if log == dir && tag.ends_with(STRAY_SUFFIX) {
                    let files = disk.list(root, &[name.as_str()]).unwrap_or_default();
                    count += files.iter().filter(|file| file.ends_with(LOG)).count();
                }
            }
        }
        format!("{count} segments")
    }

    /// Reports the free space of all log directories to a node, which forgets it at a restart.
    /// Writes still succeed.
    pub(crate) fn report_usage(&mut self, machine: MachineId, usage: DiskUsage) -> String {
        if !self.env.machines[machine].runs() {
            return format!("node {} is down", machine + 1);
        }
        for root in 0..self.env.machines[machine].disk.roots() {
            let input = Input::DiskUsage {
                dir: u32::try_from(root).expect("a machine has few log directories"),
                total_bytes: usage.total_bytes,
                usable_bytes: usage.usable_bytes,
            };
            self.env.step_node(machine, input);
        }
        "reported".to_owned()
    }

    pub(crate) fn disable_allocation(&mut self, machine: MachineId) -> String {
        self.env.machines[machine].disk.disable_allocation();
        "only writes take space".to_owned()
    }

    pub(crate) fn ignore_case(&mut self, machine: MachineId) -> String {
        self.env.machines[machine].disk.ignore_case();
        "case is ignored".to_owned()
    }

    /// Deletes a file in `__cluster_metadata-0` of machines that are down.
    pub(crate) fn remove_file(&mut self, name: &str, machines: &[MachineId]) -> String {
        for at in machines {
            let machine = &mut self.env.machines[*at];
            if machine.runs() {
                return format!("node {} is running", at + 1);
            }
            if !machine.disk.remove(0, METADATA_LOG, name) {
                return format!("node {} has no {name}", at + 1);
            }
            machine.disk.note_fault();
        }
        "removed".to_owned()
    }

    /// Damages the newest file of a kind on a machine that is down. Older versions come from its backup.
    pub(crate) fn damage(
        &mut self,
        machine: MachineId,
        cell: Cell,
        log: Option<&str>,
        extent: Extent,
    ) -> String {
        if self.env.machines[machine].runs() {
            return format!("node {} is running", machine + 1);
        }
        let prefix = log.map(|log| format!("{log}/")).unwrap_or_default();
        for root in 0..self.env.machines[machine].disk.roots() {
            let backup = self.env.actor::<Disasters>().backup(machine);
            let older = backup.map(|disk| disk.snapshot(root)).unwrap_or_default();
            let now = self.env.machines[machine].disk.snapshot(root);
            let mut targets = now.targets(cell, &older);
            targets.retain(|path| path.starts_with(&prefix));
            // A pattern takes entire files, so the count selects the file.
            let depth = if cell.how == How::Matched {
                extent.depth
            } else {
                1
            };
            if let Some(path) = targets.get(targets.len().saturating_sub(depth)) {
                damage::apply(
                    &mut self.env,
                    machine,
                    root,
                    &now.damage(cell, path, extent, &older),
                );
                return "damaged".to_owned();
            }
        }
        format!("node {} has no file for {cell}", machine + 1)
    }

    pub(crate) fn back_up(&mut self, machine: MachineId) -> String {
        self.env
            .with(|disasters: &mut Disasters, env| disasters.back_up(env, machine));
        "backed up".to_owned()
    }

    pub(crate) fn lose_objects(&mut self, topic: &str) -> String {
        let lose = |tiering: &mut Tiering, _: &mut _| tiering.lose_objects(topic);
        format!("{} objects lost", self.env.with(lose))
    }

    pub(crate) fn deleted_objects(&self) -> String {
        format!("{} deletions", self.env.actor::<Tiering>().deletions())
    }

    pub(crate) fn destroy_disks(&mut self, machine: MachineId, fault: Fault) -> String {
        let result = self
            .env
            .with(|disasters: &mut Disasters, env| disasters.destroy_disks(env, machine, fault));
        if result.is_ok() {
            self.env.host.checker.disks_destroyed(machine);
        }
        result.err().unwrap_or("done").to_owned()
    }

    pub(crate) fn format_standalone(&mut self, machine: MachineId) -> String {
        let machine = &mut self.env.machines[machine];
        if machine.runs() || !machine.config().voters().is_empty() {
            return "the node is running, or its quorum is static".to_owned();
        }
        machine.format_standalone();
        self.env
            .with(|second: &mut SecondQuorum, _| second.expect());
        "done".to_owned()
    }

    pub(crate) fn reformat(&mut self, machine: MachineId) -> String {
        if self.env.machines[machine].runs() {
            return "the node is running".to_owned();
        }
        self.env.machines[machine].reformat();
        self.env.host.checker.disks_destroyed(machine);
        "done".to_owned()
    }

    pub(crate) fn renumber_inodes(&mut self, machine: MachineId) -> String {
        self.env.machines[machine].fingerprint += 1;
        "done".to_owned()
    }

    pub(crate) fn omit(&mut self, machine: MachineId, name: &str) -> String {
        let machine = &mut self.env.machines[machine];
        let is_optional = name.starts_with("log.retention.") || name.starts_with("log.cleaner.");
        if machine.runs() || !is_optional {
            return "the node is running, or the property is not about retention".to_owned();
        }
        machine.omit(name);
        "done".to_owned()
    }

    pub(crate) fn survivors(&mut self) -> String {
        self.env
            .with(|lost: &mut LostMetadata, env| lost.describe_survivors(env))
    }
}

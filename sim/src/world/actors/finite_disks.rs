//! Gives the nodes finite disks if the plan says so, and checks how they use that space.
//!
//! A real disk also holds the journal, the reserve and other programs' files, which may grow at the
//! worst time. So once a repair waits, *other files* take free space until all repairs have ended.
//! They only lower the reported space, so they make no write fail.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Input;
use trialog_log::StrayKind;
use trialog_log::format::names::DELETE_SUFFIX;
use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::disk::{Space, Usage};
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_env::{Actor, Hook, Signal};
use trialog_sim_machine::node_id;
use trialog_wire::ids::NodeId;

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

/// A simulated disk fills much faster than a real one, whose driver measures it once a second.
const REPORT_INTERVAL: u64 = 200 * MILLISECOND;
/// An operator enlarges a disk once its node has reported for so long that a stray keeps a repair or a
/// move between log directories from fitting.
const OPERATOR_DELAY: u64 = 10 * SECOND;
/// A node has so long to rename the folder of a replica that has moved away during the final read.
const DELETION_TIME_MAX: u64 = SECOND;
/// The live logs and the other files take this much of a disk together.
const OTHER_FILES_UP_TO_PERCENT: u8 = 88;
const ENLARGED: Space = Space {
    total_bytes: 1 << 40,
    usable_bytes: 1 << 39,
};

#[derive(Clone, Debug, Default)]
pub struct FiniteDisks {
    /// `None`: the disks have no limit, and nothing is checked.
    usage_percent: Option<u8>,
    /// What each running node knows of its log directories.
    reported: BTreeMap<(MachineId, usize), Space>,
    blocked_since: BTreeMap<MachineId, u64>,
    enlarged: BTreeSet<MachineId>,
    /// The machines that have had other files during their current repairs, and if they still do.
    other_files: BTreeMap<MachineId, OtherFiles>,
    /// Since when the end of the run has waited for a folder's deletion.
    leftover_since: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OtherFiles {
    Present,
    Removed,
}

impl Actor<Simulation> for FiniteDisks {
    fn start(&mut self, env: &mut Env, plan: &Plan) {
        self.usage_percent = plan.disk_usage_percent;
        if self.usage_percent.is_some() {
            env.set_timer::<Self>(env.now + REPORT_INTERVAL);
        }
    }

    fn on_timer(&mut self, env: &mut Env) {
        for machine in 0..env.machines.len() {
            self.enlarge_if_blocked(env, machine);
            self.update_other_files(env, machine);
            self.report(env, machine);
        }
        env.set_timer::<Self>(env.now + REPORT_INTERVAL);
    }

    fn hooks(&self) -> &'static [Hook] {
        match self.usage_percent {
            Some(_) => &[Hook::Process, Hook::Stepped],
            None => &[],
        }
    }

    fn observe(&mut self, env: &mut Env, machine: MachineId, signal: &mut Signal<'_>) {
        match (signal, self.usage_percent) {
            // A fault may have replaced the disk.
            (Signal::Starting { .. }, Some(percent)) => {
                let percent = (!self.enlarged.contains(&machine)).then_some(percent);
                env.machines[machine].disk.set_usage_percent(percent);
                self.reported.retain(|(owner, _), _| *owner != machine);
            }
            (Signal::Stepped, _) => {
                if let Some(message) = rejected_writes(env, machine) {
                    env.host.checker.violate_of(
                        Subject::Node(machine),
                        Invariant::DiskSpace,
                        message,
                    );
                }
            }
            _ => {}
        }
    }
}

impl FiniteDisks {
    /// Sends the changes of the free space, as the driver does.
    fn report(&mut self, env: &mut Env, machine: MachineId) {
        for root in 0..env.machines[machine].disk.roots() {
            if !env.machines[machine].runs() {
                return;
            }
            let mut usage = env.machines[machine].disk.space(root).unwrap_or(ENLARGED);
            if self.other_files.get(&machine) == Some(&OtherFiles::Present) {
                let live_percent = self.usage_percent.unwrap_or_default();
                let percent = OTHER_FILES_UP_TO_PERCENT.saturating_sub(live_percent);
                let bytes = usage.total_bytes * u64::from(percent) / 100;
                usage.usable_bytes = usage.usable_bytes.saturating_sub(bytes);
            }
            if self.reported.insert((machine, root), usage) != Some(usage) {
                let input = Input::DiskUsage {
                    dir: u32::try_from(root).expect("a machine has few log directories"),
                    total_bytes: usage.total_bytes,
                    usable_bytes: usage.usable_bytes,
                };
                env.step_for(self, machine, input);
            }
        }
    }

    /// An operator removes the other files if a repair lacks more than all corrupt logs can free.
    fn update_other_files(&mut self, env: &Env, machine: MachineId) {
        let Some(node) = env.machines[machine].node() else {
            return;
        };
        // The rule below takes all repairs of a machine for those of one disk.
        if !node.store().has_repairs() || env.machines[machine].disk.roots() > 1 {
            self.other_files.remove(&machine);
        } else if let Some(missing_bytes) = node.repair_shortfall_bytes() {
            let strays = node.store().strays();
            let corrupt = strays.filter(|stray| stray.kind == StrayKind::Repairing);
            let sizes = corrupt.filter_map(|stray| stray.size);
            let files = self
                .other_files
                .entry(machine)
                .or_insert(OtherFiles::Present);
            if missing_bytes > sizes.map(|size| size.segment_bytes).sum() {
                *files = OtherFiles::Removed;
            }
        }
    }

    /// Without the proof for a stray, a repair may rightly wait for ever. `trialog status` then
    /// advises a larger disk.
    fn enlarge_if_blocked(&mut self, env: &mut Env, machine: MachineId) {
        let is_blocked = env.machines[machine].node().is_some_and(|node| {
            let mut strays = node.store().strays();
            let mut logs = node.store().logs();
            let needs_space = node.repair_shortfall_bytes().is_some()
                || logs.any(|log| node.store().move_of(log).is_some());
            needs_space && strays.any(|stray| node.stray_deletion().obstacle(stray.id).is_some())
        });
        if !is_blocked {
            self.blocked_since.remove(&machine);
        } else if env.now >= *self.blocked_since.entry(machine).or_insert(env.now) + OPERATOR_DELAY
        {
            self.enlarged.insert(machine);
            env.machines[machine].disk.set_usage_percent(None);
        }
    }

    /// Whether the [audit](FiniteDisks::audit) must wait, because a deletion may be under way.
    pub fn awaits_deletion(&mut self, env: &Env) -> bool {
        let mut machines = 0..env.machines.len();
        if self.usage_percent.is_none() || machines.all(|machine| leftover(env, machine).is_none())
        {
            self.leftover_since = None;
            return false;
        }
        env.now < *self.leftover_since.get_or_insert(env.now) + DELETION_TIME_MAX
    }

    /// After the final read, every folder must hold a log of its node, wait for its deletion, or be
    /// a stray that the node reports.
    pub fn audit(&self, env: &mut Env) {
        if self.usage_percent.is_none() {
            return;
        }
        for machine in 0..env.machines.len() {
            if let Some(folder) = leftover(env, machine) {
                let node = node_id(machine);
                let message = format!(
                    "node {node} keeps {folder}, which is neither a replica nor a stray that it reports"
                );
                env.host
                    .checker
                    .violate_of(Subject::Node(machine), Invariant::DiskSpace, message);
            }
        }
    }
}

fn leftover(env: &Env, machine: MachineId) -> Option<String> {
    let (store, disk) = (
        env.machines[machine].node()?.store(),
        &env.machines[machine].disk,
    );
    let logs = store.logs().filter_map(|log| store.view(log));
    let mut logs =
        Vec::from_iter(logs.map(|log| (log.dir, format!("{}-{}", log.topic, log.partition))));
    logs.extend(
        store
            .strays()
            .map(|stray| (stray.dir, stray.name.to_string())),
    );
    let entries = (0..disk.roots()).flat_map(|root| {
        let names = disk.list(root, &[]).unwrap_or_default();
        names.into_iter().map(move |name| (root, name))
    });
    let mut folders = entries.filter(|(root, name)| disk.list(*root, &[name]).is_some());
    let (_, name) =
        folders.find(|folder| !logs.contains(folder) && !folder.1.ends_with(DELETE_SUFFIX))?;
    Some(name)
}

/// Describes an in-sync replica that rejects writes because surplus logs have filled its disk.
fn rejected_writes(env: &Env, machine: MachineId) -> Option<String> {
    let (node, id) = (env.machines[machine].node()?, node_id(machine));
    let mut shortages = env.machines[machine].disk.shortages().iter();
    let (root, usage) = shortages.find(|(root, _)| node.store().is_full(**root))?;
    let healthy = node.partitions().iter().find(|replica| {
        let log = node.store().view(replica.log);
        replica.is_open()
            && replica.assignment().isr.contains(&NodeId(id))
            && log.is_some_and(|log| log.dir == *root)
    })?;
    Some(format!(
        "node {id} has no space for writes to its healthy replica of {}-{}: its live logs take {} bytes, beside {}",
        healthy.topic,
        healthy.index,
        usage.live_bytes,
        describe_surplus(usage)
    ))
}

fn describe_surplus(usage: &Usage) -> String {
    let folders = Vec::from_iter(usage.surplus.keys().map(String::as_str));
    format!("{} bytes in {}", usage.surplus_bytes(), folders.join(", "))
}

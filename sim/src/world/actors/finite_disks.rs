//! Gives the nodes finite disks if the plan says so, and checks how they use that space.

use trialog_core::ids::NodeId;
use trialog_core::log::format::names::DELETE_SUFFIX;
use trialog_sim_base::Invariant;
use trialog_sim_base::disk::Usage;
use trialog_sim_base::machine::node_id;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::{Actor, Hook, Signal};

use crate::plan::Plan;
use crate::world::host::{Env, Simulation};

#[derive(Clone, Debug, Default)]
pub struct FiniteDisks {
    /// `None`: the disks have no limit, and nothing is checked.
    usage_percent: Option<u8>,
}

impl Actor<Simulation> for FiniteDisks {
    fn start(&mut self, _: &mut Env, plan: &Plan) {
        self.usage_percent = plan.disk_usage_percent;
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
                env.machines[machine].disk.set_usage_percent(percent);
            }
            (Signal::Stepped, _) => {
                if let Some(message) = rejected_writes(env, machine) {
                    env.host.checker.violate(Invariant::DiskSpace, message);
                }
            }
            _ => {}
        }
    }
}

impl FiniteDisks {
    /// After the final read, every folder must hold a log of its node, or wait for its deletion.
    pub fn audit(&self, env: &mut Env) {
        if self.usage_percent.is_none() {
            return;
        }
        for machine in 0..env.machines.len() {
            if let Some(folder) = leftover(env, machine) {
                let node = node_id(machine);
                let message = format!("node {node} keeps {folder}, which is none of its replicas");
                env.host.checker.violate(Invariant::DiskSpace, message);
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
    let logs =
        Vec::from_iter(logs.map(|log| (log.dir, format!("{}-{}", log.topic, log.partition))));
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

//! `duplicate-log`: a node crashes, and finds an outdated copy of a log in its other log directory.

use trialog_base::io::Name;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::{Signal, newest};
use trialog_sim_trace::Injection;
use trialog_wire::ids::NodeId;

use super::{Active, Done, Targeted};
use crate::world::actors::inject::corruption::has_future;
use crate::world::host::{Env, partition_dirs};

/// The synced files of a log.
#[derive(Clone, Debug)]
struct Duplicate {
    root: usize,
    dir: String,
    files: Vec<(String, Vec<u8>)>,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    let (machine, disk) = (fault.machine, &env.machines[fault.machine].disk);
    let logs = partition_dirs(env, machine).filter(|(root, dir, _)| {
        disk.roots() == 2 && is_assigned_to(env, machine, *root, dir) == Some(true)
    });
    let Some((root, dir, _)) = fault.draws.choose(logs) else {
        return;
    };
    let files = disk
        .durable_files(root, &dir)
        .into_iter()
        .map(|(name, content)| (name.to_owned(), content.to_vec()))
        .collect();
    inject_after(env, 2 * SECOND, fault.step(Fault::ProcessCrash, machine));
    super::arm(env, fault, Duplicate { root, dir, files });
}

impl Targeted for Duplicate {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        (matches!(signal, Signal::Starting { .. }) && machine == fault.machine).then_some(())?;
        let (disk, dir, other) = (
            &mut env.machines[machine].disk,
            self.dir.as_str(),
            1 - self.root,
        );
        let is_free =
            disk.list(other, &[dir]).is_none() && disk.durable_files(other, dir).is_empty();
        // During a move the metadata may name the other directory.
        if is_free
            && !has_future(disk, dir)
            && disk
                .content(self.root, &[dir], "partition.metadata")
                .is_some()
        {
            for (name, content) in &self.files {
                if let Some(name) = Name::new(name) {
                    disk.install(other, Name::new(dir).as_ref(), &name, content);
                    disk.note_fault();
                }
            }
            env.emit_fault(machine, || Injection::DuplicateLog {
                log: dir.to_owned(),
                directory: other,
            });
            env.count(fault.name());
        }
        Some(Done)
    }
}

/// Does the metadata place the log `dir` of a machine in the log directory `root`?
fn is_assigned_to(env: &Env, machine: MachineId, root: usize, dir: &str) -> Option<bool> {
    let (name, index) = dir.rsplit_once('-')?;
    let topic = newest(&env.machines)?.topics.by_name(name)?;
    let state = topic.partitions.get(&index.parse().ok()?)?;
    let assigned = state.directory(NodeId(i32::try_from(machine + 1).ok()?));
    Some(assigned == env.machines[machine].node()?.store().directory_id(root))
}

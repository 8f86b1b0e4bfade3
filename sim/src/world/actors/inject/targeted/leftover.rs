//! `unreadable-leftover`: a node crashes as it starts to delete a log of a deleted topic, and that log becomes unreadable.

use trialog_base::io::DiskOp;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_trace::Injection;
use trialog_wire::ids::Uuid;

use super::{Active, Done, Targeted};
use crate::world::host::Env;

const PARTITION_METADATA: &str = "partition.metadata";

#[derive(Clone, Debug)]
struct Leftover {
    /// The machine and the topic, once the log is unreadable.
    damaged: Option<(MachineId, Uuid)>,
}

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, Leftover { damaged: None });
}

impl Targeted for Leftover {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        if let Some((victim, topic)) = self.damaged {
            // The node must give up the log at every start, because a later topic needs its directory name.
            (matches!(signal, Signal::Ready) && machine == victim).then_some(())?;
            let store = env.machines[machine].node()?.store();
            let log = store
                .logs()
                .filter_map(|log| store.view(log))
                .find(|log| log.topic_id == topic)?;
            let message = format!(
                "node {} keeps the log {}-{} of a deleted topic",
                machine + 1,
                log.topic,
                log.partition
            );
            env.host
                .checker
                .violate_of(Subject::Node(machine), Invariant::Replay, message);
            return Some(Done);
        }
        let Signal::DiskRequest(DiskOp::Rename { dir, from, to }) = signal else {
            return None;
        };
        let root = usize::try_from(dir.0)
            .ok()
            .filter(|_| to.as_str().ends_with("-delete"))?;
        self.damaged = Some((
            machine,
            deleted_topic_of(env, machine, root, from.as_str())?,
        ));
        env.machines[machine]
            .disk
            .make_unreadable(root, &[from.as_str()], PARTITION_METADATA, 0);
        env.emit_fault(machine, || Injection::Corruption {
            fault: fault.name(),
            path: format!("{from}/{PARTITION_METADATA}"),
            byte: None,
        });
        env.count(fault.name());
        inject_after(env, 0, fault.step(Fault::ProcessCrash, machine));
        None
    }

    fn has_begun(&self) -> bool {
        self.damaged.is_some()
    }
}

fn deleted_topic_of(env: &Env, machine: MachineId, root: usize, dir: &str) -> Option<Uuid> {
    let machine = &env.machines[machine];
    let text = str::from_utf8(machine.disk.content(root, &[dir], PARTITION_METADATA)?).ok()?;
    let id: Uuid = text.split_whitespace().last()?.parse().ok()?;
    let node = machine.node().filter(|node| node.is_ready())?;
    node.image().topics.by_id(id).is_none().then_some(id)
}

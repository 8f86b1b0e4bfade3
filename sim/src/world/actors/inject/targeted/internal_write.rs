//! `internal-write-fails`: the leader of an internal topic cannot complete a write.
//!
//! The topic is drawn first, so that one with few writes is hit as often as the offsets. Without
//! disk space, the next appends are rejected. In isolation, the write times out, and a new leader
//! may truncate it.

use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::disk::exhaust;
use trialog_sim_env::inject::network::isolate;
use trialog_sim_env::{Signal, newest};
use trialog_sim_trace::Injection;
use trialog_wire::ids::Uuid;

use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct InternalWrite {
    topic: Uuid,
}

pub fn arm(env: &mut Env, mut fault: Active) {
    let internal = newest(&env.machines)
        .into_iter()
        .flat_map(|image| image.topics.iter())
        .filter(|topic| topic.name.starts_with("__"))
        .map(|topic| topic.id);
    if let Some(topic) = fault.draws.choose(internal) {
        super::arm(env, fault, InternalWrite { topic });
    }
}

impl Targeted for InternalWrite {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        matches!(signal, Signal::Stepped).then_some(())?;
        let node = env.machines[machine].node()?;
        let replica = node.partitions().iter().find(|replica| {
            replica.topic_id == self.topic
                && replica.leads()
                && node
                    .store()
                    .view(replica.log)
                    .is_some_and(|log| log.end > replica.high_watermark())
        })?;
        let has_followers = replica.assignment().isr.len() > 1;
        env.emit_fault(machine, || Injection::Begin {
            fault: fault.name(),
        });
        env.count(fault.name());
        if has_followers && fault.draws.one_in(2) {
            isolate(env, machine, fault.duration);
        } else {
            fault.machine = machine;
            exhaust(env, fault);
        }
        Some(Done)
    }
}

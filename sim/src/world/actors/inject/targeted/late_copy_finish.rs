//! `late-copy-finish`: repeats the COPY_SEGMENT_FINISHED of a segment that is being deleted. Nothing fences the retries of a former leader.

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::machine_of;
use trialog_sim_trace::Injection;

use super::diverged_uploads::produce;
use super::{Active, Done, Targeted};
use crate::world::actors::tiering::Tiering;
use crate::world::host::Env;

const ACKS_ALL: i16 = -1;

#[derive(Clone, Debug, Default)]
struct LateCopyFinish {
    next_attempt: u64,
}

pub fn arm(env: &mut Env, fault: Active) {
    if env.machines[0].config().remote_log_storage_system_enable() {
        super::arm(env, fault, LateCopyFinish::default());
    }
}

impl Targeted for LateCopyFinish {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        _: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        (matches!(signal, Signal::Stepped) && self.next_attempt <= env.now).then_some(())?;
        self.next_attempt = env.now + SECOND;
        let (shard, record) =
            env.with(|tiering: &mut Tiering, _| tiering.model().outdated_finish())?;
        let topic = newest(&env.machines)?.topics.by_name(METADATA_TOPIC)?;
        let (id, leader) = (
            topic.id,
            machine_of(topic.partitions.get(&shard)?.leader.0)?,
        );
        produce(
            env,
            leader,
            (id, shard),
            ACKS_ALL,
            record.encode_value(0).ok()?,
        )
        .then_some(())?;
        env.emit_fault(leader, || Injection::Begin {
            fault: fault.name(),
        });
        env.count(fault.name());
        Some(Done)
    }
}

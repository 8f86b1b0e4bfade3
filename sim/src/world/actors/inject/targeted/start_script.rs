//! `quorum-state-deleted`: nodes crash, and from then on a start script deletes each controller's `quorum-state`.

use trialog_quorum::state_file;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct StartScript;

pub fn arm(env: &mut Env, mut fault: Active) {
    let victims = match fault.draws.one_in(2) {
        true => 0..env.machines.len(),
        false => fault.machine..fault.machine + 1,
    };
    for machine in victims {
        inject(env, &fault.step(Fault::ProcessCrash, machine));
    }
    super::arm(env, fault, StartScript);
}

impl Targeted for StartScript {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        matches!(signal, Signal::Starting { .. }).then_some(())?;
        // The only voter may reuse an epoch of which no record has left it, but the checkers identify a leadership by its epoch.
        let has_peers = env
            .host
            .checker
            .voters()
            .possible()
            .all(|voters| voters.len() > 1);
        let is_broker = env.machines[machine].roles().broker;
        let disk = &mut env.machines[machine].disk;
        let has_copy = disk
            .content(0, &[METADATA_LOG], state_file::COPY_NAME)
            .is_some();
        // A broker that has never registered distrusts its copy, and would need every other voter.
        let is_trusted = !is_broker || disk.content(0, &[], "trialog-incarnations").is_some();
        if has_peers
            && has_copy
            && is_trusted
            && disk.remove(0, METADATA_LOG, state_file::FILE_NAME)
        {
            env.emit_fault(machine, || Injection::QuorumStateDeleted);
            env.count(fault.name());
        }
        None
    }

    fn has_begun(&self) -> bool {
        true
    }
}

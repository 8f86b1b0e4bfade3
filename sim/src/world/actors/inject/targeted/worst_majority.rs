//! `worst-majority`: only two nodes get the next metadata change. One loses power before its sync, and the other is isolated.

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::clog;
use trialog_sim_machine::{Held, Target, node_id};
use trialog_sim_trace::Injection;

use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct WorstMajority;

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, WorstMajority);
}

impl Targeted for WorstMajority {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::ForwardedRequest = signal else {
            return None;
        };
        let others = (0..env.machines.len()).filter(|other| *other != machine);
        let follower = fault.draws.choose(others.clone())?;
        let (unsynced, isolated) = fault
            .draws
            .pick(&[(machine, follower), (follower, machine)]);
        env.emit_fault(unsynced, || Injection::MinimalMajority {
            peer: node_id(isolated),
        });
        for behind in others.filter(|other| *other != follower) {
            for ahead in [machine, follower] {
                clog(env, &[(ahead, behind), (behind, ahead)], SECOND);
            }
        }
        let host = &mut env.machines[unsynced];
        host.slow_until = host.slow_until.max(env.now + SECOND);
        host.held = Some(Held::briefly(Target {
            what: "sync".to_owned(),
            root: Some(0),
        }));
        let delay = fault.draws.millis(100, 1000);
        inject_after(env, delay, fault.step(Fault::PowerCut, unsynced));
        inject_after(env, delay, fault.step(Fault::Isolation, isolated));
        env.count(fault.name());
        Some(Done)
    }
}

//! `wrong-suspicion`: a firewall makes a live broker look dead. It waits until nothing else is
//! wrong, because any other failure already rules out an early fence.

use trialog_sim_base::clock::{MILLISECOND, SECOND};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::middlebox::reject;
use trialog_sim_machine::node_id;
use trialog_sim_trace::Direction;

use super::{Active, Done, Targeted};
use crate::world::host::Env;

/// Long enough for two probes and the commit of a fence.
const REJECTION: u64 = 600 * MILLISECOND;
/// The time for the first probes and heartbeats after a broker is unfenced.
const SETTLING: u64 = 300 * MILLISECOND;

#[derive(Clone, Debug, Default)]
struct WrongSuspicion {
    healthy_since: Option<u64>,
    /// The broker that is rejected again when it is back.
    victim: Option<MachineId>,
}

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, WrongSuspicion::default());
}

impl Targeted for WrongSuspicion {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        matches!(signal, Signal::Stepped).then_some(())?;
        let node = env.machines[machine]
            .node()
            .filter(|node| node.controller().is_active())?;
        let is_healthy = (0..env.brokers)
            .all(|at| env.machines[at].serves() && node.image().is_unfenced(node_id(at)));
        if !is_healthy {
            self.healthy_since = None;
            return None;
        }
        (env.now >= *self.healthy_since.get_or_insert(env.now) + SETTLING).then_some(())?;
        if let Some(victim) = self.victim {
            reject(env, victim, Direction::Both, REJECTION);
            return Some(Done);
        }
        let remote = (0..env.brokers).filter(|at| *at != machine);
        let victim = fault.draws.choose(remote.clone())?;
        env.count(fault.name());
        match fault.draws.below(4) {
            0 => {
                reject(env, victim, Direction::Incoming, REJECTION);
                return Some(Done);
            }
            1 => {
                if let Some(other) = fault.draws.choose(remote.filter(|at| *at != victim)) {
                    inject_after(env, 0, fault.step(Fault::PowerCut, other));
                }
                reject(env, victim, Direction::Both, REJECTION);
                return Some(Done);
            }
            2 => {
                reject(env, victim, Direction::Incoming, 8 * SECOND);
                inject_after(env, 0, fault.step(Fault::CleanRestart, victim));
            }
            _ => {
                reject(env, victim, Direction::Both, REJECTION);
                inject_after(env, REJECTION, fault.step(Fault::ClonedBroker, victim));
            }
        }
        self.healthy_since = Some(env.now + REJECTION);
        self.victim = Some(victim);
        None
    }
}

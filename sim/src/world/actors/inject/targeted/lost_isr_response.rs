//! `lost-isr-response`: the controller expands an ISR, but the leader gets neither the response nor the metadata, and retries its request.
//!
//! The retry is rejected for its partition epoch. If the leader is shutting down meanwhile, it is rejected for its leader epoch.

use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{MachineId, Outcome};
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::mark_unreachable;
use trialog_sim_trace::Injection;

use super::late_expansion::expansion;
use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct LostIsrResponse;

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, LostIsrResponse);
}

impl Targeted for LostIsrResponse {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::PeerRequest(conn, request) = signal else {
            return None;
        };
        let (controller, _) = expansion(env, machine, request)?;
        let (duration_ns, until) = (fault.duration, env.now + fault.duration);
        env.emit_fault(machine, || Injection::LostIsrResponse { duration_ns });
        for other in env.net.controller_connections(machine) {
            if other != *conn {
                env.net.delay_incoming(other, until);
            }
        }
        mark_unreachable(env, [machine, controller], until);
        let mut out = Outcome::default();
        env.net
            .reset_opener(*conn, env.now + duration_ns / 4, &mut out);
        env.deliver(out);
        if !fault.draws.one_in(4) {
            inject_after(env, 0, fault.step(Fault::CleanRestart, machine));
        }
        env.count(fault.name());
        Some(Done)
    }
}

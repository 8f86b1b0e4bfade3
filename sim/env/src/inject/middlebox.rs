//! Faults in which the result of a connect misleads: a live node seems dead, or a dead one alive.

use trialog_sim_base::clock::SECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{MachineId, Middlebox, Outcome};
use trialog_sim_trace::{Direction, Injection};

use super::network::{mark_unreachable, way};
use super::{Active, FaultHost, inject, inject_after};
use crate::Env;
use crate::plan::PlannedFault;

/// A node's reconnect backoff grows with the outage, up to this.
const BACKOFF_MAX: u64 = SECOND;

/// Resets the connections of a machine with other nodes, and refuses new ones in this direction.
pub fn reject(
    env: &mut Env<impl FaultHost>,
    machine: MachineId,
    direction: Direction,
    duration_ns: u64,
) {
    env.emit_fault(machine, || Injection::ConnectsRejected {
        direction,
        duration_ns,
    });
    intercept(env, machine, direction, Middlebox::Rejects, duration_ns);
}

pub(super) fn firewall(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let direction = fault
        .draws
        .pick(&[Direction::Outgoing, Direction::Incoming, Direction::Both]);
    reject(env, fault.machine, direction, fault.duration);
    env.count(fault.name());
}

pub(super) fn restart_proxy(env: &mut Env<impl FaultHost>, mut fault: Active) {
    reject(env, fault.machine, Direction::Both, fault.duration);
    env.count(fault.name());
    if fault.draws.one_in(2) {
        let again = PlannedFault {
            id: fault.draws.word(),
            ..fault.immediate()
        };
        inject_after(env, fault.duration + fault.draws.millis(500, 4000), again);
    }
}

pub(super) fn crash_behind_proxy(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let crash = PlannedFault {
        duration: fault.planned.duration,
        ..fault.step(Fault::ProcessCrash, fault.machine)
    };
    inject(env, &crash);
    accept_and_reset(env, fault);
}

pub(super) fn accept_and_reset(env: &mut Env<impl FaultHost>, fault: Active) {
    let duration_ns = fault.duration;
    env.emit_fault(fault.machine, || Injection::ConnectsReset { duration_ns });
    intercept(
        env,
        fault.machine,
        Direction::Incoming,
        Middlebox::AcceptsAndResets,
        duration_ns,
    );
    env.count(fault.name());
}

fn intercept(
    env: &mut Env<impl FaultHost>,
    machine: MachineId,
    direction: Direction,
    middlebox: Middlebox,
    duration: u64,
) {
    let until = env.now + duration;
    for peer in (0..env.machines.len()).filter(|peer| *peer != machine) {
        if direction != Direction::Incoming {
            env.net.intercept(way(machine, peer), middlebox, until);
        }
        if direction != Direction::Outgoing {
            env.net.intercept(way(peer, machine), middlebox, until);
        }
        mark_unreachable(env, [machine, peer], until + duration.min(BACKOFF_MAX));
    }
    let mut out = Outcome::default();
    for conn in env.net.peer_connections(machine) {
        env.net.reset(env.now, conn, &mut env.choices, &mut out);
    }
    env.deliver(out);
}

//! Faults of connections and links.

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{Endpoint, LinkDirection, MachineId, Outcome};
use trialog_sim_machine::node_id;
use trialog_sim_trace::{Direction, Injection};

use super::{Active, FaultHost, inject, resolve};
use crate::Env;

/// A time after the end of every run.
pub const FOREVER: u64 = u64::MAX / 2;
/// A delayed packet arrives within this many typical latencies.
const TAIL: u64 = 100;

/// One direction of the link between two machines.
pub fn way(from: MachineId, to: MachineId) -> LinkDirection {
    LinkDirection {
        from: Endpoint::Node(from),
        to: Endpoint::Node(to),
    }
}

pub(super) fn stall_client(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    let direction = fault
        .draws
        .pick(&[Direction::Outgoing, Direction::Incoming]);
    env.emit_client_fault(client, || Injection::ClientStall {
        direction,
        duration_ns: fault.duration,
    });
    for machine in 0..env.machines.len() {
        let outgoing = LinkDirection {
            from: Endpoint::Client(client),
            to: Endpoint::Node(machine),
        };
        let way = if direction == Direction::Outgoing {
            outgoing
        } else {
            outgoing.reversed()
        };
        env.net.clog(way, env.now + fault.duration);
    }
    env.count(fault.name());
}

/// Resets a connection. One between nodes may instead be dropped without notifying either end.
pub(super) fn reset(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let between_nodes = fault.planned.kind == Fault::LinkReset;
    let Some(conn) = fault.draws.choose(env.net.open(between_nodes)) else {
        return;
    };
    let silent = between_nodes && fault.draws.one_in(3);
    let event = || Injection::ConnectionReset {
        connection: conn.0,
        silent,
    };
    match env.net.opener(conn) {
        Endpoint::Client(client) => env.emit_client_fault(client, event),
        Endpoint::Node(machine) => env.emit_fault(machine, event),
    }
    if silent {
        env.net.lose(conn, FOREVER);
        env.host.on_silent_drop();
    } else {
        let mut out = Outcome::default();
        env.net.reset(env.now, conn, &mut env.choices, &mut out);
        env.deliver(out);
    }
    env.count(fault.name());
}

fn peers(env: &Env<impl FaultHost>, fault: &Active) -> Vec<MachineId> {
    let peers = fault
        .planned
        .peer
        .into_iter()
        .flat_map(|peer| resolve(env, peer));
    peers.filter(|peer| *peer != fault.machine).collect()
}

pub(super) fn block_link(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let direction = fault
        .draws
        .pick(&[Direction::Outgoing, Direction::Incoming, Direction::Both]);
    for peer in peers(env, &fault) {
        block(env, fault.machine, peer, direction, fault.duration);
        env.count(fault.name());
    }
}

pub(super) fn slow_link(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let (latency_ns, until) = (
        (2 * MILLISECOND) << fault.draws.below(8),
        env.now + fault.duration,
    );
    for peer in peers(env, &fault) {
        env.emit_fault(fault.machine, || Injection::SlowLink {
            peer: Some(node_id(peer)),
            latency_ns,
            duration_ns: fault.duration,
        });
        add_latency(env, [fault.machine, peer], until, latency_ns);
        mark_unreachable(env, [fault.machine, peer], until + TAIL * latency_ns);
        env.count(fault.name());
    }
}

/// Clients write only a few batches a second to a partition. A long round trip makes that a steady load for a rejoining replica.
pub(super) fn restart_far_away(env: &mut Env<impl FaultHost>, mut fault: Active) {
    let (machine, until) = (fault.machine, env.now + fault.duration);
    if machine >= env.brokers {
        return;
    }
    let latency_ns = fault.draws.millis(20, 300);
    env.emit_fault(machine, || Injection::SlowLink {
        peer: None,
        latency_ns,
        duration_ns: fault.duration,
    });
    for peer in (0..env.machines.len()).filter(|peer| *peer != machine) {
        add_latency(env, [machine, peer], until, latency_ns);
    }
    mark_unreachable(env, [machine], until + TAIL * latency_ns);
    env.count(fault.name());
    inject(env, &fault.step(Fault::CleanRestart, machine));
}

pub(super) fn slow_connect(env: &mut Env<impl FaultHost>, mut fault: Active) {
    // glibc waits 5 s for a silent name server.
    let (latency_ns, until) = (fault.draws.millis(1000, 6000), env.now + fault.duration);
    env.emit_fault(fault.machine, || Injection::SlowConnect {
        latency_ns,
        duration_ns: fault.duration,
    });
    let mut out = Outcome::default();
    for conn in env.net.slow_lookups(fault.machine, until, latency_ns) {
        env.net.reset(env.now, conn, &mut env.choices, &mut out);
    }
    // Every other machine misses this one's requests.
    mark_unreachable(env, 0..env.machines.len(), until);
    env.deliver(out);
    env.count(fault.name());
}

/// Blocks the links between a machine and all other nodes.
pub fn isolate(env: &mut Env<impl FaultHost>, machine: MachineId, duration_ns: u64) {
    env.emit_fault(machine, || Injection::Isolation { duration_ns });
    for peer in (0..env.machines.len()).filter(|peer| *peer != machine) {
        clog(env, &[(machine, peer), (peer, machine)], duration_ns);
    }
    env.count(Fault::Isolation.name());
}

/// Blocks a link, and reports that in the trace.
pub fn block(
    env: &mut Env<impl FaultHost>,
    machine: MachineId,
    peer: MachineId,
    direction: Direction,
    duration_ns: u64,
) {
    env.emit_fault(machine, || Injection::BlockedLink {
        peer: node_id(peer),
        direction,
        duration_ns,
    });
    if direction != Direction::Incoming {
        clog(env, &[(machine, peer)], duration_ns);
    }
    if direction != Direction::Outgoing {
        clog(env, &[(peer, machine)], duration_ns);
    }
}

/// Blocks each `(from, to)` direction for `duration`.
pub fn clog(env: &mut Env<impl FaultHost>, ways: &[(MachineId, MachineId)], duration: u64) {
    let until = env.now + duration;
    for (from, to) in ways.iter().copied() {
        env.net.clog(way(from, to), until);
        mark_unreachable(env, [from, to], until);
    }
}

/// Delays both directions of a link.
pub fn add_latency(
    env: &mut Env<impl FaultHost>,
    [one, other]: [MachineId; 2],
    until: u64,
    latency: u64,
) {
    env.net.slow(way(one, other), until, latency);
    env.net.slow(way(other, one), until, latency);
}

/// Suspends the deadlines of requests that need these machines.
pub fn mark_unreachable(
    env: &mut Env<impl FaultHost>,
    machines: impl IntoIterator<Item = MachineId>,
    until: u64,
) {
    for machine in machines {
        let unreachable_until = &mut env.machines[machine].unreachable_until;
        *unreachable_until = until.max(*unreachable_until);
    }
}

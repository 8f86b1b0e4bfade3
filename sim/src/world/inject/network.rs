//! Faults of connections and links.

use std::time::Duration;

use trialog_core::config::broker_key;

use super::Active;
use crate::check::Invariant;
use crate::client::MILLISECOND;
use crate::faults::Fault;
use crate::net::{Endpoint, LinkDirection, MachineId, Outcome};
use crate::trace::{Direction, Injection, node_id};
use crate::world::World;

/// A time after the end of every run.
pub(super) const FOREVER: u64 = u64::MAX / 2;
/// A delayed packet arrives within this many typical latencies.
const TAIL: u64 = 100;

pub(in crate::world) fn way(from: MachineId, to: MachineId) -> LinkDirection {
    LinkDirection {
        from: Endpoint::Node(from),
        to: Endpoint::Node(to),
    }
}

pub(super) fn stall_client(world: &mut World, mut fault: Active) {
    let Some(client) = fault.planned.client else {
        return;
    };
    let direction = fault
        .draws
        .pick(&[Direction::Outgoing, Direction::Incoming]);
    world.emit_client_fault(client, || Injection::ClientStall {
        direction,
        duration_ns: fault.duration,
    });
    for machine in 0..world.machines.len() {
        let outgoing = LinkDirection {
            from: Endpoint::Client(client),
            to: Endpoint::Node(machine),
        };
        let way = if direction == Direction::Outgoing {
            outgoing
        } else {
            outgoing.reversed()
        };
        world.net.clog(way, world.now + fault.duration);
    }
    world.injector.count(fault.name());
}

/// Resets a connection. One between nodes may instead be dropped without notifying either end.
pub(super) fn reset(world: &mut World, mut fault: Active) {
    let between_nodes = fault.planned.kind == Fault::LinkReset;
    let Some(conn) = fault.draws.choose(world.net.open(between_nodes)) else {
        return;
    };
    let silent = between_nodes && fault.draws.one_in(3);
    let event = || Injection::ConnectionReset {
        connection: conn.0,
        silent,
    };
    match world.net.opener(conn) {
        Endpoint::Client(client) => world.emit_client_fault(client, event),
        Endpoint::Node(machine) => world.emit_fault(machine, event),
    }
    if silent {
        world.net.lose(conn, FOREVER);
        world.checker.connection_dropped_silently();
    } else {
        let mut out = Outcome::default();
        world
            .net
            .reset(world.now, conn, &mut world.choices, &mut out);
        world.deliver(out);
    }
    world.injector.count(fault.name());
}

fn peers(world: &World, fault: &Active) -> Vec<MachineId> {
    let peers = fault.planned.peer.map_or(0..0, |peer| world.resolve(peer));
    peers.filter(|peer| *peer != fault.machine).collect()
}

pub(super) fn block_link(world: &mut World, mut fault: Active) {
    let direction = fault
        .draws
        .pick(&[Direction::Outgoing, Direction::Incoming, Direction::Both]);
    for peer in peers(world, &fault) {
        world.block(fault.machine, peer, direction, fault.duration);
        world.injector.count(fault.name());
    }
}

pub(super) fn slow_link(world: &mut World, mut fault: Active) {
    let (latency_ns, until) = (
        (2 * MILLISECOND) << fault.draws.below(8),
        world.now + fault.duration,
    );
    for peer in peers(world, &fault) {
        world.emit_fault(fault.machine, || Injection::SlowLink {
            peer: Some(node_id(peer)),
            latency_ns,
            duration_ns: fault.duration,
        });
        world.add_latency([fault.machine, peer], until, latency_ns);
        world.mark_unreachable([fault.machine, peer], until + TAIL * latency_ns);
        world.injector.count(fault.name());
    }
}

/// Clients write only a few batches a second to a partition. A long round trip makes that a steady load for a rejoining replica.
pub(super) fn restart_far_away(world: &mut World, mut fault: Active) {
    let (machine, until) = (fault.machine, world.now + fault.duration);
    if machine >= world.brokers {
        return;
    }
    let latency_ns = fault.draws.millis(20, 300);
    world.emit_fault(machine, || Injection::SlowLink {
        peer: None,
        latency_ns,
        duration_ns: fault.duration,
    });
    for peer in (0..world.machines.len()).filter(|peer| *peer != machine) {
        world.add_latency([machine, peer], until, latency_ns);
    }
    world.mark_unreachable([machine], until + TAIL * latency_ns);
    world.injector.count(fault.name());
    world.inject(&fault.step(Fault::CleanRestart, machine));
}

pub(super) fn slow_connect(world: &mut World, mut fault: Active) {
    // glibc waits 5 s for a silent name server.
    let (latency_ns, until) = (fault.draws.millis(1000, 6000), world.now + fault.duration);
    world.emit_fault(fault.machine, || Injection::SlowConnect {
        latency_ns,
        duration_ns: fault.duration,
    });
    let mut out = Outcome::default();
    for conn in world.net.slow_lookups(fault.machine, until, latency_ns) {
        world
            .net
            .reset(world.now, conn, &mut world.choices, &mut out);
    }
    // Every other machine misses this one's requests.
    world.mark_unreachable(0..world.machines.len(), until);
    world.deliver(out);
    world.injector.count(fault.name());
}

impl World {
    pub(in crate::world) fn isolate(&mut self, machine: MachineId, duration_ns: u64) {
        self.emit_fault(machine, || Injection::Isolation { duration_ns });
        for peer in (0..self.machines.len()).filter(|peer| *peer != machine) {
            self.clog(&[(machine, peer), (peer, machine)], duration_ns);
        }
        self.injector.count(Fault::Isolation.name());
    }

    pub(super) fn block(
        &mut self,
        machine: MachineId,
        peer: MachineId,
        direction: Direction,
        duration_ns: u64,
    ) {
        self.emit_fault(machine, || Injection::BlockedLink {
            peer: node_id(peer),
            direction,
            duration_ns,
        });
        if direction != Direction::Incoming {
            self.clog(&[(machine, peer)], duration_ns);
        }
        if direction != Direction::Outgoing {
            self.clog(&[(peer, machine)], duration_ns);
        }
    }

    pub(in crate::world) fn clog(&mut self, ways: &[(MachineId, MachineId)], duration: u64) {
        let until = self.now + duration;
        for (from, to) in ways.iter().copied() {
            self.net.clog(way(from, to), until);
            self.mark_unreachable([from, to], until);
        }
    }

    pub(in crate::world) fn add_latency(
        &mut self,
        [one, other]: [MachineId; 2],
        until: u64,
        latency: u64,
    ) {
        self.net.slow(way(one, other), until, latency);
        self.net.slow(way(other, one), until, latency);
    }

    /// Suspends the deadlines of requests that need these machines.
    pub(in crate::world) fn mark_unreachable(
        &mut self,
        machines: impl IntoIterator<Item = MachineId>,
        until: u64,
    ) {
        for machine in machines {
            let unreachable_until = &mut self.machines[machine].unreachable_until;
            *unreachable_until = until.max(*unreachable_until);
        }
    }

    /// A node must wait for a lookup that fits its configured timeout. Kafka's jitter takes off up to 20 percent
    /// (`ClusterConnectionStates.CONNECTION_SETUP_TIMEOUT_JITTER`).
    pub(in crate::world) fn check_connect_timeout(
        &mut self,
        machine: MachineId,
        timeout: Duration,
    ) {
        let lookup = Duration::from_nanos(self.net.lookup_delay(self.now, machine));
        if lookup <= timeout {
            return;
        }
        let property = |key| self.machines[machine].property(key).unsigned_abs();
        let configured_ms = property(broker_key::SOCKET_CONNECTION_SETUP_TIMEOUT_MS)
            .min(property(broker_key::SOCKET_CONNECTION_SETUP_TIMEOUT_MAX_MS));
        if lookup < Duration::from_millis(configured_ms) * 4 / 5 {
            let (node, timeout_ms, lookup_ms) =
                (machine + 1, timeout.as_millis(), lookup.as_millis());
            let message = format!(
                "node {node} cannot connect: it gives up after {timeout_ms} ms, but its DNS lookups take {lookup_ms} ms and socket.connection.setup.timeout.ms allows {configured_ms} ms"
            );
            self.checker.violate(Invariant::Progress, message);
        }
    }
}

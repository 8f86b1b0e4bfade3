//! `rejected-marker`: one request has the markers of two partitions of a topic, and its receiver
//! has just handed one of them over. So the response has both a success and an error.
//!
//! A new topic spreads its leaders, so the fault first gathers them on one broker.

use trialog_metadata::{Partition, TRANSACTIONS_TOPIC};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::{MachineId, Outcome};
use trialog_sim_env::inject::network::mark_unreachable;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::node_id;
use trialog_sim_trace::Injection;
use trialog_wire::ids::{ConnId, PartitionIndex};
use trialog_wire::wire::{
    ApiKey, Message, Parts, Reader, RequestHeader, Str, WriteTxnMarkersRequest,
};

use super::preferred_leader::{is_reassigning, request_leader};
use super::{Active, Done, Targeted};
use crate::world::actors::transactions::is_of_pipeline;
use crate::world::host::Env;

const REQUEST_INTERVAL: u64 = 40 * MILLISECOND;
/// The markers wait at most this long for the handover.
const DELAY_MAX: u64 = 1000 * MILLISECOND;

type PartitionName = (Str, i32);

#[derive(Clone, Debug)]
struct RejectedMarker {
    /// The broker that receives the markers.
    receiver: MachineId,
    phase: Phase,
    /// The end of the phase.
    until: u64,
    next_request: u64,
}

#[derive(Clone, Debug)]
enum Phase {
    Gathering,
    /// A request on `conn` is delayed until the receiver no longer leads `partition`.
    HandingOver {
        conn: ConnId,
        partition: PartitionName,
        successor: i32,
    },
}

pub fn arm(env: &mut Env, fault: Active) {
    // A coordinator sends no request for the markers of its own broker.
    let states = newest(&env.machines).and_then(|image| image.topics.by_name(TRANSACTIONS_TOPIC));
    let led_by = |broker: &MachineId| {
        let states = states.iter().flat_map(|topic| topic.partitions.values());
        states
            .filter(|state| state.leader.0 == node_id(*broker))
            .count()
    };
    let state = RejectedMarker {
        receiver: (0..env.brokers).min_by_key(led_by).unwrap_or(0),
        phase: Phase::Gathering,
        until: env.now + fault.duration,
        next_request: env.now,
    };
    super::arm(env, fault, state);
}

impl Targeted for RejectedMarker {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        if env.now >= self.until {
            return Some(Done);
        }
        match (self.phase.clone(), signal) {
            (Phase::Gathering, Signal::PeerRequest(conn, request)) => {
                self.delay(env, fault, machine, *conn, request);
            }
            (Phase::Gathering, Signal::Stepped) if self.is_request_due(env.now) => self.gather(env),
            (
                Phase::HandingOver {
                    conn,
                    partition,
                    successor,
                },
                Signal::Stepped,
            ) => {
                if !self.leads(env, &partition) {
                    let mut out = Outcome::default();
                    env.net.release_requests(env.now, conn, &mut out);
                    env.deliver(out);
                    env.count(fault.name());
                    return Some(Done);
                }
                if self.is_request_due(env.now) {
                    self.move_leader(env, partition, successor);
                }
            }
            _ => {}
        }
        None
    }
}

impl RejectedMarker {
    fn is_request_due(&mut self, now: u64) -> bool {
        let is_due = self.next_request <= now;
        if is_due {
            self.next_request = now + REQUEST_INTERVAL;
        }
        is_due
    }

    /// Requests that the receiver lead the partitions of each pipeline that has several.
    fn gather(&self, env: &mut Env) {
        let topics = newest(&env.machines).into_iter();
        let topics = topics.flat_map(|image| image.topics.iter());
        let topics = topics.filter(|topic| is_of_pipeline(topic) && topic.partitions.len() > 1);
        let partitions = topics
            .flat_map(|topic| (topic.partitions.keys()).map(|index| (topic.name.clone(), *index)));
        for partition in Vec::from_iter(partitions) {
            self.move_leader(env, partition, node_id(self.receiver));
        }
    }

    fn move_leader(&self, env: &mut Env, partition: PartitionName, target: i32) {
        if let Some(state) = state(env, &partition)
            && state.leader.0 != target
            && state.isr.contains(&target)
            && !is_reassigning(&state)
        {
            request_leader(env, self.receiver, partition, state.replicas, target);
        }
    }

    /// Delays the request of `sender` if it has such markers for the receiver.
    fn delay(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        sender: MachineId,
        conn: ConnId,
        request: &Parts,
    ) -> Option<()> {
        (env.net.listener_of(conn)? == self.receiver).then_some(())?;
        let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
        let header = RequestHeader::decode(&mut reader).ok()?;
        (header.api == ApiKey::WriteTxnMarkers).then_some(())?;
        let request = WriteTxnMarkersRequest::decode(&mut reader, header.version).ok()?;
        let mut topics = request.markers.iter().flat_map(|marker| &marker.topics);
        let topic = topics.find(|topic| topic.partition_indexes.len() > 1)?;
        let index = fault.draws.pick(&topic.partition_indexes);
        let partition = (topic.name.clone(), index);
        let mut isr = state(env, &partition)?.isr.into_iter();
        let successor = isr.find(|id| *id != node_id(self.receiver))?;
        self.until = env.now + DELAY_MAX;
        self.phase = Phase::HandingOver {
            conn,
            partition,
            successor,
        };
        env.net.delay_requests(conn, self.until);
        mark_unreachable(env, [sender, self.receiver], self.until);
        env.emit_fault(self.receiver, || Injection::Begin {
            fault: fault.name(),
        });
        Some(())
    }

    fn leads(&self, env: &Env, (topic, index): &PartitionName) -> bool {
        env.machines[self.receiver].node().is_some_and(|node| {
            let id = node.image().topics.id(topic);
            let replica = id.and_then(|id| node.partitions().find(id, PartitionIndex(*index)));
            replica.is_some_and(|replica| replica.leads())
        })
    }
}

fn state(env: &Env, (topic, index): &PartitionName) -> Option<Partition> {
    let topic = newest(&env.machines)?.topics.by_name(topic)?;
    topic.partitions.get(index).cloned()
}

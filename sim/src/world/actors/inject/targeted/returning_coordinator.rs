//! `coordinator-returns`: a broker loses its partitions of the coordinators' topics and regains them
//! while its transaction markers are in flight. It loads the same decisions in a later coordinator
//! epoch, and then receives the responses of the earlier one.
//!
//! The responses to all markers are delayed meanwhile. Otherwise the interim coordinator would
//! complete those transactions, and the load would find nothing to resume.

use trialog_metadata::{OFFSETS_TOPIC, Partition, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::inject::network::mark_unreachable;
use trialog_sim_env::{Signal, newest};
use trialog_sim_machine::node_id;
use trialog_sim_trace::Injection;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, Parts, Reader, RequestHeader};

use super::preferred_leader::{is_reassigning, request_leader};
use super::{Active, Done, Targeted};
use crate::world::host::Env;

const TOPICS: [&str; 3] = [TRANSACTIONS_TOPIC, OFFSETS_TOPIC, SHARE_STATE_TOPIC];
const REQUEST_INTERVAL: u64 = 40 * MILLISECOND;

#[derive(Clone, Debug)]
enum Phase {
    AwaitingMarkers,
    Begun(Handovers),
}

#[derive(Clone, Debug)]
struct Handovers {
    coordinator: MachineId,
    /// The partitions that it does not lead again yet.
    pending: Vec<Handover>,
    next_request: u64,
    /// The end of the delay, and of the fault.
    until: u64,
}

#[derive(Clone, Debug)]
struct Handover {
    topic: &'static str,
    index: i32,
    /// The broker that is to lead next: the interim coordinator, and then the first one.
    target: i32,
}

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, Phase::AwaitingMarkers);
}

impl Targeted for Phase {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        if matches!(self, Phase::Begun(handovers) if env.now >= handovers.until) {
            return Some(Done);
        }
        match signal {
            Signal::PeerRequest(conn, request) if has_markers(request) => {
                if matches!(self, Phase::AwaitingMarkers) {
                    *self = Phase::Begun(Handovers::begin(env, fault, machine, *conn)?);
                }
                if let Phase::Begun(Handovers { until, .. }) = self {
                    env.net.delay_incoming(*conn, *until);
                    mark_unreachable(env, [machine], *until);
                }
            }
            Signal::Stepped => {
                if let Phase::Begun(handovers) = self
                    && handovers.resume(env)?.is_empty()
                {
                    env.count(fault.name());
                    return Some(Done);
                }
            }
            _ => {}
        }
        None
    }
}

impl Handovers {
    /// `None` unless another broker can take a partition of the transaction log from `coordinator`,
    /// which is sending markers on `conn`.
    fn begin(
        env: &mut Env,
        fault: &Active,
        coordinator: MachineId,
        conn: ConnId,
    ) -> Option<Handovers> {
        // The receiver would write these markers without a request.
        let excluded = [coordinator, env.net.listener_of(conn)?].map(node_id);
        let (image, mut pending) = (newest(&env.machines)?, Vec::new());
        for topic in TOPICS {
            let found = image.topics.by_name(topic).into_iter();
            for (&index, state) in found.flat_map(|topic| &topic.partitions) {
                if state.leader.0 == node_id(coordinator)
                    && !is_reassigning(state)
                    && let Some(&target) = state.isr.iter().find(|id| !excluded.contains(id))
                {
                    pending.push(Handover {
                        topic,
                        index,
                        target,
                    });
                }
            }
        }
        (pending.first()?.topic == TRANSACTIONS_TOPIC).then_some(())?;
        env.emit_fault(coordinator, || Injection::Begin {
            fault: fault.name(),
        });
        Some(Handovers {
            coordinator,
            pending,
            next_request: env.now,
            until: env.now + fault.duration,
        })
    }

    /// Sends the next request for each partition, and returns those that remain. `None` if no
    /// request is due.
    fn resume(&mut self, env: &mut Env) -> Option<&[Handover]> {
        (self.next_request <= env.now).then_some(())?;
        self.next_request = env.now + REQUEST_INTERVAL;
        let coordinator = self.coordinator;
        self.pending.retain_mut(|handover| {
            let Some(state) = handover.state(env).filter(|state| !is_reassigning(state)) else {
                return true;
            };
            if state.leader.0 == handover.target {
                if handover.target == node_id(coordinator) {
                    return false;
                }
                handover.target = node_id(coordinator);
            }
            let partition = (handover.topic, handover.index);
            request_leader(env, coordinator, partition, state.replicas, handover.target);
            true
        });
        Some(&self.pending)
    }
}

impl Handover {
    fn state(&self, env: &Env) -> Option<Partition> {
        let topic = newest(&env.machines)?.topics.by_name(self.topic)?;
        topic.partitions.get(&self.index).cloned()
    }
}

fn has_markers(request: &Parts) -> bool {
    let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
    RequestHeader::decode(&mut reader).is_ok_and(|header| header.api == ApiKey::WriteTxnMarkers)
}

//! `late-request`: requests between nodes are delayed on their connections. The senders give up and continue on new connections, so each
//! request arrives after its successors.
//!
//! `late-request` delays the bytes of one connection by up to 8 s. Meanwhile the sender times out,
//! crashes, or gets a reset that the receiver does not. It picks from fetches, the requests of
//! quorum elections, registrations, heartbeats, AlterPartition, AssignReplicasToDirs,
//! AddPartitionsToTxn and WriteTxnMarkers, and with tiered storage from the brokers' own Produce
//! requests. It never picks a forwarded admin request or a voter change.

use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::{MachineId, Outcome};
use trialog_sim_check_cluster::fencing::late_markers;
use trialog_sim_env::Signal;
use trialog_sim_env::inject::inject_after;
use trialog_sim_env::inject::network::mark_unreachable;
use trialog_sim_machine::node_id;
use trialog_sim_trace::Injection;
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, Message, Parts, Reader, RequestHeader, WriteTxnMarkersRequest};

use super::{Active, Done, Targeted};
use crate::world::host::Env;

/// For each API: one in how many of its requests is delayed, and the longest delay in milliseconds.
///
/// Requests that are sent for an admin, such as Envelope, are missing. They have no epoch, so a late one takes effect again in Kafka too.
const APIS: [(ApiKey, u64, u64); 13] = [
    (ApiKey::Produce, 4, 8000),
    (ApiKey::Fetch, 150, 4000),
    (ApiKey::FetchSnapshot, 3, 4000),
    (ApiKey::Vote, 3, 8000),
    (ApiKey::BeginQuorumEpoch, 3, 8000),
    (ApiKey::EndQuorumEpoch, 2, 8000),
    (ApiKey::AlterPartition, 3, 8000),
    (ApiKey::AssignReplicasToDirs, 2, 8000),
    (ApiKey::BrokerHeartbeat, 15, 8000),
    (ApiKey::BrokerRegistration, 2, 8000),
    (ApiKey::ControllerRegistration, 2, 8000),
    (ApiKey::AddPartitionsToTxn, 15, 2000),
    (ApiKey::WriteTxnMarkers, 3, 6000),
];

#[derive(Clone, Debug)]
struct LateRequests {
    until: u64,
    markers: Vec<DelayedMarkers>,
}

/// Markers arrive before their delay ends if the next transaction of a producer opens at their receiver. A random time rarely hits that.
#[derive(Clone, Debug)]
struct DelayedMarkers {
    conn: ConnId,
    receiver: MachineId,
    until: u64,
    request: WriteTxnMarkersRequest,
}

pub fn arm(env: &mut Env, fault: Active) {
    let (until, markers) = (env.now + fault.duration, Vec::new());
    super::arm(env, fault, LateRequests { until, markers });
}

impl Targeted for LateRequests {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        match signal {
            Signal::PeerRequest(conn, request) if env.now < self.until => {
                self.delay(env, fault, machine, *conn, request);
            }
            Signal::Stepped => self.markers.retain(|markers| {
                env.now < markers.until && !(machine == markers.receiver && markers.release(env))
            }),
            _ => {}
        }
        (env.now >= self.until && self.markers.is_empty()).then_some(Done)
    }
}

impl LateRequests {
    /// Delays the request that `machine` sends, if the table's odds select it.
    fn delay(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        conn: ConnId,
        request: &Parts,
    ) -> Option<()> {
        let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
        let header = RequestHeader::decode(&mut reader).ok()?;
        let (api, rarity, delay_ms_max) = APIS.into_iter().find(|(api, ..)| *api == header.api)?;
        // The records of the remote metadata are the ones whose order matters.
        (api != ApiKey::Produce
            || env.machines[machine]
                .config()
                .remote_log_storage_system_enable())
        .then_some(())?;
        fault.draws.one_in(rarity).then_some(())?;
        let markers = match api {
            ApiKey::WriteTxnMarkers => Some(fenced_markers(&mut reader, header.version)?),
            _ => None,
        };
        // Short delays are more likely than long ones.
        let limit_ms = delay_ms_max >> fault.draws.below(3);
        let duration_ns = fault.draws.millis(limit_ms / 2, limit_ms);
        let until = env.now + duration_ns;
        let receiver = env.net.delay_requests(conn, until)?;
        mark_unreachable(env, [machine, receiver], until);
        env.emit_fault(machine, || Injection::LateRequest {
            api: api.name(),
            peer: node_id(receiver),
            duration_ns,
        });
        env.count(fault.name());
        match fault.draws.below(24) {
            0 => inject_after(env, 0, fault.step(Fault::ProcessCrash, machine)),
            // The sender waits for the response, or for its timeout.
            1..=4 => {}
            _ => {
                env.emit_fault(machine, || Injection::ConnectionReset {
                    connection: conn.0,
                    silent: false,
                });
                let mut out = Outcome::default();
                env.net.reset_opener(conn, env.now, &mut out);
                env.deliver(out);
            }
        }
        self.markers.extend(markers.map(|request| DelayedMarkers {
            conn,
            receiver,
            until,
            request,
        }));
        Some(())
    }
}

impl DelayedMarkers {
    /// Ends the delay if a marker would meet a later transaction now. True if it did.
    fn release(&self, env: &mut Env) -> bool {
        let node = env.machines[self.receiver].node();
        let is_due = node.is_some_and(|node| !late_markers(node, &self.request).is_empty());
        if is_due {
            let mut out = Outcome::default();
            env.net.release_requests(env.now, self.conn, &mut out);
            env.deliver(out);
        }
        is_due
    }
}

/// The request, if epochs fence all its markers. Before transaction version 2, a marker has the epoch of the producer's next transaction,
/// and a late one ends that transaction in Kafka too (`ProducerAppendInfo.checkProducerEpoch`).
fn fenced_markers(body: &mut Reader, version: i16) -> Option<WriteTxnMarkersRequest> {
    let request = WriteTxnMarkersRequest::decode(body, version).ok()?;
    let is_fenced = request
        .markers
        .iter()
        .all(|marker| marker.transaction_version >= 2);
    is_fenced.then_some(request)
}

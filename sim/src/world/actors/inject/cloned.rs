//! A clone of a running broker tries to register: it has the same node id, directory ids and broker epoch, but another address.
//! Or it acts as a clone of an Apache Kafka broker, which advertises the same address and claims no epoch.
//!
//! Only its request is simulated. The controller must not replace a broker whose session is alive (Kafka's
//! `ClusterControlManager.registerBroker`).

use trialog_base::io::{CloseReason, Input, Wake};
use trialog_sim_base::faults::Fault;
use trialog_sim_base::net::MachineId;
use trialog_sim_machine::machine_of;
use trialog_sim_trace::Injection;
use trialog_wire::ids::{ConnId, ListenerId};
use trialog_wire::wire::broker_registration_request::{Feature, Listener};
use trialog_wire::wire::{ApiKey, BrokerRegistrationRequest, RegisterBrokerRecord, request_frame};

use crate::world::host::{CLONE, Env};

/// Sends the registration of a clone of this machine's broker to the active controller.
pub fn register_clone(env: &mut Env, machine: MachineId, as_kafka: bool) {
    let found = (0..env.machines.len())
        .find_map(|at| Some((at, clone_request(env, at, machine, as_kafka)?)));
    let Some((controller, request)) = found.filter(|_| env.is_cluster) else {
        return;
    };
    env.emit_fault(machine, || Injection::ClonedBroker);
    env.count(Fault::ClonedBroker.name());
    let version = ApiKey::BrokerRegistration.latest_stable_version();
    let frame = request_frame(version, 1, Some("clone".into()), &request).expect("a valid request");
    let frame = frame.to_bytes().slice(size_of::<u32>()..);
    let conn: ConnId = env.net.unrouted_connection();
    let listener = ListenerId(env.machines[controller].roles().broker.into());
    let peer = "10.9.9.9:5000".to_owned();
    env.step_node(
        controller,
        Input::Opened {
            conn,
            listener,
            peer,
        },
    );
    env.step_node(controller, Input::Frame { conn, frame });
    let reason = CloseReason::Failed;
    env.step_node(controller, Input::Closed { conn, reason });
}

/// The clone's request, if the controller on machine `at` is active and idle, so that it decides at once, and the original has a session.
fn clone_request(
    env: &Env,
    at: MachineId,
    original: MachineId,
    as_kafka: bool,
) -> Option<BrokerRegistrationRequest> {
    let controller = &env.machines[at];
    let node = controller
        .node()
        .filter(|node| node.is_ready() && node.quorum().is_leading())?;
    let is_idle = controller.paused_until <= env.now
        && !controller.stopping
        && !node.in_transaction()
        && node.quorum().next_offset() == node.image().offset.next()
        && controller
            .next_wakeup()
            .is_none_or(|(_, why)| why != Wake::Continue);
    let mut brokers = node.image().brokers.values();
    let broker = brokers.find(|broker| machine_of(broker.broker_id) == Some(original))?;
    let cluster_id = node.store().cluster_id()?;
    let has_session = !broker.fenced || env.host.checker.reserves_id(at, broker, &env.machines);
    (is_idle && has_session).then(|| request_like(broker, cluster_id, as_kafka))
}

fn request_like(
    broker: &RegisterBrokerRecord,
    cluster_id: &str,
    as_kafka: bool,
) -> BrokerRegistrationRequest {
    let listeners = broker.end_points.iter().map(|endpoint| Listener {
        name: endpoint.name.clone(),
        host: if as_kafka {
            endpoint.host.clone()
        } else {
            "clone".into()
        },
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Default::default()
    });
    let features = broker.features.iter().map(|feature| Feature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Default::default()
    });
    BrokerRegistrationRequest {
        broker_id: broker.broker_id,
        cluster_id: cluster_id.to_owned().into(),
        incarnation_id: CLONE,
        listeners: listeners.collect(),
        features: features.collect(),
        log_dirs: broker.log_dirs.clone(),
        previous_broker_epoch: if as_kafka { -1 } else { broker.broker_epoch },
        ..Default::default()
    }
}

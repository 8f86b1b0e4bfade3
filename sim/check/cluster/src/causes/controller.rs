//! The causes for which a controller rejects a broker's registration, heartbeat, ISR or directories.

use std::collections::BTreeMap;

use trialog_metadata::{Image, Partition};
use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_model::traffic::{Call, Reply};
use trialog_wire::ids::{ConnId, NodeId, Uuid};
use trialog_wire::wire::alter_partition_request::PartitionData;
use trialog_wire::wire::{
    AllocateProducerIdsRequest, AlterPartitionRequest, ApiKey, AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ErrorCode, RegisterBrokerRecord,
};

use super::case::{Case, Context};
use super::history::Condition;

/// What brokers have sent to one controller.
#[derive(Clone, Debug, Default)]
pub(super) struct Contacts {
    /// When it first accepted a heartbeat of each broker, since it became active.
    heartbeats: BTreeMap<i32, u64>,
    /// The newest connection on which each broker has reported its directories.
    reports: BTreeMap<i32, ConnId>,
}

impl Contacts {
    pub fn on_request(&mut self, call: &Call) {
        if let Some(request) = call.decode::<AssignReplicasToDirsRequest>() {
            let newest = self.reports.entry(request.broker_id).or_insert(call.conn);
            *newest = call.conn.max(*newest);
        }
    }

    pub fn on_heartbeat_response(&mut self, reply: &Reply, now: u64) {
        if let Some(request) = reply.call.decode::<BrokerHeartbeatRequest>()
            && let Some(response) = reply.decode::<BrokerHeartbeatRequest>()
            && response.error_code == ErrorCode::NONE
        {
            self.heartbeats.entry(request.broker_id).or_insert(now);
        }
    }

    pub fn on_step(&mut self, cx: Context<'_>) {
        if !cx.node.controller().is_active() {
            self.heartbeats.clear();
        }
    }
}

pub(super) fn is_inactive(case: &Case<'_>) -> bool {
    case.was(Condition::NotController)
}

pub(super) fn has_other_broker_epoch(case: &Case<'_>) -> bool {
    sender(case.call).is_some_and(|(id, epoch)| {
        epoch < 0
            || case
                .images()
                .any(|image| image.broker_epoch(NodeId(id)) != epoch)
    })
}

/// A new controller replaces no incarnation until it knows which other brokers are alive.
pub(super) fn awaits_other_broker(case: &Case<'_>) -> bool {
    registration(case, |request, image| {
        let is_missing = |id: &i32| {
            let contact = case.process.contacts.heartbeats.get(id);
            ![request.broker_id, case.cx.id].contains(id)
                && image.is_unfenced(*id)
                && contact.is_none_or(|at| *at >= case.call.at)
        };
        predecessor(request, image).is_some() && image.brokers.keys().any(is_missing)
    })
}

/// A broker that was fenced early keeps its id for the remainder of its session.
pub(super) fn is_id_taken(case: &Case<'_>) -> bool {
    let timeout_ms = case
        .cx
        .machine
        .config()
        .broker_session_timeout_ms()
        .unsigned_abs();
    let timeout = timeout_ms.saturating_mul(MILLISECOND / 1000 * 1001);
    registration(case, |request, image| {
        predecessor(request, image).is_some_and(|known| {
            let fenced_at = case.process.history.unfenced_until.get(&known.broker_id);
            let has_session = !known.fenced
                || fenced_at.is_some_and(|at| case.call.at.saturating_sub(*at) <= timeout);
            has_session && (known.broker_id == case.cx.id || !proves_restart(request, known))
        })
    })
}

/// KIP-858.
pub(super) fn claims_foreign_directory(case: &Case<'_>) -> bool {
    registration(case, |request, image| {
        let others = image
            .brokers
            .values()
            .filter(|broker| broker.broker_id != request.broker_id);
        others
            .flat_map(|broker| &broker.log_dirs)
            .any(|directory| request.log_dirs.contains(directory))
    })
}

pub(super) fn lacks_feature(case: &Case<'_>) -> bool {
    registration(case, |request, image| {
        image.features.iter().any(|(name, level)| {
            !request.features.iter().any(|feature| {
                feature.name == *name
                    && (feature.min_supported_version..=feature.max_supported_version)
                        .contains(level)
            })
        })
    })
}

pub(super) fn proposes_in_newer_epoch(case: &Case<'_>) -> bool {
    proposal(case, |proposal, state, _| {
        proposal.leader_epoch > state.leader_epoch.0
            || proposal.partition_epoch > state.partition_epoch
    })
}

pub(super) fn has_older_leader_epoch(case: &Case<'_>) -> bool {
    proposal(case, |proposal, state, _| {
        proposal.leader_epoch < state.leader_epoch.0
    })
}

pub(super) fn has_older_partition_epoch(case: &Case<'_>) -> bool {
    proposal(case, |proposal, state, _| {
        proposal.partition_epoch < state.partition_epoch
    })
}

pub(super) fn is_from_no_leader(case: &Case<'_>) -> bool {
    sender(case.call).is_some_and(|(id, _)| case.states().any(|state| state.leader.0 != id))
}

/// KIP-841, KIP-858, KIP-903.
pub(super) fn has_ineligible_member(case: &Case<'_>) -> bool {
    proposal(case, |proposal, state, image| {
        let with_epochs = proposal.new_isr_with_epochs.iter();
        let with_epochs = with_epochs.map(|member| (member.broker_id, member.broker_epoch));
        let mut members = with_epochs.chain(proposal.new_isr.iter().map(|id| (*id, -1)));
        members.any(|(id, epoch)| {
            let directory = state.directory(NodeId(id)).filter(Uuid::names_directory);
            image.brokers.get(&id).is_none_or(|broker| {
                broker.fenced
                    || broker.in_controlled_shutdown
                    || ![-1, broker.broker_epoch].contains(&epoch)
                    || directory.is_some_and(|directory| !broker.log_dirs.contains(&directory))
            })
        })
    })
}

pub(super) fn is_from_no_replica(case: &Case<'_>) -> bool {
    sender(case.call)
        .is_some_and(|(id, _)| case.states().any(|state| !state.replicas.contains(&id)))
}

pub(super) fn is_from_last_isr_member(case: &Case<'_>) -> bool {
    sender(case.call).is_some_and(|(id, _)| case.states().any(|state| state.isr == [id]))
}

pub(super) fn is_late_report(case: &Case<'_>) -> bool {
    let newest = sender(case.call).and_then(|(id, _)| case.process.contacts.reports.get(&id));
    newest.is_some_and(|conn| *conn > case.call.conn)
}

/// The id and the broker epoch of a request's sender.
fn sender(call: &Call) -> Option<(i32, i64)> {
    macro_rules! of {
        ($request:ty) => {
            call.decode::<$request>()
                .map(|request| (request.broker_id, request.broker_epoch))
        };
    }
    match call.api {
        ApiKey::BrokerHeartbeat => of!(BrokerHeartbeatRequest),
        ApiKey::AlterPartition => of!(AlterPartitionRequest),
        ApiKey::AssignReplicasToDirs => of!(AssignReplicasToDirsRequest),
        ApiKey::AllocateProducerIds => of!(AllocateProducerIdsRequest),
        _ => None,
    }
}

fn registration(
    case: &Case<'_>,
    test: impl Fn(&BrokerRegistrationRequest, &Image) -> bool,
) -> bool {
    case.is(|request: BrokerRegistrationRequest| case.images().any(|image| test(&request, image)))
}

/// The registration of another incarnation with the same id.
fn predecessor<'a>(
    request: &BrokerRegistrationRequest,
    image: &'a Image,
) -> Option<&'a RegisterBrokerRecord> {
    let known = image.brokers.get(&request.broker_id)?;
    (known.incarnation_id != request.incarnation_id).then_some(known)
}

/// Only the next process of the same node has its epoch, a log directory and its addresses.
fn proves_restart(request: &BrokerRegistrationRequest, known: &RegisterBrokerRecord) -> bool {
    request.previous_broker_epoch == known.broker_epoch
        && request
            .log_dirs
            .iter()
            .any(|directory| known.log_dirs.contains(directory))
        && request.listeners.iter().all(|new| {
            known
                .end_points
                .iter()
                .any(|old| old.host == new.host && old.port == new.port)
        })
}

/// Whether the proposal for the rejected partition passes `test` in one of that partition's states.
fn proposal(case: &Case<'_>, test: impl Fn(&PartitionData, &Partition, &Image) -> bool) -> bool {
    let (Some(target), Some(request)) = (case.target, case.call.decode::<AlterPartitionRequest>())
    else {
        return false;
    };
    let topics = request
        .topics
        .iter()
        .filter(|topic| topic.topic_id == target.id);
    topics.flat_map(|topic| &topic.partitions).any(|proposal| {
        proposal.partition_index == target.index
            && case.images().any(|image| {
                target
                    .state(image)
                    .is_some_and(|state| test(proposal, state, image))
            })
    })
}

//! Requests of brokers that a controller must reject (KIP-497, KIP-631, KIP-841, KIP-858, KIP-903).

use trialog_sim_base::message;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::ErrorCode;

use super::{Builder, OTHER_CLUSTER, Probe, Target, UNKNOWN_NODE, UNKNOWN_PARTITION};

/// AlterPartition has the most cases.
pub(super) const BUILDERS: &[Builder] = &[
    wrong_broker_epoch,
    wrong_broker_epoch,
    registration,
    lagging_heartbeat,
    assign_directory,
    envelope,
    alter_partition,
    alter_partition,
    alter_partition,
    alter_partition,
];
pub(super) const STANDBY_BUILDERS: &[Builder] = &[wrong_broker_epoch, envelope];

const UNKNOWN_ID: Uuid = Uuid([0x77; 16]);

/// A controller that is not active must return NOT_CONTROLLER in place of `code`.
fn if_active(target: &Target<'_>, code: ErrorCode) -> ErrorCode {
    match target.node.controller().is_active() {
        true => code,
        false => ErrorCode::NOT_CONTROLLER,
    }
}

fn wrong_broker_epoch(target: &mut Target<'_>) -> Option<Probe> {
    let broker = target.pick(target.metadata().brokers.values())?;
    let (broker_id, broker_epoch) = (
        broker.broker_id,
        broker.broker_epoch + target.pick([-1, -1, 1])?,
    );
    let (case, code) = (
        "a wrong broker epoch",
        if_active(target, ErrorCode::STALE_BROKER_EPOCH),
    );
    Some(match target.below(4) {
        0 => Probe::new(
            &message!(AllocateProducerIdsRequest {
                broker_id,
                broker_epoch
            }),
            case,
            code,
        ),
        1 => Probe::new(
            &message!(AlterPartitionRequest {
                broker_id,
                broker_epoch
            }),
            case,
            code,
        ),
        2 => Probe::new(
            &message!(AssignReplicasToDirsRequest {
                broker_id,
                broker_epoch
            }),
            case,
            code,
        ),
        _ => Probe::new(
            &message!(BrokerHeartbeatRequest {
                broker_id,
                broker_epoch,
                want_shut_down: true
            }),
            case,
            code,
        ),
    })
}

fn registration(target: &mut Target<'_>) -> Option<Probe> {
    let (cluster_id, level_offset, case, code) = target.pick([
        (
            OTHER_CLUSTER,
            0,
            "another cluster id",
            ErrorCode::INCONSISTENT_CLUSTER_ID,
        ),
        (
            target.node.store().cluster_id()?,
            -1,
            "unsupported feature levels",
            ErrorCode::UNSUPPORTED_VERSION,
        ),
    ])?;
    let features = target.metadata().features.iter().map(|(name, level)| {
        message!(broker_registration_request::Feature {
            name: name.clone(),
            max_supported_version: level + level_offset
        })
    });
    let request = message!(BrokerRegistrationRequest {
        broker_id: UNKNOWN_NODE,
        cluster_id: cluster_id.to_owned().into(),
        incarnation_id: UNKNOWN_ID,
        features: features.collect(),
        log_dirs: vec![UNKNOWN_ID],
    });
    Some(Probe::new(&request, case, code))
}

/// A fenced broker that has not replayed its own registration stays fenced.
fn lagging_heartbeat(target: &mut Target<'_>) -> Option<Probe> {
    let broker = target.pick(
        target
            .metadata()
            .brokers
            .values()
            .filter(|broker| broker.fenced),
    )?;
    let request = message!(BrokerHeartbeatRequest {
        broker_id: broker.broker_id,
        broker_epoch: broker.broker_epoch,
        current_metadata_offset: broker.broker_epoch - 1
    });
    Some(Probe::returning(&request, (false, true), |response| {
        (response.is_caught_up, response.is_fenced)
    }))
}

fn assign_directory(target: &mut Target<'_>) -> Option<Probe> {
    let broker = target.pick(target.metadata().brokers.values())?;
    let (topic, index, state) = target.partition(target.metadata(), |_| true)?;
    let (topic_id, partition_index, case, code) = match target.below(2) {
        _ if !state.replicas.contains(&broker.broker_id) => (
            topic.id,
            index,
            "a broker that is no replica",
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ),
        0 => (
            UNKNOWN_ID,
            index,
            "an unknown topic",
            ErrorCode::UNKNOWN_TOPIC_ID,
        ),
        _ => (
            topic.id,
            UNKNOWN_PARTITION,
            "an unknown partition",
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ),
    };
    let partitions = vec![message!(assign_replicas_to_dirs_request::PartitionData {
        partition_index
    })];
    let topics = vec![message!(assign_replicas_to_dirs_request::TopicData {
        topic_id,
        partitions
    })];
    let directories = vec![message!(assign_replicas_to_dirs_request::DirectoryData {
        id: *broker.log_dirs.first()?,
        topics
    })];
    let request = message!(AssignReplicasToDirsRequest {
        broker_id: broker.broker_id,
        broker_epoch: broker.broker_epoch,
        directories
    });
    Some(Probe::new(&request, case, code))
}

fn envelope(target: &mut Target<'_>) -> Option<Probe> {
    let (case, code) = (
        "an API that cannot be forwarded",
        if_active(target, ErrorCode::INVALID_REQUEST),
    );
    let request_data = Probe::new(&message!(BrokerHeartbeatRequest {}), case, code).frame;
    Some(Probe::new(
        &message!(EnvelopeRequest {
            request_data,
            request_principal: Some(super::ANONYMOUS_PRINCIPAL.into()),
            client_host_address: vec![127, 0, 0, 1].into()
        }),
        case,
        code,
    ))
}

/// A leader's request for its current ISR, with one defect.
fn alter_partition(target: &mut Target<'_>) -> Option<Probe> {
    let metadata = target.metadata();
    let (topic, partition_index, state) =
        target.partition(metadata, |state| state.leader.0 >= 0)?;
    let epoch_of = |id| {
        metadata
            .brokers
            .get(&id)
            .map_or(-1, |broker| broker.broker_epoch)
    };
    let member = |broker_id| {
        message!(alter_partition_request::BrokerState {
            broker_id,
            broker_epoch: epoch_of(broker_id)
        })
    };
    let mut broker_id = state.leader.0;
    let mut data = message!(alter_partition_request::PartitionData {
        partition_index,
        leader_epoch: state.leader_epoch.0,
        partition_epoch: state.partition_epoch,
        new_isr_with_epochs: state.isr.iter().copied().map(member).collect(),
    });
    let isr = &mut data.new_isr_with_epochs;
    let inactive = state
        .replicas
        .iter()
        .find(|id| !metadata.is_active(**id) && !state.isr.contains(id));
    let (case, code) = match (target.below(8), inactive) {
        (0..4, Some(inactive)) => {
            isr.push(member(*inactive));
            ("a fenced or stopping member", ErrorCode::INELIGIBLE_REPLICA)
        }
        (0, _) => {
            data.leader_epoch -= 1;
            ("a stale leader epoch", ErrorCode::FENCED_LEADER_EPOCH)
        }
        (1, _) => {
            data.partition_epoch -= 1;
            ("a stale partition epoch", ErrorCode::INVALID_UPDATE_VERSION)
        }
        (2, _) => {
            *target.pick([&mut data.partition_epoch, &mut data.leader_epoch])? += 1;
            ("a future epoch", ErrorCode::NOT_CONTROLLER)
        }
        (3, _) => {
            broker_id = *state.isr.iter().find(|id| **id != broker_id)?;
            ("a sender that does not lead", ErrorCode::INVALID_REQUEST)
        }
        (4, _) => {
            isr.retain(|member| member.broker_id != broker_id);
            ("an ISR without the leader", ErrorCode::INVALID_REQUEST)
        }
        (5, _) => {
            let outsider = metadata
                .brokers
                .keys()
                .find(|id| !state.replicas.contains(id));
            isr.push(member(*outsider.unwrap_or(&broker_id)));
            (
                "a repeated member or one that is no replica",
                ErrorCode::INVALID_REQUEST,
            )
        }
        (6, _) if state.leader_recovery_state == 0 => {
            data.leader_recovery_state = 1;
            (
                "a recovered leader that claims to recover",
                ErrorCode::INVALID_REQUEST,
            )
        }
        _ => {
            isr.last_mut()?.broker_epoch -= 1;
            (
                "a member with a stale broker epoch",
                ErrorCode::INELIGIBLE_REPLICA,
            )
        }
    };
    let topics = vec![message!(alter_partition_request::TopicData {
        topic_id: topic.id,
        partitions: vec![data]
    })];
    Some(Probe::new(
        &message!(AlterPartitionRequest {
            broker_id,
            broker_epoch: epoch_of(broker_id),
            topics
        }),
        case,
        code,
    ))
}

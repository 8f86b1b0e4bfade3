//! Quorum requests that every voter must reject (KIP-595).

use trialog_sim_base::message;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ErrorCode, Str};

use super::{Builder, OTHER_CLUSTER, Probe, Target, UNKNOWN_NODE};

pub(super) const BUILDERS: &[Builder] = &[vote, begin_epoch, end_epoch, fetch, fetch_snapshot];
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// A voter from another cluster or from the previous epoch.
struct Sender {
    id: i32,
    cluster_id: Option<Str>,
    epoch: i32,
    case: &'static str,
    code: ErrorCode,
}

fn invalid_sender(target: &mut Target<'_>) -> Option<Sender> {
    let (receiver, epoch) = (target.id, target.node.quorum().epoch().0);
    let id = target
        .pick(
            target
                .voters
                .clone()
                .into_iter()
                .filter(|id| *id != receiver),
        )
        .unwrap_or(UNKNOWN_NODE);
    let (cluster_id, epoch, case, code) = target.pick([
        (
            OTHER_CLUSTER,
            epoch + 1,
            "another cluster id",
            ErrorCode::INCONSISTENT_CLUSTER_ID,
        ),
        (
            target.node.store().cluster_id()?,
            epoch - 1,
            "a stale epoch",
            ErrorCode::FENCED_LEADER_EPOCH,
        ),
    ])?;
    Some(Sender {
        id,
        cluster_id: Some(cluster_id.to_owned().into()),
        epoch,
        case,
        code,
    })
}

fn vote(target: &mut Target<'_>) -> Option<Probe> {
    let Sender {
        id,
        cluster_id,
        epoch,
        case,
        code,
    } = invalid_sender(target)?;
    let partitions = vec![message!(vote_request::PartitionData {
        replica_id: id,
        replica_epoch: epoch,
        pre_vote: target.below(2) == 0
    })];
    let topics = vec![message!(vote_request::TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions
    })];
    Some(
        Probe::new(
            &message!(VoteRequest {
                cluster_id,
                voter_id: target.id,
                topics
            }),
            case,
            code,
        )
        .or(loading(target)),
    )
}

fn begin_epoch(target: &mut Target<'_>) -> Option<Probe> {
    let Sender {
        id,
        cluster_id,
        epoch,
        case,
        code,
    } = invalid_sender(target)?;
    let partitions = vec![message!(begin_quorum_epoch_request::PartitionData {
        leader_id: id,
        leader_epoch: epoch
    })];
    let topics = vec![message!(begin_quorum_epoch_request::TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions
    })];
    Some(
        Probe::new(
            &message!(BeginQuorumEpochRequest {
                cluster_id,
                voter_id: target.id,
                topics
            }),
            case,
            code,
        )
        .or(loading(target)),
    )
}

/// A follower that is loading a snapshot takes part in no election.
fn loading(target: &Target<'_>) -> &'static [ErrorCode] {
    match target.node.quorum().is_leading() {
        true => &[],
        false => &[ErrorCode::BROKER_NOT_AVAILABLE],
    }
}

fn end_epoch(target: &mut Target<'_>) -> Option<Probe> {
    let Sender {
        id,
        cluster_id,
        epoch,
        case,
        code,
    } = invalid_sender(target)?;
    let partitions = vec![message!(end_quorum_epoch_request::PartitionData {
        leader_id: id,
        leader_epoch: epoch
    })];
    let topics = vec![message!(end_quorum_epoch_request::TopicData {
        topic_name: METADATA_TOPIC.into(),
        partitions
    })];
    Some(Probe::new(
        &message!(EndQuorumEpochRequest { cluster_id, topics }),
        case,
        code,
    ))
}

fn fetch(target: &mut Target<'_>) -> Option<Probe> {
    let (sender, quorum) = (invalid_sender(target)?, target.node.quorum());
    let (cluster_id, epoch, case, code) = match target.below(4) {
        0 => (
            None,
            quorum.epoch().0 + 1,
            "a future epoch",
            ErrorCode::UNKNOWN_LEADER_EPOCH,
        ),
        1 if !quorum.is_leading() => (
            None,
            quorum.epoch().0,
            "a voter that does not lead",
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ),
        _ => (sender.cluster_id, sender.epoch, sender.case, sender.code),
    };
    let partitions = vec![message!(fetch_request::FetchPartition {
        current_leader_epoch: epoch
    })];
    let topics = vec![message!(fetch_request::FetchTopic {
        topic_id: Uuid::METADATA_TOPIC,
        partitions
    })];
    let replica_state = message!(fetch_request::ReplicaState {
        replica_id: sender.id
    });
    Some(Probe::new(
        &message!(FetchRequest {
            cluster_id,
            replica_state,
            topics
        }),
        case,
        code,
    ))
}

fn fetch_snapshot(target: &mut Target<'_>) -> Option<Probe> {
    let (sender, quorum) = (invalid_sender(target)?, target.node.quorum());
    let (cluster_id, epoch, case, code) = match target.below(3) {
        _ if !quorum.is_leading() => (
            None,
            quorum.epoch().0,
            "a voter that does not lead",
            ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ),
        0 => (
            None,
            quorum.epoch().0,
            "an unknown snapshot",
            ErrorCode::SNAPSHOT_NOT_FOUND,
        ),
        _ => (sender.cluster_id, sender.epoch, sender.case, sender.code),
    };
    let snapshot_id = message!(fetch_snapshot_request::SnapshotId {
        end_offset: i64::MAX,
        epoch
    });
    let partitions = vec![message!(fetch_snapshot_request::PartitionSnapshot {
        current_leader_epoch: epoch,
        snapshot_id
    })];
    let topics = vec![message!(fetch_snapshot_request::TopicSnapshot {
        name: METADATA_TOPIC.into(),
        partitions
    })];
    Some(Probe::new(
        &message!(FetchSnapshotRequest { cluster_id, topics }),
        case,
        code,
    ))
}

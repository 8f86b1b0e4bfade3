//! The causes for which a node rejects a request of the metadata quorum (KIP-595, KIP-630, KIP-853).

use trialog_sim_machine::CLUSTER_ID;
use trialog_sim_model::image::METADATA_LOG;
use trialog_sim_model::traffic::Call;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{self, ApiKey, FetchRequest, FetchSnapshotRequest, Str};

use super::case::{Case, is_disk_full, is_stopping};
use super::history::Condition;

/// The entry for the metadata partition in a request of this type.
macro_rules! entry {
    ($call:expr, $request:ident) => {
        $call
            .decode::<wire::$request>()?
            .topics
            .pop()?
            .partitions
            .pop()?
    };
}

/// The parties of a Vote or BeginQuorumEpoch.
struct Parties {
    sender: i32,
    /// -1 and zero if the request names no voter.
    voter: i32,
    directory: Uuid,
}

pub(super) fn is_for_other_cluster(case: &Case<'_>) -> bool {
    cluster_id(case.call).is_some_and(|id| id != CLUSTER_ID)
}

pub(super) fn has_older_epoch(case: &Case<'_>) -> bool {
    epoch(case.call).is_some_and(|epoch| epoch < case.cx.node.quorum().epoch().0)
}

pub(super) fn has_newer_epoch(case: &Case<'_>) -> bool {
    let mut known = case.process.history.quorum_epochs.since(case.pending.since);
    epoch(case.call).is_some_and(|epoch| known.any(|known| epoch > *known))
}

pub(super) fn does_not_lead(case: &Case<'_>) -> bool {
    case.was(Condition::NotQuorumLeader)
}

pub(super) fn is_loading(case: &Case<'_>) -> bool {
    case.was(Condition::NotReady) || case.was(Condition::InstallsSnapshot)
}

pub(super) fn cannot_use_log(case: &Case<'_>) -> bool {
    case.cx.machine.has_disk_failure
        || case
            .cx
            .model
            .replicas()
            .is_damaged(case.cx.at, METADATA_LOG)
        || is_disk_full(case)
        || is_stopping(case)
}

pub(super) fn is_for_other_voter(case: &Case<'_>) -> bool {
    let local = case.cx.machine.replica();
    parties(case.call).is_some_and(|parties| {
        parties.voter >= 0
            && (parties.voter != local.id
                || ![Uuid::ZERO, local.directory].contains(&parties.directory))
    })
}

/// In a dynamic quorum, whose requests name a directory, any other node may have become a voter.
pub(super) fn is_from_no_voter(case: &Case<'_>) -> bool {
    let mut voters = case.cx.machine.initial_voters().0.iter();
    parties(case.call).is_some_and(|parties| {
        parties.sender == case.cx.id
            || parties.directory == Uuid::ZERO && voters.all(|voter| voter.id != parties.sender)
    })
}

pub(super) fn is_out_of_range(case: &Case<'_>) -> bool {
    let node = case.cx.node;
    let view = node.quorum().log().and_then(|log| node.store().view(log));
    case.is(|request: FetchRequest| {
        let mut entries = request.topics.iter().flat_map(|topic| &topic.partitions);
        entries.any(|entry| {
            view.is_none_or(|view| !(view.start.0..=view.end.0).contains(&entry.fetch_offset))
        })
    })
}

/// A leader must serve the newest snapshot on its disk, unless that is the bootstrap snapshot.
pub(super) fn is_snapshot_outdated(case: &Case<'_>) -> bool {
    let files = case
        .cx
        .machine
        .disk
        .list(0, &[METADATA_LOG])
        .unwrap_or_default();
    let ids = files.iter().filter_map(|name| {
        let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        Some((end.parse::<i64>().ok()?, epoch.parse::<i32>().ok()?))
    });
    let newest = ids.max().filter(|(end, _)| *end > 0);
    case.is(|request: FetchSnapshotRequest| {
        let mut entries = request.topics.iter().flat_map(|topic| &topic.partitions);
        entries.any(|entry| newest != Some((entry.snapshot_id.end_offset, entry.snapshot_id.epoch)))
    })
}

fn cluster_id(call: &Call) -> Option<Str> {
    match call.api {
        ApiKey::Fetch => call.decode::<FetchRequest>()?.cluster_id,
        ApiKey::FetchSnapshot => call.decode::<FetchSnapshotRequest>()?.cluster_id,
        ApiKey::Vote => call.decode::<wire::VoteRequest>()?.cluster_id,
        ApiKey::BeginQuorumEpoch => call.decode::<wire::BeginQuorumEpochRequest>()?.cluster_id,
        ApiKey::EndQuorumEpoch => call.decode::<wire::EndQuorumEpochRequest>()?.cluster_id,
        ApiKey::AddRaftVoter => call.decode::<wire::AddRaftVoterRequest>()?.cluster_id,
        ApiKey::RemoveRaftVoter => call.decode::<wire::RemoveRaftVoterRequest>()?.cluster_id,
        ApiKey::UpdateRaftVoter => call.decode::<wire::UpdateRaftVoterRequest>()?.cluster_id,
        ApiKey::BrokerRegistration => {
            Some(call.decode::<wire::BrokerRegistrationRequest>()?.cluster_id)
        }
        _ => None,
    }
}

fn epoch(call: &Call) -> Option<i32> {
    Some(match call.api {
        ApiKey::Fetch => entry!(call, FetchRequest).current_leader_epoch,
        ApiKey::FetchSnapshot => entry!(call, FetchSnapshotRequest).current_leader_epoch,
        ApiKey::Vote => entry!(call, VoteRequest).replica_epoch,
        ApiKey::BeginQuorumEpoch => entry!(call, BeginQuorumEpochRequest).leader_epoch,
        ApiKey::EndQuorumEpoch => entry!(call, EndQuorumEpochRequest).leader_epoch,
        ApiKey::UpdateRaftVoter => {
            call.decode::<wire::UpdateRaftVoterRequest>()?
                .current_leader_epoch
        }
        _ => return None,
    })
}

fn parties(call: &Call) -> Option<Parties> {
    if let Some(request) = call.decode::<wire::VoteRequest>() {
        let entry = request.topics.first()?.partitions.first()?;
        return Some(Parties {
            sender: entry.replica_id,
            voter: request.voter_id,
            directory: entry.voter_directory_id,
        });
    }
    let request = call.decode::<wire::BeginQuorumEpochRequest>()?;
    let entry = request.topics.first()?.partitions.first()?;
    Some(Parties {
        sender: entry.leader_id,
        voter: request.voter_id,
        directory: entry.voter_directory_id,
    })
}

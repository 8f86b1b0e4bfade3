//! Voter changes that an idle leader must reject (KIP-853), and the unregistration of an unknown controller.

use trialog_sim_base::message;
use trialog_sim_base::net::PORTS;
use trialog_sim_machine::{CLUSTER_ID, CONTROLLER_LISTENER};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ErrorCode, Str};

use super::{Builder, OTHER_CLUSTER, Probe, TIMEOUT_MS, Target, UNKNOWN_NODE};

pub(super) const BUILDERS: &[Builder] = &[any];

/// The `metadata.version` 4.4-IV2, which introduced UnregisterController.
const UNREGISTRATION_VERSION: i16 = 33;
const UNKNOWN_DIRECTORY: Uuid = Uuid([0x77; 16]);

/// The four share one builder, so that the probes of the other APIs stay frequent.
fn any(target: &mut Target<'_>) -> Option<Probe> {
    let builders: [Builder; 4] = [add, remove, update, unregister];
    target.pick(builders)?(target)
}

/// A cluster id, and the error for a request whose own defect is `case`.
fn defect(
    target: &mut Target<'_>,
    case: &'static str,
    code: ErrorCode,
) -> (Option<Str>, &'static str, ErrorCode) {
    match target.below(3) {
        0 => (
            Some(OTHER_CLUSTER.into()),
            "another cluster id",
            ErrorCode::INCONSISTENT_CLUSTER_ID,
        ),
        _ => (Some(CLUSTER_ID.into()), case, code),
    }
}

/// A static quorum rejects every change, and another change may be in progress.
fn unavailable(target: &Target<'_>) -> &'static [ErrorCode] {
    match target.node.quorum().kraft_version() {
        0 => &[ErrorCode::UNSUPPORTED_VERSION, ErrorCode::REQUEST_TIMED_OUT],
        _ => &[ErrorCode::REQUEST_TIMED_OUT],
    }
}

fn add(target: &mut Target<'_>) -> Option<Probe> {
    let (cluster_id, case, code) =
        defect(target, "the node id of a voter", ErrorCode::DUPLICATE_VOTER);
    let request = message!(AddRaftVoterRequest {
        cluster_id,
        timeout_ms: TIMEOUT_MS,
        voter_id: target.pick(target.voters.clone())?,
        voter_directory_id: UNKNOWN_DIRECTORY,
        listeners: vec![message!(add_raft_voter_request::Listener {
            name: CONTROLLER_LISTENER.into(),
            host: "nowhere".into(),
            port: PORTS[1],
        })],
    });
    Some(Probe::new(&request, case, code).or(unavailable(target)))
}

fn remove(target: &mut Target<'_>) -> Option<Probe> {
    let (cluster_id, case, code) =
        defect(target, "another directory id", ErrorCode::VOTER_NOT_FOUND);
    let request = message!(RemoveRaftVoterRequest {
        cluster_id,
        voter_id: target.pick(target.voters.clone())?,
        voter_directory_id: UNKNOWN_DIRECTORY,
    });
    Some(Probe::new(&request, case, code).or(unavailable(target)))
}

fn update(target: &mut Target<'_>) -> Option<Probe> {
    let (cluster_id, case, code) = defect(target, "a stale epoch", ErrorCode::FENCED_LEADER_EPOCH);
    let request = message!(UpdateRaftVoterRequest {
        cluster_id,
        current_leader_epoch: target.node.quorum().epoch().0 - 1,
        voter_id: target.pick(target.voters.clone())?,
        voter_directory_id: UNKNOWN_DIRECTORY,
    });
    Some(Probe::new(&request, case, code))
}

fn unregister(target: &mut Target<'_>) -> Option<Probe> {
    let code = match target.metadata().metadata_version() < UNREGISTRATION_VERSION {
        true => ErrorCode::UNSUPPORTED_VERSION,
        false => ErrorCode::CONTROLLER_ID_NOT_REGISTERED,
    };
    let request = message!(UnregisterControllerRequest {
        controller_id: UNKNOWN_NODE
    });
    Some(Probe::new(&request, "an unknown controller", code))
}

//! The requests that change the voters of the metadata quorum (KIP-853).

use bytes::Bytes;
use trialog_sim_base::message;
use trialog_sim_base::net::PORTS;
use trialog_sim_machine::{CLUSTER_ID, CONTROLLER_LISTENER};
use trialog_sim_model::voters::Change;
use trialog_wire::wire::{ApiKey, Request, request_frame};

/// The `timeout_ms` of the requests that have one.
const TIMEOUT_MS: i32 = 3000;

/// The API and the frame, without its length, that request `change`. `host` is the address of a new voter.
pub fn request(change: Change, host: &str) -> (ApiKey, Bytes) {
    let cluster_id = Some(CLUSTER_ID.into());
    match change {
        Change::Add(voter) => frame(&message!(AddRaftVoterRequest {
            cluster_id,
            timeout_ms: TIMEOUT_MS,
            voter_id: voter.id,
            voter_directory_id: voter.directory,
            listeners: vec![message!(add_raft_voter_request::Listener {
                name: CONTROLLER_LISTENER.into(),
                host: host.to_owned().into(),
                port: PORTS[1],
            })],
        })),
        Change::Remove(voter) => frame(&message!(RemoveRaftVoterRequest {
            cluster_id,
            voter_id: voter.id,
            voter_directory_id: voter.directory,
        })),
        Change::Upgrade => frame(&message!(UpdateFeaturesRequest {
            timeout_ms: TIMEOUT_MS,
            feature_updates: vec![message!(update_features_request::FeatureUpdateKey {
                feature: "kraft.version".into(),
                max_version_level: 1,
            })],
        })),
    }
}

fn frame<R: Request>(request: &R) -> (ApiKey, Bytes) {
    let frame = request_frame(
        R::API.latest_stable_version(),
        1,
        Some("operator".into()),
        request,
    );
    let frame = frame.expect("the request has only fields of the latest version");
    (R::API, frame.to_bytes().slice(size_of::<u32>()..))
}

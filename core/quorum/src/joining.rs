//! A follower's requests about its own membership: UpdateRaftVoter, and the AddRaftVoter and RemoveRaftVoter of
//! `controller.quorum.auto.join.enable` (KIP-853, KIP-1186).

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::peer::{Failure, PeerRequest, Reply};
use trialog_base::time::Instant;
use trialog_wire::ids::LeaderEpoch;
use trialog_wire::{
    AddRaftVoterRequest, ApiKey, ErrorCode, RemoveRaftVoterRequest, UpdateRaftVoterRequest,
    add_raft_voter_request, update_raft_voter_request,
};

use super::membership::Membership;
use super::voters::listeners_of;
use super::{Quorum, QuorumConfig, Role, SentRequest};

/// The pause after a response, in which the log may bring the result.
const BACKOFF: Duration = Duration::from_millis(500);

/// The rejection that is logged. Earlier ones are normal while the node catches up or another node joins.
const LOGGED_REJECTION: u32 = 5;

/// The state of these requests to one leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Joining {
    in_flight: bool,
    next_at: Instant,
    /// The leader has taken an UpdateRaftVoter, or does not serve it.
    has_updated: bool,
    /// The rejections in a row that may need an operator.
    rejections: u32,
}

impl Joining {
    pub fn on_reply(&mut self, cx: &mut Cx, api: ApiKey, reply: &Reply<SentRequest>) {
        let result = match (&reply.outcome, api) {
            (Err(Failure::NotSent), _) => Some((ErrorCode::UNSUPPORTED_VERSION, None)),
            (Err(_), _) => None,
            (Ok(response), ApiKey::AddRaftVoter) => response
                .read::<AddRaftVoterRequest>()
                .map(|response| (response.error_code, response.error_message)),
            (Ok(response), ApiKey::RemoveRaftVoter) => response
                .read::<RemoveRaftVoterRequest>()
                .map(|response| (response.error_code, response.error_message)),
            (Ok(response), _) => response
                .read::<UpdateRaftVoterRequest>()
                .map(|response| (response.error_code, None)),
        };
        self.in_flight = false;
        self.next_at = cx.now.mono + BACKOFF;
        let Some((code, message)) = result else {
            return;
        };
        let is_update = api == ApiKey::UpdateRaftVoter;
        let is_routine = match code {
            ErrorCode::UNSUPPORTED_VERSION | ErrorCode::REQUEST_TIMED_OUT => is_update,
            ErrorCode::NONE
            | ErrorCode::DUPLICATE_VOTER
            | ErrorCode::VOTER_NOT_FOUND
            | ErrorCode::FENCED_LEADER_EPOCH
            | ErrorCode::NOT_LEADER_OR_FOLLOWER => true,
            _ => false,
        };
        self.has_updated |=
            is_update && matches!(code, ErrorCode::NONE | ErrorCode::UNSUPPORTED_VERSION);
        self.rejections = match is_routine {
            true => 0,
            false => self.rejections.saturating_add(1),
        };
        if self.rejections == LOGGED_REJECTION {
            let reason = message.unwrap_or_default();
            let message = format!(
                "The active controller rejected this node's {api:?} with {code}, so the node retries. {reason}"
            );
            super::note(cx, message.trim_end().to_owned());
        }
    }
}

impl Quorum {
    /// Sends the request that is due, if any. It needs no timer, because it precedes a Fetch.
    pub(super) fn reconcile_membership(&mut self, cx: &mut Cx) {
        let Role::Follower(following) = &self.role else {
            return;
        };
        let (leader, joining) = (following.leader, &following.joining);
        // Until the log has caught up, its voter set may be outdated.
        let is_due = following.is_caught_up && !joining.in_flight && joining.next_at <= cx.now.mono;
        if !is_due || !self.config.is_controller {
            return;
        }
        let has_updated = joining.has_updated;
        if self.voters().is_empty() && !std::mem::replace(&mut self.warned, true) {
            super::note(cx, "The quorum is static (kraft.version 0), but controller.quorum.voters is not set, so this controller never votes. If it is a voter, set the property again until the quorum is upgraded.".to_owned());
        }
        let Some(request) = membership_request(
            &self.config,
            &self.membership,
            self.state.epoch(),
            has_updated,
        ) else {
            return;
        };
        let (epoch, api) = (self.state.epoch(), request.api());
        self.send_when_saved(cx, leader, request, SentRequest::Membership { epoch, api });
        if let Role::Follower(following) = &mut self.role {
            following.joining.in_flight = true;
        }
    }
}

fn membership_request(
    config: &QuorumConfig,
    membership: &Membership,
    epoch: LeaderEpoch,
    has_updated: bool,
) -> Option<PeerRequest> {
    let (me, is_dynamic) = (membership.replica_key(), membership.kraft_version() > 0);
    let (known, cluster_id) = (membership.voters().get(me.id), membership.cluster_id());
    if membership.is_voter() {
        if !is_dynamic && has_updated {
            return None;
        }
        let local = membership.local_voter(config);
        let request = || UpdateRaftVoterRequest {
            cluster_id,
            current_leader_epoch: epoch.0,
            voter_id: me.id.0,
            voter_directory_id: me.directory,
            listeners: listeners_of!(local.endpoints, update_raft_voter_request::Listener),
            kraft_version_feature: update_raft_voter_request::KRaftVersionFeature {
                min_supported_version: local.versions.0,
                max_supported_version: local.versions.1,
                ..Default::default()
            },
            ..Default::default()
        };
        return (known != Some(&local)).then(|| request().into());
    }
    if !is_dynamic || !config.auto_join {
        return None;
    }
    Some(match known {
        // This node was a voter with its previous disk.
        Some(previous) => PeerRequest::from(RemoveRaftVoterRequest {
            cluster_id,
            voter_id: me.id.0,
            voter_directory_id: previous.key.directory,
            ..Default::default()
        }),
        None => PeerRequest::from(AddRaftVoterRequest {
            cluster_id,
            timeout_ms: i32::try_from(config.request_timeout.as_millis()).unwrap_or(i32::MAX),
            voter_id: me.id.0,
            voter_directory_id: me.directory,
            listeners: listeners_of!(
                membership.local_endpoints(config),
                add_raft_voter_request::Listener
            ),
            // The commit may need this node's next Fetch, which waits behind this request.
            ack_when_committed: false,
            ..Default::default()
        }),
    })
}

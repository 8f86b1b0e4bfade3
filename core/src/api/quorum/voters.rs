//! AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter (KIP-853). The response to an addition or removal waits for its commit.

use std::time::Duration;

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_log::LogStore;
use trialog_quorum::{AppendedChange, Quorum, Rejection, ReplicaKey, Voter, endpoints_of};
use trialog_wire::ids::{LeaderEpoch, NodeId};
use trialog_wire::update_raft_voter_response::CurrentLeader;
use trialog_wire::{
    AddRaftVoterRequest, AddRaftVoterResponse, ApiKey, ErrorCode, RemoveRaftVoterRequest,
    RemoveRaftVoterResponse, Str, UpdateRaftVoterRequest, UpdateRaftVoterResponse,
};

use crate::api::connection::Connections;
use crate::api::context::RequestContext;

/// How long a response waits for the commit. A broker that forwards the request waits longer.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The pending additions and removals.
#[derive(Clone, Debug, Default)]
pub struct VoterChanges {
    /// The addition whose new voter is being checked, and its `ack_when_committed`.
    adding: Option<(RequestContext, bool)>,
    /// The appended changes with their deadlines, oldest first.
    uncommitted: Vec<(RequestContext, AppendedChange, Instant)>,
}

impl VoterChanges {
    pub fn add(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &LogStore,
        ctx: RequestContext,
        request: &AddRaftVoterRequest,
    ) {
        let voter = Voter {
            key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
            endpoints: endpoints_of!(request.listeners),
            versions: (0, 0),
        };
        let checked = check_cluster_id(store, request.cluster_id.as_ref());
        match checked.and_then(|()| quorum.add_voter(cx, voter)) {
            Ok(()) => self.adding = Some((ctx, request.ack_when_committed)),
            Err(rejection) => respond(cx, conns, &ctx, Some(rejection)),
        }
    }

    pub fn remove(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
        ctx: RequestContext,
        request: &RemoveRaftVoterRequest,
    ) {
        let key = ReplicaKey::new(request.voter_id, request.voter_directory_id);
        let checked = check_cluster_id(store, request.cluster_id.as_ref());
        match checked.and_then(|()| quorum.remove_voter(cx, store, key)) {
            Ok(change) => self
                .uncommitted
                .push((ctx, change, cx.now.mono + COMMIT_TIMEOUT)),
            Err(rejection) => respond(cx, conns, &ctx, Some(rejection)),
        }
    }

    /// Completes the requests whose change was rejected, is committed or has an unknown outcome.
    pub fn poll(&mut self, cx: &mut Cx, conns: &mut Connections, quorum: &mut Quorum) {
        let now = cx.now.mono;
        if let Some(result) = quorum.take_addition()
            && let Some((ctx, awaits_commit)) = self.adding.take()
        {
            match result {
                Ok(change) if awaits_commit => {
                    self.uncommitted.push((ctx, change, now + COMMIT_TIMEOUT))
                }
                result => respond(cx, conns, &ctx, result.err()),
            }
        }
        self.uncommitted.retain(|(ctx, change, deadline)| {
            let is_same_epoch = quorum.epoch() == change.epoch;
            let unknown = |code, cause| {
                let message =
                    format!("{cause} before the change was committed. It may still take effect.");
                Some(Rejection { code, message })
            };
            let rejection = if is_same_epoch && quorum.high_watermark() > change.offset {
                None
            } else if !is_same_epoch || !quorum.is_leading() {
                unknown(ErrorCode::NOT_LEADER_OR_FOLLOWER, "The leader changed")
            } else if *deadline <= now {
                unknown(ErrorCode::REQUEST_TIMED_OUT, "The request timed out")
            } else {
                return true;
            };
            respond(cx, conns, ctx, rejection);
            false
        });
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.uncommitted.first().map(|(.., deadline)| *deadline)
    }
}

/// Handles UpdateRaftVoter. The voter learns from the log whether the update took effect.
pub fn update(
    cx: &mut Cx,
    quorum: &mut Quorum,
    store: &mut LogStore,
    ctx: &RequestContext,
    request: &UpdateRaftVoterRequest,
) -> UpdateRaftVoterResponse {
    let range = &request.kraft_version_feature;
    let voter = Voter {
        key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
        endpoints: endpoints_of!(request.listeners),
        versions: (range.min_supported_version, range.max_supported_version),
    };
    let epoch = LeaderEpoch(request.current_leader_epoch);
    let result = check_cluster_id(store, request.cluster_id.as_ref())
        .and_then(|()| quorum.update_voter(cx, store, epoch, voter));
    let (_, (host, port)) = quorum
        .leader_endpoint(ctx.listener)
        .unwrap_or((NodeId::NONE, Default::default()));
    UpdateRaftVoterResponse {
        error_code: result
            .err()
            .map_or(ErrorCode::NONE, |rejection| rejection.code),
        current_leader: CurrentLeader {
            leader_id: quorum.leader().unwrap_or(NodeId::NONE).0,
            leader_epoch: quorum.epoch().0,
            host: host.into(),
            port: port.into(),
            ..Default::default()
        },
        ..Default::default()
    }
}

fn check_cluster_id(store: &LogStore, requested: Option<&Str>) -> Result<(), Rejection> {
    let local = store.cluster_id().unwrap_or_default();
    match requested.is_none_or(|id| id.as_str() == local) {
        true => Ok(()),
        false => Err(Rejection {
            code: ErrorCode::INCONSISTENT_CLUSTER_ID,
            message: format!("The request is for another cluster than {local}."),
        }),
    }
}

fn respond(
    cx: &mut Cx,
    conns: &mut Connections,
    ctx: &RequestContext,
    rejection: Option<Rejection>,
) {
    let (error_code, error_message) = rejection.map_or((ErrorCode::NONE, None), |rejection| {
        (rejection.code, Some(Str::sentence(rejection.message)))
    });
    if ctx.api == ApiKey::AddRaftVoter {
        conns.respond(
            cx,
            ctx,
            &AddRaftVoterResponse {
                error_code,
                error_message,
                ..Default::default()
            },
        );
    } else {
        conns.respond(
            cx,
            ctx,
            &RemoveRaftVoterResponse {
                error_code,
                error_message,
                ..Default::default()
            },
        );
    }
}

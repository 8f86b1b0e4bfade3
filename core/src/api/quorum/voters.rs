//! AddRaftVoter, RemoveRaftVoter and UpdateRaftVoter (KIP-853). The response to an addition or removal waits for its commit.

use std::time::Duration;

use trialog_base::event::AdminChange;
use trialog_base::io::Cx;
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
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;

/// How long a response waits for the commit. A broker that forwards the request waits longer.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

pub fn add(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: &AddRaftVoterRequest,
) {
    let voter = Voter {
        key: ReplicaKey::new(request.voter_id, request.voter_directory_id),
        endpoints: endpoints_of!(request.listeners),
        versions: (0, 0),
    };
    let checked = check_cluster_id(env.logs.store, request.cluster_id.as_ref());
    match checked.and_then(|()| env.quorum.add_voter(cx, voter)) {
        Ok(()) => {
            let (id, awaits_commit) = (ctx.id, request.ack_when_committed);
            let addition = Addition {
                ctx,
                change: AdminChange::VoterAdded(
                    NodeId(request.voter_id),
                    request.voter_directory_id,
                ),
                awaits_commit,
                result: None,
            };
            delayed.insert(cx, env.logs.partitions, id, Box::new(addition), None);
        }
        Err(rejection) => respond(cx, env.conns, &ctx, Some(rejection)),
    }
}

pub fn remove(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: &RemoveRaftVoterRequest,
) {
    let key = ReplicaKey::new(request.voter_id, request.voter_directory_id);
    let checked = check_cluster_id(env.logs.store, request.cluster_id.as_ref());
    match checked.and_then(|()| env.quorum.remove_voter(cx, env.logs.store, key)) {
        Ok(change) => {
            let removal =
                AdminChange::VoterRemoved(NodeId(request.voter_id), request.voter_directory_id);
            let changes = &mut env.handlers.commits.changes;
            changes.on_control_appended(&ctx, change, removal);
            UncommittedChange { ctx, change }.start(cx, env, delayed);
        }
        Err(rejection) => respond(cx, env.conns, &ctx, Some(rejection)),
    }
}

/// An addition whose new voter the leader is checking. The quorum times it out.
#[derive(Clone, Debug)]
struct Addition {
    ctx: RequestContext,
    change: AdminChange,
    awaits_commit: bool,
    result: Option<Result<AppendedChange, Rejection>>,
}

impl DelayedOperation for Addition {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(Key::Quorum);
    }

    fn try_complete(&mut self, _: &mut Cx, env: &mut Env, _: Progress) -> bool {
        self.result = env.quorum.take_addition();
        self.result.is_some()
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let ctx = self.ctx;
        if let Some(Ok(appended)) = self.result {
            let changes = &mut env.handlers.commits.changes;
            changes.on_control_appended(&ctx, appended, self.change);
        }
        match self.result.expect("an addition completes with its result") {
            Ok(change) if self.awaits_commit => {
                UncommittedChange { ctx, change }.start(cx, env, delayed)
            }
            result => respond(cx, env.conns, &ctx, result.err()),
        }
    }
}

/// An appended addition or removal.
#[derive(Clone, Debug)]
struct UncommittedChange {
    ctx: RequestContext,
    change: AppendedChange,
}

impl UncommittedChange {
    fn start(self, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        let (id, deadline, change) = (self.ctx.id, cx.now.mono + COMMIT_TIMEOUT, Box::new(self));
        match change.is_decided(env.quorum) {
            true => change.complete(cx, env, delayed),
            false => delayed.insert(cx, env.logs.partitions, id, change, Some(deadline)),
        }
    }

    fn is_decided(&self, quorum: &Quorum) -> bool {
        self.change.is_committed(quorum)
            || quorum.epoch() != self.change.epoch
            || !quorum.is_leading()
    }
}

impl DelayedOperation for UncommittedChange {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(Key::Quorum);
    }

    fn try_complete(&mut self, _: &mut Cx, env: &mut Env, _: Progress) -> bool {
        self.is_decided(env.quorum)
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        let (code, cause) = match self.is_decided(env.quorum) {
            true => (ErrorCode::NOT_LEADER_OR_FOLLOWER, "The leader changed"),
            false => (ErrorCode::REQUEST_TIMED_OUT, "The request timed out"),
        };
        let rejection = (!self.change.is_committed(env.quorum)).then(|| Rejection {
            code,
            message: format!("{cause} before the change was committed. It may still take effect."),
        });
        respond(cx, env.conns, &self.ctx, rejection);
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

//! Vote, BeginQuorumEpoch and EndQuorumEpoch. A response is held until `quorum-state` has its epoch and vote on disk.

use trialog_base::io::Cx;
use trialog_base::mutate;

use trialog_wire::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, ErrorCode, Message, Str, VoteRequest, VoteResponse,
    begin_quorum_epoch_response, end_quorum_epoch_response, vote_response,
};

use super::TOPIC;
use super::cluster_id::ClusterIdCheck;
use crate::api::connection::Response;
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default)]
pub struct Elections {
    cluster_id: ClusterIdCheck,
}

pub fn vote(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: &VoteRequest,
) {
    let partition = request
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let sender = partition.map(|partition| partition.replica_id);
    let cluster_id = request.cluster_id.as_ref();
    let response =
        match env
            .handlers
            .elections
            .cluster_id
            .rejects(env.logs.store, cx, sender, cluster_id)
        {
            true => VoteResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            },
            false => {
                let mut response = env.quorum.on_vote(cx, env.logs.store, request);
                response.node_endpoints =
                    leader_endpoints!(vote_response::NodeEndpoint, 1, env.quorum, ctx);
                response
            }
        };
    respond_when_saved(cx, env, delayed, ctx, &response);
}

pub fn begin_epoch(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: &BeginQuorumEpochRequest,
) {
    use begin_quorum_epoch_response::TopicData;
    let partition = request
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let sender = partition.map(|partition| partition.leader_id);
    let cluster_id = request.cluster_id.as_ref();
    let response =
        match env
            .handlers
            .elections
            .cluster_id
            .rejects(env.logs.store, cx, sender, cluster_id)
        {
            true => BeginQuorumEpochResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            },
            false => {
                let partition = env.quorum.on_begin_epoch(cx, env.logs.store, request);
                BeginQuorumEpochResponse {
                    node_endpoints: leader_endpoints!(
                        begin_quorum_epoch_response::NodeEndpoint,
                        1,
                        env.quorum,
                        ctx
                    ),
                    topics: vec![TopicData {
                        topic_name: Str::from_static(TOPIC),
                        partitions: vec![partition],
                        ..Default::default()
                    }],
                    ..Default::default()
                }
            }
        };
    respond_when_saved(cx, env, delayed, ctx, &response);
}

pub fn end_epoch(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: &EndQuorumEpochRequest,
) {
    use end_quorum_epoch_response::{PartitionData, TopicData};
    let partition = request
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let sender = partition.map(|partition| partition.leader_id);
    let cluster_id = request.cluster_id.as_ref();
    if env
        .handlers
        .elections
        .cluster_id
        .rejects(env.logs.store, cx, sender, cluster_id)
    {
        let response = EndQuorumEpochResponse {
            error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
            ..Default::default()
        };
        return env.conns.respond(cx, &ctx, &response);
    }
    let partition = PartitionData {
        error_code: env.quorum.on_end_epoch(cx, request),
        leader_id: env.quorum.leader().map_or(-1, |leader| leader.0),
        leader_epoch: env.quorum.epoch().0,
        ..Default::default()
    };
    let response = EndQuorumEpochResponse {
        node_endpoints: leader_endpoints!(
            end_quorum_epoch_response::NodeEndpoint,
            1,
            env.quorum,
            ctx
        ),
        topics: vec![TopicData {
            topic_name: Str::from_static(TOPIC),
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    };
    respond_when_saved(cx, env, delayed, ctx, &response);
}

fn respond_when_saved<M: Message + 'static>(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    message: &M,
) {
    let response = Response::encode(cx, &ctx, message);
    let is_saving = env.quorum.is_saving();
    mutate!(cx.mutants, Mutant::VoteBeforeSaved => let is_saving = false);
    if is_saving {
        delayed.insert(
            cx,
            env.logs.partitions,
            ctx.id,
            Box::new(Unsaved { ctx, response }),
            None,
        );
    } else {
        env.conns.complete(cx, &ctx, response);
    }
}

/// A response that waits for the sync of `quorum-state`.
#[derive(Clone, Debug)]
struct Unsaved {
    ctx: RequestContext,
    response: Response,
}

impl DelayedOperation for Unsaved {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        visit(Key::Quorum);
    }

    fn try_complete(&mut self, _: &mut Cx, env: &mut Env, _: Progress) -> bool {
        !env.quorum.is_saving()
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        env.conns.complete(cx, &self.ctx, self.response);
    }
}

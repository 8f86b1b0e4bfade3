//! Vote, BeginQuorumEpoch and EndQuorumEpoch. A response is held until `quorum-state` has its epoch and vote on disk.

use trialog_base::io::Cx;
use trialog_log::LogStore;
use trialog_quorum::Quorum;
use trialog_wire::{
    BeginQuorumEpochRequest, BeginQuorumEpochResponse, EndQuorumEpochRequest,
    EndQuorumEpochResponse, ErrorCode, Message, Str, VoteRequest, VoteResponse,
    begin_quorum_epoch_response, end_quorum_epoch_response, vote_response,
};

use super::TOPIC;
use super::cluster_id::ClusterIdCheck;
use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default)]
pub struct Elections {
    cluster_id: ClusterIdCheck,
    /// Responses that wait for the sync of `quorum-state`.
    unsaved: Vec<(RequestContext, Response)>,
}

impl Elections {
    pub fn vote(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
        ctx: RequestContext,
        request: &VoteRequest,
    ) {
        let partition = request
            .topics
            .first()
            .and_then(|topic| topic.partitions.first());
        let sender = partition.map(|partition| partition.replica_id);
        let cluster_id = request.cluster_id.as_ref();
        let response = match self.cluster_id.rejects(store, cx, sender, cluster_id) {
            true => VoteResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            },
            false => {
                let mut response = quorum.on_vote(cx, store, request);
                response.node_endpoints =
                    leader_endpoints!(vote_response::NodeEndpoint, 1, quorum, ctx);
                response
            }
        };
        self.respond_when_saved(cx, conns, quorum, ctx, &response);
    }

    pub fn begin_epoch(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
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
        let response = match self.cluster_id.rejects(store, cx, sender, cluster_id) {
            true => BeginQuorumEpochResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            },
            false => {
                let partition = quorum.on_begin_epoch(cx, store, request);
                BeginQuorumEpochResponse {
                    node_endpoints: leader_endpoints!(
                        begin_quorum_epoch_response::NodeEndpoint,
                        1,
                        quorum,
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
        self.respond_when_saved(cx, conns, quorum, ctx, &response);
    }

    pub fn end_epoch(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &mut Quorum,
        store: &mut LogStore,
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
        if self.cluster_id.rejects(store, cx, sender, cluster_id) {
            let response = EndQuorumEpochResponse {
                error_code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                ..Default::default()
            };
            return conns.respond(cx, &ctx, &response);
        }
        let partition = PartitionData {
            error_code: quorum.on_end_epoch(cx, request),
            leader_id: quorum.leader().map_or(-1, |leader| leader.0),
            leader_epoch: quorum.epoch().0,
            ..Default::default()
        };
        let response = EndQuorumEpochResponse {
            node_endpoints: leader_endpoints!(
                end_quorum_epoch_response::NodeEndpoint,
                1,
                quorum,
                ctx
            ),
            topics: vec![TopicData {
                topic_name: Str::from_static(TOPIC),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        self.respond_when_saved(cx, conns, quorum, ctx, &response);
    }

    fn respond_when_saved<M: Message + 'static>(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        quorum: &Quorum,
        ctx: RequestContext,
        message: &M,
    ) {
        let response = Response::encode(cx, &ctx, message);
        if quorum.is_saving() && !cx.mutants.has(Mutant::VoteBeforeSaved) {
            self.unsaved.push((ctx, response));
        } else {
            conns.complete(cx, &ctx, response);
        }
    }

    /// Sends the held responses once `quorum-state` is synced.
    pub fn poll(&mut self, cx: &mut Cx, conns: &mut Connections, quorum: &Quorum) {
        if !quorum.is_saving() {
            for (ctx, response) in self.unsaved.drain(..) {
                conns.complete(cx, &ctx, response);
            }
        }
    }
}

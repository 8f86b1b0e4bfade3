//! Builds the response to a Produce request.

use trialog_base::event::{Event, Flow};
use trialog_base::io::{CloseWhy, Cx};
use trialog_base::mutate;
use trialog_partition::{Acks, LocalLogs};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
    TopicProduceResponse,
};
use trialog_wire::{ErrorCode, ProduceResponse, Str};

use super::append::{Outcome, State};
use super::request::{PendingProduce, TOPIC_IDS_SINCE};
use crate::api::cluster::leader::Leader;
use crate::api::connection::{Connections, Response};
use crate::instrumentation::Mutant;

/// The first version whose errors name the current leader. KIP-951.
const LEADER_SINCE: i16 = 10;

pub(super) fn send(
    cx: &mut Cx,
    conns: &mut Connections,
    logs: &LocalLogs,
    produce: PendingProduce,
) {
    let ctx = produce.ctx;
    let mut failed = ctx.denied.is_some();
    for slot in &produce.slots {
        if !matches!(&slot.state, State::Done(outcome) if outcome.error == ErrorCode::NONE) {
            failed = true;
            if let Some(partition) = slot.log.and_then(|log| logs.partitions.of(log)) {
                let (topic, flow) = (partition.topic.clone(), Flow::Produced);
                cx.out.event(Event::TrafficFailed { topic, flow });
            }
        }
    }
    if produce.acks == Acks::None {
        let response = if failed {
            Response::Close(CloseWhy::AcksZeroFailed)
        } else {
            Response::None
        };
        return conns.complete(cx, &ctx, response);
    }
    mutate!(cx.mutants, Mutant::CloseOnProduceError if failed
        => return conns.complete(cx, &ctx, Response::Close(CloseWhy::AcksZeroFailed)));
    let mut response = ProduceResponse {
        responses: produce
            .topics
            .into_iter()
            .map(|topic| TopicProduceResponse {
                name: topic.name,
                topic_id: topic.id,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    if let [only] = &mut response.responses[..] {
        only.partition_responses.reserve_exact(produce.slots.len());
    }
    for slot in produce.slots {
        let State::Done(outcome) = slot.state else {
            continue;
        };
        let mut partition = partition_response(slot.index, outcome);
        if ctx.version >= LEADER_SINCE
            && partition.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER
            && let Some(topic) = response.responses.get(slot.topic)
            && let Some(id) = match ctx.version {
                TOPIC_IDS_SINCE.. => Some(topic.topic_id),
                _ => logs.image.topics.id(&topic.name),
            }
            && let Some(leader) =
                Leader::of(logs.image, id, slot.index, ctx.listener_name(logs.config))
        {
            partition.current_leader = LeaderIdAndEpoch {
                leader_id: leader.id.0,
                leader_epoch: leader.epoch.0,
                ..Default::default()
            };
            let mut endpoints = response.node_endpoints.iter();
            if let Some(endpoint) = leader.endpoint
                && !endpoints.any(|known| known.node_id == leader.id.0)
            {
                response.node_endpoints.push(NodeEndpoint {
                    node_id: leader.id.0,
                    host: endpoint.host,
                    port: endpoint.port,
                    rack: endpoint.rack,
                    ..Default::default()
                });
            }
        }
        mutate!(cx.mutants, Mutant::OmitFailedPartition if partition.error_code != ErrorCode::NONE => continue);
        if let Some(topic) = response.responses.get_mut(slot.topic) {
            topic.partition_responses.push(partition);
        }
    }
    conns.respond(cx, &ctx, &response);
}

fn partition_response(index: PartitionIndex, outcome: Outcome) -> PartitionProduceResponse {
    let record_errors = outcome.record_errors.into_iter();
    PartitionProduceResponse {
        index: index.0,
        error_code: outcome.error,
        base_offset: outcome.base_offset.0,
        log_append_time_ms: outcome.log_append_time,
        log_start_offset: outcome.log_start.0,
        record_errors: record_errors
            .map(|(batch_index, message)| BatchIndexAndErrorMessage {
                batch_index,
                batch_index_error_message: Some(Str::from(message)),
                ..Default::default()
            })
            .collect(),
        error_message: outcome.message.map(Str::from),
        ..Default::default()
    }
}

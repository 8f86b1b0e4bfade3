//! Sends the response of a ShareFetch or a ShareAcknowledge.

use std::collections::BTreeMap;

use trialog_base::config::memory::Budget;
use trialog_base::io::Cx;
use trialog_metadata::ShareSettings;
use trialog_share::{TopicPartition, by_topic};
use trialog_wire::ids::PartitionIndex;
use trialog_wire::share_fetch_response::{
    NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use trialog_wire::{
    ApiKey, ErrorCode, ShareAcknowledgeResponse, ShareFetchResponse, Str,
    share_acknowledge_response as acknowledge,
};

use crate::api::cluster::leader::{Endpoint, Leader};
use crate::api::context::RequestContext;
use crate::api::env::Env;
use crate::api::response_memory::Payload;

pub fn reject(cx: &mut Cx, env: &mut Env, ctx: &RequestContext, error_code: ErrorCode) {
    send(
        cx,
        env,
        ctx,
        ShareFetchResponse {
            error_code,
            ..Default::default()
        },
    );
}

/// Responds with `results`, and names the leader of each partition that has moved.
pub fn respond(
    cx: &mut Cx,
    env: &mut Env,
    ctx: &RequestContext,
    group: &Str,
    throttle_time_ms: i32,
    results: BTreeMap<TopicPartition, PartitionData>,
) {
    let (config, image) = (env.logs.config, env.logs.image);
    let mut endpoints = BTreeMap::new();
    let partitions = results.into_iter().map(|((topic, index), mut result)| {
        result.partition_index = index;
        if [result.error_code, result.acknowledge_error_code]
            .contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER)
        {
            let leader = Leader::of(
                image,
                topic,
                PartitionIndex(index),
                ctx.listener_name(config),
            );
            let current = &mut result.current_leader;
            (current.leader_id, current.leader_epoch) = leader
                .as_ref()
                .map_or((-1, -1), |leader| (leader.id.0, leader.epoch.0));
            endpoints.extend(leader.and_then(|leader| Some((leader.id.0, leader.endpoint?))));
        }
        (topic, result)
    });
    let responses = by_topic(partitions)
        .map(|(topic_id, partitions)| ShareFetchableTopicResponse {
            topic_id,
            partitions,
            ..Default::default()
        })
        .collect();
    let endpoints = endpoints
        .into_iter()
        .map(|(node_id, Endpoint { host, port, rack })| NodeEndpoint {
            node_id,
            host,
            port,
            rack,
            ..Default::default()
        });
    let response = ShareFetchResponse {
        throttle_time_ms,
        acquisition_lock_timeout_ms: ShareSettings::of(config, image, group)
            .lock_duration
            .as_millis() as i32,
        responses,
        node_endpoints: endpoints.collect(),
        ..Default::default()
    };
    send(cx, env, ctx, response);
}

fn send(cx: &mut Cx, env: &mut Env, ctx: &RequestContext, response: ShareFetchResponse) {
    match ctx.api {
        ApiKey::ShareFetch => {
            let partitions = response
                .responses
                .iter()
                .flat_map(|topic| &topic.partitions);
            let bytes = partitions.map(|each| each.records.len() as u64).sum();
            // A response that fills the smallest window must be timed, or that would never grow.
            let grant = env.conns.memory.grant(ctx.conn, Budget::ShareFetches);
            let shortened_to = grant.filter(|grant| bytes > grant / 2);
            let mut payload = Payload::new(Budget::ShareFetches, shortened_to);
            payload.add(bytes, None);
            env.conns.respond_with_records(cx, ctx, &response, payload);
        }
        _ => env.conns.respond(cx, ctx, &acknowledgements_of(response)),
    }
}

fn acknowledgements_of(response: ShareFetchResponse) -> ShareAcknowledgeResponse {
    let partition = |result: &PartitionData| acknowledge::PartitionData {
        partition_index: result.partition_index,
        error_code: result.acknowledge_error_code,
        current_leader: acknowledge::LeaderIdAndEpoch {
            leader_id: result.current_leader.leader_id,
            leader_epoch: result.current_leader.leader_epoch,
            ..Default::default()
        },
        ..Default::default()
    };
    let topics =
        response
            .responses
            .iter()
            .map(|topic| acknowledge::ShareAcknowledgeTopicResponse {
                topic_id: topic.topic_id,
                partitions: topic.partitions.iter().map(partition).collect(),
                ..Default::default()
            });
    let endpoint = |NodeEndpoint {
                        node_id,
                        host,
                        port,
                        rack,
                        ..
                    }| acknowledge::NodeEndpoint {
        node_id,
        host,
        port,
        rack,
        ..Default::default()
    };
    ShareAcknowledgeResponse {
        error_code: response.error_code,
        acquisition_lock_timeout_ms: response.acquisition_lock_timeout_ms,
        responses: topics.collect(),
        node_endpoints: response.node_endpoints.into_iter().map(endpoint).collect(),
        ..Default::default()
    }
}

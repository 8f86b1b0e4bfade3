//! Builds Fetch responses. They share the record bytes with the log.

use trialog_base::event::{Event, Flow};
use trialog_base::io::Cx;
use trialog_partition::LocalLogs;
use trialog_partition::fetch::session::NO_SESSION;
use trialog_partition::fetch::{FetchResult, TopicRef};
use trialog_wire::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};
use trialog_wire::ids::Uuid;
use trialog_wire::{ErrorCode, FetchRequest, FetchResponse, Parts, Str, TaggedFields};

use super::reader::Reader;
use crate::api::cluster::leader::Leader;
use crate::api::context::RequestContext;

/// The first version whose errors name the current leader. KIP-951.
const LEADER_SINCE: i16 = 16;
/// The first version with tagged fields.
const TAGS_SINCE: i16 = 12;
/// Up to this version a storage error becomes NOT_LEADER_OR_FOLLOWER, which old clients can handle.
const NO_STORAGE_ERROR_UNTIL: i16 = 5;
/// Up to this version a top-level error is repeated for each partition.
const PARTITION_ERRORS_UNTIL: i16 = 12;

/// Builds the response from the partitions' results, and reports their bytes.
pub(super) fn build(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    ctx: &RequestContext,
    reader: Reader,
    session_id: i32,
    mut results: Vec<FetchResult>,
) -> FetchResponse {
    let mut response = FetchResponse {
        session_id,
        ..Default::default()
    };
    let flow = if reader.is_follower() {
        Flow::ReplicatedOut
    } else {
        Flow::Consumed
    };
    for results in results.chunk_by_mut(|a, b| a.key.topic == b.key.topic) {
        let (topic, name, id) = match &results[0].key.topic {
            TopicRef::Id(id) => (logs.image.topics.by_id(*id), Str::EMPTY, *id),
            TopicRef::Name(name) => (logs.image.topics.by_name(name), name.clone(), Uuid::ZERO),
        };
        let mut partitions = Vec::with_capacity(results.len());
        for result in results {
            if let Some(topic) = topic {
                report_traffic(cx, &topic.name, flow, result);
                if flow == Flow::Consumed
                    && !ctx.checks_stray
                    && !result.records.is_empty()
                    && let Some(local) = logs.partitions.find_mut(topic.id, result.key.partition)
                {
                    local.counters.count_fetch(result.records.len() as u64);
                }
            }
            let records = std::mem::take(&mut result.records);
            let mut partition = partition_data(ctx.version, reader, result, records);
            if ctx.version >= LEADER_SINCE
                && matches!(
                    result.error,
                    ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH
                )
                && let Some(topic) = topic
                && let Some(leader) = Leader::of(
                    logs.image,
                    topic.id,
                    result.key.partition,
                    ctx.listener_name(logs.config),
                )
            {
                partition.current_leader = LeaderIdAndEpoch {
                    leader_id: leader.id.0,
                    leader_epoch: leader.epoch.0,
                    ..Default::default()
                };
                if !reader.is_follower() {
                    add_endpoint(&mut response, leader);
                }
            }
            partitions.push(partition);
        }
        response.responses.push(FetchableTopicResponse {
            topic: name,
            topic_id: id,
            partitions,
            ..Default::default()
        });
    }
    response
}

pub(super) fn failed(error_code: ErrorCode, session_id: i32) -> FetchResponse {
    FetchResponse {
        error_code,
        session_id,
        ..Default::default()
    }
}

/// An empty response. It continues a session, but creates none.
pub(super) fn throttled(session: Option<i32>, throttle_time_ms: i32) -> FetchResponse {
    FetchResponse {
        throttle_time_ms,
        ..failed(ErrorCode::NONE, session.unwrap_or(NO_SESSION))
    }
}

/// Kafka fails on an unknown isolation level once there is a partition to read.
pub(super) fn unknown_isolation_level(version: i16, request: &FetchRequest) -> FetchResponse {
    let error_code = ErrorCode::UNKNOWN_SERVER_ERROR;
    let topics = request
        .topics
        .iter()
        .filter(|_| version <= PARTITION_ERRORS_UNTIL);
    let responses = topics.map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| PartitionData {
            partition_index: partition.partition,
            error_code,
            high_watermark: -1,
            aborted_transactions: Some(Vec::new()),
            records: Some(Parts::new()),
            ..Default::default()
        });
        FetchableTopicResponse {
            topic: topic.topic.clone(),
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    FetchResponse {
        responses: responses.collect(),
        ..failed(error_code, request.session_id)
    }
}

fn report_traffic(cx: &mut Cx, topic: &Str, flow: Flow, result: &FetchResult) {
    if !result.records.is_empty() {
        cx.out.event(Event::Traffic {
            topic: topic.clone(),
            flow,
            bytes: result.records.len() as u64,
            records: 0,
        });
    } else if result.error != ErrorCode::NONE {
        let topic = topic.clone();
        cx.out.event(Event::TrafficFailed { topic, flow });
    }
}

fn add_endpoint(response: &mut FetchResponse, leader: Leader) {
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

fn partition_data(
    version: i16,
    reader: Reader,
    result: &FetchResult,
    records: Parts,
) -> PartitionData {
    let storage_error = result.error == ErrorCode::KAFKA_STORAGE_ERROR;
    let error_code = if storage_error && version <= NO_STORAGE_ERROR_UNTIL {
        ErrorCode::NOT_LEADER_OR_FOLLOWER
    } else {
        result.error
    };
    let diverging = result.diverging.map(|(epoch, end)| EpochEndOffset {
        epoch: epoch.0,
        end_offset: end.0,
        ..Default::default()
    });
    // The list is null for `read_uncommitted` and after errors, except that Kafka sends an empty one for an unknown or denied partition.
    let unknown = matches!(
        result.error,
        ErrorCode::UNKNOWN_TOPIC_ID
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
    );
    let committed = reader.reads_committed_only() && result.error == ErrorCode::NONE;
    let aborted = result
        .aborted
        .iter()
        .map(|(producer, first)| AbortedTransaction {
            producer_id: producer.0,
            first_offset: first.0,
            ..Default::default()
        });
    let aborted = (committed || unknown).then(|| aborted.collect());
    PartitionData {
        partition_index: result.key.partition.0,
        error_code,
        high_watermark: result.high_watermark.0,
        last_stable_offset: result.last_stable_offset.0,
        log_start_offset: result.log_start.0,
        diverging_epoch: diverging.unwrap_or_default(),
        aborted_transactions: aborted,
        preferred_read_replica: result.preferred_replica.map_or(-1, |id| id.0),
        unknown_tagged: if version >= TAGS_SINCE && !records.is_empty() {
            result.ages.to_tagged_fields()
        } else {
            TaggedFields::NONE
        },
        records: Some(records),
        ..Default::default()
    }
}

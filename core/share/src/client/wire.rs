//! Builds the request for a batch of calls, and reads its response.

use std::collections::BTreeMap;
use std::mem::discriminant;

use trialog_base::peer::{PeerRequest, PeerResponse};
use trialog_metadata::Image;
use trialog_wire::ids::Offset;
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::{
    DeleteShareGroupStateRequest, ErrorCode, InitializeShareGroupStateRequest, ListOffsetsRequest,
    ReadShareGroupStateRequest, ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};

use super::{Call, Query, Reply};
use crate::state::Operation;
use crate::state::messages::StateRequest;
use crate::{TopicPartition, by_topic};

const CONSUMER_REPLICA_ID: i32 = -1;
const LATEST_TIMESTAMP: i64 = -1;

type Replies = BTreeMap<TopicPartition, Reply>;

/// Calls a generic function with the request type of an operation.
macro_rules! with_api {
    ($operation:expr, $function:ident($argument:expr)) => {
        match $operation {
            Operation::Initialize { .. } => {
                $function::<InitializeShareGroupStateRequest>($argument)
            }
            Operation::Read(_) => $function::<ReadShareGroupStateRequest>($argument),
            Operation::Write(_) => $function::<WriteShareGroupStateRequest>($argument),
            Operation::Delete => $function::<DeleteShareGroupStateRequest>($argument),
            Operation::Summarize => $function::<ReadShareGroupStateSummaryRequest>($argument),
        }
    };
}

pub fn is_same_api(one: &Query, other: &Query) -> bool {
    match (one, other) {
        (Query::State(one), Query::State(other)) => discriminant(one) == discriminant(other),
        _ => one == other,
    }
}

/// `calls` are at least one, have the same API and group, and are sorted by topic.
pub fn request(image: &Image, calls: &[&Call]) -> PeerRequest {
    match &calls[0].query {
        Query::State(operation) => with_api!(operation, state_request(calls)),
        Query::EndOffset => list_offsets(image, calls).into(),
    }
}

/// `None` if the response is malformed.
pub fn replies(image: &Image, query: &Query, response: &PeerResponse) -> Option<Replies> {
    match query {
        Query::State(operation) => with_api!(operation, state_replies(response)),
        Query::EndOffset => end_offsets(image, response),
    }
}

fn state_request<R: StateRequest + Into<PeerRequest>>(calls: &[&Call]) -> PeerRequest {
    let operations = calls
        .iter()
        .filter_map(|Call { key, query, .. }| match query {
            Query::State(operation) => Some(((key.topic, key.partition), operation.clone())),
            Query::EndOffset => None,
        });
    R::from_operations(calls[0].key.group.clone(), operations.collect()).into()
}

fn state_replies<R: StateRequest>(response: &PeerResponse) -> Option<Replies> {
    let outcomes = R::outcomes(response.read::<R>()?).into_iter();
    Some(
        outcomes
            .map(|(partition, outcome)| (partition, Reply::State(outcome)))
            .collect(),
    )
}

fn list_offsets(image: &Image, calls: &[&Call]) -> ListOffsetsRequest {
    let partitions = calls.iter().map(|Call { key, .. }| {
        let partition = ListOffsetsPartition {
            partition_index: key.partition,
            timestamp: LATEST_TIMESTAMP,
            ..Default::default()
        };
        (key.topic, partition)
    });
    let topics = by_topic(partitions).filter_map(|(id, partitions)| {
        Some(ListOffsetsTopic {
            name: image.topics.by_id(id)?.name.clone(),
            partitions,
            ..Default::default()
        })
    });
    ListOffsetsRequest {
        replica_id: CONSUMER_REPLICA_ID,
        topics: topics.collect(),
        ..Default::default()
    }
}

fn end_offsets(image: &Image, response: &PeerResponse) -> Option<Replies> {
    let mut replies = Replies::new();
    for topic in response.read::<ListOffsetsRequest>()?.topics {
        let Some(id) = image.topics.id(&topic.name) else {
            continue;
        };
        for partition in topic.partitions {
            let end = match partition.error_code {
                ErrorCode::NONE => Ok(Offset(partition.offset)),
                error => Err(error),
            };
            replies.insert((id, partition.partition_index), Reply::EndOffset(end));
        }
    }
    Some(replies)
}

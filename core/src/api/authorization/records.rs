//! The permissions of the APIs that read and write partitions.

use trialog_base::acl::Operation::{ClusterAction, Delete, Describe, Read, Write};
use trialog_controller::check_topic_name;
use trialog_extension::import;
use trialog_wire::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use trialog_wire::describe_producers_response::{PartitionResponse, TopicResponse};
use trialog_wire::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use trialog_wire::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use trialog_wire::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use trialog_wire::{
    DeleteRecordsRequest, DescribeProducersRequest, ErrorCode, FetchRequest, ListOffsetsRequest,
    OffsetForLeaderEpochRequest, ProduceRequest,
};

use super::denied::Order;
use super::{Cluster, Permission, Rule};
use crate::api::records::produce::{TOPIC_IDS_SINCE, has_transactions};

/// It never rejects the entire request, because the handler decides whether there is a response at all.
pub const PRODUCE: Rule<ProduceRequest> = Rule(
    "Write on Topic; in a transaction also Write on TransactionalId; in an import also ClusterAction on Cluster",
    |gate, request| {
        let permitted = match &request.transactional_id {
            _ if request.acks == import::ACKS => gate.cluster(ClusterAction),
            _ if !has_transactions(request) => Ok(()),
            Some(id) => gate.transactional_id(Write, id),
            None => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        };
        request
            .topic_data
            .retain(|topic| !topic.partition_data.is_empty());
        gate.remove(&mut request.topic_data, Order::Last, |gate, topic| {
            let checked = permitted.and_then(|()| {
                gate.topic_or_id(Write, &topic.name, topic.topic_id, TOPIC_IDS_SINCE)
            });
            checked.err().map(|error_code| TopicProduceResponse {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partition_responses: gate.list(&topic.partition_data, |_, partition| {
                    PartitionProduceResponse {
                        index: partition.index,
                        error_code,
                        base_offset: -1,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            })
        });
        Ok(())
    },
);

/// On a broker listener the handler checks, because a session has partitions that the request does not name.
pub const FETCH: Rule<FetchRequest> = Rule(
    "Read on Topic; with a replica id or on a controller listener, ClusterAction on Cluster",
    |gate, request| match gate.ctx.on_controller_listener {
        true => Cluster(ClusterAction).check(gate, request),
        false => Ok(()),
    },
);

pub const LIST_OFFSETS: Rule<ListOffsetsRequest> = Rule("Describe on Topic", |gate, request| {
    gate.remove(&mut request.topics, Order::Last, |gate, topic| {
        gate.topic(Describe, &topic.name)
            .err()
            .map(|error_code| ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions: gate.list(&topic.partitions, |_, partition| {
                    ListOffsetsPartitionResponse {
                        partition_index: partition.partition_index,
                        error_code,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            })
    });
    Ok(())
});

pub const DELETE_RECORDS: Rule<DeleteRecordsRequest> = Rule("Delete on Topic", |gate, request| {
    request.topics.retain(|topic| !topic.partitions.is_empty());
    gate.remove(&mut request.topics, Order::Last, |gate, topic| {
        gate.topic(Delete, &topic.name)
            .err()
            .map(|error_code| DeleteRecordsTopicResult {
                name: topic.name.clone(),
                partitions: gate.list(&topic.partitions, |_, partition| {
                    DeleteRecordsPartitionResult {
                        partition_index: partition.partition_index,
                        low_watermark: -1,
                        error_code,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            })
    });
    Ok(())
});

pub const OFFSET_FOR_LEADER_EPOCH: Rule<OffsetForLeaderEpochRequest> = Rule(
    "Describe on Topic, or ClusterAction on Cluster",
    |gate, request| {
        if gate.access.allows_on_cluster(ClusterAction) {
            return Ok(());
        }
        gate.remove(&mut request.topics, Order::Last, |gate, topic| {
            gate.topic(Describe, &topic.topic)
                .err()
                .map(|error_code| OffsetForLeaderTopicResult {
                    topic: topic.topic.clone(),
                    partitions: gate.list(&topic.partitions, |_, partition| EpochEndOffset {
                        partition: partition.partition,
                        error_code,
                        ..Default::default()
                    }),
                    ..Default::default()
                })
        });
        Ok(())
    },
);

pub const DESCRIBE_PRODUCERS: Rule<DescribeProducersRequest> =
    Rule("Read on Topic", |gate, request| {
        gate.remove(&mut request.topics, Order::AsRequested, |gate, topic| {
            // Kafka reports an invalid name first. No topic can have one.
            check_topic_name(&topic.name).ok()?;
            gate.topic(Read, &topic.name)
                .err()
                .map(|error_code| TopicResponse {
                    name: topic.name.clone(),
                    partitions: gate.list(&topic.partition_indexes, |_, index| PartitionResponse {
                        partition_index: *index,
                        error_code,
                        error_message: Some("Topic authorization failed.".into()),
                        ..Default::default()
                    }),
                    ..Default::default()
                })
        });
        Ok(())
    });

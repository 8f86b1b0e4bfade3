//! Error responses: for rejected requests, and to replace responses whose records were not committed.

use trialog_wire::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use trialog_wire::delete_groups_response::DeletableGroupResult;
use trialog_wire::describe_groups_response::DescribedGroup;
use trialog_wire::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use trialog_wire::offset_fetch_response::OffsetFetchResponseGroup;
use trialog_wire::streams_group_describe_response::DescribedGroup as DescribedStreamsGroup;
use trialog_wire::{
    ConsumerGroupHeartbeatResponse, ErrorCode, HeartbeatResponse, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteResponse, SyncGroupResponse,
};

use super::streams::HeartbeatResult;
use super::{Request, Response};

/// A LeaveGroup response with a top-level error.
#[must_use]
pub fn leave(_request: &LeaveGroupRequest, error_code: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse {
        error_code,
        ..Default::default()
    }
}

/// An OffsetCommit response with the same error for every partition.
#[must_use]
pub fn commit(request: &OffsetCommitRequest, error_code: ErrorCode) -> OffsetCommitResponse {
    let topics = request
        .topics
        .iter()
        .map(|topic| OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions: topic
                .partitions
                .iter()
                .map(|partition| OffsetCommitResponsePartition {
                    partition_index: partition.partition_index,
                    error_code,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        });
    OffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

impl Request {
    /// The response that rejects this request with `error_code`.
    #[must_use]
    pub fn error_response(&self, error_code: ErrorCode) -> Response {
        match self {
            Request::Share(request) => request.empty_response().with_error(error_code, None).into(),
            Request::JoinGroup(_) => Response::JoinGroup(JoinGroupResponse {
                error_code,
                ..Default::default()
            }),
            Request::SyncGroup(_) => Response::SyncGroup(SyncGroupResponse {
                // Java's consumer throws on the first code. Kafka 3 replaces it too.
                error_code: match error_code {
                    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::REBALANCE_IN_PROGRESS,
                    error_code => error_code,
                },
                ..Default::default()
            }),
            Request::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse {
                // The member may still be valid, and its session restarts once the group has loaded.
                error_code: match error_code {
                    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => ErrorCode::NONE,
                    error_code => error_code,
                },
                ..Default::default()
            }),
            Request::LeaveGroup(request) => Response::LeaveGroup(leave(request, error_code)),
            Request::ConsumerGroupHeartbeat(_) => {
                Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    error_code,
                    ..Default::default()
                })
            }
            Request::OffsetCommit(request)
            | Request::TxnOffsetCommit {
                commit: request, ..
            } => Response::OffsetCommit(commit(request, error_code)),
            Request::OffsetFetch { group, .. } => Response::OffsetFetch(OffsetFetchResponseGroup {
                group_id: group.group_id.clone(),
                error_code,
                ..Default::default()
            }),
            Request::StreamsGroupHeartbeat(_) => HeartbeatResult::failure(error_code, None),
            Request::StreamsGroupDescribe(group) => {
                Response::StreamsGroupDescribe(DescribedStreamsGroup {
                    group_id: group.clone(),
                    error_code,
                    ..Default::default()
                })
            }
            Request::OffsetDelete(_) => Response::OffsetDelete(OffsetDeleteResponse {
                error_code,
                ..Default::default()
            }),
            Request::DescribeGroup(group) => Response::DescribeGroup(DescribedGroup {
                group_id: group.clone(),
                error_code,
                ..Default::default()
            }),
            Request::ConsumerGroupDescribe(group) => {
                Response::ConsumerGroupDescribe(DescribedConsumerGroup {
                    group_id: group.clone(),
                    error_code,
                    ..Default::default()
                })
            }
            Request::DeleteGroup(group) => Response::DeleteGroup(DeletableGroupResult {
                group_id: group.clone(),
                error_code,
                ..Default::default()
            }),
            Request::ListGroups { .. } => Response::ListGroups(Err(error_code)),
        }
    }
}

impl Response {
    /// Replaces a response whose records were not committed with an error response.
    #[must_use]
    pub fn fail(self, error_code: ErrorCode) -> Response {
        match self {
            Response::Share(response) => response.with_error(error_code, None).into(),
            Response::JoinGroup(_) => Response::JoinGroup(JoinGroupResponse {
                error_code,
                ..Default::default()
            }),
            Response::SyncGroup(_) => Response::SyncGroup(SyncGroupResponse {
                error_code,
                ..Default::default()
            }),
            Response::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse {
                error_code,
                ..Default::default()
            }),
            Response::LeaveGroup(_) => Response::LeaveGroup(LeaveGroupResponse {
                error_code,
                ..Default::default()
            }),
            Response::ConsumerGroupHeartbeat(_) => {
                Response::ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse {
                    error_code,
                    ..Default::default()
                })
            }
            Response::OffsetCommit(mut response) => {
                let partitions = response
                    .topics
                    .iter_mut()
                    .flat_map(|topic| &mut topic.partitions);
                for partition in
                    partitions.filter(|partition| partition.error_code == ErrorCode::NONE)
                {
                    partition.error_code = error_code;
                }
                Response::OffsetCommit(response)
            }
            Response::OffsetFetch(response) => Response::OffsetFetch(OffsetFetchResponseGroup {
                group_id: response.group_id,
                error_code,
                ..Default::default()
            }),
            Response::StreamsGroupHeartbeat(_) => HeartbeatResult::failure(error_code, None),
            Response::StreamsGroupDescribe(group) => {
                Request::StreamsGroupDescribe(group.group_id).error_response(error_code)
            }
            Response::OffsetDelete(_) => Response::OffsetDelete(OffsetDeleteResponse {
                error_code,
                ..Default::default()
            }),
            Response::DescribeGroup(response) => Response::DescribeGroup(DescribedGroup {
                group_id: response.group_id,
                error_code,
                ..Default::default()
            }),
            Response::ConsumerGroupDescribe(response) => {
                Response::ConsumerGroupDescribe(DescribedConsumerGroup {
                    group_id: response.group_id,
                    error_code,
                    ..Default::default()
                })
            }
            Response::DeleteGroup(response) => Response::DeleteGroup(DeletableGroupResult {
                group_id: response.group_id,
                error_code,
                ..Default::default()
            }),
            Response::ListGroups(_) => Response::ListGroups(Err(error_code)),
        }
    }
}

//! Answers that say nothing but an error, and answers that turned into one because their records were lost.

use super::{Request, Response};
use crate::wire::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use crate::wire::delete_groups_response::DeletableGroupResult;
use crate::wire::describe_groups_response::DescribedGroup;
use crate::wire::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use crate::wire::offset_fetch_response::OffsetFetchResponseGroup;
use crate::wire::{
    ConsumerGroupHeartbeatResponse, ErrorCode, HeartbeatResponse, JoinGroupResponse,
    LeaveGroupRequest, LeaveGroupResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetDeleteResponse, SyncGroupResponse,
};

/// Nobody leaves.
#[must_use]
pub fn leave(_request: &LeaveGroupRequest, error_code: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse {
        error_code,
        ..Default::default()
    }
}

/// No offset is committed, each for the same reason.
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
    /// The answer that says `error` and nothing else.
    #[must_use]
    pub fn refuse(&self, error_code: ErrorCode) -> Response {
        match self {
            Request::JoinGroup(_) => Response::JoinGroup(JoinGroupResponse {
                error_code,
                ..Default::default()
            }),
            Request::SyncGroup(_) => Response::SyncGroup(SyncGroupResponse {
                error_code,
                ..Default::default()
            }),
            Request::Heartbeat(_) => Response::Heartbeat(HeartbeatResponse {
                // The member may well be one: its time begins anew when the group is loaded.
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
    /// What was decided is lost: the answer says only that.
    #[must_use]
    pub fn fail(self, error_code: ErrorCode) -> Response {
        match self {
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
            Response::OffsetCommit(mut own) => {
                let partitions = own
                    .topics
                    .iter_mut()
                    .flat_map(|topic| &mut topic.partitions);
                for partition in partitions.filter(|own| own.error_code == ErrorCode::NONE) {
                    partition.error_code = error_code;
                }
                Response::OffsetCommit(own)
            }
            Response::OffsetFetch(own) => Response::OffsetFetch(OffsetFetchResponseGroup {
                group_id: own.group_id,
                error_code,
                ..Default::default()
            }),
            Response::OffsetDelete(_) => Response::OffsetDelete(OffsetDeleteResponse {
                error_code,
                ..Default::default()
            }),
            Response::DescribeGroup(own) => Response::DescribeGroup(DescribedGroup {
                group_id: own.group_id,
                error_code,
                ..Default::default()
            }),
            Response::ConsumerGroupDescribe(own) => {
                Response::ConsumerGroupDescribe(DescribedConsumerGroup {
                    group_id: own.group_id,
                    error_code,
                    ..Default::default()
                })
            }
            Response::DeleteGroup(own) => Response::DeleteGroup(DeletableGroupResult {
                group_id: own.group_id,
                error_code,
                ..Default::default()
            }),
            Response::ListGroups(_) => Response::ListGroups(Err(error_code)),
        }
    }
}

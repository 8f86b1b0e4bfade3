//! Splits the request of each group API into one coordinator request per group.

use std::collections::BTreeSet;

use trialog_group::{Request, Response};
use trialog_wire::ids::ProducerId;
use trialog_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use trialog_wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use trialog_wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    DescribeGroupsRequest, ErrorCode, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest, Str,
    SyncGroupRequest, TxnOffsetCommitRequest,
};

use crate::api::coordinator_request;

/// The first version in which OffsetFetch has a list of groups.
const BATCHED_FETCH_SINCE: i16 = 8;
/// The first version in which OffsetFetch has a top-level error code.
const FETCH_ERROR_SINCE: i16 = 2;

/// The parts of a request, and how to merge their responses.
pub type Split = coordinator_request::Split<Shape>;

pub enum Targets {
    /// A request for each group id.
    Groups(Vec<(Str, Request)>),
    /// The same request for every offsets partition that this broker leads.
    AllPartitions(Box<Request>),
    /// The response to a request that must not reach the coordinator.
    Rejected(Box<Response>),
}

/// The form of the response.
#[derive(Clone, Debug)]
pub enum Shape {
    /// The response of the only part.
    Single,
    /// Any API of share groups.
    Share {
        /// The client wants the authorized operations.
        operations: bool,
    },
    DescribeGroups {
        /// The client wants the authorized operations.
        operations: bool,
    },
    ConsumerGroupDescribe {
        /// The client wants the authorized operations.
        operations: bool,
    },
    DeleteGroups,
    ListGroups,
    StreamsGroupDescribe {
        /// The client wants the authorized operations.
        operations: bool,
        /// The client wants the description of the topology's processors.
        description: bool,
    },
    /// The groups whose topics the request does not name.
    OffsetFetch(BTreeSet<Str>),
    TxnOffsetCommit,
    /// OffsetFetch before version 8. Before version 2 it lists the requested partitions, which carry an error of the group.
    LegacyOffsetFetch {
        are_topics_named: bool,
        requested: Option<Vec<(Str, Vec<i32>)>>,
    },
}

impl Split {
    fn new(shape: Shape, requests: impl IntoIterator<Item = (Str, Request)>) -> Split {
        Split {
            targets: Targets::Groups(requests.into_iter().collect()),
            shape,
        }
    }

    pub(super) fn by_id(shape: Shape, ids: Vec<Str>, request: fn(Str) -> Request) -> Split {
        Split::new(shape, ids.into_iter().map(|id| (id.clone(), request(id))))
    }
}

macro_rules! single_group {
    ($($name:ident: $request:ty => $variant:ident,)*) => {$(
        pub fn $name(request: $request) -> Split {
            Split::new(Shape::Single, [(request.group_id.clone(), Request::$variant(request))])
        }
    )*};
}

single_group! {
    join: JoinGroupRequest => JoinGroup,
    sync: SyncGroupRequest => SyncGroup,
    heartbeat: HeartbeatRequest => Heartbeat,
    leave: LeaveGroupRequest => LeaveGroup,
    offset_commit: OffsetCommitRequest => OffsetCommit,
    offset_delete: OffsetDeleteRequest => OffsetDelete,
    consumer_heartbeat: ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeat,
}

/// The coordinator takes it in the form of an OffsetCommit.
pub fn txn_offset_commit(request: TxnOffsetCommitRequest) -> Split {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter();
        let partitions = partitions.map(|partition| OffsetCommitRequestPartition {
            partition_index: partition.partition_index,
            committed_offset: partition.committed_offset,
            committed_leader_epoch: partition.committed_leader_epoch,
            committed_metadata: partition.committed_metadata,
            ..Default::default()
        });
        OffsetCommitRequestTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
            ..Default::default()
        }
    });
    let commit = OffsetCommitRequest {
        group_id: request.group_id.clone(),
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: topics.collect(),
        ..Default::default()
    };
    let producer = (ProducerId(request.producer_id), request.producer_epoch);
    let part = Request::TxnOffsetCommit { commit, producer };
    Split::new(Shape::TxnOffsetCommit, [(request.group_id, part)])
}

/// Replaces an error that a version of TxnOffsetCommit does not have.
pub fn txn_offset_commit_error(version: i16, error: ErrorCode) -> ErrorCode {
    match (version, error) {
        // KAFKA-7296.
        (..2, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => ErrorCode::COORDINATOR_NOT_AVAILABLE,
        (..6, ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::STALE_MEMBER_EPOCH) => {
            ErrorCode::ILLEGAL_GENERATION
        }
        _ => error,
    }
}

pub fn describe(request: DescribeGroupsRequest) -> Split {
    let operations = request.include_authorized_operations;
    Split::by_id(
        Shape::DescribeGroups { operations },
        request.groups,
        Request::DescribeGroup,
    )
}

pub fn consumer_describe(request: ConsumerGroupDescribeRequest) -> Split {
    let operations = request.include_authorized_operations;
    Split::by_id(
        Shape::ConsumerGroupDescribe { operations },
        request.group_ids,
        Request::ConsumerGroupDescribe,
    )
}

pub fn delete(request: DeleteGroupsRequest) -> Split {
    Split::by_id(
        Shape::DeleteGroups,
        request.groups_names,
        Request::DeleteGroup,
    )
}

pub fn list(request: ListGroupsRequest) -> Split {
    let (states, types) = (request.states_filter, request.types_filter);
    Split {
        targets: Targets::AllPartitions(Box::new(Request::ListGroups { states, types })),
        shape: Shape::ListGroups,
    }
}

/// The coordinator takes every version in the form of version 8.
pub fn offset_fetch(request: OffsetFetchRequest, version: i16) -> Split {
    let require_stable = request.require_stable;
    let part = |group: OffsetFetchRequestGroup| {
        (
            group.group_id.clone(),
            Request::OffsetFetch {
                group,
                require_stable,
            },
        )
    };
    if version >= BATCHED_FETCH_SINCE {
        let unnamed = request.groups.iter().filter(|group| group.topics.is_none());
        let shape = Shape::OffsetFetch(unnamed.map(|group| group.group_id.clone()).collect());
        return Split::new(shape, request.groups.into_iter().map(part));
    }
    let topics = request.topics.as_ref();
    let group = OffsetFetchRequestGroup {
        group_id: request.group_id.clone(),
        topics: topics.map(|topics| {
            let topics = topics.iter().map(|topic| OffsetFetchRequestTopics {
                name: topic.name.clone(),
                partition_indexes: topic.partition_indexes.clone(),
                ..Default::default()
            });
            topics.collect()
        }),
        ..Default::default()
    };
    let requested = topics.into_iter().flatten();
    let requested = requested.map(|topic| (topic.name.clone(), topic.partition_indexes.clone()));
    let requested = (version < FETCH_ERROR_SINCE).then(|| requested.collect());
    let are_topics_named = topics.is_some();
    Split::new(
        Shape::LegacyOffsetFetch {
            are_topics_named,
            requested,
        },
        [part(group)],
    )
}

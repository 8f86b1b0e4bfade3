//! The parts of a response that the model predicts: everything that a client acts on, without error messages and the order of topics.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_group::{RequestContext, Response};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::consumer_group_describe_response::{
    Assignment, DescribedGroup as DescribedConsumerGroup,
};
use trialog_wire::wire::describe_groups_response::DescribedGroup;
use trialog_wire::wire::{ErrorCode, Str};

use super::streams;

/// A topic id and a partition index.
pub(super) type Partition = (Uuid, i32);
pub(super) type Partitions = BTreeSet<Partition>;
/// By topic name and partition index.
pub(super) type ByPartition<T> = BTreeMap<(Str, i32), T>;
/// The client id and host of a member.
pub(super) type Client = (Str, Str);
/// An offset with its leader epoch and metadata.
pub(super) type Fetched = (i64, i32, Str);

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    /// Only an error code, which may be NONE.
    Code(ErrorCode),
    MemberIdRequired(Str),
    Joined(Joined),
    /// The assignment, and the protocol type and name.
    Synced(Bytes, [Option<Str>; 2]),
    /// The member id, instance id and result of each member.
    Left(Vec<(Str, Option<Str>, ErrorCode)>),
    Heartbeat {
        member: Str,
        epoch: i32,
        interval_ms: i64,
        assignment: Option<Partitions>,
    },
    StreamsHeartbeat(streams::Reply),
    PartitionCodes(ByPartition<ErrorCode>),
    Offsets(ByPartition<Result<Fetched, ErrorCode>>),
    Described(Description),
    /// Name, type, protocol type and state of each group.
    Listed(BTreeSet<[Str; 4]>),
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Joined {
    pub member: Str,
    pub generation: i32,
    pub protocol_type: Str,
    pub protocol: Str,
    pub leader: Str,
    pub skip_assignment: bool,
    /// The instance id and metadata of each member; for the leader only.
    pub members: BTreeMap<Str, (Option<Str>, Bytes)>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Description {
    pub state: Str,
    /// Empty for a consumer group.
    pub protocol_type: Str,
    /// The protocol of a classic group, or the assignor of a consumer group.
    pub protocol: Str,
    /// The group epoch and assignment epoch of a consumer group.
    pub epochs: Option<(i32, i32)>,
    pub members: BTreeMap<Str, MemberDescription>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum MemberDescription {
    Streams(streams::DescribedMember),
    Classic {
        instance: Option<Str>,
        client: Client,
        metadata: Bytes,
        assignment: Bytes,
    },
    Consumer {
        instance: Option<Str>,
        client: Client,
        rack: Option<Str>,
        is_classic: bool,
        epoch: i32,
        topics: BTreeSet<Str>,
        regex: Str,
        owned: Partitions,
        target: Partitions,
    },
}

impl Outcome {
    pub(super) const OK: Outcome = Outcome::Code(ErrorCode::NONE);

    pub(super) fn of(response: &Response) -> Outcome {
        let (error, outcome) = match response {
            Response::JoinGroup(join) if join.error_code == ErrorCode::MEMBER_ID_REQUIRED => {
                return Outcome::MemberIdRequired(join.member_id.clone());
            }
            Response::JoinGroup(join) => {
                let members = join.members.iter().map(|member| {
                    (
                        member.member_id.clone(),
                        (member.group_instance_id.clone(), member.metadata.clone()),
                    )
                });
                let joined = Joined {
                    member: join.member_id.clone(),
                    generation: join.generation_id,
                    protocol_type: join.protocol_type.clone().unwrap_or_default(),
                    protocol: join.protocol_name.clone().unwrap_or_default(),
                    leader: join.leader.clone(),
                    skip_assignment: join.skip_assignment,
                    members: members.collect(),
                };
                (join.error_code, Outcome::Joined(joined))
            }
            Response::SyncGroup(sync) => {
                let protocol = [sync.protocol_type.clone(), sync.protocol_name.clone()];
                (
                    sync.error_code,
                    Outcome::Synced(sync.assignment.clone(), protocol),
                )
            }
            Response::Heartbeat(heartbeat) => (heartbeat.error_code, Outcome::OK),
            Response::DeleteGroup(result) => (result.error_code, Outcome::OK),
            Response::LeaveGroup(leave) => {
                let members = leave.members.iter().cloned();
                let codes = members.map(|member| {
                    (
                        member.member_id,
                        member.group_instance_id,
                        member.error_code,
                    )
                });
                (leave.error_code, Outcome::Left(codes.collect()))
            }
            Response::ConsumerGroupHeartbeat(heartbeat) => {
                let assignment = heartbeat.assignment.as_ref().map(|assignment| {
                    flatten(
                        assignment
                            .topic_partitions
                            .iter()
                            .map(|topic| (topic.topic_id, &topic.partitions)),
                    )
                });
                let outcome = Outcome::Heartbeat {
                    member: heartbeat.member_id.clone().unwrap_or_default(),
                    epoch: heartbeat.member_epoch,
                    interval_ms: heartbeat.heartbeat_interval_ms.into(),
                    assignment,
                };
                (heartbeat.error_code, outcome)
            }
            Response::OffsetCommit(commit) => {
                let mut codes = ByPartition::new();
                for topic in &commit.topics {
                    for partition in &topic.partitions {
                        codes.insert(
                            (topic.name.clone(), partition.partition_index),
                            partition.error_code,
                        );
                    }
                }
                (ErrorCode::NONE, Outcome::PartitionCodes(codes))
            }
            Response::StreamsGroupHeartbeat(result) => (
                result.response.error_code,
                Outcome::StreamsHeartbeat(streams::Reply::of(result)),
            ),
            Response::StreamsGroupDescribe(group) => (
                group.error_code,
                Outcome::Described(streams::described(group)),
            ),
            Response::OffsetDelete(delete) => {
                let mut codes = ByPartition::new();
                for topic in &delete.topics {
                    for partition in &topic.partitions {
                        codes.insert(
                            (topic.name.clone(), partition.partition_index),
                            partition.error_code,
                        );
                    }
                }
                (delete.error_code, Outcome::PartitionCodes(codes))
            }
            Response::OffsetFetch(group) => {
                let mut offsets = ByPartition::new();
                for topic in &group.topics {
                    for partition in &topic.partitions {
                        let metadata = partition.metadata.clone().unwrap_or_default();
                        let fetched = match partition.error_code {
                            ErrorCode::NONE => Ok((
                                partition.committed_offset,
                                partition.committed_leader_epoch,
                                metadata,
                            )),
                            error => Err(error),
                        };
                        offsets
                            .entry((topic.name.clone(), partition.partition_index))
                            .or_insert(fetched);
                    }
                }
                (group.error_code, Outcome::Offsets(offsets))
            }
            Response::DescribeGroup(group) => {
                (group.error_code, Outcome::Described(classic(group)))
            }
            Response::ConsumerGroupDescribe(group) => {
                (group.error_code, Outcome::Described(consumer(group)))
            }
            Response::Share(_) => unreachable!("share groups have their own checker"),
            Response::ListGroups(Err(error)) => (*error, Outcome::OK),
            Response::ListGroups(Ok(groups)) => {
                let groups = groups
                    .iter()
                    .filter(|group| group.group_type != "share")
                    .cloned();
                let rows = groups.map(|group| {
                    [
                        group.group_id,
                        group.group_type,
                        group.protocol_type,
                        group.group_state,
                    ]
                });
                (ErrorCode::NONE, Outcome::Listed(rows.collect()))
            }
        };
        match error {
            ErrorCode::NONE => outcome,
            error => Outcome::Code(error),
        }
    }

    /// Whether nothing succeeded, and the reason is `error`.
    pub(super) fn failed_with(&self, error: ErrorCode) -> bool {
        match self {
            Outcome::Code(code) => *code == error,
            Outcome::PartitionCodes(codes) => {
                let has = |expected| codes.values().any(|code| *code == expected);
                codes.is_empty() || (has(error) && !has(ErrorCode::NONE))
            }
            _ => false,
        }
    }
}

pub(super) fn client_of(from: &RequestContext) -> Client {
    (from.client_id.clone(), from.client_host.clone())
}

pub(super) fn flatten<'a>(topics: impl Iterator<Item = (Uuid, &'a Vec<i32>)>) -> Partitions {
    topics
        .flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic, *index)))
        .collect()
}

pub(super) fn described_partitions(assignment: &Assignment) -> Partitions {
    flatten(
        assignment
            .topic_partitions
            .iter()
            .map(|topic| (topic.topic_id, &topic.partitions)),
    )
}

fn classic(group: &DescribedGroup) -> Description {
    let members = group.members.iter().map(|member| {
        let description = MemberDescription::Classic {
            instance: member.group_instance_id.clone(),
            client: (member.client_id.clone(), member.client_host.clone()),
            metadata: member.member_metadata.clone(),
            assignment: member.member_assignment.clone(),
        };
        (member.member_id.clone(), description)
    });
    Description {
        state: group.group_state.clone(),
        protocol_type: group.protocol_type.clone(),
        protocol: group.protocol_data.clone(),
        epochs: None,
        members: members.collect(),
    }
}

fn consumer(group: &DescribedConsumerGroup) -> Description {
    let members = group.members.iter().map(|member| {
        let description = MemberDescription::Consumer {
            instance: member.instance_id.clone(),
            client: (member.client_id.clone(), member.client_host.clone()),
            rack: member.rack_id.clone(),
            is_classic: member.member_type == 0,
            epoch: member.member_epoch,
            topics: member.subscribed_topic_names.iter().cloned().collect(),
            regex: member.subscribed_topic_regex.clone().unwrap_or_default(),
            owned: described_partitions(&member.assignment),
            target: described_partitions(&member.target_assignment),
        };
        (member.member_id.clone(), description)
    });
    Description {
        state: group.group_state.clone(),
        protocol_type: Str::EMPTY,
        protocol: group.assignor_name.clone(),
        epochs: Some((group.group_epoch, group.assignment_epoch)),
        members: members.collect(),
    }
}

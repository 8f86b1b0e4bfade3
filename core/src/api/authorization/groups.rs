//! The permissions of the group APIs, and the filters for their responses.

use trialog_base::acl::Operation::{ClusterAction, Delete, Describe, Read};
use trialog_base::acl::ResourceType::{Group, Topic};
use trialog_wire::consumer_group_describe_response::DescribedGroup as DescribedConsumerGroup;
use trialog_wire::delete_groups_response::DeletableGroupResult;
use trialog_wire::describe_groups_response::DescribedGroup;
use trialog_wire::find_coordinator_response::Coordinator;
use trialog_wire::list_groups_response::ListedGroup;
use trialog_wire::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use trialog_wire::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use trialog_wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
};
use trialog_wire::{ErrorCode, Str};

use super::denied::Order;
use super::{Gate, Rule};

pub const FIND_COORDINATOR: Rule<trialog_wire::FindCoordinatorRequest> = Rule(
    "Describe on Group or on TransactionalId; ClusterAction on Cluster for a share partition",
    |gate, request| {
        let key_type = request.key_type;
        let check = |gate: &mut Gate, key: &Str| match key_type {
            0 => gate.group(Describe, key),
            1 => gate.transactional_id(Describe, key),
            2 if gate.ctx.version >= 6 => gate.cluster(ClusterAction),
            _ => Ok(()),
        };
        if gate.ctx.version < 4 {
            return check(gate, &request.key).map_err(|error_code| {
                trialog_wire::FindCoordinatorResponse {
                    error_code,
                    error_message: Some(super::admin::message_of(error_code)),
                    node_id: -1,
                    port: -1,
                    ..Default::default()
                }
            });
        }
        gate.remove(
            &mut request.coordinator_keys,
            Order::AsRequested,
            |gate, key| {
                let error_code = check(gate, key).err()?;
                Some(Coordinator {
                    key: key.clone(),
                    node_id: -1,
                    port: -1,
                    error_code,
                    ..Default::default()
                })
            },
        );
        // The handler would create the coordinators' topic.
        match request.coordinator_keys.is_empty() {
            true => Err(trialog_wire::FindCoordinatorResponse::default()),
            false => Ok(()),
        }
    },
);

#[expect(clippy::result_large_err, reason = "the error is the response")]
pub const JOIN: Rule<trialog_wire::JoinGroupRequest> = Rule("Read on Group", |gate, request| {
    gate.group(Read, &request.group_id)
        .map_err(|error_code| trialog_wire::JoinGroupResponse {
            error_code,
            protocol_name: (gate.ctx.version < 7).then_some(Str::EMPTY),
            ..Default::default()
        })
});

pub const SYNC: Rule<trialog_wire::SyncGroupRequest> = Rule("Read on Group", |gate, request| {
    let checked = gate.group(Read, &request.group_id);
    checked.map_err(|error_code| trialog_wire::SyncGroupResponse {
        error_code,
        ..Default::default()
    })
});

pub const HEARTBEAT: Rule<trialog_wire::HeartbeatRequest> =
    Rule("Read on Group", |gate, request| {
        let checked = gate.group(Read, &request.group_id);
        checked.map_err(|error_code| trialog_wire::HeartbeatResponse {
            error_code,
            ..Default::default()
        })
    });

pub const LEAVE: Rule<trialog_wire::LeaveGroupRequest> = Rule("Read on Group", |gate, request| {
    let checked = gate.group(Read, &request.group_id);
    checked.map_err(|error_code| trialog_wire::LeaveGroupResponse {
        error_code,
        ..Default::default()
    })
});

/// The coordinator checks the topics that a regular expression matches.
pub const CONSUMER_HEARTBEAT: Rule<trialog_wire::ConsumerGroupHeartbeatRequest> = Rule(
    "Read on Group, and Describe on each subscribed Topic",
    |gate, request| {
        let mut topics = request.subscribed_topic_names.iter().flatten();
        gate.group(Read, &request.group_id)
            .and_then(|()| topics.try_for_each(|topic| gate.topic(Describe, topic)))
            .map_err(|error_code| trialog_wire::ConsumerGroupHeartbeatResponse {
                error_code,
                ..Default::default()
            })
    },
);

pub const OFFSET_COMMIT: Rule<trialog_wire::OffsetCommitRequest> =
    Rule("Read on Group, and Read on Topic", |gate, request| {
        let group = gate.group(Read, &request.group_id);
        gate.remove(&mut request.topics, Order::First, |gate, topic| {
            let checked =
                group.and_then(|()| gate.topic_or_id(Read, &topic.name, topic.topic_id, 10));
            checked.err().map(|error_code| OffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: gate.list(&topic.partitions, |_, partition| {
                    OffsetCommitResponsePartition {
                        partition_index: partition.partition_index,
                        error_code,
                        ..Default::default()
                    }
                }),
                ..Default::default()
            })
        });
        match request.topics.is_empty() {
            true => Err(trialog_wire::OffsetCommitResponse::default()),
            false => Ok(()),
        }
    });

/// [`filter_offsets`] checks the topics.
pub const OFFSET_FETCH: Rule<trialog_wire::OffsetFetchRequest> = Rule(
    "Describe on Group, and Describe on Topic",
    |gate, request| {
        if gate.ctx.version >= 8 {
            gate.remove(&mut request.groups, Order::AsRequested, |gate, group| {
                let error_code = gate.group(Describe, &group.group_id).err()?;
                Some(OffsetFetchResponseGroup {
                    group_id: group.group_id.clone(),
                    error_code,
                    ..Default::default()
                })
            });
            return Ok(());
        }
        gate.group(Describe, &request.group_id)
            .map_err(|error_code| {
                // Version 1 has no top-level error code.
                let is_repeated = gate.ctx.version < 2;
                let topics = request.topics.iter().flatten().filter(|_| is_repeated);
                let topics = gate.list(topics, |gate, topic| OffsetFetchResponseTopic {
                    name: topic.name.clone(),
                    partitions: gate.list(&topic.partition_indexes, |_, index| {
                        OffsetFetchResponsePartition {
                            partition_index: *index,
                            committed_offset: -1,
                            error_code,
                            ..Default::default()
                        }
                    }),
                    ..Default::default()
                });
                trialog_wire::OffsetFetchResponse {
                    error_code,
                    topics,
                    ..Default::default()
                }
            })
    },
);

pub const OFFSET_DELETE: Rule<trialog_wire::OffsetDeleteRequest> =
    Rule("Delete on Group, and Read on Topic", |gate, request| {
        let group = gate.group(Delete, &request.group_id);
        group.map_err(|error_code| trialog_wire::OffsetDeleteResponse {
            error_code,
            ..Default::default()
        })?;
        gate.remove(&mut request.topics, Order::First, |gate, topic| {
            gate.topic(Read, &topic.name)
                .err()
                .map(|error_code| OffsetDeleteResponseTopic {
                    name: topic.name.clone(),
                    partitions: gate.list(&topic.partitions, |_, partition| {
                        OffsetDeleteResponsePartition {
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

pub const DESCRIBE: Rule<trialog_wire::DescribeGroupsRequest> =
    Rule("Describe on Group", |gate, request| {
        gate.remove(&mut request.groups, Order::First, |gate, id| {
            let error_code = gate.group(Describe, id).err()?;
            Some(DescribedGroup {
                group_id: id.clone(),
                error_code,
                ..Default::default()
            })
        });
        Ok(())
    });

/// [`filter_description`] checks the topics.
pub const CONSUMER_DESCRIBE: Rule<trialog_wire::ConsumerGroupDescribeRequest> = Rule(
    "Describe on Group, and Describe on each assigned Topic",
    |gate, request| {
        gate.remove(&mut request.group_ids, Order::First, |gate, id| {
            let error_code = gate.group(Describe, id).err()?;
            Some(DescribedConsumerGroup {
                group_id: id.clone(),
                error_code,
                ..Default::default()
            })
        });
        Ok(())
    },
);

pub const DELETE: Rule<trialog_wire::DeleteGroupsRequest> =
    Rule("Delete on Group", |gate, request| {
        let mut seen = std::collections::BTreeSet::new();
        request.groups_names.retain(|id| seen.insert(id.clone()));
        gate.remove(&mut request.groups_names, Order::Last, |gate, id| {
            let error_code = gate.group(Delete, id).err()?;
            Some(DeletableGroupResult {
                group_id: id.clone(),
                error_code,
                ..Default::default()
            })
        });
        Ok(())
    });

/// Removes the groups that the client may not see from a ListGroups response.
pub fn filter_list(gate: &Gate, groups: &mut Vec<ListedGroup>) {
    if !gate.access.allows_on_cluster(Describe) {
        groups.retain(|group| gate.access.allows(Describe, Group, &group.group_id));
    }
}

/// Hides the offsets of topics that the client may not describe. A topic that the request named gets an error; any other is omitted.
pub fn filter_offsets(
    gate: &mut Gate,
    group: &mut OffsetFetchResponseGroup,
    are_topics_named: bool,
) {
    if !are_topics_named {
        return group
            .topics
            .retain(|topic| gate.access.allows(Describe, Topic, &topic.name));
    }
    // An unknown topic id has no name, and has its error already.
    let has_ids = gate.ctx.version >= 10;
    let is_unknown_id = |name: &Str| has_ids && name.is_empty();
    let denied = group.topics.extract_if(.., |topic| {
        !is_unknown_id(&topic.name) && gate.topic(Describe, &topic.name).is_err()
    });
    let mut denied: Vec<_> = denied.collect();
    for partition in denied.iter_mut().flat_map(|topic| &mut topic.partitions) {
        *partition = OffsetFetchResponsePartitions {
            partition_index: partition.partition_index,
            committed_offset: -1,
            error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ..Default::default()
        };
    }
    group.topics.append(&mut denied);
}

/// Replaces the description of a consumer group with an error if it assigns a topic that the client may not describe.
pub fn filter_description(gate: &mut Gate, group: &mut DescribedConsumerGroup) {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    let checked = assignments
        .flat_map(|assignment| &assignment.topic_partitions)
        .try_for_each(|topic| gate.topic(Describe, &topic.topic_name));
    if let Err(error_code) = checked {
        *group = DescribedConsumerGroup {
            group_id: group.group_id.clone(),
            error_code,
            error_message: Some(
                "The group is assigned a topic that the client may not describe.".into(),
            ),
            ..Default::default()
        };
    }
}

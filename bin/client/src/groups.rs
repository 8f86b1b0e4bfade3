//! Lists, describes and deletes groups, and reads and writes their committed offsets.

use std::collections::BTreeMap;

use trialog_wire::wire::list_groups_response::ListedGroup;
use trialog_wire::wire::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use trialog_wire::wire::{
    ApiKey, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest, ErrorCode,
    ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, Str,
};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{Offsets, TopicPartition, by_topic};
use super::{admin, assignor, share_groups, streams_groups};

/// A group of any type.
#[allow(missing_docs)]
pub struct Description {
    /// `classic`, `consumer`, `share` or `streams`.
    pub group_type: &'static str,
    /// As in ListGroups: `consumer`, `share`, `streams`, `connect`, or empty if it never had members.
    pub protocol_type: Str,
    pub state: Str,
    pub assignor: Str,
    pub members: Vec<MemberDescription>,
}

/// A member and its current assignment.
#[allow(missing_docs)]
pub struct MemberDescription {
    pub id: Str,
    pub client_id: Str,
    pub host: Str,
    pub partitions: Vec<TopicPartition>,
    /// Only in a streams group.
    pub thread: Option<streams_groups::Thread>,
}

/// The identity that a request of a group member carries.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct Generation {
    pub group: Str,
    pub member_id: Str,
    pub id: i32,
}

impl Generation {
    /// The identity of a client that is not a member. It can commit only while the group is empty.
    pub fn none(group: &Str) -> Generation {
        Generation {
            group: group.clone(),
            member_id: Str::EMPTY,
            id: -1,
        }
    }
}

/// The groups of all brokers, sorted by id.
pub fn list(client: &mut Client) -> Result<Vec<ListedGroup>> {
    client.retry(|client| {
        let mut groups = BTreeMap::new();
        for broker in client.brokers()?.values() {
            let listed = list_of(client, broker)?.into_iter();
            groups.extend(listed.map(|group| (group.group_id.clone(), group)));
        }
        Ok(groups.into_values().collect())
    })
}

/// The groups that `broker` coordinates, in one attempt.
pub fn list_of(client: &mut Client, broker: &str) -> Result<Vec<ListedGroup>> {
    let response = client.call(broker, &ListGroupsRequest::default())?;
    Error::check(
        response.error_code,
        None,
        format_args!("list the groups of {broker}"),
    )?;
    Ok(response.groups)
}

/// The [`Description::group_type`] of a listed group.
#[must_use]
pub fn type_of(group: &ListedGroup) -> String {
    // Brokers that know only classic groups omit the type.
    if group.group_type.is_empty() {
        "classic".to_owned()
    } else {
        group.group_type.to_lowercase()
    }
}

/// Describes a listed group, unless it has no members.
pub fn describe_members(client: &mut Client, group: &ListedGroup) -> Result<Option<Description>> {
    if group.group_state == "Empty" {
        return Ok(None);
    }
    describe(client, &group.group_id)
}

/// Describes a group, or returns `None` if it does not exist.
pub fn describe(client: &mut Client, group: &Str) -> Result<Option<Description>> {
    client.retry(|client| {
        let types = [
            describe_classic,
            describe_consumer,
            share_groups::describe,
            streams_groups::describe,
        ];
        types
            .iter()
            .find_map(|describe| describe(client, group).transpose())
            .transpose()
    })
}

fn describe_classic(client: &mut Client, id: &Str) -> Result<Option<Description>> {
    let request = DescribeGroupsRequest {
        groups: vec![id.clone()],
        ..Default::default()
    };
    let group = client
        .call_coordinator(id, &request)?
        .groups
        .pop()
        .ok_or_else(|| Error::omitted(id))?;
    // Before version 6, a missing group is described as dead.
    if group.error_code == ErrorCode::GROUP_ID_NOT_FOUND
        || (group.error_code == ErrorCode::NONE && group.group_state == "Dead")
    {
        return Ok(None);
    }
    Error::check(
        group.error_code,
        group.error_message.as_ref(),
        format_args!("describe group {id}"),
    )?;
    let members = group.members.into_iter().map(|member| MemberDescription {
        partitions: match group.protocol_type == assignor::PROTOCOL_TYPE {
            true => assignor::decode_assignment(&member.member_assignment).unwrap_or_default(),
            false => Vec::new(),
        },
        id: member.member_id,
        client_id: member.client_id,
        host: member.client_host,
        thread: None,
    });
    Ok(Some(Description {
        group_type: "classic",
        state: group.group_state,
        assignor: group.protocol_data,
        members: members.collect(),
        protocol_type: group.protocol_type,
    }))
}

fn describe_consumer(client: &mut Client, id: &Str) -> Result<Option<Description>> {
    let broker = client.coordinator(id)?;
    if !client.supports(&broker, ApiKey::ConsumerGroupDescribe)? {
        return Ok(None);
    }
    let request = ConsumerGroupDescribeRequest {
        group_ids: vec![id.clone()],
        ..Default::default()
    };
    let group = client
        .call(&broker, &request)?
        .groups
        .pop()
        .ok_or_else(|| Error::omitted(id))?;
    if matches!(
        group.error_code,
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION
    ) {
        return Ok(None);
    }
    Error::check(
        group.error_code,
        group.error_message.as_ref(),
        format_args!("describe group {id}"),
    )?;
    let members = group.members.into_iter().map(|member| MemberDescription {
        id: member.member_id,
        client_id: member.client_id,
        host: member.client_host,
        thread: None,
        partitions: member
            .assignment
            .topic_partitions
            .iter()
            .flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| TopicPartition::new(&topic.topic_name, *index))
            })
            .collect(),
    });
    Ok(Some(Description {
        group_type: "consumer",
        protocol_type: assignor::PROTOCOL_TYPE.into(),
        state: group.group_state,
        assignor: group.assignor_name,
        members: members.collect(),
    }))
}

/// Deletes an empty group and its offsets.
pub fn delete(client: &mut Client, group: &Str) -> Result<()> {
    let request = DeleteGroupsRequest {
        groups_names: vec![group.clone()],
        ..Default::default()
    };
    admin::change(
        client,
        &format!("delete group {group}"),
        ErrorCode::GROUP_ID_NOT_FOUND,
        |client| {
            let result = client.call_coordinator(group, &request)?.results.pop();
            Ok(result.map(|result| (result.error_code, None)))
        },
    )
}

/// All committed offsets of a group. With `stable`, waits for pending commits where the broker can (KIP-447).
pub fn committed(client: &mut Client, group: &Str, stable: bool) -> Result<Offsets> {
    let action = format!("fetch the offsets of group {group}");
    client.retry(|client| {
        let broker = client.coordinator(group)?;
        let response = client.with_connection(&broker, |connection| {
            let require_stable = stable && connection.version(ApiKey::OffsetFetch) >= Some(7);
            connection.call(&OffsetFetchRequest {
                group_id: group.clone(),
                topics: None,
                require_stable,
                ..Default::default()
            })
        })?;
        Error::check(response.error_code, None, &action)?;
        let mut offsets = Offsets::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                Error::check(partition.error_code, None, &action)?;
                if partition.committed_offset >= 0 {
                    offsets.insert(
                        TopicPartition::new(&topic.name, partition.partition_index),
                        partition.committed_offset,
                    );
                }
            }
        }
        Ok(offsets)
    })
}

/// Commits `offsets`.
pub fn commit(client: &mut Client, generation: &Generation, offsets: &Offsets) -> Result<()> {
    let group = &generation.group;
    let request = OffsetCommitRequest {
        group_id: group.clone(),
        member_id: generation.member_id.clone(),
        generation_id_or_member_epoch: generation.id,
        topics: by_topic(
            offsets.keys(),
            |partition| OffsetCommitRequestPartition {
                partition_index: partition.index,
                committed_offset: offsets[partition],
                ..Default::default()
            },
            |name, partitions| OffsetCommitRequestTopic {
                name,
                partitions,
                ..Default::default()
            },
        ),
        ..Default::default()
    };
    client.retry(|client| {
        for topic in client.call_coordinator(group, &request)?.topics {
            for result in &topic.partitions {
                let partition = TopicPartition::new(&topic.name, result.partition_index);
                Error::check(
                    result.error_code,
                    None,
                    format_args!("commit {partition} for group {group}"),
                )?;
            }
        }
        Ok(())
    })
}

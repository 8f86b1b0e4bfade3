//! Describes share groups, and reads and resets their start offsets.

use trialog_wire::wire::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use trialog_wire::wire::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use trialog_wire::wire::{
    AlterShareGroupOffsetsRequest, ApiKey, DescribeShareGroupOffsetsRequest, ErrorCode,
    ShareGroupDescribeRequest, Str,
};

use super::cluster::Client;
use super::error::{Error, Result};
use super::groups::{Description, MemberDescription};
use super::topic_partition::{Offsets, TopicPartition, by_topic};

/// The group type.
pub const TYPE: &str = "share";

/// `None` if there is no share group with this id.
pub(super) fn describe(client: &mut Client, id: &Str) -> Result<Option<Description>> {
    let broker = client.coordinator(id)?;
    if !client.supports(&broker, ApiKey::ShareGroupDescribe)? {
        return Ok(None);
    }
    let request = ShareGroupDescribeRequest {
        group_ids: vec![id.clone()],
        ..Default::default()
    };
    let group = client.call(&broker, &request)?.groups.pop();
    let group = group.ok_or_else(|| Error::omitted(id))?;
    match group.error_code {
        ErrorCode::GROUP_ID_NOT_FOUND | ErrorCode::UNSUPPORTED_VERSION => return Ok(None),
        code => Error::check(
            code,
            group.error_message.as_ref(),
            format_args!("describe group {id}"),
        )?,
    }
    let members = group.members.into_iter().map(|member| {
        let topics = member.assignment.topic_partitions.iter();
        let partitions = topics.flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|index| TopicPartition::new(&topic.topic_name, *index))
        });
        MemberDescription {
            thread: None,
            partitions: partitions.collect(),
            id: member.member_id,
            client_id: member.client_id,
            host: member.client_host,
        }
    });
    Ok(Some(Description {
        group_type: TYPE,
        protocol_type: TYPE.into(),
        state: group.group_state,
        assignor: group.assignor_name,
        members: members.collect(),
    }))
}

/// The start offsets of a group, and its lag in the partitions that have a leader.
pub fn offsets(client: &mut Client, id: &Str) -> Result<(Offsets, Offsets)> {
    let group = DescribeShareGroupOffsetsRequestGroup {
        group_id: id.clone(),
        topics: None,
        ..Default::default()
    };
    let request = DescribeShareGroupOffsetsRequest {
        groups: vec![group],
        ..Default::default()
    };
    let action = format!("fetch the offsets of group {id}");
    client.retry(|client| {
        let group = client
            .call_coordinator(id, &request)?
            .groups
            .pop()
            .ok_or_else(|| Error::omitted(id))?;
        // A group stays listed after `share.version` is turned off.
        if group.error_code != ErrorCode::UNSUPPORTED_VERSION {
            Error::check(group.error_code, group.error_message.as_ref(), &action)?;
        }
        let (mut starts, mut lags) = (Offsets::new(), Offsets::new());
        for topic in &group.topics {
            for result in &topic.partitions {
                if result.error_code != ErrorCode::LEADER_NOT_AVAILABLE {
                    Error::check(result.error_code, result.error_message.as_ref(), &action)?;
                }
                let known = |value| {
                    (value >= 0).then(|| {
                        (
                            TopicPartition::new(&topic.topic_name, result.partition_index),
                            value,
                        )
                    })
                };
                starts.extend(known(result.start_offset));
                lags.extend(known(result.lag));
            }
        }
        Ok((starts, lags))
    })
}

/// Sets the start offsets of a group without members, and creates the group if needed.
pub fn reset(client: &mut Client, id: &Str, offsets: &Offsets) -> Result<()> {
    let topics = by_topic(
        offsets.keys(),
        |partition| AlterShareGroupOffsetsRequestPartition {
            partition_index: partition.index,
            start_offset: offsets[partition],
            ..Default::default()
        },
        |topic_name, partitions| AlterShareGroupOffsetsRequestTopic {
            topic_name,
            partitions,
            ..Default::default()
        },
    );
    let request = AlterShareGroupOffsetsRequest {
        group_id: id.clone(),
        topics,
        ..Default::default()
    };
    let action = format!("reset share group {id}");
    client.retry(|client| {
        let response = client.call_coordinator(id, &request)?;
        Error::check(
            response.error_code,
            response.error_message.as_ref(),
            &action,
        )?;
        let mut results = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        results.try_for_each(|result| {
            Error::check(result.error_code, result.error_message.as_ref(), &action)
        })
    })
}

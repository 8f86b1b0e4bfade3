//! Estimates the memory of group state and of responses, for the coordinator runtime's budgets.
//!
//! State exists twice, as the latest and as the committed one. The sizes include both.

use bytes::Bytes;
use trialog_machine::Record;
use trialog_wire::streams_group_describe_response::DescribedGroup;
use trialog_wire::{GroupRecordKey as Key, GroupRecordValue as Value};

use crate::{Response, share};

/// The limits on groups and offsets account for their records up to this size.
pub(crate) const PLAIN_RECORD_BYTES: usize = 512;
/// A group without members or offsets.
pub(crate) const EMPTY_GROUP_BYTES: usize = 3_500;
/// The fixed memory for any other record: a map entry, and perhaps a timer.
const ENTRY_BYTES: usize = 512;
/// A topic name that is also in its group's index of topics.
pub(crate) const INDEXED_NAME_BYTES: usize = 320;
/// A partition that has a state at a share coordinator.
pub(crate) const SHARE_PARTITION_BYTES: usize = 1024;
/// Memory for each byte of a record of short elements, such as the partitions of an assignment.
pub(crate) const LIST_EXPANSION: usize = 16;
/// The value of a member's target assignment without partitions or tasks is at most this long.
const EMPTY_TARGET_BYTES: usize = 6;

/// The memory of the state that a record creates.
///
/// A member pays for an empty target assignment as soon as it joins. Its real one may be delayed by
/// the assignment interval, and is then written for all new members together, which no limit may
/// reject. Otherwise a group could join until it has its part of the coordinator's reserve, and
/// then grow by half again at the expense of other groups.
pub(crate) fn of_record(record: &Record) -> usize {
    if is_offset(record) {
        return of_large_offset(record.size());
    }
    let (Ok(key), Some(value)) = (Key::decode(record.key.clone()), &record.value) else {
        return 2 * record.size();
    };
    let bytes = of_contents(record, &key, value);
    // A member's records have keys of the same length.
    let empty_target =
        ENTRY_BYTES + 2 * record.key.len() + EMPTY_TARGET_BYTES * (2 + LIST_EXPANSION);
    match key {
        Key::ConsumerGroupMemberMetadata(_)
        | Key::ShareGroupMemberMetadata(_)
        | Key::StreamsGroupMemberMetadata(_) => bytes + empty_target,
        Key::ConsumerGroupTargetAssignmentMember(_)
        | Key::ShareGroupTargetAssignmentMember(_)
        | Key::StreamsGroupTargetAssignmentMember(_) => bytes.saturating_sub(empty_target),
        _ => bytes,
    }
}

/// Whether its record type is that of an offset, legacy or not. Nearly all records are offsets, so
/// this saves decoding their keys.
fn is_offset(record: &Record) -> bool {
    matches!(record.key[..], [0, 0 | 1, ..])
}

/// The memory of what the record itself contains.
fn of_contents(record: &Record, key: &Key, value: &Bytes) -> usize {
    let copies = 2 * record.size();
    if matches!(key, Key::GroupMetadata(_)) {
        return copies.saturating_sub(2 * PLAIN_RECORD_BYTES);
    }
    let lists = match key.decode_value(value.clone()).map(|(value, _)| value) {
        Ok(Value::ConsumerGroupMemberMetadata(member)) => {
            let names = member.subscribed_topic_names.iter();
            return ENTRY_BYTES + copies - 2 * names.map(|name| name.len() + 1).sum::<usize>();
        }
        Ok(Value::ConsumerGroupRegularExpression(matched)) => {
            matched.topics.len() * INDEXED_NAME_BYTES
        }
        Ok(Value::ShareGroupMemberMetadata(member)) => 2 * flat(&member.subscribed_topic_names),
        Ok(Value::ShareGroupStatePartitionMetadata(stored)) => {
            let topics = stored
                .initializing_topics
                .iter()
                .chain(&stored.initialized_topics);
            topics
                .map(|topic| topic.partitions.len() * SHARE_PARTITION_BYTES)
                .sum()
        }
        Ok(_) | Err(_) => value.len() * LIST_EXPANSION,
    };
    ENTRY_BYTES + copies + lists
}

/// The memory of an offset beyond a plain one. Both states share the record's bytes, which the
/// allocator rounds up.
pub(crate) fn of_large_offset(record_bytes: usize) -> usize {
    if record_bytes > PLAIN_RECORD_BYTES {
        record_bytes + record_bytes / 4
    } else {
        0
    }
}

/// The topic names in the record of a consumer group's member, and their memory. Members of one
/// group share equal lists.
pub(crate) fn of_subscription(record: &Record) -> Option<(Vec<u8>, usize)> {
    if is_offset(record) {
        return None;
    }
    let key = Key::decode(record.key.clone()).ok()?;
    let Key::ConsumerGroupMemberMetadata(ids) = &key else {
        return None;
    };
    let Ok((Value::ConsumerGroupMemberMetadata(member), _)) =
        key.decode_value(record.value.clone()?)
    else {
        return None;
    };
    let names = &member.subscribed_topic_names;
    let mut identity = Vec::new();
    for name in names.iter().chain([&ids.group_id]) {
        identity.extend(name.len().to_le_bytes());
        identity.extend(name.as_bytes());
    }
    let bytes = names.iter().map(|name| INDEXED_NAME_BYTES + 2 * name.len());
    Some((identity, bytes.sum()))
}

/// The memory of lists whose elements each have `partitions`.
macro_rules! partitions {
    ($($topics:expr),+) => {
        [$(nested(&$topics, |topic| flat(&topic.partitions))),+].iter().sum::<usize>()
    };
}

/// The memory of the lists in a response that grow with the state. Names share the state's bytes.
pub(crate) fn of_response(response: &Response) -> usize {
    match response {
        Response::JoinGroup(joined) => flat(&joined.members),
        Response::DescribeGroup(group) => flat(&group.members),
        Response::ListGroups(groups) => groups.as_deref().map_or(0, flat),
        Response::OffsetFetch(group) => nested(&group.topics, |topic| {
            nested(&topic.partitions, |offset| {
                offset
                    .metadata
                    .as_ref()
                    .map_or(0, |text| text.as_bytes().len())
            })
        }),
        Response::ConsumerGroupHeartbeat(member) => member
            .assignment
            .as_ref()
            .map_or(0, |assigned| partitions!(assigned.topic_partitions)),
        Response::ConsumerGroupDescribe(group) => nested(&group.members, |member| {
            flat(&member.subscribed_topic_names)
                + partitions!(
                    member.assignment.topic_partitions,
                    member.target_assignment.topic_partitions
                )
        }),
        Response::Share(share::Response::Heartbeat(member)) => member
            .assignment
            .as_ref()
            .map_or(0, |assigned| partitions!(assigned.topic_partitions)),
        Response::Share(share::Response::Describe(group)) => nested(&group.members, |member| {
            flat(&member.subscribed_topic_names) + partitions!(member.assignment.topic_partitions)
        }),
        Response::StreamsGroupHeartbeat(result) => {
            let endpoints = result.response.partitions_by_user_endpoint.as_deref();
            flat(&result.missing_topics)
                + nested(endpoints.unwrap_or_default(), |endpoint| {
                    partitions!(endpoint.active_partitions, endpoint.standby_partitions)
                })
        }
        Response::StreamsGroupDescribe(group) => of_streams_description(group),
        Response::Share(share::Response::AlterOffsets(_) | share::Response::DeleteOffsets(_))
        | Response::SyncGroup(_)
        | Response::Heartbeat(_)
        | Response::LeaveGroup(_)
        | Response::OffsetCommit(_)
        | Response::OffsetDelete(_)
        | Response::DeleteGroup(_) => 0,
    }
}

fn of_streams_description(group: &DescribedGroup) -> usize {
    let subtopologies = group
        .topology
        .as_ref()
        .and_then(|topology| topology.subtopologies.as_deref());
    let topology = nested(subtopologies.unwrap_or_default(), |subtopology| {
        flat(&subtopology.source_topics)
            + flat(&subtopology.repartition_sink_topics)
            + nested(&subtopology.state_changelog_topics, |topic| {
                flat(&topic.topic_configs)
            })
            + nested(&subtopology.repartition_source_topics, |topic| {
                flat(&topic.topic_configs)
            })
    });
    let members = nested(&group.members, |member| {
        let (current, target) = (&member.assignment, &member.target_assignment);
        flat(&member.client_tags)
            + flat(&member.task_offsets)
            + flat(&member.task_end_offsets)
            + partitions!(
                current.active_tasks,
                current.standby_tasks,
                target.active_tasks,
                target.standby_tasks
            )
    });
    topology + members
}

fn flat<T>(list: &[T]) -> usize {
    size_of_val(list)
}

fn nested<T>(list: &[T], inner: impl Fn(&T) -> usize) -> usize {
    flat(list) + list.iter().map(inner).sum::<usize>()
}

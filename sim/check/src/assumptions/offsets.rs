//! What consumers assume when they look up, validate and commit their positions.

use trialog_wire::ids::Uuid;
use trialog_wire::wire::list_offsets_request::ListOffsetsPartition;
use trialog_wire::wire::list_offsets_response::ListOffsetsPartitionResponse;
use trialog_wire::wire::offset_for_leader_epoch_response::EpochEndOffset;
use trialog_wire::wire::{
    ErrorCode, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};

use super::results::{Topic, one_each, one_per_partition};
use super::{Checked, Context, ensure};

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// The first version of OffsetFetch with an error code for the group.
const GROUP_ERROR_SINCE: i16 = 2;
/// The first version of OffsetFetch with a list of groups.
const GROUPS_SINCE: i16 = 8;

pub(super) fn list_offsets(
    request: &ListOffsetsRequest,
    response: &ListOffsetsResponse,
    cx: Context<'_>,
) -> Checked {
    // kafka-go takes a missing partition for offset 0 (`Conn.readOffset`).
    one_per_partition(
        request.topics.iter().map(|topic| {
            Topic::new(&topic.name, Uuid::ZERO, &topic.partitions, |lookup| {
                lookup.partition_index
            })
        }),
        response.topics.iter().map(|topic| {
            Topic::new(&topic.name, Uuid::ZERO, &topic.partitions, |result| {
                result.partition_index
            })
        }),
    )?;
    for topic in &response.topics {
        let requested = request
            .topics
            .iter()
            .filter(|requested| requested.name == topic.name);
        let lookups = requested.flat_map(|requested| &requested.partitions);
        for result in topic
            .partitions
            .iter()
            .filter(|result| result.error_code == ErrorCode::NONE)
        {
            let index = result.partition_index;
            if let Some(lookup) = lookups
                .clone()
                .find(|lookup| lookup.partition_index == index)
            {
                listed_offset(lookup, result, leader_epoch(cx, &topic.name, index))
                    .map_err(|fault| format!("{fault} for {}-{index}", topic.name))?;
            }
        }
    }
    Ok(())
}

fn listed_offset(
    lookup: &ListOffsetsPartition,
    result: &ListOffsetsPartitionResponse,
    current_epoch: Option<i32>,
) -> Checked {
    let (target, offset) = (lookup.timestamp, result.offset);
    // For librdkafka and kafka-go, -1 means the log end, so they would skip all records.
    ensure!(
        offset >= 0 || (offset == -1 && !matches!(target, LATEST | EARLIEST)),
        "has the offset {offset} at the timestamp {target}"
    );
    // Java's `OffsetAndTimestamp` throws on a negative one.
    ensure!(
        target < 0 || offset < 0 || result.timestamp >= target,
        "has the timestamp {}, before the requested {target}",
        result.timestamp
    );
    // Java ignores metadata until it has the highest epoch seen (`Metadata.updateLatestMetadata`).
    ensure!(
        current_epoch.is_none_or(|current| result.leader_epoch <= current),
        "has the future leader epoch {}",
        result.leader_epoch
    );
    Ok(())
}

pub(super) fn offset_for_leader_epoch(
    request: &OffsetForLeaderEpochRequest,
    response: &OffsetForLeaderEpochResponse,
    cx: Context<'_>,
) -> Checked {
    // librdkafka reads the first result, whatever its partition.
    one_per_partition(
        request.topics.iter().map(|topic| {
            Topic::new(&topic.topic, Uuid::ZERO, &topic.partitions, |lookup| {
                lookup.partition
            })
        }),
        response.topics.iter().map(|topic| {
            Topic::new(&topic.topic, Uuid::ZERO, &topic.partitions, |result| {
                result.partition
            })
        }),
    )?;
    for topic in &response.topics {
        let requested = request
            .topics
            .iter()
            .filter(|requested| requested.topic == topic.topic);
        let lookups = requested.flat_map(|requested| &requested.partitions);
        for result in topic
            .partitions
            .iter()
            .filter(|result| result.error_code == ErrorCode::NONE)
        {
            let index = result.partition;
            let mut lookups = lookups.clone().filter(|lookup| lookup.partition == index);
            if let (Some(lookup), None) = (lookups.next(), lookups.next()) {
                epoch_end(
                    lookup.leader_epoch,
                    result,
                    leader_epoch(cx, &topic.topic, index),
                )
                .map_err(|fault| format!("{fault} for {}-{index}", topic.topic))?;
            }
        }
    }
    Ok(())
}

/// Java and librdkafka reset their position if either number is undefined, by default to the log end
/// (`SubscriptionState.maybeCompleteValidation`). A leader of Kafka knows every epoch up to its own
/// (`LeaderEpochFileCache.endOffsetFor`).
fn epoch_end(requested: i32, result: &EpochEndOffset, current_epoch: Option<i32>) -> Checked {
    let (epoch, end) = (result.leader_epoch, result.end_offset);
    let is_known = current_epoch.is_some_and(|current| (0..=current).contains(&requested));
    ensure!(
        !is_known || ((0..=requested).contains(&epoch) && end >= 0),
        "has epoch {epoch} and offset {end} as the end of epoch {requested}"
    );
    Ok(())
}

fn leader_epoch(cx: Context<'_>, topic: &str, index: i32) -> Option<i32> {
    let topics = &cx.image?.topics;
    Some(topics.partition(topics.id(topic)?, index)?.leader_epoch.0)
}

/// kafka-go and brod take a missing partition for one without a commit, and start at the log's start
/// or end. They speak version 1 or 2, and version 1 has errors only in its partitions.
pub(super) fn offset_fetch(
    request: &OffsetFetchRequest,
    response: &OffsetFetchResponse,
    cx: Context<'_>,
) -> Checked {
    if cx.version >= GROUPS_SINCE {
        return batched_offset_fetch(request, response);
    }
    if let Some(topics) = &request.topics
        && response.error_code == ErrorCode::NONE
    {
        one_per_partition(
            topics.iter().map(|topic| {
                Topic::new(&topic.name, Uuid::ZERO, &topic.partition_indexes, |index| {
                    *index
                })
            }),
            response.topics.iter().map(|topic| {
                Topic::new(&topic.name, Uuid::ZERO, &topic.partitions, |result| {
                    result.partition_index
                })
            }),
        )?;
    }
    if cx.version < GROUP_ERROR_SINCE {
        return Ok(());
    }
    let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
    results.try_for_each(|result| partition_error(request, result.error_code))
}

fn batched_offset_fetch(request: &OffsetFetchRequest, response: &OffsetFetchResponse) -> Checked {
    // Java's `OffsetFetchResponse.group` throws on a missing one.
    one_each(
        request.groups.iter().map(|group| &group.group_id),
        response.groups.iter().map(|group| &group.group_id),
    )?;
    for group in response
        .groups
        .iter()
        .filter(|group| group.error_code == ErrorCode::NONE)
    {
        let mut requested = request
            .groups
            .iter()
            .filter(|requested| requested.group_id == group.group_id);
        if let (Some(requested), None) = (requested.next(), requested.next())
            && let Some(topics) = &requested.topics
        {
            one_per_partition(
                topics.iter().map(|topic| {
                    Topic::new(
                        &topic.name,
                        topic.topic_id,
                        &topic.partition_indexes,
                        |index| *index,
                    )
                }),
                group.topics.iter().map(|topic| {
                    Topic::new(&topic.name, topic.topic_id, &topic.partitions, |result| {
                        result.partition_index
                    })
                }),
            )?;
        }
        for result in group.topics.iter().flat_map(|topic| &topic.partitions) {
            partition_error(request, result.error_code)?;
        }
    }
    Ok(())
}

/// Java retries the errors of a coordinator only if they are the group's
/// (`OffsetFetchResponseHandler`). Older clients do not know UNSTABLE_OFFSET_COMMIT.
fn partition_error(request: &OffsetFetchRequest, error: ErrorCode) -> Checked {
    let is_expected = match error {
        ErrorCode::NONE
        | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::TOPIC_AUTHORIZATION_FAILED => true,
        ErrorCode::UNSTABLE_OFFSET_COMMIT => request.require_stable,
        _ => false,
    };
    ensure!(is_expected, "has {error} for a partition");
    Ok(())
}

/// Java, librdkafka and brod take a missing partition for a successful commit.
pub(super) fn offset_commit(
    request: &OffsetCommitRequest,
    response: &OffsetCommitResponse,
    _: Context<'_>,
) -> Checked {
    one_per_partition(
        request.topics.iter().map(|topic| {
            Topic::new(&topic.name, topic.topic_id, &topic.partitions, |commit| {
                commit.partition_index
            })
        }),
        response.topics.iter().map(|topic| {
            Topic::new(&topic.name, topic.topic_id, &topic.partitions, |result| {
                result.partition_index
            })
        }),
    )
}

/// Java sends a missing partition again, forever.
pub(super) fn txn_offset_commit(
    request: &TxnOffsetCommitRequest,
    response: &TxnOffsetCommitResponse,
    _: Context<'_>,
) -> Checked {
    one_per_partition(
        request.topics.iter().map(|topic| {
            Topic::new(&topic.name, topic.topic_id, &topic.partitions, |commit| {
                commit.partition_index
            })
        }),
        response.topics.iter().map(|topic| {
            Topic::new(&topic.name, topic.topic_id, &topic.partitions, |result| {
                result.partition_index
            })
        }),
    )
}

//! Lists log starts and high watermarks: with a ListOffsets, or from this broker's own logs.

use std::collections::BTreeMap;

use trialog_base::io::OffsetTarget;
use trialog_base::peer::PeerResponse;
use trialog_metadata::Image;
use trialog_partition::LocalLogs;
use trialog_wire::ids::{Offset, PartitionIndex};
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::{ErrorCode, ListOffsetsRequest};

use super::{Finding, Routed};

const CONSUMER_REPLICA_ID: i32 = -1;
const LATEST_TIMESTAMP: i64 = -1;
const EARLIEST_TIMESTAMP: i64 = -2;

pub(super) fn request(image: &Image, queries: &[Routed]) -> ListOffsetsRequest {
    let partition = |routed: &Routed| ListOffsetsPartition {
        partition_index: routed.query.partition,
        current_leader_epoch: routed.leader_epoch.0,
        timestamp: if routed.query.target == OffsetTarget::LogStart {
            EARLIEST_TIMESTAMP
        } else {
            LATEST_TIMESTAMP
        },
        ..Default::default()
    };
    let by_topic = queries.chunk_by(|one, other| one.query.topic == other.query.topic);
    let topics = by_topic.filter_map(|queries| {
        Some(ListOffsetsTopic {
            name: image.topics.by_id(queries[0].query.topic)?.name.clone(),
            partitions: queries.iter().map(partition).collect(),
            ..Default::default()
        })
    });
    ListOffsetsRequest {
        replica_id: CONSUMER_REPLICA_ID,
        topics: topics.collect(),
        ..Default::default()
    }
}

/// The result of each query in a response.
pub(super) fn read(
    image: &Image,
    queries: &[Routed],
    response: &PeerResponse,
) -> Vec<Option<Finding>> {
    let response = response.read::<ListOffsetsRequest>().unwrap_or_default();
    let mut offsets = BTreeMap::new();
    for topic in &response.topics {
        let Some(id) = image.topics.id(&topic.name) else {
            continue;
        };
        for partition in &topic.partitions {
            if partition.error_code == ErrorCode::NONE && partition.offset >= 0 {
                offsets.insert((id, partition.partition_index), Offset(partition.offset));
            }
        }
    }
    let finding = |Routed { query, .. }: &Routed| {
        let offset = offsets.get(&(query.topic, query.partition));
        offset.copied().map(Finding::At)
    };
    queries.iter().map(finding).collect()
}

/// The result of each query for a partition that this broker leads.
pub(super) fn read_locally(logs: &LocalLogs, queries: &[Routed]) -> Vec<Option<Finding>> {
    let finding = |routed: &Routed| {
        let index = PartitionIndex(routed.query.partition);
        let replica = logs.partitions.find(routed.query.topic, index)?;
        replica.usable(Some(routed.leader_epoch)).ok()?;
        Some(Finding::At(
            if routed.query.target == OffsetTarget::LogStart {
                logs.store.log_start(replica.log)?
            } else {
                replica.high_watermark()
            },
        ))
    };
    queries.iter().map(finding).collect()
}

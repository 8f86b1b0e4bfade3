//! OffsetForLeaderEpoch, versions 2 to 4: where an epoch of the log ends (KIP-101, KIP-279, KIP-320).

use trialog_partition::LocalLogs;
use trialog_wire::ids::{LeaderEpoch, PartitionIndex};
use trialog_wire::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use trialog_wire::{ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, Str};

pub fn handle(
    request: OffsetForLeaderEpochRequest,
    logs: &LocalLogs,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = PartitionIndex(partition.partition);
            let current = LeaderEpoch(partition.current_leader_epoch);
            let current = (current != LeaderEpoch::NONE).then_some(current);
            let requested = LeaderEpoch(partition.leader_epoch);
            let found = epoch_end(logs, &topic.topic, index, current, requested);
            EpochEndOffset {
                partition: index.0,
                ..found.unwrap_or_else(|error_code| EpochEndOffset {
                    error_code,
                    ..Default::default()
                })
            }
        });
        OffsetForLeaderTopicResult {
            partitions: partitions.collect(),
            topic: topic.topic.clone(),
            ..Default::default()
        }
    });
    OffsetForLeaderEpochResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn epoch_end(
    logs: &LocalLogs,
    topic: &Str,
    index: PartitionIndex,
    current: Option<LeaderEpoch>,
    requested: LeaderEpoch,
) -> Result<EpochEndOffset, ErrorCode> {
    let log = logs.log_of(topic, index)?;
    let partition = logs.partitions.of(log);
    let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    partition.usable(current)?;
    let (epoch, end) = logs.store.epoch_end_offset(log, requested);
    Ok(EpochEndOffset {
        leader_epoch: epoch.0,
        end_offset: end.0,
        ..Default::default()
    })
}

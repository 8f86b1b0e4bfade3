//! OffsetForLeaderEpoch, versions 2 to 4: where an epoch of the log ends (KIP-101, KIP-279, KIP-320).

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_partition::LocalLogs;
use trialog_wire::ids::{LeaderEpoch, PartitionIndex};
use trialog_wire::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use trialog_wire::{ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, Str};

use crate::instrumentation::Mutant;

pub fn handle(
    cx: &mut Cx,
    request: OffsetForLeaderEpochRequest,
    logs: &LocalLogs,
) -> OffsetForLeaderEpochResponse {
    let is_consumer = request.replica_id < 0;
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let index = PartitionIndex(partition.partition);
            let current = LeaderEpoch(partition.current_leader_epoch);
            let current = (current != LeaderEpoch::NONE).then_some(current);
            let requested = LeaderEpoch(partition.leader_epoch);
            let name = (&topic.topic, index);
            let found = epoch_end(cx, logs, name, is_consumer, current, requested);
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
    cx: &mut Cx,
    logs: &LocalLogs,
    (topic, index): (&Str, PartitionIndex),
    is_consumer: bool,
    current: Option<LeaderEpoch>,
    requested: LeaderEpoch,
) -> Result<EpochEndOffset, ErrorCode> {
    let log = logs.log_of(topic, index)?;
    let partition = logs.partitions.of(log);
    let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let (epoch, end) = if is_consumer && partition.is_read_only() {
        logs.read_only_epoch_end(cx, partition, current, requested)?
    } else {
        partition.usable(current)?;
        logs.store.epoch_end_offset(log, requested)
    };
    mutate!(cx.mutants, Mutant::ForgetOldEpoch if is_consumer && epoch < partition.assignment().leader_epoch
        => return Ok(EpochEndOffset::default()));
    Ok(EpochEndOffset {
        leader_epoch: epoch.0,
        end_offset: end.0,
        ..Default::default()
    })
}

//! The records of `__remote_log_metadata`, and the partition that they go to.

use trialog_base::murmur::murmur2;
use trialog_base::time::Instant;
use trialog_wire::ids::{LeaderEpoch, Offset, Uuid};
use trialog_wire::{RemoteLogRecord, Str};
use trialog_wire::{
    remote_log_segment_metadata_record as added,
    remote_log_segment_metadata_update_record as updated,
    remote_partition_delete_metadata_record as deleted,
};

use crate::catalog::PartitionKey;
use crate::segment::{Segment, State};

/// Kafka's choice among `count` partitions: murmur2 of Java's hash of the id's halves and the index.
pub fn shard_of((topic, index): PartitionKey, count: usize) -> Option<usize> {
    let id = u128::from_be_bytes(topic.0);
    let fields = [
        (id ^ (id >> 32)) as i32,
        ((id >> 64) ^ (id >> 96)) as i32,
        index.0,
    ];
    let hash = fields.into_iter().fold(1_i32, |hash, field| {
        hash.wrapping_mul(31).wrapping_add(field)
    });
    ((murmur2(&hash.to_be_bytes()) & 0x7fff_ffff) as usize).checked_rem(count)
}

/// The segment that a record announces; `None` if the record is invalid.
pub fn segment_of(record: &added::RemoteLogSegmentMetadataRecord, now: Instant) -> Option<Segment> {
    let epochs = record.segment_leader_epochs.iter();
    let mut epochs: Box<[_]> = epochs
        .map(|entry| (LeaderEpoch(entry.leader_epoch), Offset(entry.offset)))
        .collect();
    epochs.sort_unstable();
    Some(Segment {
        id: record.remote_log_segment_id.id,
        start: Offset(record.start_offset),
        end: (record.end_offset < i64::MAX - 1).then(|| Offset(record.end_offset + 1))?,
        size: u32::try_from(record.segment_size_in_bytes).ok()?,
        max_timestamp: record.max_timestamp_ms,
        arrival_ms: record.event_timestamp_ms,
        epochs,
        state: State::from_id(record.remote_log_segment_state)
            .filter(|state| *state == State::CopyStarted)?,
        since: now,
    })
}

/// The fields that all records of one write share.
pub struct Author {
    pub topic: Str,
    pub key: PartitionKey,
    pub broker_id: i32,
    pub now_ms: i64,
}

/// Each record type has its own struct for the partition.
macro_rules! partition {
    ($module:ident, $author:expr) => {
        $module::TopicIdPartitionEntry {
            name: $author.topic.clone(),
            id: $author.key.0,
            partition: $author.key.1.0,
            ..Default::default()
        }
    };
}

impl Author {
    pub fn started(&self, segment: &Segment, txn_index_empty: bool) -> RemoteLogRecord {
        let epochs = segment
            .epochs
            .iter()
            .map(|(epoch, offset)| added::SegmentLeaderEpochEntry {
                leader_epoch: epoch.0,
                offset: offset.0,
                ..Default::default()
            });
        RemoteLogRecord::RemoteLogSegmentMetadata(added::RemoteLogSegmentMetadataRecord {
            remote_log_segment_id: added::RemoteLogSegmentIdEntry {
                topic_id_partition: partition!(added, self),
                id: segment.id,
                ..Default::default()
            },
            start_offset: segment.start.0,
            end_offset: segment.end.0 - 1,
            broker_id: self.broker_id,
            max_timestamp_ms: segment.max_timestamp,
            event_timestamp_ms: segment.arrival_ms,
            segment_leader_epochs: epochs.collect(),
            segment_size_in_bytes: segment.size.cast_signed(),
            txn_index_empty,
            ..Default::default()
        })
    }

    pub fn changed(&self, id: Uuid, state: State) -> RemoteLogRecord {
        RemoteLogRecord::RemoteLogSegmentMetadataUpdate(
            updated::RemoteLogSegmentMetadataUpdateRecord {
                remote_log_segment_id: updated::RemoteLogSegmentIdEntry {
                    topic_id_partition: partition!(updated, self),
                    id,
                    ..Default::default()
                },
                broker_id: self.broker_id,
                event_timestamp_ms: self.now_ms,
                remote_log_segment_state: state as i8,
                ..Default::default()
            },
        )
    }

    /// DELETE_PARTITION_MARKED.
    pub fn partition_deleted(&self) -> RemoteLogRecord {
        RemoteLogRecord::RemotePartitionDeleteMetadata(
            deleted::RemotePartitionDeleteMetadataRecord {
                topic_id_partition: partition!(deleted, self),
                broker_id: self.broker_id,
                event_timestamp_ms: self.now_ms,
                ..Default::default()
            },
        )
    }
}

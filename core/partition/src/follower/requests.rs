//! Builds a follower's requests to its leader.

use std::collections::BTreeMap;

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ListOffsetsRequest;
use trialog_wire::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, Uuid};
use trialog_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::fetcher::SessionPartition;
use crate::Partition;
use crate::instrumentation::Mutant;

/// The ListOffsets timestamps for the log end offset and the log start offset.
const LATEST: i64 = -1;
pub(super) const EARLIEST: i64 = -2;
/// The ListOffsets timestamp for the first offset on the leader's disk. KIP-405.
const EARLIEST_LOCAL: i64 = -4;

/// One end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Bound {
    Start,
    /// The start, for the epoch of the record before it.
    LastDeleted,
    LocalStart,
    End,
}

pub fn list_offsets(
    node: NodeId,
    partition: &Partition,
    epoch: LeaderEpoch,
    bound: Bound,
) -> ListOffsetsRequest {
    let query = ListOffsetsPartition {
        partition_index: partition.index.0,
        current_leader_epoch: epoch.0,
        timestamp: match bound {
            Bound::Start | Bound::LastDeleted => EARLIEST,
            Bound::LocalStart => EARLIEST_LOCAL,
            Bound::End => LATEST,
        },
        ..Default::default()
    };
    ListOffsetsRequest {
        replica_id: node.0,
        topics: vec![ListOffsetsTopic {
            name: partition.topic.clone(),
            partitions: vec![query],
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Groups the partitions of a fetch by topic.
pub fn fetch_topics(
    requested: &[(SessionPartition, LeaderEpoch, Offset)],
    mutants: &mut Mutants,
) -> Vec<FetchTopic> {
    let mut topics: BTreeMap<Uuid, Vec<FetchPartition>> = BTreeMap::new();
    for (entry, last_epoch, start) in requested {
        let current_leader_epoch = entry.epoch.0;
        mutate!(mutants, Mutant::FetchWithoutEpoch => let current_leader_epoch = -1);
        let partition = FetchPartition {
            partition: entry.index.0,
            current_leader_epoch,
            fetch_offset: entry.fetch_offset.0,
            last_fetched_epoch: last_epoch.0,
            log_start_offset: start.0,
            partition_max_bytes: entry.max_bytes,
            ..Default::default()
        };
        topics.entry(entry.topic_id).or_default().push(partition);
    }
    let topics = topics.into_iter().map(|(topic_id, partitions)| FetchTopic {
        topic_id,
        partitions,
        ..Default::default()
    });
    topics.collect()
}

pub fn forgotten_topics(forgotten: &[SessionPartition]) -> Vec<ForgottenTopic> {
    forgotten
        .iter()
        .map(|entry| ForgottenTopic {
            topic_id: entry.topic_id,
            partitions: vec![entry.index.0],
            ..Default::default()
        })
        .collect()
}

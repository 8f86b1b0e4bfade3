//! DescribeQuorum: the leader's view of the voters and observers.

use trialog_base::time::Now;
use trialog_quorum::Quorum;
use trialog_wire::describe_quorum_response::{PartitionData, TopicData};
use trialog_wire::{DescribeQuorumRequest, DescribeQuorumResponse, ErrorCode};

use super::TOPIC;

pub fn handle(
    request: &DescribeQuorumRequest,
    version: i16,
    quorum: &Quorum,
    now: Now,
) -> DescribeQuorumResponse {
    let (mut known, nodes) = quorum.describe(now);
    if version < 2 {
        let all = known.current_voters.iter_mut().chain(&mut known.observers);
        all.for_each(|replica| replica.replica_directory_id = Default::default());
    }
    let topics = request.topics.iter().map(|topic| TopicData {
        topic_name: topic.topic_name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| match partition.partition_index {
                0 if topic.topic_name.as_str() == TOPIC => known.clone(),
                partition_index => PartitionData {
                    partition_index,
                    error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    ..Default::default()
                },
            })
            .collect(),
        ..Default::default()
    });
    DescribeQuorumResponse {
        topics: topics.collect(),
        nodes: if version < 2 { Vec::new() } else { nodes },
        ..Default::default()
    }
}

//! Reads the active controller's description of the metadata log.

use trialog_client::Connection;
use trialog_wire::wire::describe_quorum_request::{PartitionData, TopicData};
use trialog_wire::wire::{ApiKey, DescribeQuorumRequest, ErrorCode, describe_quorum_response};

/// Why the quorum is unknown.
pub enum NoQuorum {
    /// The cluster has no quorum, like Kafka with ZooKeeper, or does not show it. That is no
    /// problem.
    Unserved,
    /// The user lacks Describe on the cluster.
    Denied,
    /// The only broker that responds has a stalled disk.
    Stalled,
    /// The broker has not reached an active controller. The text follows "the queried broker".
    Failed(String),
}

/// `broker` forwards the request to the active controller.
pub fn describe(
    broker: &mut Connection,
) -> Result<describe_quorum_response::PartitionData, NoQuorum> {
    if broker.version(ApiKey::DescribeQuorum).is_none() {
        return Err(NoQuorum::Unserved);
    }
    let request = DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = broker.call(&request).map_err(NoQuorum::Failed)?;
    check(response.error_code)?;
    let topic = response.topics.into_iter().next();
    let partition = topic.and_then(|topic| topic.partitions.into_iter().next());
    let partition =
        partition.ok_or_else(|| NoQuorum::Failed("returned no metadata partition".to_owned()))?;
    check(partition.error_code)?;
    Ok(partition)
}

fn check(code: ErrorCode) -> Result<(), NoQuorum> {
    match code {
        ErrorCode::NONE => Ok(()),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Err(NoQuorum::Denied),
        code => Err(NoQuorum::Failed(format!("returned {code}"))),
    }
}

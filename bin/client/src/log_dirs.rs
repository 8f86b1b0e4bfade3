//! Describes the log directories of a broker, and moves replicas between them (KIP-113).

use std::collections::BTreeMap;

use trialog_wire::wire::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use trialog_wire::wire::describe_log_dirs_request::DescribableLogDirTopic;
use trialog_wire::wire::describe_log_dirs_response::DescribeLogDirsResult;
use trialog_wire::wire::{AlterReplicaLogDirsRequest, DescribeLogDirsRequest, Str};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{TopicPartition, by_topic};

/// The log directories of the broker at `address`, with the given partitions or with all. Does not retry.
pub fn describe(
    client: &mut Client,
    address: &str,
    partitions: Option<&[TopicPartition]>,
) -> Result<Vec<DescribeLogDirsResult>> {
    let response = client.call(address, &request(partitions))?;
    Error::check(response.error_code, None, "describe the log directories")?;
    Ok(response.results)
}

/// The request of [`describe`].
pub fn request(partitions: Option<&[TopicPartition]>) -> DescribeLogDirsRequest {
    let topic = |topic, partitions| DescribableLogDirTopic {
        topic,
        partitions,
        ..Default::default()
    };
    DescribeLogDirsRequest {
        topics: partitions.map(|partitions| by_topic(partitions, |name| name.index, topic)),
        ..Default::default()
    }
}

/// The bytes of each replica in a broker's log directories.
pub fn sizes(dirs: &[DescribeLogDirsResult]) -> BTreeMap<TopicPartition, u64> {
    let mut sizes = BTreeMap::new();
    for topic in dirs.iter().flat_map(|dir| &dir.topics) {
        for replica in topic.partitions.iter().filter(|log| !log.is_future_key) {
            let name = TopicPartition::new(&topic.name, replica.partition_index);
            sizes.insert(name, u64::try_from(replica.partition_size).unwrap_or(0));
        }
    }
    sizes
}

/// Starts to move the replicas on the broker at `address` to its log directory `path`. Does not retry.
pub fn start_moves(
    client: &mut Client,
    address: &str,
    partitions: &[TopicPartition],
    path: &Str,
) -> Result<()> {
    let topic = |name, partitions| AlterReplicaLogDirTopic {
        name,
        partitions,
        ..Default::default()
    };
    let request = AlterReplicaLogDirsRequest {
        dirs: vec![AlterReplicaLogDir {
            path: path.clone(),
            topics: by_topic(partitions, |name| name.index, topic),
            ..Default::default()
        }],
        ..Default::default()
    };
    for topic in client.call(address, &request)?.results {
        for result in &topic.partitions {
            let action = format!(
                "move {}-{} to {path}",
                topic.topic_name, result.partition_index
            );
            Error::check(result.error_code, None, action)?;
        }
    }
    Ok(())
}

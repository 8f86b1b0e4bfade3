//! Partition reassignments (KIP-455), and the current assignments.

use std::collections::BTreeMap;

use trialog_wire::wire::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use trialog_wire::wire::metadata_response::MetadataResponsePartition;
use trialog_wire::wire::{
    AlterPartitionReassignmentsRequest, ApiKey, ErrorCode, ListPartitionReassignmentsRequest,
    MetadataRequest, MetadataResponse,
};

use super::admin;
use super::cluster::{Client, partitions_of};
use super::error::{Error, Result};
use super::topic_partition::{TopicPartition, by_topic};

/// The leader, replicas and ISR of every partition.
pub type Assignments = BTreeMap<TopicPartition, MetadataResponsePartition>;

/// The replicas of a partition before and after a reassignment.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct Reassignment {
    pub from: Vec<i32>,
    pub to: Vec<i32>,
}

impl Reassignment {
    /// The brokers that must replicate the partition.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// Whether a cancellation keeps a replica that has all acknowledged records.
    pub fn can_revert(&self, isr: &[i32]) -> bool {
        self.from.iter().any(|id| isr.contains(id))
    }
}

/// The reassignments in progress, according to the controller. Does not retry.
pub fn list(client: &mut Client) -> Result<BTreeMap<TopicPartition, Reassignment>> {
    let response = client.call_any(&ListPartitionReassignmentsRequest {
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    })?;
    let action = "list the reassignments";
    Error::check(response.error_code, response.error_message.as_ref(), action)?;
    let mut reassignments = BTreeMap::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let without = |excluded: &[i32]| {
                let replicas = partition.replicas.iter().copied();
                replicas.filter(|id| !excluded.contains(id)).collect()
            };
            let reassignment = Reassignment {
                from: without(&partition.adding_replicas),
                to: without(&partition.removing_replicas),
            };
            let name = TopicPartition::new(&topic.name, partition.partition_index);
            reassignments.insert(name, reassignment);
        }
    }
    Ok(reassignments)
}

/// Starts reassignments, or cancels those whose target is `None`. Skips deleted partitions. Retries.
///
/// Without `may_resize`, a controller of Kafka 4.1 or later rejects a target that would change the replication factor.
pub fn alter(
    client: &mut Client,
    targets: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    may_resize: bool,
) -> Result<()> {
    if targets.is_empty() {
        return Ok(());
    }
    let topics = by_topic(
        targets.keys(),
        |partition| ReassignablePartition {
            partition_index: partition.index,
            replicas: targets[partition].clone(),
            ..Default::default()
        },
        |name, partitions| ReassignableTopic {
            name,
            partitions,
            ..Default::default()
        },
    );
    let harmless = [
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
    ];
    client.retry(|client| {
        let (broker, version) = client.any_broker_version(ApiKey::AlterPartitionReassignments)?;
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: client.broker_timeout_ms(),
            allow_replication_factor_change: may_resize || version < Some(1),
            topics: topics.clone(),
            ..Default::default()
        };
        let response = client.call(&broker, &request)?;
        let action = "reassign partitions";
        Error::check(response.error_code, response.error_message.as_ref(), action)?;
        for topic in &response.responses {
            for result in &topic.partitions {
                if !harmless.contains(&result.error_code) {
                    let action = format_args!("reassign {}-{}", topic.name, result.partition_index);
                    Error::check(result.error_code, result.error_message.as_ref(), action)?;
                }
            }
        }
        Ok(())
    })
}

/// All partitions, according to any broker. Does not retry.
pub fn assignments(client: &mut Client) -> Result<Assignments> {
    client.metadata(None, false).map(by_partition)
}

/// Waits for a limited time until the metadata of every live broker satisfies `is_current`.
pub fn await_assignments(client: &mut Client, is_current: &dyn Fn(&Assignments) -> bool) {
    let request = MetadataRequest {
        topics: None,
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    admin::await_on_all_brokers(client, |client, broker| {
        Ok(is_current(&by_partition(client.call(broker, &request)?)))
    });
}

/// The partitions of a Metadata response.
pub fn by_partition(metadata: MetadataResponse) -> Assignments {
    let topics = metadata.topics.into_iter();
    topics
        .flat_map(|topic| partitions_of(&topic).into_iter().zip(topic.partitions))
        .collect()
}

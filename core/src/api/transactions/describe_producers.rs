//! DescribeProducers: the producer state of partitions, including open transactions (KIP-664).
//!
//! Followers respond too, so that administrators can compare replicas. The error message of an
//! offline replica has its cause, which `trialog status` shows.

use std::collections::{BTreeMap, BTreeSet};

use trialog_partition::LocalLogs;
use trialog_wire::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use trialog_wire::ids::{Offset, PartitionIndex};
use trialog_wire::{DescribeProducersRequest, DescribeProducersResponse, ErrorCode, Str};

/// A partition that occurs twice in the request is described once.
pub fn handle(request: &DescribeProducersRequest, logs: &LocalLogs) -> DescribeProducersResponse {
    let mut named: BTreeMap<&Str, BTreeSet<i32>> = BTreeMap::new();
    for topic in &request.topics {
        let partitions = topic.partition_indexes.iter().copied();
        named.entry(&topic.name).or_default().extend(partitions);
    }
    let topics = named.into_iter().map(|(name, partitions)| {
        let topic_id = logs.image.topics.id(name);
        let partitions = partitions.into_iter().map(|index| {
            let partition = PartitionIndex(index);
            let outage = topic_id.and_then(|id| logs.partitions.outage(logs.store, id, partition));
            let found = match outage {
                Some(_) => Err(ErrorCode::KAFKA_STORAGE_ERROR),
                None => active_producers(logs, name, partition),
            };
            let error_message = match topic_id {
                Some(_) => outage.map(|message| Str::from(message.to_owned())),
                None => Some(Str::from_static("There is no such topic.")),
            };
            let (error_code, active_producers) = match found {
                Ok(producers) => (ErrorCode::NONE, producers),
                Err(error) => (error, Vec::new()),
            };
            PartitionResponse {
                partition_index: index,
                error_code,
                error_message,
                active_producers,
                ..Default::default()
            }
        });
        TopicResponse {
            partitions: partitions.collect(),
            name: name.clone(),
            ..Default::default()
        }
    });
    DescribeProducersResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn active_producers(
    logs: &LocalLogs,
    topic: &Str,
    index: PartitionIndex,
) -> Result<Vec<ProducerState>, ErrorCode> {
    let log = logs.log_of(topic, index)?;
    if !logs.view(log)?.health.is_online() {
        return Err(ErrorCode::KAFKA_STORAGE_ERROR);
    }
    let producers = logs.store.producers(log).map(|producer| ProducerState {
        producer_id: producer.id.0,
        producer_epoch: i32::from(producer.epoch),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction.unwrap_or(Offset(-1)).0,
        ..Default::default()
    });
    Ok(producers.collect())
}

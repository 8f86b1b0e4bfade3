//! Finds the brokers whose object store is failing. They report no earliest pending upload for the tiered partitions that they lead.

use trialog_core::config::tiering::METADATA_TOPIC;
use trialog_core::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_core::wire::{ErrorCode, ListOffsetsRequest};

use super::cluster::{Problem, address};
use super::{PROBE_TIMEOUT, Probes, Responses};
use crate::client::Connection;

/// A ListOffsets timestamp. KIP-1023.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

pub fn problems(responses: &Responses, probes: &Probes) -> Vec<Problem> {
    let is_tiered = responses
        .metadata
        .topics
        .iter()
        .any(|topic| topic.name.as_deref() == Some(METADATA_TOPIC));
    let failing = responses.cluster.brokers.iter().filter(|broker| {
        is_tiered
            && matches!(probes.get(&broker.broker_id), Some(Ok(probe)) if !probe.is_kafka)
            && is_failing(responses, broker.broker_id, &address(broker)) == Some(true)
    });
    Vec::from_iter(failing.map(|broker| Problem {
        what: format!("Node {} cannot use the object store, or the store is slow.", broker.broker_id),
        to_do: "The node's log has the cause: the store, the credentials, a damaged segment or __remote_log_metadata. Meanwhile tiered topics grow on the local disks, and reads of their remote records may fail.".to_owned(),
    }))
}

fn is_failing(responses: &Responses, broker: i32, address: &str) -> Option<bool> {
    let topics = responses.metadata.topics.iter().filter_map(|topic| {
        let led = topic
            .partitions
            .iter()
            .find(|partition| partition.leader_id == broker)?;
        let partitions = vec![ListOffsetsPartition {
            partition_index: led.partition_index,
            timestamp: EARLIEST_PENDING_UPLOAD,
            ..Default::default()
        }];
        Some(ListOffsetsTopic {
            name: topic.name.clone()?,
            partitions,
            ..Default::default()
        })
    });
    let request = ListOffsetsRequest {
        replica_id: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let response = Connection::open(address, &responses.connector, PROBE_TIMEOUT)
        .ok()?
        .call(&request)
        .ok()?;
    Some(
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|result| result.error_code == ErrorCode::REQUEST_TIMED_OUT),
    )
}

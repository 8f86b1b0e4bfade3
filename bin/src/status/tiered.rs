//! Collects the problems of tiered storage from the brokers.

use trialog_core::config::tiering::METADATA_TOPIC;
use trialog_core::remote::StoreProblem;
use trialog_core::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_core::wire::{ErrorCode, ListOffsetsRequest};

use super::cluster::{Problem, address};
use super::{PROBE_TIMEOUT, Probes, Responses};
use crate::client::{Connection, store_report};
use crate::output::plain;

/// A ListOffsets timestamp. KIP-1023.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

pub fn problems(responses: &Responses, probes: &Probes) -> Vec<Problem> {
    let is_tiered = responses
        .metadata
        .topics
        .iter()
        .any(|topic| topic.name.as_deref() == Some(METADATA_TOPIC));
    let brokers = responses.cluster.brokers.iter().filter(|broker| {
        is_tiered && matches!(probes.get(&broker.broker_id), Some(Ok(probe)) if !probe.is_kafka)
    });
    let problems =
        brokers.filter_map(|broker| query(responses, broker.broker_id, &address(broker)));
    Vec::from_iter(problems.flatten().map(|problem| Problem {
        what: plain(&problem.what),
        to_do: plain(&problem.to_do),
    }))
}

fn query(responses: &Responses, broker: i32, address: &str) -> Option<Vec<StoreProblem>> {
    let mut connection = Connection::open(address, &responses.connector, PROBE_TIMEOUT).ok()?;
    let response = connection.call(&store_report::request(broker)).ok()?;
    match store_report::read(&response) {
        Some(report) => Some(report.problems),
        None => is_failing(responses, broker, &mut connection)?
            .then(|| vec![StoreProblem::failing(broker)]),
    }
}

/// A broker with a problem returns no earliest pending upload for the partitions that it leads.
fn is_failing(responses: &Responses, broker: i32, connection: &mut Connection) -> Option<bool> {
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
    let response = connection.call(&request).ok()?;
    Some(
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|result| result.error_code == ErrorCode::REQUEST_TIMED_OUT),
    )
}

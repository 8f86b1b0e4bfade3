//! Leader elections on request (KIP-460), and the replicas that can lead without a loss (KIP-966).

use std::collections::{BTreeMap, BTreeSet};

use trialog_extension::message::UNKNOWN_EPOCH_END;
use trialog_wire::wire::describe_topic_partitions_request::{Cursor, TopicRequest};
use trialog_wire::wire::elect_leaders_request::TopicPartitions;
use trialog_wire::wire::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use trialog_wire::wire::{
    ApiKey, DescribeTopicPartitionsRequest, ElectLeadersRequest, ElectLeadersResponse, ErrorCode,
    OffsetForLeaderEpochRequest,
};

use super::cluster::Client;
use super::error::{Error, Result};
use super::topic_partition::{TopicPartition, by_topic};

const ELECTIONS_PER_REQUEST: usize = 1000;

/// The `election_type` of ElectLeaders.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Election {
    /// The first replica leads, if it is in sync.
    Preferred = 0,
    /// Any live replica leads a partition that has no leader.
    Unclean = 1,
}

/// Returns the partitions that now have the requested kind of leader. Retries.
pub fn elect(
    client: &mut Client,
    election: Election,
    partitions: &[TopicPartition],
) -> Result<Vec<TopicPartition>> {
    let mut elected = Vec::new();
    for chunk in partitions.chunks(ELECTIONS_PER_REQUEST) {
        let request = request(client, election, chunk);
        elected.extend(client.retry(|client| elected_in(&client.call_any(&request)?))?);
    }
    Ok(elected)
}

/// Those of `partitions` that the broker at `address` serves read-only, because it has restarted and
/// waits for their other replicas. Does not retry.
pub fn read_only(
    client: &mut Client,
    address: &str,
    partitions: &[TopicPartition],
) -> Result<Vec<TopicPartition>> {
    // Only such a replica does not know where its last epoch ends.
    let last_epoch = |partition: &TopicPartition| OffsetForLeaderPartition {
        partition: partition.index,
        current_leader_epoch: -1,
        leader_epoch: i32::MAX,
        ..Default::default()
    };
    let topic = |topic, partitions| OffsetForLeaderTopic {
        topic,
        partitions,
        ..Default::default()
    };
    let request = OffsetForLeaderEpochRequest {
        replica_id: -1,
        topics: by_topic(partitions, last_epoch, topic),
        ..Default::default()
    };
    let response = client.call(address, &request)?;
    let waiting = response.topics.iter().flat_map(|topic| {
        let results = topic.partitions.iter();
        let unknown = results.filter(|result| result.end_offset == UNKNOWN_EPOCH_END.0);
        unknown.map(|result| TopicPartition::new(&topic.topic, result.partition))
    });
    Ok(waiting.collect())
}

/// Lets the broker at `address` lead those of `partitions` that it serves read-only, without their
/// other replicas. Retries.
pub fn end_waits(client: &mut Client, address: &str, partitions: &[TopicPartition]) -> Result<()> {
    for chunk in partitions.chunks(ELECTIONS_PER_REQUEST) {
        // The broker forwards a request that names any other partition, and ends no wait. Each
        // repetition therefore has fewer partitions.
        let mut waiting = client.retry(|client| read_only(client, address, chunk))?;
        while !waiting.is_empty() {
            let request = request(client, Election::Unclean, &waiting);
            elected_in(&client.retry(|client| client.call(address, &request))?)?;
            let left = client.retry(|client| read_only(client, address, &waiting))?;
            if left.len() == waiting.len() {
                break;
            }
            waiting = left;
        }
    }
    Ok(())
}

/// Waits until the broker at `address` serves none of `partitions` read-only. Retries.
pub fn await_leading(
    client: &mut Client,
    address: &str,
    partitions: &[TopicPartition],
) -> Result<()> {
    for chunk in partitions.chunks(ELECTIONS_PER_REQUEST) {
        client.retry(|client| match read_only(client, address, chunk)?.first() {
            Some(partition) => Err(Error::retriable(format_args!(
                "{partition} is still read-only. Its broker has accepted the election, and leads once it has fetched the records of the live replicas and reached the controller"
            ))),
            None => Ok(()),
        })?;
    }
    Ok(())
}

/// The ISR of each partition in the topics of `partitions`, else its ELR, else its last known ELR. Empty before Kafka 3.8. Does not retry.
pub fn last_in_sync(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, Vec<i32>>> {
    let mut in_sync = BTreeMap::new();
    let (broker, version) = client.any_broker_version(ApiKey::DescribeTopicPartitions)?;
    if version.is_none() {
        return Ok(in_sync);
    }
    for name in BTreeSet::from_iter(partitions.iter().map(|partition| &partition.topic)) {
        let mut request = DescribeTopicPartitionsRequest {
            topics: vec![TopicRequest {
                name: name.clone(),
                ..Default::default()
            }],
            ..Default::default()
        };
        loop {
            let response = client.call(&broker, &request)?;
            let known = in_sync.len();
            for state in response
                .topics
                .into_iter()
                .flat_map(|topic| topic.partitions)
            {
                let sets = [
                    Some(state.isr_nodes),
                    state.eligible_leader_replicas,
                    state.last_known_elr,
                ];
                let ids = sets.into_iter().flatten().find(|ids| !ids.is_empty());
                let partition = TopicPartition::new(name, state.partition_index);
                in_sync.insert(partition, ids.unwrap_or_default());
            }
            let Some(next) = response.next_cursor.filter(|_| in_sync.len() > known) else {
                break;
            };
            request.cursor = Some(Cursor {
                topic_name: next.topic_name,
                partition_index: next.partition_index,
                ..Default::default()
            });
        }
    }
    Ok(in_sync)
}

fn request(
    client: &Client,
    election: Election,
    partitions: &[TopicPartition],
) -> ElectLeadersRequest {
    let topic = |topic, partitions| TopicPartitions {
        topic,
        partitions,
        ..Default::default()
    };
    ElectLeadersRequest {
        election_type: election as i8,
        topic_partitions: Some(by_topic(partitions, |partition| partition.index, topic)),
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    }
}

fn elected_in(response: &ElectLeadersResponse) -> Result<Vec<TopicPartition>> {
    Error::check(response.error_code, None, "elect leaders")?;
    let mut elected = Vec::new();
    for topic in &response.replica_election_results {
        for result in &topic.partition_result {
            let partition = TopicPartition::new(&topic.topic, result.partition_id);
            match result.error_code {
                ErrorCode::NONE | ErrorCode::ELECTION_NOT_NEEDED => elected.push(partition),
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE
                | ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE => {}
                code => {
                    let action = format_args!("elect the leader of {partition}");
                    Error::check(code, result.error_message.as_ref(), action)?;
                }
            }
        }
    }
    Ok(elected)
}

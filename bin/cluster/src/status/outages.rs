//! Finds the partitions whose leader does not serve them, and the causes of offline replicas.
//!
//! The metadata shows neither: a partition's last replica stays its leader when its log goes
//! offline. So each broker is queried for the partitions that it leads.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::{Duration, Instant};

use trialog_client::transactions::describe_producers;
use trialog_client::{Connection, TopicPartition, by_topic, partitions_of};
use trialog_wire::wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use trialog_wire::wire::metadata_response::MetadataResponsePartition;
use trialog_wire::wire::{ErrorCode, ListOffsetsRequest, MetadataRequest, MetadataResponse};

use super::cluster::{Problem, address};
use super::{Probes, Responses, TIMEOUT};

/// A new leader has this long to open its log.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const PARTITIONS_PER_REQUEST: usize = 5_000;
/// So many replicas of a broker are listed with their causes.
const CAUSES_MAX: usize = 20;
/// A ListOffsets timestamp.
const LATEST: i64 = -1;

/// What the brokers report about their own replicas.
#[derive(Default)]
pub struct Outages {
    /// The partitions that have a leader, and yet fail all reads and writes.
    pub unserved: BTreeSet<TopicPartition>,
    /// The brokers that have named the cause of an offline replica.
    pub explained: BTreeSet<i32>,
    /// One for each replica whose cause is known, or whose partition is unserved.
    pub problems: Vec<Problem>,
}

/// Queries the brokers that are reachable and not fenced. The others are reported as nodes.
pub fn find(responses: &Responses, probes: &Probes) -> Outages {
    let mut outages = Outages::default();
    for broker in &responses.cluster.brokers {
        if probes.get(&broker.broker_id).is_some_and(Result::is_ok)
            && !broker.is_fenced
            && let Ok(mut connection) =
                Connection::open(&address(broker), &responses.connector, TIMEOUT)
        {
            outages.add(&mut connection, broker.broker_id, &responses.metadata);
        }
    }
    outages
}

impl Outages {
    fn add(&mut self, broker: &mut Connection, id: i32, metadata: &MetadataResponse) {
        let unserved = unserved(broker, id, metadata);
        let mut offline = select(metadata, |state| state.offline_replicas.contains(&id));
        offline.retain(|partition| !unserved.contains_key(partition));
        let listed = unserved.keys().chain(&offline).take(CAUSES_MAX);
        let listed = Vec::from_iter(listed.cloned());
        let messages = messages(broker, &listed);
        for partition in &listed {
            let (cause, remedy) = match (messages.get(partition), unserved.get(partition)) {
                (Some(message), _) => {
                    self.explained.insert(id);
                    let (cause, remedy) = message.split_once(". ").unwrap_or((message, SEE_LOG));
                    (cause.to_owned(), remedy)
                }
                (None, Some(&ErrorCode::KAFKA_STORAGE_ERROR)) => {
                    ("its log is damaged, or its disk failed".to_owned(), SEE_LOG)
                }
                (None, Some(code)) => (format!("it is the leader, but returns {code}"), WAIT),
                (None, None) => continue,
            };
            self.problems.push(Problem {
                what: format!("Broker {id} cannot serve {partition}: {cause}."),
                to_do: format!("{}.", remedy.trim_end_matches('.')),
            });
        }
        self.unserved.extend(unserved.into_keys());
    }
}

const SEE_LOG: &str = "The broker's log has the cause and the remedy";
const WAIT: &str = "Wait if the broker is opening many logs. Otherwise its log has the cause";

fn select(
    metadata: &MetadataResponse,
    matches: impl Fn(&MetadataResponsePartition) -> bool,
) -> BTreeSet<TopicPartition> {
    let topics = metadata.topics.iter();
    let all = topics.flat_map(|topic| partitions_of(topic).into_iter().zip(&topic.partitions));
    all.filter_map(|(partition, state)| matches(state).then_some(partition))
        .collect()
}

/// The partitions that broker `id` leads and does not serve, each with its error.
fn unserved(
    broker: &mut Connection,
    id: i32,
    metadata: &MetadataResponse,
) -> BTreeMap<TopicPartition, ErrorCode> {
    let deadline = Instant::now() + OPEN_TIMEOUT;
    let led = |metadata: &MetadataResponse| select(metadata, |state| state.leader_id == id);
    let mut failed = errors(broker, &Vec::from_iter(led(metadata)));
    let is_final = |code: &ErrorCode| *code == ErrorCode::KAFKA_STORAGE_ERROR;
    while !failed.values().all(is_final) && Instant::now() < deadline {
        thread::sleep(RETRY_BACKOFF);
        failed = errors(broker, &Vec::from_iter(failed.into_keys()));
        // The leadership may have moved since the first response, or the topic may be deleted.
        let request = MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let still_led = broker.call(&request).as_ref().map(led).unwrap_or_default();
        failed.retain(|partition, _| still_led.contains(partition));
    }
    failed
}

/// The errors with which a leader rejects every client.
fn errors(
    broker: &mut Connection,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, ErrorCode> {
    const UNSERVED: [ErrorCode; 3] = [
        ErrorCode::KAFKA_STORAGE_ERROR,
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::LEADER_NOT_AVAILABLE,
    ];
    let partition = |partition: &TopicPartition| ListOffsetsPartition {
        partition_index: partition.index,
        timestamp: LATEST,
        ..Default::default()
    };
    let topic = |name, partitions| ListOffsetsTopic {
        name,
        partitions,
        ..Default::default()
    };
    let chunks = partitions.chunks(PARTITIONS_PER_REQUEST);
    let requests = chunks.map(|chunk| ListOffsetsRequest {
        replica_id: -1,
        topics: by_topic(chunk, partition, topic),
        ..Default::default()
    });
    let responses = requests.map_while(|request| broker.call(&request).ok());
    let mut errors = BTreeMap::new();
    for topic in responses.flat_map(|response| response.topics) {
        for result in &topic.partitions {
            if UNSERVED.contains(&result.error_code) {
                let partition = TopicPartition::new(&topic.name, result.partition_index);
                errors.insert(partition, result.error_code);
            }
        }
    }
    errors
}

/// Why these replicas are offline. No other read-only response has a message for each partition.
fn messages(
    broker: &mut Connection,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, String> {
    let mut messages = BTreeMap::new();
    if partitions.is_empty() {
        return messages;
    }
    let response = broker.call(&describe_producers(partitions));
    for topic in response.into_iter().flat_map(|response| response.topics) {
        for result in &topic.partitions {
            if result.error_code == ErrorCode::KAFKA_STORAGE_ERROR
                && let Some(message) = &result.error_message
            {
                let partition = TopicPartition::new(&topic.name, result.partition_index);
                messages.insert(partition, message.to_string());
            }
        }
    }
    messages
}

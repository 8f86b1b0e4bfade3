//! What clients assume when they look for a leader or a coordinator.

use std::collections::BTreeSet;

use trialog_sim_base::text::plain;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::metadata_response::MetadataResponseTopic;
use trialog_wire::wire::{
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, MetadataResponse,
};

use super::results::{distinct, one_each};
use super::{Checked, Context, ensure};

/// The first version of Metadata with leader epochs.
const EPOCHS_SINCE: i16 = 7;
/// The first version of Metadata with topic ids.
const TOPIC_IDS_SINCE: i16 = 10;
/// The first version of FindCoordinator with a list of keys.
const KEYS_SINCE: i16 = 4;

pub(super) fn metadata(
    request: &MetadataRequest,
    response: &MetadataResponse,
    cx: Context<'_>,
) -> Checked {
    // Java's `MetadataResponse.createBrokers` throws on a duplicate.
    let brokers = response.brokers.iter().map(|broker| broker.node_id);
    distinct("a broker", brokers.clone())?;
    for broker in &response.brokers {
        address(broker.node_id, &broker.host, broker.port)?;
    }
    let brokers = BTreeSet::from_iter(brokers);
    // The admin clients of sarama and KafkaJS look it up there.
    let controller = response.controller_id;
    ensure!(
        controller == -1 || brokers.contains(&controller),
        "names the controller {controller}, but lists only the brokers {}",
        plain(&brokers)
    );
    requested_topics(request, response, cx)?;
    for topic in response
        .topics
        .iter()
        .filter(|topic| topic.error_code == ErrorCode::NONE)
    {
        let name = topic.name.as_deref().ok_or("has a topic without a name")?;
        partitions(topic, &brokers, cx).map_err(|fault| format!("{fault} in {name}"))?;
    }
    Ok(())
}

/// brod crashes unless it gets exactly its topic (`kpro_brokers:discover_partition_leader`).
fn requested_topics(
    request: &MetadataRequest,
    response: &MetadataResponse,
    cx: Context<'_>,
) -> Checked {
    let names = response.topics.iter().map(|topic| topic.name.as_deref());
    let topics = request.topics.as_ref();
    let Some(topics) = topics.filter(|topics| cx.version > 0 || !topics.is_empty()) else {
        return distinct("a topic", names);
    };
    let ids = topics.iter().map(|topic| topic.topic_id);
    if topics
        .iter()
        .all(|topic| topic.topic_id == Uuid::ZERO && topic.name.is_some())
    {
        one_each(topics.iter().map(|topic| topic.name.as_deref()), names)
    } else if ids.clone().all(|id| id != Uuid::ZERO) {
        one_each(ids, response.topics.iter().map(|topic| topic.topic_id))
    } else {
        Ok(())
    }
}

fn partitions(topic: &MetadataResponseTopic, brokers: &BTreeSet<i32>, cx: Context<'_>) -> Checked {
    // Partitioners divide by their number, and franz-go rejects a topic with a gap.
    let count = topic.partitions.len();
    let indexes = BTreeSet::from_iter(
        topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index),
    );
    ensure!(
        count > 0 && indexes.iter().copied().eq((0..).take(count)),
        "has {count} partitions with the indexes {}",
        plain(&indexes)
    );
    // Clients detect a recreated topic by its id, and send it in Fetch and Produce.
    ensure!(
        cx.version < TOPIC_IDS_SINCE || topic.topic_id != Uuid::ZERO,
        "has no topic id"
    );
    for partition in &topic.partitions {
        let (index, leader) = (partition.partition_index, partition.leader_id);
        // brod crashes on a leader that is not listed, and kafka-go dials an empty address. Kafka reads
        // the brokers after the topics (`KafkaApis.handleTopicMetadataRequest`), so it too can omit a
        // leader that is fenced in between.
        let is_listed = brokers.contains(&leader) || (leader >= 0 && cx.image.is_none());
        let has_leader = matches!(
            partition.error_code,
            ErrorCode::NONE | ErrorCode::REPLICA_NOT_AVAILABLE
        );
        ensure!(
            if has_leader { is_listed } else { leader == -1 },
            "lists the brokers {}, and has {} with the leader {leader} for partition {index}",
            plain(&brokers),
            partition.error_code
        );
        // Without it, clients accept outdated metadata and detect no truncation (KIP-320).
        ensure!(
            cx.version < EPOCHS_SINCE || partition.leader_epoch >= 0,
            "has no leader epoch for partition {index}"
        );
    }
    Ok(())
}

pub(super) fn find_coordinator(
    request: &FindCoordinatorRequest,
    response: &FindCoordinatorResponse,
    cx: Context<'_>,
) -> Checked {
    if cx.version < KEYS_SINCE && response.error_code == ErrorCode::NONE {
        return address(response.node_id, &response.host, response.port);
    }
    // Java's `FindCoordinatorResponseHandler` fails for good on any other number.
    let coordinators = response.coordinators.iter();
    one_each(
        &request.coordinator_keys,
        coordinators.clone().map(|found| &found.key),
    )?;
    coordinators
        .filter(|found| found.error_code == ErrorCode::NONE)
        .try_for_each(|found| address(found.node_id, &found.host, found.port))
}

/// Clients connect to it unchecked.
pub(super) fn address(id: i32, host: &str, port: i32) -> Checked {
    ensure!(
        id >= 0 && !host.is_empty() && (1..=65535).contains(&port),
        "has broker {id} at `{host}:{port}`"
    );
    Ok(())
}

//! The transactions that coordinators and partitions know, and two ways to abort one. KIP-664.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::wire::describe_producers_request::TopicRequest;
use trialog_wire::wire::describe_transactions_response::TransactionState;
use trialog_wire::wire::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use trialog_wire::wire::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest, ErrorCode,
    FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest, Str,
    WriteTxnMarkersRequest,
};

use super::error::{Error, Result};
use super::topic_partition::by_topic;
use super::{Client, TopicPartition, address};

/// `key_type` of FindCoordinator.
const TRANSACTION: i8 = 1;
const IDS_PER_REQUEST: usize = 1000;

/// The states of a transaction that has begun and is not complete.
pub const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// A transaction as a partition knows it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    pub start_offset: i64,
    pub producer_id: i64,
    pub producer_epoch: i32,
    pub coordinator_epoch: i32,
}

/// The request for the active producers of `partitions`.
pub fn describe_producers(partitions: &[TopicPartition]) -> DescribeProducersRequest {
    let topic = |name, partition_indexes| TopicRequest {
        name,
        partition_indexes,
        ..Default::default()
    };
    DescribeProducersRequest {
        topics: by_topic(partitions, |partition| partition.index, topic),
        ..Default::default()
    }
}

/// The transactions that the producers in `response` have not ended.
pub fn open_transactions(response: &DescribeProducersResponse) -> BTreeSet<OpenTransaction> {
    let mut open = BTreeSet::new();
    for topic in &response.topics {
        for partition in &topic.partitions {
            let producers = partition.active_producers.iter();
            let producers = producers.filter(|producer| producer.current_txn_start_offset >= 0);
            open.extend(producers.map(|producer| OpenTransaction {
                partition: TopicPartition::new(&topic.name, partition.partition_index),
                start_offset: producer.current_txn_start_offset,
                producer_id: producer.producer_id,
                producer_epoch: producer.producer_epoch,
                coordinator_epoch: producer.coordinator_epoch,
            }));
        }
    }
    open
}

/// The coordinator and state of each transactional id that is in one of `states`, or in any if there are none. Does not retry.
pub fn list(
    client: &mut Client,
    states: &[&'static str],
) -> Result<BTreeMap<Str, (i32, TransactionState)>> {
    let request = ListTransactionsRequest {
        state_filters: states.iter().copied().map(Str::from).collect(),
        ..Default::default()
    };
    let mut transactions = BTreeMap::new();
    for (coordinator, broker) in client.brokers()? {
        let listed = client.call(&broker, &request)?;
        Error::check(listed.error_code, None, "list the transactions")?;
        for chunk in listed.transaction_states.chunks(IDS_PER_REQUEST) {
            let request = DescribeTransactionsRequest {
                transactional_ids: chunk
                    .iter()
                    .map(|state| state.transactional_id.clone())
                    .collect(),
                ..Default::default()
            };
            for state in client.call(&broker, &request)?.transaction_states {
                // The id may have expired since it was listed.
                if state.error_code == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND {
                    continue;
                }
                let id = state.transactional_id.clone();
                Error::check(
                    state.error_code,
                    None,
                    format_args!("describe transactional id {id}"),
                )?;
                if states.is_empty() || states.contains(&state.transaction_state.as_str()) {
                    transactions.insert(id, (coordinator, state));
                }
            }
        }
    }
    Ok(transactions)
}

/// Writes an abort marker to one partition, past any coordinator.
pub fn abort_in_partition(
    client: &mut Client,
    partition: &TopicPartition,
    start_offset: i64,
) -> Result<()> {
    let action = format!("abort the transaction at offset {start_offset} of {partition}");
    let mut was_found = false;
    client.retry(|client| {
        let mut routes = client.route(vec![partition.clone()])?;
        let Some((leader, partitions)) = routes.by_leader.pop_first() else {
            return Err(routes.error.unwrap_or_else(|| Error::omitted(partition)));
        };
        let described = client.call(&leader, &describe_producers(&partitions))?;
        for result in described.topics.iter().flat_map(|topic| &topic.partitions) {
            Error::check(result.error_code, result.error_message.as_ref(), &action)?;
        }
        let mut open = open_transactions(&described).into_iter();
        let Some(open) = open.find(|open| open.start_offset == start_offset) else {
            return match was_found {
                // An earlier attempt has written the marker.
                true => Ok(()),
                false => Err(Error::fatal(format_args!(
                    "cannot {action}: none is open there"
                ))),
            };
        };
        was_found = true;
        let marker = WritableTxnMarker {
            producer_id: open.producer_id,
            producer_epoch: i16::try_from(open.producer_epoch).unwrap_or(i16::MAX),
            coordinator_epoch: open.coordinator_epoch.max(0),
            transaction_result: false,
            topics: vec![WritableTxnMarkerTopic {
                name: partition.topic.clone(),
                partition_indexes: vec![partition.index],
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest {
            markers: vec![marker],
            ..Default::default()
        };
        let markers = client.call(&leader, &request)?.markers;
        let topics = markers.iter().flat_map(|marker| &marker.topics);
        let result = topics.flat_map(|topic| &topic.partitions).next();
        let result = result.ok_or_else(|| Error::omitted(partition))?;
        let is_importing = result.error_code == ErrorCode::POLICY_VIOLATION;
        let detail = is_importing.then_some(Str::from_static(
            "the topic is being imported, and its mirror or restore ends the transaction",
        ));
        Error::check(result.error_code, detail.as_ref(), &action)
    })
}

/// Fences the producer of a transactional id. The coordinator aborts its transaction, unless the commit is already decided.
pub fn fence(client: &mut Client, id: &Str) -> Result<()> {
    let action = format!("fence transactional id {id}");
    client.retry(|client| {
        let found = client.call_any(&FindCoordinatorRequest {
            key: id.clone(),
            key_type: TRANSACTION,
            ..Default::default()
        })?;
        Error::check(found.error_code, found.error_message.as_ref(), &action)?;
        let coordinator = address(&found.host, found.port);
        // InitProducerId would create a misspelt id.
        let request = DescribeTransactionsRequest {
            transactional_ids: vec![id.clone()],
            ..Default::default()
        };
        let state = client
            .call(&coordinator, &request)?
            .transaction_states
            .pop();
        let state = state.ok_or_else(|| Error::omitted(id))?;
        let is_unknown = state.error_code == ErrorCode::TRANSACTIONAL_ID_NOT_FOUND;
        let detail = is_unknown.then_some(Str::from_static("it does not exist"));
        Error::check(state.error_code, detail.as_ref(), &action)?;
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            // The next producer sets its own.
            transaction_timeout_ms: 1,
            ..Default::default()
        };
        Error::check(
            client.call(&coordinator, &request)?.error_code,
            None,
            &action,
        )
    })
}

/// The transactions that are open in `partitions`. Does not retry.
pub fn open_in(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> Result<BTreeSet<OpenTransaction>> {
    let routes = client.route(partitions.to_vec())?;
    let mut open = BTreeSet::new();
    for (leader, partitions) in &routes.by_leader {
        let response = client.call(leader, &describe_producers(partitions))?;
        for topic in &response.topics {
            for result in &topic.partitions {
                let partition = TopicPartition::new(&topic.name, result.partition_index);
                Error::check(
                    result.error_code,
                    result.error_message.as_ref(),
                    format_args!("describe the producers of {partition}"),
                )?;
            }
        }
        open.extend(open_transactions(&response));
    }
    routes.error.map_or(Ok(open), Err)
}

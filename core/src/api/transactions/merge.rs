//! Merges the transaction coordinator's responses for the parts of a request into the response of its API and version.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_partition::LocalLogs;
use trialog_txn::{Producer, Reply, Response, TopicPartition, by_topic};
use trialog_wire::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use trialog_wire::describe_transactions_response::{TopicData, TransactionState};
use trialog_wire::{
    AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, ApiKey, DescribeTransactionsResponse,
    EndTxnResponse, ErrorCode, InitProducerIdResponse, ListTransactionsResponse, Str,
};

use super::split::{BATCHED_ADD_SINCE, Shape};
use crate::api::authorization::{Gate, transactions as permitted};
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::instrumentation::Mutant;

pub(super) fn respond(
    cx: &mut Cx,
    conns: &mut Connections,
    logs: &LocalLogs,
    ctx: &RequestContext,
    shape: Shape,
    parts: impl Iterator<Item = Response>,
) {
    let mut parts = parts.map(|part| part.map_err(|error| known_to_client(ctx, error)));
    let gate = Gate::new(ctx, logs.config, logs.image);
    match shape {
        Shape::InitProducerId => {
            let (error_code, producer) = producer_of(parts.next());
            let response = InitProducerIdResponse {
                error_code,
                producer_id: producer.id.0,
                producer_epoch: producer.epoch,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::EndTxn => {
            let (error_code, producer) = producer_of(parts.next());
            let response = EndTxnResponse {
                error_code,
                producer_id: producer.id.0,
                producer_epoch: producer.epoch,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::AddOffsets => {
            let response = AddOffsetsToTxnResponse {
                error_code: producer_of(parts.next()).0,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        // The request is empty, or rejected entirely.
        Shape::AddPartitions(named) if named.is_empty() => {
            let response = AddPartitionsToTxnResponse {
                error_code: producer_of(parts.next()).0,
                ..Default::default()
            };
            conns.respond(cx, ctx, &response);
        }
        Shape::AddPartitions(named) => {
            let mut results = named.into_iter().zip(parts).map(added);
            let mut response = AddPartitionsToTxnResponse::default();
            if ctx.version >= BATCHED_ADD_SINCE {
                response.results_by_transaction = results.collect();
            } else if let Some(only) = results.next() {
                response.results_by_topic_v3_and_below = only.topic_results;
            }
            conns.respond(cx, ctx, &response);
        }
        Shape::Describe(ids) => {
            let mut response = DescribeTransactionsResponse {
                transaction_states: ids.into_iter().zip(parts).map(described).collect(),
                ..Default::default()
            };
            let is_restricted = !gate.access.is_unrestricted();
            mutate!(cx.mutants, Mutant::ShowHiddenTransactionTopics => let is_restricted = false);
            if is_restricted {
                permitted::filter_description(&gate, &mut response);
            }
            conns.respond(cx, ctx, &response);
        }
        Shape::List {
            unknown_states,
            pattern,
        } => {
            let mut response = ListTransactionsResponse::default();
            for part in parts {
                match part {
                    Ok(Reply::Listed(listed)) => response.transaction_states.extend(listed),
                    // The partition has moved, and its new leader lists its ids.
                    Ok(_) | Err(ErrorCode::NOT_COORDINATOR) => {}
                    Err(error) => response.error_code = error,
                }
            }
            let is_complete = response.error_code == ErrorCode::NONE;
            response.transaction_states.retain(|listed| {
                let id = listed.transactional_id.as_bytes();
                is_complete && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
            });
            let is_restricted = !gate.access.is_unrestricted();
            mutate!(cx.mutants, Mutant::ListHiddenTransactions => let is_restricted = false);
            if is_restricted {
                permitted::filter_list(&gate, &mut response);
            }
            if is_complete {
                response.unknown_state_filters = unknown_states;
            }
            conns.respond(cx, ctx, &response);
        }
    }
}

/// Versions from before KIP-588 do not have PRODUCER_FENCED.
fn known_to_client(ctx: &RequestContext, error: ErrorCode) -> ErrorCode {
    let fenced_since = match ctx.api {
        ApiKey::InitProducerId => 4,
        _ => 2,
    };
    match error {
        ErrorCode::PRODUCER_FENCED if ctx.version < fenced_since => {
            ErrorCode::INVALID_PRODUCER_EPOCH
        }
        error => error,
    }
}

fn producer_of(response: Option<Response>) -> (ErrorCode, Producer) {
    match response {
        Some(Ok(Reply::Producer(producer))) => (ErrorCode::NONE, producer),
        Some(Err(error)) => (error, Producer::new(-1, -1)),
        Some(Ok(_)) | None => (ErrorCode::NONE, Producer::new(-1, -1)),
    }
}

fn added(
    ((transactional_id, partitions), response): ((Str, BTreeSet<TopicPartition>), Response),
) -> AddPartitionsToTxnResult {
    let error_of = |partition: TopicPartition| match &response {
        Ok(Reply::Rejected(rejected)) => rejected.get(&partition).copied(),
        Ok(_) => None,
        Err(error) => Some(*error),
    };
    let topics = by_topic(&partitions).map(|(name, indexes)| {
        let results = indexes
            .into_iter()
            .map(|index| AddPartitionsToTxnPartitionResult {
                partition_index: index,
                partition_error_code: error_of((name.clone(), index)).unwrap_or(ErrorCode::NONE),
                ..Default::default()
            });
        AddPartitionsToTxnTopicResult {
            results_by_partition: results.collect(),
            name,
            ..Default::default()
        }
    });
    AddPartitionsToTxnResult {
        transactional_id,
        topic_results: topics.collect(),
        ..Default::default()
    }
}

fn described((transactional_id, response): (Str, Response)) -> TransactionState {
    let Ok(Reply::Described(current)) = response else {
        return TransactionState {
            transactional_id,
            error_code: response.err().unwrap_or(ErrorCode::NONE),
            ..Default::default()
        };
    };
    let topics = by_topic(&current.partitions).map(|(topic, partitions)| TopicData {
        topic,
        partitions,
        ..Default::default()
    });
    TransactionState {
        transactional_id,
        transaction_state: Str::from_static(current.state.name()),
        transaction_timeout_ms: current.timeout_ms,
        transaction_start_time_ms: current.start_ms,
        producer_id: current.producer.id.0,
        producer_epoch: current.producer.epoch,
        topics: topics.collect(),
        ..Default::default()
    }
}

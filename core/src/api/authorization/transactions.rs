//! The permissions of the producer and transaction APIs, and the filters for their responses.

use trialog_base::acl::Operation::{
    Alter, ClusterAction, Describe, IdempotentWrite, Read, TwoPhaseCommit, Write,
};
use trialog_base::acl::ResourceType::{Topic, TransactionalId};
use trialog_controller::is_internal_topic;
use trialog_wire::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use trialog_wire::describe_transactions_response::TransactionState;
use trialog_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use trialog_wire::{ErrorCode, Str};

use super::denied::Order;
use super::{Cluster, Gate, Permission, Rule};
use crate::api::transactions::split::BATCHED_ADD_SINCE;

pub const INIT_PRODUCER_ID: Rule<trialog_wire::InitProducerIdRequest> = Rule(
    "Write on TransactionalId; without one, Write on any Topic or IdempotentWrite on Cluster",
    |gate, request| {
        let checked = match &request.transactional_id {
            Some(id) => gate
                .transactional_id(Write, id)
                .and_then(|()| match request.enable_2pc {
                    true => gate.transactional_id(TwoPhaseCommit, id),
                    false => Ok(()),
                }),
            None if gate.access.allows_on_cluster(IdempotentWrite)
                || gate.access.allows_on_any(Write, Topic) =>
            {
                Ok(())
            }
            None => gate.cluster(IdempotentWrite),
        };
        checked.map_err(|error_code| trialog_wire::InitProducerIdResponse {
            error_code,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        })
    },
);

pub const ADD_PARTITIONS: Rule<trialog_wire::AddPartitionsToTxnRequest> = Rule(
    "Write on TransactionalId, and Write on Topic; from version 4, ClusterAction on Cluster",
    |gate, request| {
        if gate.ctx.version >= BATCHED_ADD_SINCE {
            return Cluster(ClusterAction).check(gate, request);
        }
        let transaction = gate.transactional_id(Write, &request.v3_and_below_transactional_id);
        let check = |gate: &mut Gate, topic: &Str| match transaction {
            Ok(()) if is_internal_topic(topic) => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
            Ok(()) => gate.topic(Write, topic),
            Err(error) => Err(error),
        };
        let topics = request
            .v3_and_below_topics
            .iter()
            .filter(|topic| !topic.partitions.is_empty());
        if transaction.is_ok() && topics.clone().all(|topic| check(gate, &topic.name).is_ok()) {
            return Ok(());
        }
        // If one partition cannot be added, none is.
        let results_by_topic_v3_and_below = gate.list(topics, |gate, topic| {
            let (checked, known) = (check(gate, &topic.name), gate.topics.by_name(&topic.name));
            let results_by_partition = gate.list(&topic.partitions, |_, index| {
                AddPartitionsToTxnPartitionResult {
                    partition_index: *index,
                    partition_error_code: match checked {
                        Err(error) => error,
                        Ok(())
                            if known.is_some_and(|known| known.partitions.contains_key(index)) =>
                        {
                            ErrorCode::OPERATION_NOT_ATTEMPTED
                        }
                        Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    },
                    ..Default::default()
                }
            });
            AddPartitionsToTxnTopicResult {
                name: topic.name.clone(),
                results_by_partition,
                ..Default::default()
            }
        });
        Err(trialog_wire::AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below,
            ..Default::default()
        })
    },
);

pub const ADD_OFFSETS: Rule<trialog_wire::AddOffsetsToTxnRequest> = Rule(
    "Write on TransactionalId, and Read on Group",
    |gate, request| {
        gate.transactional_id(Write, &request.transactional_id)
            .and_then(|()| gate.group(Read, &request.group_id))
            .map_err(|error_code| trialog_wire::AddOffsetsToTxnResponse {
                error_code,
                ..Default::default()
            })
    },
);

pub const OFFSET_COMMIT: Rule<trialog_wire::TxnOffsetCommitRequest> = Rule(
    "Write on TransactionalId, Read on Group, and Read on Topic",
    |gate, request| {
        let transaction = gate.transactional_id(Write, &request.transactional_id);
        let group = transaction.and_then(|()| gate.group(Read, &request.group_id));
        gate.remove(&mut request.topics, Order::First, |gate, topic| {
            let checked =
                group.and_then(|()| gate.topic_or_id(Read, &topic.name, topic.topic_id, 6));
            checked
                .err()
                .map(|error_code| TxnOffsetCommitResponseTopic {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partitions: gate.list(&topic.partitions, |_, partition| {
                        TxnOffsetCommitResponsePartition {
                            partition_index: partition.partition_index,
                            error_code,
                            ..Default::default()
                        }
                    }),
                    ..Default::default()
                })
        });
        // Even without topics, the handler would add the group's partition to the transaction.
        match request.topics.is_empty() {
            true => Err(trialog_wire::TxnOffsetCommitResponse::default()),
            false => Ok(()),
        }
    },
);

pub const END: Rule<trialog_wire::EndTxnRequest> =
    Rule("Write on TransactionalId", |gate, request| {
        let checked = gate.transactional_id(Write, &request.transactional_id);
        checked.map_err(|error_code| trialog_wire::EndTxnResponse {
            error_code,
            ..Default::default()
        })
    });

/// An administrator sends it to abort a hanging transaction.
pub const WRITE_MARKERS: Rule<trialog_wire::WriteTxnMarkersRequest> = Rule(
    "ClusterAction or Alter on Cluster",
    |gate, request| match gate.access.allows_on_cluster(Alter) {
        true => Ok(()),
        false => Cluster(ClusterAction).check(gate, request),
    },
);

/// [`filter_description`] checks the topics.
pub const DESCRIBE: Rule<trialog_wire::DescribeTransactionsRequest> = Rule(
    "Describe on TransactionalId; lists each Topic with Describe",
    |gate, request| {
        gate.remove(
            &mut request.transactional_ids,
            Order::AsRequested,
            |gate, id| {
                let error_code = gate.transactional_id(Describe, id).err()?;
                Some(TransactionState {
                    transactional_id: id.clone(),
                    error_code,
                    ..Default::default()
                })
            },
        );
        Ok(())
    },
);

/// Removes the topics that the client may not describe.
pub fn filter_description(gate: &Gate, response: &mut trialog_wire::DescribeTransactionsResponse) {
    for state in &mut response.transaction_states {
        state
            .topics
            .retain(|topic| gate.access.allows(Describe, Topic, &topic.topic));
    }
}

/// Removes the transactional ids that the client may not describe.
pub fn filter_list(gate: &Gate, response: &mut trialog_wire::ListTransactionsResponse) {
    let states = &mut response.transaction_states;
    states.retain(|state| {
        gate.access
            .allows(Describe, TransactionalId, &state.transactional_id)
    });
}

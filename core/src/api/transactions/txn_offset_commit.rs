//! TxnOffsetCommit, versions 0 to 6: offsets that count once their transaction commits (KIP-98, KIP-447).
//!
//! This module has the transaction coordinator verify the write, as for a Produce. The group coordinator then checks and writes the offsets.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Cx;
use trialog_coordinator::{Waiter, partition_for};
use trialog_metadata::{Image, OFFSETS_TOPIC};
use trialog_partition::LocalLogs;
use trialog_txn::Producer;
use trialog_txn::verification::{
    self, Admission, Guard, Protocol, ROUNDS_MAX, Rejections, Verification, Verifier,
};
use trialog_wire::ids::RequestId;
use trialog_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use trialog_wire::{ErrorCode, TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::split::is_valid_id;
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::api::groups::split::{self, Split};

/// The first version that names topics by id.
const TOPIC_IDS_SINCE: i16 = 6;

/// The requests whose verification is in progress.
#[derive(Clone, Debug, Default)]
pub struct OffsetVerifications(BTreeMap<RequestId, PendingCommit>);

#[derive(Clone, Debug)]
struct PendingCommit {
    ctx: RequestContext,
    request: TxnOffsetCommitRequest,
    /// The guard of the latest verification.
    guard: Option<Guard>,
    rounds: u32,
}

/// A request that the group coordinator must get in this step.
pub type Admitted = Option<(RequestContext, Split)>;

impl OffsetVerifications {
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        verifier: &mut Verifier,
        ctx: RequestContext,
        request: TxnOffsetCommitRequest,
    ) -> Admitted {
        let commit = PendingCommit {
            ctx,
            request,
            guard: None,
            rounds: 0,
        };
        if commit.request.group_id.is_empty() {
            return commit.reject(cx, conns, logs.image, ErrorCode::INVALID_GROUP_ID);
        }
        if !is_valid_id(&commit.request.transactional_id) || commit.request.producer_id < 0 {
            return commit.reject(cx, conns, logs.image, ErrorCode::INVALID_REQUEST);
        }
        self.admit(cx, conns, logs, verifier, commit)
    }

    /// Takes the result of a verification. Ignores one that is for another handler.
    pub fn on_verified(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        verifier: &mut Verifier,
        id: RequestId,
        rejections: &Rejections,
    ) -> Admitted {
        let commit = self.0.remove(&id)?;
        let error = match rejections.values().next() {
            None => return self.admit(cx, conns, logs, verifier, commit),
            // Clients retry this code without looking for another group coordinator.
            Some(&ErrorCode::NETWORK_EXCEPTION) => ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            Some(error) => *error,
        };
        commit.reject(cx, conns, logs.image, error)
    }

    fn admit(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        verifier: &mut Verifier,
        mut commit: PendingCommit,
    ) -> Admitted {
        let request = &commit.request;
        let Some(topic) = logs.image.topics.by_name(OFFSETS_TOPIC) else {
            return commit.reject(cx, conns, logs.image, ErrorCode::NOT_COORDINATOR);
        };
        let index = partition_for(&request.group_id, topic.partitions.len());
        let Ok(log) = logs.log_by_id(topic.id, index) else {
            return commit.reject(cx, conns, logs.image, ErrorCode::NOT_COORDINATOR);
        };
        let producer = Producer::new(request.producer_id, request.producer_epoch);
        let protocol = match commit.ctx.version {
            ..=3 => Protocol::Legacy,
            4 => Protocol::Verify,
            _ => Protocol::Add,
        };
        match verification::admit(logs, log, producer, protocol, commit.guard, cx.mutants) {
            Admission::Append => Some((commit.ctx, split::txn_offset_commit(commit.request))),
            Admission::Fenced => {
                commit.reject(cx, conns, logs.image, ErrorCode::INVALID_PRODUCER_EPOCH)
            }
            Admission::Verify(_) if commit.rounds == ROUNDS_MAX => commit.reject(
                cx,
                conns,
                logs.image,
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
            ),
            Admission::Verify(guard) => {
                let waiter = Waiter {
                    request: commit.ctx.id,
                    part: commit.rounds,
                };
                let what = Verification {
                    transactional_id: request.transactional_id.clone(),
                    producer,
                    partitions: BTreeSet::from([(topic.name.clone(), index.0)]),
                    protocol,
                };
                verifier.start(cx.now.mono, logs.config, waiter, what);
                (commit.guard, commit.rounds) = (Some(guard), commit.rounds + 1);
                self.0.insert(waiter.request, commit);
                None
            }
        }
    }
}

impl PendingCommit {
    /// As in Kafka, an unknown topic or partition gets its own error.
    fn reject(
        self,
        cx: &mut Cx,
        conns: &mut Connections,
        image: &Image,
        error: ErrorCode,
    ) -> Admitted {
        let error_code = split::txn_offset_commit_error(self.ctx.version, error);
        let topics = self.request.topics.into_iter().map(|topic| {
            let (known, unknown) = match self.ctx.version {
                TOPIC_IDS_SINCE.. => (
                    image.topics.by_id(topic.topic_id),
                    ErrorCode::UNKNOWN_TOPIC_ID,
                ),
                _ => (
                    image.topics.by_name(&topic.name),
                    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                ),
            };
            let partitions = topic.partitions.iter();
            let partitions = partitions.map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: match known {
                    Some(known) if known.partitions.contains_key(&partition.partition_index) => {
                        error_code
                    }
                    Some(_) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    None => unknown,
                },
                ..Default::default()
            });
            TxnOffsetCommitResponseTopic {
                partitions: partitions.collect(),
                name: topic.name,
                topic_id: topic.topic_id,
                ..Default::default()
            }
        });
        let response = TxnOffsetCommitResponse {
            topics: topics.collect(),
            ..Default::default()
        };
        conns.respond(cx, &self.ctx, &response);
        None
    }
}

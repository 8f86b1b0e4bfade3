//! TxnOffsetCommit, versions 0 to 6: offsets that count once their transaction commits (KIP-98, KIP-447).
//!
//! This module has the transaction coordinator verify the write, as for a Produce. The group coordinator then checks and writes the offsets.

use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_coordinator::{Waiter, partition_for};
use trialog_metadata::OFFSETS_TOPIC;
use trialog_txn::Producer;
use trialog_txn::verification::{self, Admission, Guard, Protocol, ROUNDS_MAX, Verification};
use trialog_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use trialog_wire::{ErrorCode, Str, TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use super::split::is_valid_id;
use crate::api::context::RequestContext;
use crate::api::coordinator_request;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Progress};
use crate::api::env::Env;
use crate::api::groups::split::{self};
use crate::instrumentation::Mutant;

/// The first version that names topics by id.
const TOPIC_IDS_SINCE: i16 = 6;

/// A request whose verification is in progress. The verifier times it out.
#[derive(Clone, Debug)]
struct PendingCommit {
    ctx: RequestContext,
    request: TxnOffsetCommitRequest,
    /// The guard of the latest verification.
    guard: Option<Guard>,
    rounds: u32,
    /// The error of the latest verification, if it failed.
    rejection: Option<ErrorCode>,
}

pub fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: TxnOffsetCommitRequest,
) {
    let commit = PendingCommit {
        ctx,
        request,
        guard: None,
        rounds: 0,
        rejection: None,
    };
    if commit.request.group_id.is_empty() {
        return commit.reject(cx, env, ErrorCode::INVALID_GROUP_ID);
    }
    if !is_valid_id(&commit.request.transactional_id) || commit.request.producer_id < 0 {
        return commit.reject(cx, env, ErrorCode::INVALID_REQUEST);
    }
    admit(cx, env, delayed, Box::new(commit));
}

/// Passes the request to the group coordinator, or starts a verification.
fn admit(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    mut commit: Box<PendingCommit>,
) {
    let logs = &env.logs;
    let request = &commit.request;
    let Some(topic) = logs.image.topics.by_name(OFFSETS_TOPIC) else {
        return commit.reject(cx, env, ErrorCode::NOT_COORDINATOR);
    };
    let index = partition_for(&request.group_id, topic.partitions.len());
    let Ok(log) = logs.log_by_id(topic.id, index) else {
        return commit.reject(cx, env, ErrorCode::NOT_COORDINATOR);
    };
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let protocol = match commit.ctx.version {
        ..=3 => Protocol::Legacy,
        4 => Protocol::Verify,
        _ => Protocol::Add,
    };
    match verification::admit(cx, logs, log, producer, protocol, commit.guard) {
        Admission::Append => {
            mutate!(cx.mutants, Mutant::IgnoreTransactionalMember
                if !request.member_id.is_empty() => {
                commit.request.member_id = Str::EMPTY;
                commit.request.generation_id_or_member_epoch = -1;
            });
            let split = split::txn_offset_commit(commit.request);
            coordinator_request::submit(cx, env, delayed, commit.ctx, split);
        }
        Admission::Fenced => commit.reject(cx, env, ErrorCode::INVALID_PRODUCER_EPOCH),
        Admission::Verify(_) if commit.rounds == ROUNDS_MAX => {
            commit.reject(cx, env, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
        }
        Admission::Verify(guard) => {
            let waiter = Waiter {
                request: commit.ctx.id,
                part: commit.rounds,
            };
            let what = Verification {
                transactional_id: request.transactional_id.clone(),
                producer,
                partitions: set_of([(topic.name.clone(), index.0)]),
                protocol,
            };
            env.verifier.start(cx, logs.config, waiter, what);
            (commit.guard, commit.rounds) = (Some(guard), commit.rounds + 1);
            delayed.insert(cx, env.logs.partitions, waiter.request, commit, None);
        }
    }
}

impl DelayedOperation for PendingCommit {
    fn try_complete(&mut self, _: &mut Cx, _: &mut Env, progress: Progress) -> bool {
        let Progress::Verified(rejections) = progress else {
            return false;
        };
        self.rejection = rejections.values().next().copied();
        true
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations) {
        match self.rejection {
            None => admit(cx, env, delayed, self),
            // Clients retry this code without looking for another group coordinator.
            Some(ErrorCode::NETWORK_EXCEPTION) => {
                self.reject(cx, env, ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
            }
            Some(error) => self.reject(cx, env, error),
        }
    }
}

impl PendingCommit {
    /// As in Kafka, an unknown topic or partition gets its own error.
    fn reject(self, cx: &mut Cx, env: &mut Env, error: ErrorCode) {
        let image = env.logs.image;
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
        env.conns.respond(cx, &self.ctx, &response);
    }
}

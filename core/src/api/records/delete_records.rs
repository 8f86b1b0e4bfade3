//! DeleteRecords, versions 0 to 2: advances log start offsets (KIP-107).
//!
//! A partition succeeds once its new start is durable on all live replicas. The log deletes the segments before it later.

use std::collections::BTreeMap;

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::event::AdminChange;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_controller::is_internal_topic;
use trialog_partition::{LocalLogs, Watch};
use trialog_wire::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use trialog_wire::ids::{LogId, Offset, PartitionIndex};
use trialog_wire::{DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, Str};

use super::sync_wait::{AfterSync, Deferred};
use crate::api::context::{Client, RequestContext};
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::Mutant;

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// A request that waits for its new start offsets to be durable.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DeleteRecordsWait {
    ctx: RequestContext,
    response: DeleteRecordsResponse,
    /// The unfinished partitions: each log with its new start offset, and its topic and partition index in the response.
    open: BTreeMap<LogId, (Offset, (usize, usize))>,
}

enum Deletion {
    Done(Offset),
    Later(LogId, Offset),
}

pub fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: DeleteRecordsRequest,
) {
    let logs = &env.logs;
    let mut targets = Vec::new();
    for topic in &request.topics {
        for requested in &topic.partitions {
            if let Ok(log) = logs.log_of(&topic.name, PartitionIndex(requested.partition_index))
                && let Some(partition) = logs.partitions.of(log)
                && (requested.offset == HIGH_WATERMARK
                    || requested.offset > partition.high_watermark().0)
            {
                targets.push(log);
            }
        }
    }
    let wait = Deferred::new(cx.now.mono, ctx, request.timeout_ms, request);
    wait.start(cx, env, delayed, targets);
}

impl AfterSync for DeleteRecordsRequest {
    fn run(cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations, ready: Deferred<Self>) {
        let logs = &mut env.logs;
        let mut wait = DeleteRecordsWait {
            ctx: ready.ctx,
            response: DeleteRecordsResponse::default(),
            open: BTreeMap::new(),
        };
        for (topic, offsets) in last_mentions(ready.request) {
            let mut partitions = Vec::with_capacity(offsets.len());
            for (index, offset) in offsets {
                let deletion = match logs.log_of(&topic, index) {
                    Ok(log) if let Some(error) = ready.errors.get(&log) => Err(*error),
                    Ok(log) => advance_start(cx, logs, &wait.ctx.client, &topic, log, offset)
                        .inspect_err(|error| {
                            logs.report_rejected_deletion(cx, log, offset, *error)
                        }),
                    Err(error) => Err(error),
                };
                let (low_watermark, error_code) = match deletion {
                    Ok(Deletion::Done(start)) => (start.0, ErrorCode::NONE),
                    Ok(Deletion::Later(log, start)) => {
                        let position = (wait.response.topics.len(), partitions.len());
                        wait.open.insert(log, (start, position));
                        (-1, ErrorCode::REQUEST_TIMED_OUT)
                    }
                    Err(error) => (-1, error),
                };
                partitions.push(DeleteRecordsPartitionResult {
                    partition_index: index.0,
                    low_watermark,
                    error_code,
                    ..Default::default()
                });
            }
            wait.response.topics.push(DeleteRecordsTopicResult {
                name: topic,
                partitions,
                ..Default::default()
            });
        }
        if wait.open.is_empty() {
            return env.conns.respond(cx, &wait.ctx, &wait.response);
        }
        delayed.insert(
            cx,
            logs.partitions,
            wait.ctx.id,
            Box::new(wait),
            Some(ready.deadline),
        );
    }
}

impl DelayedOperation for DeleteRecordsWait {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        for (log, (start, _)) in &self.open {
            visit(Key::Partition(*log, Watch::Deleted(*start)));
        }
    }

    /// All live replicas of a partition have applied the deletion, or this broker no longer leads it.
    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, progress: Progress) -> bool {
        if let Progress::Reached(Key::Partition(log, Watch::Deleted(_))) = progress
            && let Some((_, (topic, index))) = self.open.remove(&log)
        {
            let outcome = match env.logs.partitions.of_mut(log) {
                None => Err(env.logs.partitions.error_of_removed(log)),
                Some(partition) => partition
                    .usable(None)
                    .map(|()| partition.report_low_watermark(env.logs.image, cx.mutants)),
            };
            let result = &mut self.response.topics[topic].partitions[index];
            (result.low_watermark, result.error_code) = match outcome {
                Ok(start) => (start.0, ErrorCode::NONE),
                Err(error) => (-1, error),
            };
        }
        self.open.is_empty()
    }

    /// After a timeout, the unfinished partitions keep REQUEST_TIMED_OUT.
    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        env.conns.respond(cx, &self.ctx, &self.response);
    }
}

/// The offset for each partition. As in Kafka, the last occurrence of a partition counts.
fn last_mentions(request: DeleteRecordsRequest) -> BTreeMap<Str, BTreeMap<PartitionIndex, i64>> {
    let mut topics: BTreeMap<Str, BTreeMap<PartitionIndex, i64>> = BTreeMap::new();
    for topic in request.topics {
        for partition in topic.partitions {
            let offsets = topics.entry(topic.name.clone()).or_default();
            offsets.insert(PartitionIndex(partition.partition_index), partition.offset);
        }
    }
    topics
}

fn advance_start(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    client: &Client,
    topic: &Str,
    log: LogId,
    offset: i64,
) -> Result<Deletion, ErrorCode> {
    if is_internal_topic(topic) || *topic == METADATA_TOPIC {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let view = logs.view(log)?;
    let (config, index, start) = (view.config, view.partition, view.log_start);
    // An import follows the log start of its source, which may have had another policy.
    let policy = config.compact && !config.delete && !logs.is_importing(log);
    let partition = logs.partitions.of_mut(log);
    let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    partition.usable(None)?;
    if policy {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let high_watermark = partition.high_watermark();
    let to = if offset == HIGH_WATERMARK {
        high_watermark
    } else {
        Offset(offset)
    };
    if to > high_watermark && high_watermark < partition.epoch_start() {
        // A new leader's high watermark may still be below records that a client has read.
        return Err(ErrorCode::LEADER_NOT_AVAILABLE);
    }
    mutate!(cx.mutants, Mutant::ClampDeletion => let to = to.min(high_watermark));
    if to < Offset(0) || to > high_watermark {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    mutate!(cx.mutants, Mutant::RejectDeletionAtHighWatermark if offset == high_watermark.0
        => return Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    let low_watermark = partition.report_low_watermark(logs.image, cx.mutants);
    if to <= low_watermark {
        return Ok(Deletion::Done(low_watermark));
    }
    let started = logs.store.delete_records(cx, log, to);
    started.map_err(|error| ErrorCode(error.code()))?;
    if start < to {
        let change = AdminChange::RecordsDeleted {
            log: format!("{topic}-{index}"),
            offsets: start..to,
        };
        cx.out.audit(|| client.requester(), [change]);
    }
    Ok(Deletion::Later(log, to))
}

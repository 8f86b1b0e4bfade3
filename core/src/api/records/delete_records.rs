//! DeleteRecords, versions 0 to 2: advances log start offsets (KIP-107).
//!
//! A partition succeeds once its new start is durable on all live replicas. The log deletes the segments before it later.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Cx;
use trialog_base::situation::Situation;
use trialog_base::time::Instant;
use trialog_controller::is_internal_topic;
use trialog_partition::LocalLogs;
use trialog_wire::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use trialog_wire::ids::{LogId, Offset, PartitionIndex, RequestId};
use trialog_wire::{DeleteRecordsRequest, DeleteRecordsResponse, ErrorCode, Str};

use super::sync_wait::{Deferred, SyncWaits};
use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::api::delayed::Delayed;
use crate::instrumentation::Mutant;

/// The offset that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// The pending DeleteRecords requests.
#[derive(Clone, Debug, Default)]
pub struct Deletions {
    deferred: SyncWaits<DeleteRecordsRequest>,
    replicating: Delayed<DeleteRecordsWait>,
}

/// A request that waits for its new start offsets to be durable.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DeleteRecordsWait {
    ctx: RequestContext,
    response: DeleteRecordsResponse,
    /// The unfinished partitions: each log, with its topic and partition index in the response.
    open: BTreeSet<(LogId, usize, usize)>,
}

enum Deletion {
    Done(Offset),
    Later(LogId),
}

impl Deletions {
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        ctx: RequestContext,
        request: DeleteRecordsRequest,
    ) {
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
        if let Some(ready) =
            self.deferred
                .defer(cx, logs, wait, targets, Mutant::DeleteRecordsBeforeSync)
        {
            self.run(cx, conns, logs, ready);
        }
    }

    fn run(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        ready: Deferred<DeleteRecordsRequest>,
    ) {
        let mut wait = DeleteRecordsWait {
            ctx: ready.ctx,
            response: DeleteRecordsResponse::default(),
            open: BTreeSet::new(),
        };
        for (topic, offsets) in last_mentions(ready.request) {
            let mut partitions = Vec::with_capacity(offsets.len());
            for (index, offset) in offsets {
                let deletion = match logs.log_of(&topic, index) {
                    Ok(log) if ready.unsynced.contains(&log) => Err(ErrorCode::REQUEST_TIMED_OUT),
                    Ok(log) => advance_start(cx, logs, &topic, log, offset, wait.ctx.id),
                    Err(error) => Err(error),
                };
                let (low_watermark, error_code) = match deletion {
                    Ok(Deletion::Done(start)) => (start.0, ErrorCode::NONE),
                    Ok(Deletion::Later(log)) => {
                        let position = (log, wait.response.topics.len(), partitions.len());
                        wait.open.insert(position);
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
            return conns.respond(cx, &wait.ctx, &wait.response);
        }
        self.replicating
            .insert(wait.ctx.id, wait, Some(ready.deadline));
    }

    /// Request `id` stops waiting for the sync of `log`.
    pub fn on_synced(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        id: RequestId,
        log: LogId,
    ) {
        if let Some(ready) = self.deferred.on_synced(id, log) {
            self.run(cx, conns, logs, ready);
        }
    }

    /// Completes the deletions that all live replicas of `log` have applied.
    pub fn on_replica_progress(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        log: LogId,
    ) {
        let Some(partition) = logs.partitions.of_mut(log) else {
            return;
        };
        let mut waiting = partition.take_deleted(logs.image, cx.mutants);
        if waiting.len() > 1 && cx.mutants.has(Mutant::WakeOneDeletion) {
            waiting.truncate(1);
        }
        for request in waiting {
            self.resolve(cx, conns, logs, request, log);
        }
    }

    /// Ends the wait of `request` for `log`, whose start has moved or which is no longer led here.
    pub fn resolve(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        request: RequestId,
        log: LogId,
    ) {
        let Some(wait) = self.replicating.get_mut(request) else {
            return;
        };
        let outcome = match logs.partitions.of_mut(log) {
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            Some(partition) => partition
                .usable(None)
                .map(|()| partition.report_low_watermark(logs.image, cx.mutants)),
        };
        let of_log = (log, 0, 0)..=(log, usize::MAX, usize::MAX);
        for (_, topic, partition) in wait.open.extract_if(of_log, |_| true) {
            let result = &mut wait.response.topics[topic].partitions[partition];
            match outcome {
                Ok(start) => {
                    result.low_watermark = start.0;
                    result.error_code = ErrorCode::NONE;
                }
                Err(error) => result.error_code = error,
            }
        }
        if let Some(wait) = self
            .replicating
            .remove_if(request, |wait| wait.open.is_empty())
        {
            conns.respond(cx, &wait.ctx, &wait.response);
        }
    }

    /// Ends the waits that have timed out. Unfinished partitions get REQUEST_TIMED_OUT.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections, logs: &mut LocalLogs) {
        while let Some(expired) = self.deferred.pop_expired(cx.now.mono, logs.partitions) {
            self.run(cx, conns, logs, expired);
        }
        while let Some(wait) = self.replicating.pop_expired(cx.now.mono) {
            for (log, _, _) in &wait.open {
                if let Some(partition) = logs.partitions.of_mut(*log) {
                    partition.forget_start(wait.ctx.id);
                }
            }
            conns.respond(cx, &wait.ctx, &wait.response);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        let deferred = self.deferred.next_deadline().into_iter();
        deferred.chain(self.replicating.next_deadline()).min()
    }

    pub fn describe(&self, out: &mut Situation) {
        self.deferred.describe(out);
        self.replicating.describe(out, |wait, out| {
            for topic in &wait.response.topics {
                out.bytes(topic.name.as_bytes());
            }
            for (_, topic, partition) in &wait.open {
                out.count(*topic);
                out.count(*partition);
            }
        });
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
    topic: &Str,
    log: LogId,
    offset: i64,
    request: RequestId,
) -> Result<Deletion, ErrorCode> {
    if is_internal_topic(topic) {
        return Err(ErrorCode::INVALID_TOPIC_EXCEPTION);
    }
    let config = logs.view(log)?.config;
    let policy = config.compact && !config.delete;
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
    if to < Offset(0) || to > high_watermark {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    let low_watermark = partition.report_low_watermark(logs.image, cx.mutants);
    if to <= low_watermark {
        return Ok(Deletion::Done(low_watermark));
    }
    partition.await_start(to, request);
    if let Err(error) = logs.store.delete_records(cx, log, to) {
        partition.forget_start(request);
        return Err(ErrorCode(error.code()));
    }
    Ok(Deletion::Later(log))
}

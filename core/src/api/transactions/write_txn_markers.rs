//! WriteTxnMarkers, versions 1 and 2: ends transactions in the partitions that they wrote to (KIP-98, KIP-1228).
//!
//! A partition succeeds once its marker is committed. The senders are transaction coordinators, and administrators who abort a hanging
//! transaction (KIP-664). The log decides which markers are valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::AdminChange;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::WallMs;
use trialog_base::work::ValidBatch;
use trialog_coordinator::Coordinator;
use trialog_extension::client_id::is_transaction_coordinator;
use trialog_extension::import;
use trialog_group::Groups;
use trialog_log::Origin;
use trialog_partition::append::{AppendRejection, append};
use trialog_partition::{Acks, LocalLogs, Watch};
use trialog_txn::TopicPartition;
use trialog_wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, NO_SEQUENCE, RecordToWrite,
    encode_batch,
};
use trialog_wire::ids::{LogId, Offset, PartitionIndex, ProducerId};
use trialog_wire::write_txn_markers_request::WritableTxnMarker;
use trialog_wire::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use trialog_wire::{ErrorCode, Str, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress};
use crate::api::env::Env;
use crate::instrumentation::Mutant;

/// A request whose markers are not all committed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct MarkersWait {
    ctx: RequestContext,
    response: WriteTxnMarkersResponse,
    /// The uncommitted markers by log and end offset, with their watch and their marker, topic and partition index in the response.
    open: BTreeMap<(LogId, Offset), (Watch, (usize, usize, usize))>,
}

pub fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: WriteTxnMarkersRequest,
) {
    let (logs, groups) = (&mut env.logs, &mut env.coordinators.groups);
    let (id, is_from_admin) = (ctx.id, !is_transaction_coordinator(&ctx.client.id));
    let mut wait = MarkersWait {
        ctx,
        response: WriteTxnMarkersResponse::default(),
        open: BTreeMap::new(),
    };
    for marker in request.markers {
        let mut result = WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            ..Default::default()
        };
        for (topic, partitions) in named(&marker) {
            let mut results = Vec::with_capacity(partitions.len());
            for index in partitions {
                let written = write_marker(cx, logs, groups, &marker, &(topic.clone(), index.0));
                if is_from_admin && written.is_ok_and(|(_, end)| end > Offset(0)) {
                    let change = AdminChange::TransactionEnded {
                        topic: topic.clone(),
                        partition: index,
                        producer: ProducerId(marker.producer_id),
                        is_commit: marker.transaction_result,
                    };
                    cx.out.audit(|| wait.ctx.client.requester(), [change]);
                }
                let watch = written.ok().and_then(|(log, end)| {
                    let partition = logs.partitions.of(log)?;
                    partition.watch_for_acks(Acks::All, end, cx.mutants)
                });
                mutate!(cx.mutants, Mutant::AcknowledgeUncommittedMarker => let watch = None);
                let error_code = match written {
                    Ok((log, end)) if let Some(watch) = watch => {
                        let markers = wait.response.markers.len();
                        let position = (markers, result.topics.len(), results.len());
                        wait.open.insert((log, end), (watch, position));
                        ErrorCode::REQUEST_TIMED_OUT
                    }
                    Ok((log, end)) => {
                        decision!(
                            cx.out,
                            Subject::partition(&topic, index),
                            "confirms a marker at once",
                            "it is committed, or not needed",
                            producer = marker.producer_id,
                            marker_end = end,
                            high_watermark = logs.partitions.of(log).map(|it| it.high_watermark())
                        );
                        logs.check_isr_after_append(log, Acks::All)
                    }
                    Err(error) => error,
                };
                results.push(WritableTxnMarkerPartitionResult {
                    partition_index: index.0,
                    error_code,
                    ..Default::default()
                });
            }
            result.topics.push(WritableTxnMarkerTopicResult {
                name: topic,
                partitions: results,
                ..Default::default()
            });
        }
        wait.response.markers.push(result);
    }
    if wait.open.is_empty() {
        return env.conns.respond(cx, &wait.ctx, &wait.response);
    }
    let timeout_ms = u64::try_from(logs.config.request_timeout_ms()).unwrap_or(0);
    let deadline = cx.now.mono + Duration::from_millis(timeout_ms);
    delayed.insert(cx, logs.partitions, id, Box::new(wait), Some(deadline));
}

impl DelayedOperation for MarkersWait {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        for ((log, _), (watch, _)) in &self.open {
            visit(Key::Partition(*log, *watch));
        }
    }

    fn try_complete(&mut self, cx: &mut Cx, env: &mut Env, progress: Progress) -> bool {
        match progress {
            Progress::Reached(Key::Partition(log, _)) => {
                self.resolve(log, |end| env.logs.append_result(cx, log, Acks::All, end))
            }
            Progress::AppendsLost(log, from, _) => self.resolve(log, |end| {
                (end > from).then_some(ErrorCode::KAFKA_STORAGE_ERROR)
            }),
            _ => {}
        }
        self.open.is_empty()
    }

    /// After a timeout, the uncommitted markers keep REQUEST_TIMED_OUT.
    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        env.conns.respond(cx, &self.ctx, &self.response);
    }
}

impl MarkersWait {
    /// Records the markers in `log` for whose end offset `result` returns a code.
    fn resolve(&mut self, log: LogId, mut result: impl FnMut(Offset) -> Option<ErrorCode>) {
        let markers = self.open.range((log, Offset(0))..=(log, Offset(i64::MAX)));
        let ends: Vec<Offset> = markers.map(|((_, end), _)| *end).collect();
        for end in ends {
            if let Some(error) = result(end)
                && let Some((_, (marker, topic, partition))) = self.open.remove(&(log, end))
            {
                let topic = &mut self.response.markers[marker].topics[topic];
                topic.partitions[partition].error_code = error;
            }
        }
    }
}

/// Appends a marker to a partition. Returns the log and the offset after the marker.
pub fn write_marker(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    groups: &mut Coordinator<Groups>,
    marker: &WritableTxnMarker,
    (topic, index): &TopicPartition,
) -> Result<(LogId, Offset), ErrorCode> {
    let log = logs.log_of(topic, PartitionIndex(*index))?;
    if let Some(result) = result_during_import(cx, logs, log, marker) {
        return result.map(|()| (log, Offset(0)));
    }
    let batch = batch_of(marker, cx.now.wall);
    let version = marker.transaction_version;
    let origin = Origin::Marker { version };
    let appended = append(
        cx,
        logs.store,
        logs.partitions,
        log,
        Acks::All,
        origin,
        Ok(batch),
    );
    let appended = appended.map_err(|error| match error {
        AppendRejection::Unusable(error) | AppendRejection::Batch(error) => error,
        AppendRejection::TooFewReplicas => ErrorCode::NOT_ENOUGH_REPLICAS,
        AppendRejection::Log(error) => ErrorCode(error.code()),
    })?;
    let end = appended.last.next();
    let (producer, commit) = (ProducerId(marker.producer_id), marker.transaction_result);
    groups.transaction_ended(cx, logs, (log, end), producer, commit);
    Ok((log, end))
}

/// No marker may take an offset of an import.
///
/// A producer can add the partition to its transaction, although its batches are rejected. That
/// marker succeeds, or the coordinator would retry it forever. An imported transaction only seems to
/// hang, so an administrator's abort is rejected.
fn result_during_import(
    cx: &mut Cx,
    logs: &LocalLogs,
    log: LogId,
    marker: &WritableTxnMarker,
) -> Option<Result<(), ErrorCode>> {
    if !logs.is_importing(log) {
        return None;
    }
    mutate!(cx.mutants, Mutant::AppendMarkerDuringImport => return None);
    if marker.producer_id >= import::PRODUCER_ID_MIN {
        return Some(Err(ErrorCode::POLICY_VIOLATION));
    }
    let partition = logs.partitions.of(log)?;
    partition.usable(None).is_ok().then_some(Ok(()))
}

/// The partitions that a marker goes to, each once.
fn named(marker: &WritableTxnMarker) -> BTreeMap<Str, BTreeSet<PartitionIndex>> {
    let mut named: BTreeMap<Str, BTreeSet<PartitionIndex>> = BTreeMap::new();
    for topic in &marker.topics {
        let partitions = topic.partition_indexes.iter().copied().map(PartitionIndex);
        named
            .entry(topic.name.clone())
            .or_default()
            .extend(partitions);
    }
    named
}

/// The control batch that says how a transaction ended.
fn batch_of(marker: &WritableTxnMarker, now: WallMs) -> ValidBatch {
    const VERSION: i16 = 0;
    let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
    key.put_i16(VERSION);
    key.put_i16(i16::from(marker.transaction_result));
    value.put_i16(VERSION);
    value.put_i32(marker.coordinator_epoch);
    let options = BatchOptions {
        attributes: ATTRIBUTE_CONTROL | ATTRIBUTE_TRANSACTIONAL,
        producer_id: ProducerId(marker.producer_id),
        producer_epoch: marker.producer_epoch,
        base_sequence: NO_SEQUENCE,
    };
    let record = RecordToWrite {
        timestamp: now.0,
        key: Some(Bytes::from(key)),
        value: Some(Bytes::from(value)),
        headers: Vec::new(),
    };
    ValidBatch::trusted(&encode_batch(options, &[record]))
        .unwrap_or_else(|| panic!("our own batch cannot be read"))
}

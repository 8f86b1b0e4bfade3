//! WriteTxnMarkers, versions 1 and 2: ends transactions in the partitions that they wrote to (KIP-98, KIP-1228).
//!
//! A partition succeeds once its marker is committed. The senders are transaction coordinators, and administrators who abort a hanging
//! transaction (KIP-664). The log decides which markers are valid.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use trialog_base::io::Cx;
use trialog_base::situation::Situation;
use trialog_base::time::{Instant, WallMs};
use trialog_base::work::ValidBatch;
use trialog_coordinator::Coordinator;
use trialog_group::Groups;
use trialog_log::Origin;
use trialog_partition::append::{AppendRejection, append};
use trialog_partition::{Acks, LocalLogs, Waiter};
use trialog_txn::TopicPartition;
use trialog_wire::batch::{
    ATTRIBUTE_CONTROL, ATTRIBUTE_TRANSACTIONAL, BatchOptions, NO_SEQUENCE, RecordToWrite,
    encode_batch,
};
use trialog_wire::ids::{LogId, Offset, PartitionIndex, ProducerId, RequestId};
use trialog_wire::write_txn_markers_request::WritableTxnMarker;
use trialog_wire::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use trialog_wire::{ErrorCode, Str, WriteTxnMarkersRequest, WriteTxnMarkersResponse};

use crate::api::connection::Connections;
use crate::api::context::RequestContext;
use crate::api::delayed::Delayed;

/// The pending WriteTxnMarkers requests.
#[derive(Clone, Debug, Default)]
pub struct MarkerWrites(Delayed<MarkersWait>);

/// A request whose markers are not all committed.
#[derive(Clone, Debug, PartialEq, Eq)]
struct MarkersWait {
    ctx: RequestContext,
    response: WriteTxnMarkersResponse,
    /// The uncommitted markers by log and end offset, with their marker, topic and partition index in the response.
    open: BTreeMap<(LogId, Offset), (usize, usize, usize)>,
}

impl MarkerWrites {
    pub fn handle(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &mut LocalLogs,
        groups: &mut Coordinator<Groups>,
        ctx: RequestContext,
        request: WriteTxnMarkersRequest,
    ) {
        let id = ctx.id;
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
                    let written =
                        write_marker(cx, logs, groups, &marker, &(topic.clone(), index.0));
                    let error_code = match written {
                        Ok((log, end)) if await_marker(cx, logs, log, end, id) => {
                            let markers = wait.response.markers.len();
                            let position = (markers, result.topics.len(), results.len());
                            wait.open.insert((log, end), position);
                            ErrorCode::REQUEST_TIMED_OUT
                        }
                        Ok((log, _)) => logs.check_isr_after_append(log, Acks::All),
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
            return conns.respond(cx, &wait.ctx, &wait.response);
        }
        let timeout_ms = u64::try_from(logs.config.int("request.timeout.ms")).unwrap_or(0);
        self.0.insert(
            id,
            wait,
            Some(cx.now.mono + Duration::from_millis(timeout_ms)),
        );
    }

    /// Checks whether the markers of request `id` in `log` are now committed or have failed.
    pub fn on_progress(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        logs: &LocalLogs,
        id: RequestId,
        log: LogId,
    ) {
        self.resolve(cx, conns, id, log, |cx, end| {
            logs.append_result(cx, log, Acks::All, end)
        });
    }

    /// Fails the markers of request `id` in `log` that were lost from offset `from` on.
    pub fn on_appends_lost(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        id: RequestId,
        (log, from): (LogId, Offset),
    ) {
        self.resolve(cx, conns, id, log, |_, end| {
            (end > from).then_some(ErrorCode::KAFKA_STORAGE_ERROR)
        });
    }

    /// Records the markers for which `result` returns a code, and responds when none is left.
    fn resolve(
        &mut self,
        cx: &mut Cx,
        conns: &mut Connections,
        id: RequestId,
        log: LogId,
        result: impl Fn(&mut Cx, Offset) -> Option<ErrorCode>,
    ) {
        let complete = self.0.remove_if(id, |wait| {
            let ends = wait.open.range((log, Offset(0))..=(log, Offset(i64::MAX)));
            let ends: Vec<Offset> = ends.map(|((_, end), _)| *end).collect();
            for end in ends {
                if let Some(error) = result(cx, end)
                    && let Some((marker, topic, partition)) = wait.open.remove(&(log, end))
                {
                    let topic = &mut wait.response.markers[marker].topics[topic];
                    topic.partitions[partition].error_code = error;
                }
            }
            wait.open.is_empty()
        });
        if let Some(wait) = complete {
            conns.respond(cx, &wait.ctx, &wait.response);
        }
    }

    /// Ends the waits that have timed out. Uncommitted markers get REQUEST_TIMED_OUT.
    pub fn expire(&mut self, cx: &mut Cx, conns: &mut Connections, logs: &mut LocalLogs) {
        while let Some(wait) = self.0.pop_expired(cx.now.mono) {
            for (log, end) in wait.open.keys() {
                if let Some(partition) = logs.partitions.of_mut(*log) {
                    partition.forget_acks(*end, Waiter::Request(wait.ctx.id));
                }
            }
            conns.respond(cx, &wait.ctx, &wait.response);
        }
    }

    pub fn next_deadline(&self) -> Option<Instant> {
        self.0.next_deadline()
    }

    pub fn describe(&self, out: &mut Situation) {
        self.0.describe(out, |wait, out| {
            for ((_, end), (marker, topic, partition)) in &wait.open {
                out.number(end.0);
                out.count(*marker);
                out.count(*topic);
                out.count(*partition);
            }
        });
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

/// Registers `request` to wait until `end` is committed. False if it is already.
fn await_marker(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    log: LogId,
    end: Offset,
    request: RequestId,
) -> bool {
    logs.partitions.of_mut(log).is_some_and(|partition| {
        partition.await_acks(Acks::All, end, Waiter::Request(request), cx.mutants)
    })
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

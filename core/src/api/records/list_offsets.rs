//! ListOffsets, versions 1 to 11: the start and end of a log, and offsets by timestamp, which may need disk reads.
//!
//! A lookup in a tiered log may also wait for the object store.

use std::collections::BTreeMap;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::TimestampTarget;
use trialog_log::{FoundTimestamp, LookupOutcome, ReadId, TimestampQuery};
use trialog_partition::LocalLogs;
use trialog_partition::read::Isolation;
use trialog_wire::ids::{LeaderEpoch, Offset, PartitionIndex};
use trialog_wire::list_offsets_request::ListOffsetsPartition;
use trialog_wire::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use trialog_wire::{ErrorCode, ListOffsetsRequest, ListOffsetsResponse, Str};

use super::READ_COMMITTED;
use super::sync_wait::{AfterSync, Deferred};
use crate::api::connection::Response;
use crate::api::context::RequestContext;
use crate::api::delayed::{DelayedOperation, DelayedOperations, Key, Progress, millis};
use crate::api::env::Env;
use crate::instrumentation::Mutant;

/// The offset after the last record that the client may read.
const LATEST: i64 = -1;
/// The log start offset.
const EARLIEST: i64 = -2;
/// The record with the greatest timestamp. KIP-734.
const MAX_TIMESTAMP: i64 = -3;
/// The first offset on the local disk. KIP-405.
const EARLIEST_LOCAL: i64 = -4;
/// The last offset in tiered storage. KIP-1005.
const LATEST_TIERED: i64 = -5;
/// The first offset that is not in tiered storage yet. KIP-1023.
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The first version that accepts each special timestamp.
const SINCE: [(i64, i16); 6] = [
    (LATEST, 1),
    (EARLIEST, 1),
    (MAX_TIMESTAMP, 7),
    (EARLIEST_LOCAL, 8),
    (LATEST_TIERED, 9),
    (EARLIEST_PENDING_UPLOAD, 11),
];
/// The first version whose responses have a leader epoch. KIP-320.
const EPOCH_SINCE: i16 = 4;
/// The first version in which OFFSET_NOT_AVAILABLE is known. KIP-207.
const NOT_AVAILABLE_SINCE: i16 = 5;
/// `replica_id` of a consumer.
const CONSUMER: i32 = -1;
/// `replica_id` of a tool that compares replicas. Any replica serves it, up to its log end.
const DEBUGGING_CONSUMER: i32 = -2;

/// A request that waits for the disk.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ListOffsetsWait {
    ctx: RequestContext,
    response: ListOffsetsResponse,
    /// The disk lookups in flight.
    lookups: BTreeMap<ReadId, Lookup>,
}

/// The indexes in the response that a lookup fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Lookup {
    topic: usize,
    partition: usize,
    fallback: Fallback,
}

/// The result if a lookup finds no readable record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fallback {
    error: ErrorCode,
    /// The client may not read records at or above this offset.
    from: Offset,
}

fn epoch_of(partition: &ListOffsetsPartition) -> Option<LeaderEpoch> {
    Some(LeaderEpoch(partition.current_leader_epoch)).filter(|epoch| *epoch != LeaderEpoch::NONE)
}

enum Found {
    Ready(ListOffsetsPartitionResponse),
    Later(ReadId, Fallback),
}

pub fn handle(
    cx: &mut Cx,
    env: &mut Env,
    delayed: &mut DelayedOperations,
    ctx: RequestContext,
    request: ListOffsetsRequest,
) {
    let logs = &env.logs;
    if !super::is_isolation_level(request.isolation_level) {
        let response = all_failed(request, ErrorCode::UNKNOWN_SERVER_ERROR);
        return env.conns.respond(cx, &ctx, &response);
    }
    let mut targets = Vec::new();
    for topic in request
        .topics
        .iter()
        .filter(|_| request.replica_id == CONSUMER)
    {
        for partition in &topic.partitions {
            if matches!(partition.timestamp, LATEST | MAX_TIMESTAMP | 0..) {
                let log = logs.log_of(&topic.name, PartitionIndex(partition.partition_index));
                // A request with the wrong epoch is rejected without waiting for the disk.
                targets.extend(log.ok().filter(|log| {
                    let replica = logs.partitions.of(*log);
                    replica.is_some_and(|replica| replica.usable(epoch_of(partition)).is_ok())
                }));
            }
        }
    }
    let wait = Deferred::new(cx.now.mono, ctx, request.timeout_ms, request);
    wait.start(cx, env, delayed, targets);
}

impl AfterSync for ListOffsetsRequest {
    fn run(cx: &mut Cx, env: &mut Env, delayed: &mut DelayedOperations, ready: Deferred<Self>) {
        let logs = &mut env.logs;
        let Deferred {
            ctx,
            request,
            errors,
            ..
        } = ready;
        let (id, version) = (ctx.id, ctx.version);
        let reader = (isolation_of(&request), request.replica_id);
        let mut mentions: BTreeMap<(Str, i32), u32> = BTreeMap::new();
        for topic in &request.topics {
            for partition in &topic.partitions {
                let name = (topic.name.clone(), partition.partition_index);
                *mentions.entry(name).or_default() += 1;
            }
        }
        let mut wait = ListOffsetsWait {
            ctx,
            response: ListOffsetsResponse::default(),
            lookups: BTreeMap::new(),
        };
        let mut is_tiered = false;
        let mut positions: BTreeMap<Str, usize> = BTreeMap::new();
        for topic in request.topics {
            let mut results = Vec::with_capacity(topic.partitions.len());
            // A repeated topic is merged into its first entry.
            let topics = &mut wait.response.topics;
            let position = *positions.entry(topic.name.clone()).or_insert(topics.len());
            let before = topics
                .get(position)
                .map_or(0, |topic| topic.partitions.len());
            for partition in topic.partitions {
                let index = PartitionIndex(partition.partition_index);
                let mentioned = mentions.remove(&(topic.name.clone(), index.0));
                let found = match mentioned {
                    None => continue,
                    Some(1)
                        if !errors.is_empty()
                            && let Ok(log) = logs.log_of(&topic.name, index)
                            && let Some(error) = errors.get(&log) =>
                    {
                        Err(*error)
                    }
                    Some(1) => list_offset(cx, logs, version, reader, &topic.name, &partition),
                    Some(_) => Err(ErrorCode::INVALID_REQUEST),
                };
                match found {
                    Ok(Found::Ready(result)) => results.push(result),
                    Ok(Found::Later(read, fallback)) => {
                        let lookup = Lookup {
                            topic: position,
                            partition: before + results.len(),
                            fallback,
                        };
                        wait.lookups.insert(read, lookup);
                        results.push(nothing_found(index, ErrorCode::REQUEST_TIMED_OUT));
                        is_tiered |= logs
                            .log_of(&topic.name, index)
                            .and_then(|log| logs.view(log))
                            .is_ok_and(|view| view.config.tiering.is_some());
                    }
                    Err(error) => results.push(nothing_found(index, error)),
                }
            }
            match wait.response.topics.get_mut(position) {
                Some(earlier) => earlier.partitions.append(&mut results),
                None => wait.response.topics.push(ListOffsetsTopicResponse {
                    name: topic.name,
                    partitions: results,
                    ..Default::default()
                }),
            }
        }
        if wait.lookups.is_empty() {
            return env.conns.respond(cx, &wait.ctx, &wait.response);
        }
        // KIP-1075.
        let deadline =
            (is_tiered && request.timeout_ms > 0).then(|| cx.now.mono + millis(request.timeout_ms));
        delayed.insert(cx, logs.partitions, id, Box::new(wait), deadline);
    }
}

impl DelayedOperation for ListOffsetsWait {
    fn for_each_key(&self, visit: &mut dyn FnMut(Key)) {
        self.lookups.keys().for_each(|read| visit(Key::Read(*read)));
    }

    fn try_complete(&mut self, _: &mut Cx, _: &mut Env, progress: Progress) -> bool {
        if let Progress::Lookup(read, outcome) = progress
            && let Some(lookup) = self.lookups.remove(&read)
        {
            let partition = &mut self.response.topics[lookup.topic].partitions[lookup.partition];
            let index = PartitionIndex(partition.partition_index);
            *partition = match outcome {
                Ok(record) => lookup.fallback.or(self.ctx.version, index, record),
                Err(error) => nothing_found(index, ErrorCode(error.code())),
            };
        }
        self.lookups.is_empty()
    }

    fn complete(self: Box<Self>, cx: &mut Cx, env: &mut Env, _: &mut DelayedOperations) {
        env.conns.respond(cx, &self.ctx, &self.response);
    }

    fn is_cancellable(&self) -> bool {
        true
    }

    fn cancel(self: Box<Self>, cx: &mut Cx, env: &mut Env) {
        env.conns.complete(cx, &self.ctx, Response::None);
    }
}

impl Fallback {
    fn or(
        self,
        version: i16,
        index: PartitionIndex,
        record: Option<FoundTimestamp>,
    ) -> ListOffsetsPartitionResponse {
        match record.filter(|record| record.offset < self.from) {
            Some(record) => found(version, index, record),
            None => nothing_found(index, self.error),
        }
    }
}

/// Replicas and debugging consumers also see uncommitted records.
fn isolation_of(request: &ListOffsetsRequest) -> Isolation {
    match (request.replica_id, request.isolation_level) {
        (CONSUMER, READ_COMMITTED) => Isolation::LastStableOffset,
        (CONSUMER, _) => Isolation::HighWatermark,
        _ => Isolation::LogEnd,
    }
}

fn list_offset(
    cx: &mut Cx,
    logs: &mut LocalLogs,
    version: i16,
    (isolation, replica_id): (Isolation, i32),
    topic: &Str,
    requested: &ListOffsetsPartition,
) -> Result<Found, ErrorCode> {
    let (index, timestamp) = (
        PartitionIndex(requested.partition_index),
        requested.timestamp,
    );
    let special = SINCE.iter().find(|(special, _)| *special == timestamp);
    if timestamp < 0 && special.is_none_or(|(_, since)| version < *since) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    let log = logs.log_of(topic, index)?;
    let Some(partition) = logs.partitions.of(log) else {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    };
    let epoch = epoch_of(requested);
    // An elected leader may be fetching this follower's longer log.
    let is_elected = replica_id >= 0 && replica_id == partition.assignment().leader.0;
    let is_read_only =
        replica_id == CONSUMER && partition.is_read_only() && !logs.view(log)?.health.lacks_head;
    if replica_id == DEBUGGING_CONSUMER || is_elected || is_read_only {
        partition.readable(epoch)?;
    } else {
        partition.usable(epoch)?;
    }
    let is_store_failing = logs.store.remote().is_store_failing;
    let view = logs.view(log)?;
    let (committed, end) = (partition.high_watermark(), view.end);
    let known = match isolation {
        Isolation::LogEnd => end,
        Isolation::HighWatermark | Isolation::LastStableOffset => committed,
    };
    mutate!(cx.mutants, Mutant::ListLogEnd => let known = end);
    let readable = match isolation {
        Isolation::LastStableOffset => logs.store.last_stable_offset(log, known),
        Isolation::LogEnd | Isolation::HighWatermark => known,
    };
    let consumer = isolation != Isolation::LogEnd;
    // The end is not known while the high watermark is below where this leader's epoch began. KIP-207.
    let error = if !(consumer && partition.epoch_start() > committed) {
        ErrorCode::NONE
    } else if version >= NOT_AVAILABLE_SINCE {
        ErrorCode::OFFSET_NOT_AVAILABLE
    } else {
        ErrorCode::LEADER_NOT_AVAILABLE
    };
    decision!(
        cx.out,
        Subject::partition(topic, index),
        "lists an offset",
        "the reader may see the records below its bound",
        error,
        timestamp,
        bound = readable,
        high_watermark = committed,
        log_start = view.log_start,
        end,
        epoch_start = partition.epoch_start()
    );
    let leader_epoch = partition.assignment().leader_epoch;
    let at = |offset: Offset, epoch: Option<LeaderEpoch>| {
        let record = FoundTimestamp {
            timestamp: -1,
            offset,
            epoch: epoch.unwrap_or(LeaderEpoch::NONE),
        };
        Ok(Found::Ready(found(version, index, record)))
    };
    let at_record = |offset| at(offset, Some(logs.store.epoch_at(log, offset)));
    let target = match timestamp {
        LATEST if error != ErrorCode::NONE => return Err(error),
        LATEST => return at(readable, Some(leader_epoch)),
        EARLIEST => {
            // A follower whose log ends here compares its last record with the last deleted one.
            let epochs = logs.store.epochs(log).filter(|_| replica_id >= 0);
            return match epochs.and_then(|epochs| epochs.before_start(view.log_start)) {
                Some(epoch) => at(view.log_start, Some(epoch)),
                None => at_record(view.log_start),
            };
        }
        EARLIEST_LOCAL => return at_record(view.start),
        LATEST_TIERED if view.copied_end > Offset(0) => {
            return at_record(view.copied_end.previous());
        }
        // `trialog status` learns of an outage this way.
        EARLIEST_PENDING_UPLOAD if view.config.tiering.is_some() => {
            return match is_store_failing {
                true => Err(ErrorCode::REQUEST_TIMED_OUT),
                false => at_record(view.copied_end.max(view.start)),
            };
        }
        LATEST_TIERED | EARLIEST_PENDING_UPLOAD => return at(Offset(-1), None),
        // The greatest timestamp may be in a record that is not yet known to be committed.
        MAX_TIMESTAMP if error != ErrorCode::NONE => return Err(error),
        MAX_TIMESTAMP => TimestampTarget::Max,
        timestamp => TimestampTarget::AtLeast(timestamp),
    };
    let fallback = Fallback {
        error,
        from: match isolation {
            Isolation::LastStableOffset => readable,
            // The high watermark may move while the record is looked for.
            Isolation::LogEnd | Isolation::HighWatermark => Offset(i64::MAX),
        },
    };
    let query = TimestampQuery {
        target,
        below: known,
    };
    let outcome = logs.store.lookup_in_both_tiers(cx, log, query);
    match outcome.map_err(|error| ErrorCode(error.code()))? {
        LookupOutcome::Ready(record) => Ok(Found::Ready(fallback.or(version, index, record))),
        LookupOutcome::Later(read) => Ok(Found::Later(read, fallback)),
    }
}

/// The same error for every requested partition.
fn all_failed(request: ListOffsetsRequest, error: ErrorCode) -> ListOffsetsResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let indexes = topic
            .partitions
            .iter()
            .map(|partition| partition.partition_index);
        ListOffsetsTopicResponse {
            name: topic.name,
            partitions: indexes
                .map(|index| nothing_found(PartitionIndex(index), error))
                .collect(),
            ..Default::default()
        }
    });
    ListOffsetsResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn found(
    version: i16,
    index: PartitionIndex,
    record: FoundTimestamp,
) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index: index.0,
        timestamp: record.timestamp,
        offset: record.offset.0,
        leader_epoch: if version >= EPOCH_SINCE {
            record.epoch.0
        } else {
            -1
        },
        ..Default::default()
    }
}

fn nothing_found(index: PartitionIndex, error_code: ErrorCode) -> ListOffsetsPartitionResponse {
    ListOffsetsPartitionResponse {
        partition_index: index.0,
        error_code,
        ..Default::default()
    }
}

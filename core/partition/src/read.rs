//! The only read path of a partition. Clients and coordinators read committed records by the same rules.
//!
//! Followers also read the batches that the leader's journal is still writing, so that all replicas
//! flush at the same time. A crash of the leader can lose such a batch. That is safe: the high
//! watermark waits for the leader's flush, and a restarted broker leads only in a new epoch.

use trialog_base::io::{Component, Cx};
use trialog_base::mutate;
use trialog_log::{LogStore, Read, ReadOutcome, Records};
use trialog_wire::ErrorCode;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset};

use super::Partitions;
use crate::instrumentation::Mutant;

/// The upper bound of a read. Kafka's `FetchIsolation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// All records that no rollback can remove, committed or not. For followers.
    LogEnd,
    /// Committed records.
    HighWatermark,
    /// Committed records, up to the first record of an open transaction.
    LastStableOffset,
}

/// The parameters of a read from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The component that receives the result of a disk read.
    pub component: Component,
    /// The read starts with the batch that contains this offset.
    pub from: Offset,
    /// The size limit. As in Kafka, a negative value is an error if there are records to read.
    pub max_bytes: i64,
    /// Return the first batch even if it exceeds `max_bytes`. KIP-74.
    pub at_least_one: bool,
    /// See [`Read::block_bytes_max`].
    pub block_bytes_max: u32,
    /// See [`Read::is_direct`].
    pub is_direct: bool,
    /// The reader's current leader epoch. KIP-320.
    pub current_epoch: Option<LeaderEpoch>,
    /// The epoch of the reader's last record, used to detect that its log has diverged. KIP-595.
    pub last_epoch: Option<LeaderEpoch>,
    /// The upper bound of the read.
    pub isolation: Isolation,
    /// A follower may serve the read. KIP-392.
    pub any_replica: bool,
}

/// The result of a read from one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadResult {
    /// The end of the committed records.
    pub high_watermark: Offset,
    /// The end of the records that `read_committed` consumers see.
    pub last_stable_offset: Offset,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The exclusive upper bound for this reader's isolation level.
    pub below: Offset,
    /// The diverging epoch and its end offset, if the reader's log has diverged.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The records, or the id of the disk read that will return them.
    pub outcome: ReadOutcome,
}

/// Reads from a partition, up to the bound of the request's isolation level.
///
/// # Errors
/// Kafka's codes: the partition is not here, is led in another epoch, is offline, or does not have the offset.
pub fn read(
    cx: &mut Cx,
    store: &mut LogStore,
    partitions: &Partitions,
    log: LogId,
    request: ReadRequest,
) -> Result<ReadResult, ErrorCode> {
    let partition = partitions.of(log);
    mutate!(cx.mutants, Mutant::ReportMovedReplicaAsUnknown if partition.is_none()
        => return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    let partition = partition.ok_or_else(|| partitions.error_of_removed(log))?;
    let epoch = request.current_epoch;
    mutate!(cx.mutants, Mutant::ServeOlderEpoch if request.isolation == Isolation::LogEnd
        => let epoch = epoch.filter(|epoch| *epoch >= partition.assignment().leader_epoch));
    if request.any_replica {
        partition.readable(epoch)?;
    } else {
        partition.usable(epoch)?;
    }
    let view = store.view(log).ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?;
    let start = view.log_start;
    // The log may lack the reader's records, which must not make that reader reset its position.
    if partition.is_read_only() {
        let agrees = |epoch| diverges(store, log, start, epoch, request.from) == Ok(None);
        let is_later = request.from > partition.high_watermark();
        mutate!(cx.mutants, Mutant::AcceptPositionBeyondKnownCommit
            => let is_later = request.from > view.end);
        if view.health.lacks_head || is_later || !request.last_epoch.is_none_or(agrees) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }
    let committed = partition.high_watermark();
    let last_stable_offset = store.last_stable_offset(log, committed);
    let below = match request.isolation {
        Isolation::LogEnd => view.replicable,
        Isolation::HighWatermark => committed,
        Isolation::LastStableOffset => last_stable_offset,
    };
    mutate!(cx.mutants, Mutant::ReplicateUnjournaled if request.isolation == Isolation::LogEnd
        => let below = view.end);
    mutate!(cx.mutants, Mutant::ServeAboveHighWatermark
        if request.isolation == Isolation::HighWatermark
        => let below = view.written);
    mutate!(cx.mutants, Mutant::ServeLastStableOffset
        if request.isolation == Isolation::LastStableOffset
        => let below = last_stable_offset.next().min(committed));
    let mut result = ReadResult {
        high_watermark: committed,
        below,
        last_stable_offset,
        log_start: start,
        diverging: None,
        outcome: ReadOutcome::Ready(Records::default()),
    };
    if let Some(epoch) = request.last_epoch {
        result.diverging = diverges(store, log, start, epoch, request.from)?;
        if result.diverging.is_some() {
            return Ok(result);
        }
    }
    let is_remote = (start..view.start).contains(&request.from);
    if is_remote && request.isolation == Isolation::LogEnd {
        return Err(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE);
    }
    mutate!(cx.mutants, Mutant::RemoteOffsetOutOfRange if is_remote
        => return Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    mutate!(cx.mutants, Mutant::RejectFollowerAhead
        if request.isolation == Isolation::LogEnd && request.from > view.written
        => return Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    mutate!(cx.mutants, Mutant::RejectFetchOfEmptyLog if start == view.end
        => return Err(ErrorCode::OFFSET_OUT_OF_RANGE));
    if request.max_bytes < 0 && (start..below).contains(&request.from) {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    let skips_empty = request.isolation != Isolation::LogEnd;
    mutate!(cx.mutants, Mutant::ServeOnlyEmptyBatches if view.config.compact
        => let skips_empty = false);
    let read = Read {
        from: request.from,
        max_bytes: u32::try_from(request.max_bytes.max(0)).unwrap_or(u32::MAX),
        below,
        at_least_one: request.at_least_one,
        block_bytes_max: request.block_bytes_max,
        is_direct: request.is_direct,
        skips_empty,
        component: request.component,
    };
    let outcome = store.read(cx, log, read);
    result.outcome = outcome.map_err(|error| ErrorCode(error.code()))?;
    Ok(result)
}

/// The diverging epoch and its end offset, if a log that ends at `offset` with a record of `epoch` is not a prefix of this one. KIP-595.
fn diverges(
    store: &LogStore,
    log: LogId,
    start: Offset,
    epoch: LeaderEpoch,
    offset: Offset,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let (local_epoch, end) = store.epoch_end_offset(log, epoch);
    if local_epoch == LeaderEpoch::NONE || offset < start {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok((local_epoch < epoch || end < offset).then_some((local_epoch, end)))
}

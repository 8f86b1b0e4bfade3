//! The one way out of a partition: clients and coordinators read committed records by the same rules, followers read everything that is written.

use super::Partitions;
use crate::ids::{LeaderEpoch, LogId, Offset};
use crate::io::{Cx, Room};
use crate::log::{LogStore, Read, ReadOutcome, Records};
use crate::mutant::Mutant;
use crate::wire::ErrorCode;

/// How far somebody may read. Kafka's `FetchIsolation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// What is written, committed or not: followers copy that.
    LogEnd,
    /// What is committed.
    HighWatermark,
    /// What is committed, up to the first record of a transaction that is not decided.
    LastStableOffset,
}

/// What is asked of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ask {
    /// Who reads.
    pub room: Room,
    /// From the batch that holds this offset on.
    pub from: Offset,
    /// At most so many bytes; a negative number is an error where there is something to read, as with Kafka.
    pub max_bytes: i64,
    /// The first batch comes even if it is larger. KIP-74.
    pub at_least_one: bool,
    /// The leader epoch that the reader knows. KIP-320.
    pub current_epoch: Option<LeaderEpoch>,
    /// The epoch of the last record that the reader has: it is told if its log has parted from this one. KIP-595.
    pub last_epoch: Option<LeaderEpoch>,
    /// How far.
    pub isolation: Isolation,
    /// This replica will do, whoever leads. KIP-392.
    pub any_replica: bool,
}

/// What was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Readers see what is below it.
    pub high_watermark: Offset,
    /// Readers of committed transactions see what is below it.
    pub last_stable_offset: Offset,
    /// The first offset of the log.
    pub log_start: Offset,
    /// The reader may see what is below it.
    pub below: Offset,
    /// Where the reader's log parts from this one: epoch and end.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The records, now or later.
    pub outcome: ReadOutcome,
}

/// Reads what is committed.
///
/// # Errors
/// Kafka's codes: the partition is not here, is led in another epoch, is offline, or does not have the offset.
pub fn read(
    cx: &mut Cx,
    store: &mut LogStore,
    partitions: &Partitions,
    log: LogId,
    ask: Ask,
) -> Result<Found, ErrorCode> {
    let partition = partitions.of(log);
    let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let is_older = |epoch: &LeaderEpoch| {
        ask.isolation == Isolation::LogEnd && *epoch < partition.assignment().leader_epoch
    };
    let epoch = ask
        .current_epoch
        .filter(|own| !(is_older(own) && cx.mutants.has(Mutant::ServeOlderEpoch)));
    match ask.any_replica {
        true => partition.readable(epoch)?,
        false => partition.usable(epoch)?,
    }
    let view = store.view(log).ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?;
    let (start, written) = (view.start, view.written);
    let committed = partition.high_watermark();
    let rule = Mutant::ServeAboveHighWatermark;
    let last_stable_offset = store.last_stable_offset(log, committed);
    let below = match ask.isolation {
        Isolation::LogEnd => written,
        Isolation::HighWatermark => cx.mutants.instead(rule, committed, || written),
        Isolation::LastStableOffset => {
            let inclusive = || last_stable_offset.next().min(committed);
            cx.mutants
                .instead(Mutant::ServeLastStableOffset, last_stable_offset, inclusive)
        }
    };
    let mut found = Found {
        high_watermark: committed,
        below,
        last_stable_offset,
        log_start: start,
        diverging: None,
        outcome: ReadOutcome::Ready(Records::default()),
    };
    if let Some(epoch) = ask.last_epoch {
        found.diverging = diverges(store, log, start, epoch, ask.from)?;
        if found.diverging.is_some() {
            return Ok(found);
        }
    }
    if ask.max_bytes < 0 && (start..below).contains(&ask.from) {
        return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
    }
    let read = Read {
        from: ask.from,
        max_bytes: u32::try_from(ask.max_bytes.max(0)).unwrap_or(u32::MAX),
        below,
        at_least_one: ask.at_least_one,
        skips_empty: ask.isolation != Isolation::LogEnd
            && !(view.config.compact && cx.mutants.has(Mutant::ServeOnlyEmptyBatches)),
        room: ask.room,
    };
    let outcome = store.read(cx, log, read);
    found.outcome = outcome.map_err(|error| ErrorCode(error.code()))?;
    Ok(found)
}

/// Where the log of a reader that has a record of `epoch` before `offset` ends being a prefix of ours. KIP-595.
fn diverges(
    store: &LogStore,
    log: LogId,
    start: Offset,
    epoch: LeaderEpoch,
    offset: Offset,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let (ours, end) = store.epoch_end_offset(log, epoch);
    if ours == LeaderEpoch::NONE || offset < start {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok((ours < epoch || end < offset).then_some((ours, end)))
}

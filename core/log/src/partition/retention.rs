//! Deletes old segments by time, by size, or because they are below the log start. Kafka's `UnifiedLog.deleteOldSegments`; KIP-107.
//!
//! Only the oldest segment is deleted, and only below the high watermark. Its removal is durable before the next one starts: otherwise a
//! power loss could bring back an older segment alone.
//!
//! Unlike in Kafka, only the leader decides that records are too old, and it may count from their
//! [arrival](super::arrival). The local retention of a tiered log loses nothing, so each replica
//! applies it by the timestamps.

use trialog_base::config::topic_key;
use trialog_base::decision;
use trialog_base::event::{DeletionEvent, DeletionReason, Event};
use trialog_base::invariant;
use trialog_base::io::{Cx, Name};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::ExpiryTime;
use trialog_wire::ids::Offset;

use super::contents::Contents;
use super::durable::{DurableLog, Measurement};
use super::segment::Segment;
use super::tier::OldestCopy;
use crate::config::LogConfig;
use crate::disk::{Io, LogPlan};
use crate::format::names::{PRODUCER_SNAPSHOT, SEGMENT_FILES, TRANSACTION_INDEX, file_name, name};
use crate::instrumentation::{Mark, Mutant};
use crate::types::Role;

/// The decision about the oldest segment.
pub enum Decision {
    Keep,
    /// The segment is not yet committed, synced and sealed.
    Wait,
    /// The log exceeds `retention.bytes` only if the newest records survive, so these records must
    /// be synced.
    Sync,
    Delete(DeletionReason),
    /// The segment has expired locally, and is deleted once its copy up to this offset is found.
    FindCopy(Offset),
    /// The segment has expired before its upload. The start of a tiered log does not follow from
    /// its files, so the start moves first.
    AdvanceStart(Offset, DeletionReason),
    /// The segment has expired but is active. It is deleted once it is sealed.
    Roll,
    /// Its maximum timestamp must first be read from its time index, or verified against its batches.
    LoadTimestamp,
}

/// What the periodic retention check has seen of a log. Nothing that came later expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    pub high_watermark: Offset,
    pub size: Measurement,
}

/// Decides about the oldest segment of a log that has several. Without a `check`, none expires.
pub fn decide(
    log: DurableLog<'_>,
    check: Option<Check>,
    time: ExpiryTime,
    mutants: &mut Mutants,
) -> Decision {
    let oldest = log.sealed_segments().next();
    let Some((oldest, end)) = oldest.filter(|(_, end)| *end <= log.committed_end()) else {
        return Decision::Wait;
    };
    let config = log.config();
    let is_deleted = log.is_deleted_below(end);
    mutate!(mutants, Mutant::DeleteBelowUnsyncedStart
        if log.tier().is_some_and(|tier| end <= tier.start)
        => let is_deleted = true);
    if is_deleted {
        return Decision::Delete(DeletionReason::LogStart);
    }
    if log.tier().is_some_and(|tier| end <= tier.start) {
        return Decision::Wait;
    }
    let Some(check) = check.filter(|check| may_expire(config, check, end)) else {
        return Decision::Keep;
    };
    let tier = log.tier().filter(|_| config.tiering.is_some());
    let is_copied = tier.is_some_and(|tier| end <= tier.copied_end);
    mutate!(mutants, Mutant::KeepUploadedSegments => let is_copied = false);
    // A replica finds the copies of its own history by their leader epochs. Recovery can derive
    // those from local batches only.
    let awaits_epochs = is_copied && !log.has_epochs_below(end);
    mutate!(mutants, Mutant::DeleteBeforeEpochSync => let awaits_epochs = false);
    if awaits_epochs {
        return Decision::Wait;
    }
    let local = local_limits(config);
    mutate!(mutants, Mutant::HalveLocalRetention if is_copied
        => let local = local.map(|(name, limit)| (name, limit.div_euclid(2))));
    let mut decide = |limits, removal, expired: &dyn Fn(DeletionReason) -> Decision| {
        expire(
            log,
            oldest,
            check,
            (limits, removal),
            expired,
            time,
            mutants,
        )
    };
    let Some(tier) = tier else {
        return decide(local, Removal::Final, &Decision::Delete);
    };
    if is_copied && tier.oldest_copy == OldestCopy::Found(end) {
        return decide(local, Removal::Harmless, &Decision::Delete);
    }
    let total = if config.delete && !log.starts_remotely() {
        decide(total_limits(config), Removal::Final, &|reason| {
            Decision::AdvanceStart(end, reason)
        })
    } else {
        Decision::Keep
    };
    match total {
        Decision::Keep if is_copied => {
            decide(local, Removal::Harmless, &|_| Decision::FindCopy(end))
        }
        total => total,
    }
}

/// What the removal of a local segment means for its records.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Removal {
    /// They are gone.
    Final,
    /// They stay in the object store, or are below the log start already.
    Harmless,
}

/// Whether the oldest segment stays, however old its timestamps are.
fn outlives_timestamps(
    log: DurableLog<'_>,
    removal: Removal,
    time: ExpiryTime,
    mutants: &mut Mutants,
) -> bool {
    if removal == Removal::Harmless {
        return false;
    }
    let config = log.config();
    let is_recent =
        config.retention_from_arrival && log.oldest_arrival_age_ms(time) <= config.retention_ms;
    mutate!(mutants, Mutant::ExpireBackfillByTimestamp => let is_recent = false);
    let is_follower = log.role() == Role::Follower;
    mutate!(mutants, Mutant::ExpireOnFollower if !is_recent => let is_follower = false);
    is_recent || is_follower
}

/// Returns `expired` if the oldest segment exceeds one of the limits.
fn expire(
    log: DurableLog<'_>,
    oldest: &Segment,
    check: Check,
    ([(bytes_name, bytes_max), (ms_name, retention_ms)], removal): (Limits, Removal),
    expired: &dyn Fn(DeletionReason) -> Decision,
    time: ExpiryTime,
    mutants: &mut Mutants,
) -> Decision {
    let durable_size = log.size_bytes(check.size);
    mutate!(mutants, Mutant::ExpireByUnsyncedSize if bytes_max >= 0
        => let durable_size = Some(check.size.expected_bytes()));
    let mut is_excess = |size: u64| {
        let excess = u64::try_from(bytes_max).map_or(0, |limit| size.saturating_sub(limit));
        let leaves_enough = excess >= u64::from(oldest.size);
        mutate!(mutants, Mutant::DeleteOneSegmentTooMany if excess > 0 => let leaves_enough = true);
        excess > 0 && leaves_enough
    };
    let otherwise = match durable_size {
        Some(size) if is_excess(size) => {
            return expired(DeletionReason::Retention(bytes_name, bytes_max));
        }
        None if is_excess(check.size.expected_bytes()) => Decision::Sync,
        Some(_) | None => Decision::Keep,
    };
    if retention_ms < 0 || outlives_timestamps(log, removal, time, mutants) {
        return otherwise;
    }
    let is_old = |age_ms: i64| age_ms > retention_ms;
    // One flipped bit in a time index makes a segment look old. Unless its file is old too, the
    // batches are read first.
    let is_suspect = oldest.max_is_from_index && !is_old(time.age_ms(oldest.modified.0));
    let age_ms = newest_age_ms(log, oldest, retention_ms, time, mutants);
    mutate!(mutants, Mutant::TrustTimeIndex if age_ms.is_some_and(is_old)
        => let is_suspect = false);
    match age_ms {
        None => Decision::LoadTimestamp,
        Some(age_ms) if !is_old(age_ms) => otherwise,
        Some(_) if is_suspect => Decision::LoadTimestamp,
        Some(_) => expired(DeletionReason::Retention(ms_name, retention_ms)),
    }
}

/// Decides about a log's only segment.
///
/// A roll destroys nothing, so it needs no durable state. It syncs the segment, and so an idle log
/// with relaxed flushing gets its retention too.
pub fn decide_active(
    data: &Contents,
    check: Option<Check>,
    time: ExpiryTime,
    mutants: &mut Mutants,
) -> Decision {
    let (config, active, end) = (&data.config, &data.segments[0], data.offsets.end);
    if active.size == 0 || end > data.offsets.high_watermark {
        return Decision::Wait;
    }
    if !check.is_some_and(|check| may_expire(config, &check, end)) {
        return Decision::Keep;
    }
    let removal = if config.tiering.is_some() || end <= data.offsets.start {
        Removal::Harmless
    } else {
        Removal::Final
    };
    let log = DurableLog::of(data);
    match local_limits(config).map(|(_, value)| value) {
        [0, _] => Decision::Roll,
        [_, (..0)] => Decision::Keep,
        _ if outlives_timestamps(log, removal, time, mutants) => Decision::Keep,
        [_, retention_ms] => match newest_age_ms(log, active, retention_ms, time, mutants) {
            None if active.max.is_none() => Decision::LoadTimestamp,
            // The batches are read only from a closed segment.
            None => Decision::Roll,
            Some(age_ms) if age_ms > retention_ms => Decision::Roll,
            Some(_) => Decision::Keep,
        },
    }
}

fn may_expire(config: &LogConfig, check: &Check, end: Offset) -> bool {
    let has_retention = config.delete || config.tiering.is_some();
    has_retention && end <= check.high_watermark
}

/// The limits in bytes and in ms, each with the name of its property.
type Limits = [(&'static str, i64); 2];

/// The limits of the local segments.
fn local_limits(config: &LogConfig) -> Limits {
    match config.tiering {
        Some(local) => [
            (
                topic_key::LOCAL_RETENTION_BYTES.name,
                local.local_retention_bytes,
            ),
            (topic_key::LOCAL_RETENTION_MS.name, local.local_retention_ms),
        ],
        None => total_limits(config),
    }
}

fn total_limits(config: &LogConfig) -> Limits {
    [
        (topic_key::RETENTION_BYTES.name, config.retention_bytes),
        (topic_key::RETENTION_MS.name, config.retention_ms),
    ]
}

/// The minimum age of the oldest `segment` by its timestamps; `None` if they must be read first.
///
/// A producer's timestamp in the future keeps its segment, as in Kafka. That of a transaction marker
/// or of `LogAppendTime` is from a broker's wrong clock, and the arrival takes its place.
fn newest_age_ms(
    log: DurableLog<'_>,
    segment: &Segment,
    retention_ms: i64,
    time: ExpiryTime,
    mutants: &mut Mutants,
) -> Option<i64> {
    let largest = segment.largest_timestamp();
    mutate!(mutants, Mutant::ExpireByFirstTimestamp
        => let largest = largest.and(segment.first_timestamp).or(largest));
    let largest = largest?;
    if !time.is_future(largest) {
        return Some(time.age_ms(largest));
    }
    let arrival_age_ms = log.oldest_arrival_age_ms(time);
    if arrival_age_ms <= retention_ms {
        return Some(arrival_age_ms);
    }
    mutate!(mutants, Mutant::AwaitFutureTimeOfBroker => return Some(time.age_ms(largest)));
    Some(time.age_ms(segment.producer_max?).min(arrival_age_ms))
}

/// Reports a decision about the oldest segment, with the inputs of all rules of retention.
pub fn report(cx: &mut Cx<'_>, data: &Contents, decision: &Decision, check: Option<Check>) {
    let [oldest, next, ..] = data.segments.as_slice() else {
        return;
    };
    let (action, reason) = match decision {
        Decision::Delete(_) if next.base <= data.offsets.start => {
            ("deletes a segment", "it is below the log start")
        }
        Decision::Delete(_) => ("deletes a segment", "it exceeds the retention"),
        Decision::AdvanceStart(..) => ("expires a segment", "it exceeds the total retention"),
        Decision::Keep if check.is_some() => ("keeps its oldest segment", "it has not expired"),
        _ => return,
    };
    let now_ms = cx.expiry.ms();
    decision!(
        cx.out,
        data.identity.records(oldest.base..next.base),
        action,
        reason,
        segment_bytes = oldest.size,
        log_bytes = data.size_bytes(),
        retention_bytes = data.config.retention_bytes,
        oldest_record_age_ms = oldest.first_timestamp.map(|ms| now_ms.saturating_sub(ms)),
        newest_record_age_ms = oldest
            .largest_timestamp()
            .map(|ms| now_ms.saturating_sub(ms)),
        arrival_age_ms =
            (data.config.retention_from_arrival).then(|| now_ms.saturating_sub(oldest.modified.0)),
        is_follower = data.role == Role::Follower,
        age_from_index = oldest.max_is_from_index,
        retention_ms = data.config.retention_ms,
        high_watermark_at_check = check.map(|check| check.high_watermark),
        local_retention_bytes = data.config.tiering.map(|local| local.local_retention_bytes),
        local_retention_ms = data.config.tiering.map(|local| local.local_retention_ms),
        uploaded_end = data.tier.map(|tier| tier.copied_end)
    );
}

/// Removes the oldest segment, which is not active. Its files are renamed now, and unlinked after `file.delete.delay.ms`.
pub fn delete_oldest(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, reason: DeletionReason) {
    let segment = data.segments.remove(0);
    let (folder, base, next) = (data.folder(), segment.base, data.oldest_base());
    invariant!(
        cx.mutants,
        segment.sealed && !data.created_segments().is_empty(),
        "{}: deleting segment {base} before it is sealed and has a durable successor",
        data.identity.name()
    );
    invariant!(
        cx.mutants,
        next <= data.offsets.high_watermark.min(data.offsets.synced),
        "{}: deleting the offsets below {next}, but the high watermark is {} and the log is synced to {}",
        data.identity.name(),
        data.offsets.high_watermark,
        data.offsets.synced
    );
    if let Some(tier) = data.tier.filter(|_| data.config.tiering.is_some()) {
        invariant!(
            cx.mutants,
            next <= tier.durable_start || tier.oldest_copy == OldestCopy::Found(next),
            "{}: deleting the offsets below {next} before their remote copy is found, although the durable log start is {}",
            data.identity.name(),
            tier.durable_start
        );
    }
    invariant!(
        cx.mutants,
        DurableLog::of(data).is_deleted_below(next) || can_expire(&data.config),
        "{}: deleting the offsets below {next} from a log that starts at {} and retains everything",
        data.identity.name(),
        data.log_start()
    );
    data.offsets.start = data.offsets.start.max(next);
    mutate!(cx.mutants, Mutant::ForgetAbortedAtDeletion => {
        for aborted in Vec::from_iter(data.aborted.within(base, next).copied()) {
            data.aborted.remove(aborted.last);
        }
    });
    // The result of the segment's last read may still be on its way to a consumer, for which a tiered log keeps these records.
    data.aborted
        .truncate_start(if data.tier.is_some() { base } else { next });
    data.snapshots.remove(&base);
    cx.out.mark(Mark::RetentionDeletedSegment);
    cx.out.event(Event::from(DeletionEvent::Segment {
        log: data.identity.name(),
        offsets: base..next,
        bytes: segment.size.into(),
        reason,
    }));
    io.blocks.invalidate(data.id(), base..=base);
    if let Some(file) = segment.file {
        io.close_segment(cx, folder.dir, file);
    }
    // A power loss must not bring the segment back without these files, or recovery would forget
    // producers and aborted transactions.
    let last = [TRANSACTION_INDEX, PRODUCER_SNAPSHOT].map(|suffix| file_name(base, suffix));
    let rename = deleted_names(base).map(|(from, to)| folder.rename(from, to).if_exists());
    let sync_marker = folder.sync(cx.mutants);
    mutate!(cx.mutants, Mutant::DeleteSegmentBeforeItsMarker => let sync_marker = Vec::new());
    let sync_rename = folder.sync(cx.mutants);
    mutate!(cx.mutants, Mutant::TrustRemovalOfSegment => let sync_rename = Vec::new());
    let stages = [
        vec![folder.unlink(segment.length_marker().name())],
        sync_marker,
        rename.collect(),
        sync_rename,
        folder.unlink_all(
            last.into_iter()
                .chain(segment.checksums.iter().map(|marker| marker.name())),
        ),
    ];
    mutate!(cx.mutants, Mutant::UnlinkSideFilesBeforeSync => {
        let mut stages = stages;
        stages.swap(3, 4);
        return data.run(cx, io, stages, LogPlan::SegmentRemoved);
    });
    mutate!(cx.mutants, Mutant::RemoveSnapshotBeforeSegment => {
        let mut stages = stages;
        stages.rotate_right(1);
        return data.run(cx, io, stages, LogPlan::SegmentRemoved);
    });
    data.run(cx, io, stages, LogPlan::SegmentRemoved);
}

/// Whether any local segment of a topic may go before its records are deleted.
fn can_expire(config: &LogConfig) -> bool {
    let has_limit = config.retention_ms >= 0 || config.retention_bytes >= 0;
    config.tiering.is_some() || (config.delete && has_limit)
}

pub fn unlink_deleted(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, base: Offset) {
    let unlink = data
        .folder()
        .unlink_all(deleted_names(base).map(|(_, deleted)| deleted));
    data.run(cx, io, [unlink], LogPlan::SegmentUnlinked);
}

/// The names of a segment and its offset and time index, before and after its deletion.
fn deleted_names(base: Offset) -> impl Iterator<Item = (Name, Name)> {
    SEGMENT_FILES
        .into_iter()
        .filter(|suffix| *suffix != TRANSACTION_INDEX)
        .map(move |suffix| {
            let live = file_name(base, suffix);
            let deleted = name(format!("{live}.deleted"));
            (live, deleted)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_topic_with_a_limit_and_the_delete_policy_expires() {
        let expires = |delete, retention_ms, retention_bytes| {
            can_expire(&LogConfig {
                delete,
                retention_ms,
                retention_bytes,
                ..LogConfig::default()
            })
        };
        assert!(expires(true, 0, -1) && expires(true, -1, 0));
        assert!(!expires(true, -1, i64::MIN) && !expires(false, 0, 0));
    }
}

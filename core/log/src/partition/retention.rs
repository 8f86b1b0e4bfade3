//! Deletes old segments by time, by size, or because they are below the log start. Kafka's `UnifiedLog.deleteOldSegments`; KIP-107.
//!
//! Only the oldest segment is deleted, and only below the high watermark. Its removal is durable before the next one starts: otherwise a
//! power loss could bring back an older segment alone.

use trialog_base::invariant;
use trialog_base::io::{Cx, Name};
use trialog_base::mutant::Mutants;
use trialog_wire::ids::Offset;

use super::contents::Contents;
use crate::disk::{Io, LogPlan, Timer};
use crate::format::names::{PRODUCER_SNAPSHOT, SEGMENT_FILES, TRANSACTION_INDEX, file_name, name};
use crate::instrumentation::{Mark, Mutant};

/// The decision about the oldest segment.
pub enum Decision {
    Keep,
    /// It is not yet committed, synced and sealed.
    Wait,
    Delete,
    /// It has expired before its upload. The start of a tiered log does not follow from its files, so that moves first.
    AdvanceStart(Offset),
    /// It has expired but is active. It is deleted once it is sealed.
    Roll,
    /// Its maximum timestamp must first be read from its time index, or verified against its batches.
    LoadTimestamp,
}

/// Segments expire by time or size only if they end at or below `expires_below`.
pub fn decide(
    data: &Contents,
    expires_below: Option<Offset>,
    now_ms: i64,
    mutants: &mut Mutants,
) -> Decision {
    let (config, offsets) = (&data.config, &data.offsets);
    let Some(oldest) = data.segments.first() else {
        return Decision::Keep;
    };
    let (is_active, end) = (data.segments.len() == 1, data.end_of(oldest.base));
    let is_on_disk = match data.segments.get(1) {
        None => oldest.size > 0 && oldest.creating.is_none() && oldest.entry_synced,
        // The next segment's name preserves the log's offsets.
        Some(next) => oldest.sealed && next.entry_synced,
    };
    // The roll of an active segment syncs it.
    let synced = if is_active {
        offsets.durable
    } else {
        offsets.synced
    };
    if end > offsets.high_watermark.min(synced) || !is_on_disk {
        return Decision::Wait;
    }
    if !is_active && end <= data.log_start() {
        return match data.tier {
            Some(tier) if tier.durable_start < end => Decision::Wait,
            _ => Decision::Delete,
        };
    }
    if !(config.delete || data.tier.is_some())
        || !(Some(end) <= expires_below || mutants.has(Mutant::ExpireAtEveryRoll))
    {
        return Decision::Keep;
    }
    let expired = if is_active {
        Decision::Roll
    } else {
        Decision::Delete
    };
    let (expired, retention_bytes, retention_ms) = match data.tier.zip(config.tiering) {
        None => (expired, config.retention_bytes, config.retention_ms),
        Some((tier, local))
            if is_active
                || (end <= tier.copied_end && !mutants.has(Mutant::KeepUploadedSegments)) =>
        {
            (
                expired,
                local.local_retention_bytes,
                local.local_retention_ms,
            )
        }
        Some((tier, _)) if config.delete && tier.start == offsets.start => (
            Decision::AdvanceStart(end),
            config.retention_bytes,
            config.retention_ms,
        ),
        Some(_) => return Decision::Keep,
    };
    if let Ok(limit) = u64::try_from(retention_bytes) {
        let excess = data.size_bytes().saturating_sub(limit);
        let leaves_enough = excess >= u64::from(oldest.size);
        if excess > 0
            && (!is_active || limit == 0)
            && mutants.instead(Mutant::DeleteOneSegmentTooMany, leaves_enough, || true)
        {
            return expired;
        }
    }
    if retention_ms < 0 {
        return Decision::Keep;
    }
    let largest = oldest.largest_timestamp();
    let first = || largest.and(oldest.first_timestamp).or(largest);
    let is_old = |ms: i64| now_ms.saturating_sub(ms) > retention_ms;
    // One flipped bit in a time index makes a segment look old. Unless its file is old too, the batches are read first.
    let is_suspect = oldest.max_is_from_index && !is_active && !is_old(oldest.modified.0);
    match mutants.instead(Mutant::ExpireByFirstTimestamp, largest, first) {
        None => Decision::LoadTimestamp,
        Some(newest) if !is_old(newest) => Decision::Keep,
        Some(_) if is_suspect && !mutants.has(Mutant::TrustTimeIndex) => Decision::LoadTimestamp,
        Some(_) => expired,
    }
}

/// Removes the oldest segment, which is not active. Its files are renamed now, and unlinked after `file.delete.delay.ms`.
pub fn delete_oldest(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let segment = data.segments.remove(0);
    let (folder, base, next) = (data.folder(), segment.base, data.oldest_base());
    invariant!(
        cx.mutants,
        segment.sealed && data.segments.first().is_some_and(|next| next.entry_synced),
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
    data.offsets.start = data.offsets.start.max(next);
    // The result of the segment's last read may still be on its way to a consumer, for which a tiered log keeps these records.
    data.aborted
        .truncate_start(if data.tier.is_some() { base } else { next });
    data.snapshots.remove(&base);
    cx.out.mark(Mark::RetentionDeletedSegment);
    io.blocks.invalidate(data.id(), base..=base);
    if let Some(file) = segment.file {
        io.close_segment(cx, folder.dir, file);
    }
    // A power loss must not bring the segment back without these, or recovery would forget producers and aborted transactions.
    let last = [TRANSACTION_INDEX, PRODUCER_SNAPSHOT].map(|suffix| file_name(base, suffix));
    let rename = deleted_names(base).map(|(from, to)| folder.rename(from, to).if_exists());
    let stages = [
        rename.collect(),
        folder.sync_unless(Mutant::TrustRemovalOfSegment, cx.mutants),
        folder.unlink_all(last),
    ];
    data.run(cx, io, stages, LogPlan::SegmentRemoved);
    io.schedule.after(
        cx,
        data.config.file_delete_delay_ms,
        Timer::Unlink(data.id(), base),
    );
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

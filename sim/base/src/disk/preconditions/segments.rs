//! The deletion, truncation and replacement of segments.

use std::ops::Range;

use super::folder::{Folder, end_of};
use super::{Checked, checkpoints, journal_files, side_files};
use crate::disk::File;
use crate::disk::formats::{self, Target, file_name, split_name};

/// Retention renames the file `name` to `.deleted`.
pub(super) fn check_deletion(log: Folder<'_>, name: &str) -> Checked {
    let Some(base) = formats::segment_base(name).filter(|_| log.is_log()) else {
        return Ok(());
    };
    let next = log.segments().find(|(other, _)| *other > base);
    let Some((end, _)) = next.filter(|(_, next)| log.survives(next)) else {
        return Err("no synced name of a next segment preserves the log's offsets".to_owned());
    };
    check_lacks_length_markers(log, base..end)?;
    if log.is_metadata() {
        return side_files::check_metadata_snapshot_reaches(log, end);
    }
    let has_producers = (log.file(name))
        .is_some_and(|file| formats::batches(&file.durable, 0).any(|batch| batch.has_producer));
    require!(
        !has_producers || log.keeps_from(end, ".snapshot"),
        "no synced snapshot at or above offset {end} has its producers"
    );
    Ok(())
}

pub(super) fn check_unlink(log: Folder<'_>, name: &str) -> Checked {
    let Some((base, file)) = formats::segment_base(name).zip(log.file(name)) else {
        return Ok(());
    };
    let Some(first) = formats::batches(file.journaled.complete(&file.durable), 0).next() else {
        return Ok(());
    };
    // Apache Kafka commits a compacted segment by naming it `.log.swap`.
    let covers = |other: &str| {
        split_name(other).is_some_and(|(other_base, suffix)| {
            other_base < base && matches!(suffix, ".log" | ".log.swap")
        }) && (log.stable_file(other)).is_some_and(|file| end_of(&file.durable) > Some(base))
    };
    require!(
        is_truncated(log, first.end.offset) || log.names().rev().any(covers),
        "neither a truncation of its batches nor a compacted segment that covers them is synced"
    );
    Ok(())
}

/// Without a truncation, only a torn or rejected batch may go, and no mark has covered that.
pub(super) fn check_truncation(log: Folder<'_>, file: &File, len: u64) -> Checked {
    let marked = file.marked.bytes;
    if len >= marked as u64 || !log.is_log() {
        return Ok(());
    }
    let first = formats::batches(&file.durable, 0).find(|batch| batch.end.bytes as u64 > len);
    require!(
        first.is_none_or(|first| is_truncated(log, first.end.offset)),
        "the journal has marked {marked} bytes as synced, and no synced {} removes those batches",
        formats::TRUNCATION
    );
    Ok(())
}

/// `content` becomes `trialog-truncation`.
pub(super) fn check_truncation_record(log: Folder<'_>, content: &[u8]) -> Checked {
    let new = formats::truncation(content);
    if log.truncations().any(|old| old.count != new.count) {
        // The new count voids the log's journal entries.
        journal_files::check_is_drained(log)?;
    }
    match new.pending {
        Some(Target::All(start)) if log.is_metadata() => {
            side_files::check_metadata_snapshot_reaches(log, start)
        }
        Some(Target::All(_) | Target::To(_)) | None => Ok(()),
    }
}

/// The compacted segment `name` replaces the first of its group.
pub(super) fn check_swap(log: Folder<'_>, name: &str, output: &File) -> Checked {
    let Some(((base, _), end)) = split_name(name).zip(end_of(&output.durable)) else {
        return Ok(());
    };
    for evidence in [".index.swap", ".timeindex.swap"].map(|suffix| file_name(base, suffix)) {
        require!(
            log.survives(&evidence),
            "the name {evidence}, from which recovery completes the swap, is not synced"
        );
    }
    check_lacks_length_markers(log, base..end)?;
    let limit = log.contents("trialog-gaps").map(formats::gap_limit).min();
    let limit = limit.unwrap_or(0);
    let gap_end = last_new_gap_end(log, base..end, output);
    require!(
        limit >= gap_end,
        "it has a gap below offset {gap_end}, and the synced trialog-gaps permits gaps only below {limit}"
    );
    // An entry has a position in the old file. A mark is no protection, because the last records of
    // a journal can be lost unnoticed.
    let synced = checkpoints::proven_end(log);
    require!(
        synced >= end || !journal_files::has_entries(log, base..end),
        "the journal has batches of the old segments, and recovery may replay them from offset {synced} on"
    );
    Ok(())
}

/// The file `name` goes. If it is a `.swap` index, recovery no longer completes that swap.
pub(super) fn check_end_of_swap(log: Folder<'_>, name: &str) -> Checked {
    let Some((base, ".index.swap" | ".timeindex.swap")) = split_name(name) else {
        return Ok(());
    };
    let segment = file_name(base, ".log");
    let Some(file) = log.file(&segment) else {
        return Ok(());
    };
    let end = end_of(&file.durable).unwrap_or(base);
    require!(
        log.contents(&segment)
            .all(|version| version.len() == file.durable.len()),
        "the name of the compacted {segment} is not synced"
    );
    let mut others = log.possible_names().filter_map(formats::segment_base);
    match others.find(|other| base < *other && *other < end) {
        Some(other) => Err(format!(
            "the removal of segment {other}, which {segment} has replaced, is not synced"
        )),
        None => Ok(()),
    }
}

/// The end of the last gap in `output` at which the old segments with these `bases` have a batch, or 0.
fn last_new_gap_end(log: Folder<'_>, bases: Range<i64>, output: &File) -> i64 {
    let kept = Vec::from_iter(formats::batches(&output.durable, 0));
    let is_gap_end = |offset: &i64| {
        let index = kept.binary_search_by_key(offset, |batch| batch.base);
        index.is_ok_and(|index| index == 0 || kept[index - 1].end.offset < *offset)
    };
    let old = log.segments().filter(|(base, _)| bases.contains(base));
    let old = old.filter_map(|(_, name)| log.file(name));
    let batches = old.flat_map(|file| formats::batches(&file.durable, 0));
    let ends = batches.map(|batch| batch.end.offset);
    ends.filter(is_gap_end).max().unwrap_or(0)
}

/// Whether every recovery would remove the batch that ends at `end`.
fn is_truncated(log: Folder<'_>, end: i64) -> bool {
    log.truncations().all(|file| match file.pending {
        Some(Target::To(to)) => end > to,
        Some(Target::All(_)) => true,
        None => false,
    })
}

/// A marker that comes back makes its segment look lost or shortened.
fn check_lacks_length_markers(log: Folder<'_>, bases: Range<i64>) -> Checked {
    let is_marker =
        |name: &&str| formats::length_marker(name).is_some_and(|(base, _)| bases.contains(&base));
    match log.possible_names().find(is_marker) {
        Some(marker) => Err(format!("the removal of {marker} is not synced")),
        None => Ok(()),
    }
}

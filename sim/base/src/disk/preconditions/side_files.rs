//! The files that describe or summarize a log's batches: indexes, markers and snapshots.

use bytes::Buf;

use super::folder::Folder;
use super::{Checked, checkpoints};
use crate::disk::InodeId;
use crate::disk::formats::{file_name, split_name};

const OFFSET_ENTRY_LEN: usize = 8;
const TIME_ENTRY_LEN: usize = 12;
const ABORTED_ENTRY_LEN: usize = 34;
/// The position of the abort marker's offset in such an entry.
const MARKER_OFFSET_AT: usize = 18;

/// The producer snapshot or transaction index `name` goes. Its segment must not come back without it.
pub(super) fn check_unlink(log: Folder<'_>, name: &str) -> Checked {
    let Some((base, suffix)) = split_name(name) else {
        return Ok(());
    };
    let segment = file_name(base, ".log");
    let is_empty = log.contents(&segment).all(<[u8]>::is_empty);
    let is_truncating = log.truncations().all(|file| file.pending.is_some());
    if is_empty || is_truncating {
        return Ok(());
    }
    // A swap drops only the entries of transactions whose records an earlier pass has removed, and
    // the snapshots that a later one replaces.
    if log.names().any(|name| name.ends_with(".swap")) {
        let is_last = !log.names().any(|it| it > name && it.ends_with(".snapshot"));
        require!(
            suffix == ".txnindex" || is_last || log.keeps_from(base + 1, ".snapshot"),
            "no later snapshot is synced"
        );
        return Ok(());
    }
    let next = log.segments().find(|(other, _)| *other > base);
    // Recovery scans the segments from the recovery point on, and from the first without an index.
    let lacks_index =
        |(other, _): (i64, &str)| other <= base && !log.may_exist(&file_name(other, ".index"));
    let is_rebuilt = suffix == ".txnindex"
        && (next.is_none_or(|(next, _)| next >= checkpoints::recovery_point(log))
            || log.segments().any(lacks_index));
    // An interrupted swap leaves the index of the merged segment beside the first old one.
    let is_of_later_segments = |index: &[u8]| {
        let mut entries = index.as_chunks::<ABORTED_ENTRY_LEN>().0.iter();
        next.is_some_and(|(next, _)| entries.all(|it| (&it[MARKER_OFFSET_AT..]).get_i64() >= next))
    };
    require!(
        is_rebuilt || (suffix == ".txnindex" && log.contents(name).all(is_of_later_segments)),
        "a power loss may leave {segment}, which is neither being compacted nor truncated"
    );
    Ok(())
}

pub(super) fn check_metadata_snapshot_unlink(log: Folder<'_>, name: &str) -> Checked {
    let start = log.segments().next().map_or(0, |(base, _)| base);
    let replaces = |other: &str| {
        other != name && snapshot_end(other).is_some_and(|end| end >= start) && log.survives(other)
    };
    require!(
        log.names().any(replaces),
        "no other snapshot that reaches the log's start {start} is synced"
    );
    Ok(())
}

/// The metadata log loses its records below `end`.
pub(super) fn check_metadata_snapshot_reaches(log: Folder<'_>, end: i64) -> Checked {
    // The storage world has no quorum, and so no snapshots.
    let has_quorum = log.may_exist("quorum-state");
    require!(
        !has_quorum || end == 0 || log.keeps_from(end, ".checkpoint"),
        "no snapshot that reaches offset {end} is synced"
    );
    Ok(())
}

/// `entries` are written to an offset index in place. A rollback would not remove them.
pub(super) fn check_index_entries(log: Folder<'_>, index: InodeId, entries: &[u8]) -> Checked {
    let name = log.name_of(index).filter(|_| log.is_log());
    let base = name.and_then(|name| split_name(name.as_str()));
    let segment = base.and_then(|(base, _)| log.file(&file_name(base, ".log")));
    let Some((segment, position)) = segment.zip(entries.last_chunk()) else {
        return Ok(());
    };
    let (position, synced) = (u32::from_be_bytes(*position), segment.durable.len());
    require!(
        (position as usize) < synced,
        "an entry points at byte {position} of a segment that is synced to byte {synced}"
    );
    Ok(())
}

/// Recovery skips the batches that `snapshot` covers, and trusts the index entries that it omits.
pub(super) fn check_recovery_snapshot(log: Folder<'_>, snapshot: &[u8]) -> Checked {
    let Some(mut fields) = snapshot.get(2..26).filter(|_| log.is_log()) else {
        return Ok(());
    };
    let (offsets, times) = (fields.get_u32() as usize, fields.get_u32() as usize);
    let base = fields.get_i64();
    let batches_len = fields.get_u32() as usize + fields.get_u32() as usize;
    // Recovery uses only a snapshot of the active segment.
    if log
        .segments()
        .next_back()
        .is_some_and(|(last, _)| last > base)
    {
        return Ok(());
    }
    for (suffix, len) in [
        (".log", batches_len),
        (".index", offsets * OFFSET_ENTRY_LEN),
        (".timeindex", times * TIME_ENTRY_LEN),
    ] {
        let name = file_name(base, suffix);
        let synced = log.contents(&name).map(<[u8]>::len).min().unwrap_or(0);
        require!(
            synced >= len,
            "the snapshot relies on {len} bytes of {name}, of which {synced} are synced"
        );
    }
    Ok(())
}

pub(super) fn check_length_marker(log: Folder<'_>, base: i64, len: usize) -> Checked {
    let segment = file_name(base, ".log");
    match log.contents(&segment).find(|version| version.len() != len) {
        Some(version) if log.is_log() => Err(format!(
            "a power loss may leave {} bytes of {segment}",
            version.len()
        )),
        Some(_) | None => Ok(()),
    }
}

fn snapshot_end(name: &str) -> Option<i64> {
    let (end, suffix) = split_name(name)?;
    suffix.ends_with(".checkpoint").then_some(end)
}

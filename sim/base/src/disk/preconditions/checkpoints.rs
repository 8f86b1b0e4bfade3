//! The offset checkpoints of a log directory.

use super::Checked;
use super::folder::Folder;
use crate::disk::formats::{self, RECOVERY_POINTS, checkpointed, file_name};

const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
const START_OFFSETS: &str = "log-start-offset-checkpoint";

/// The lowest recovery point that a power loss can leave.
pub(super) fn recovery_point(log: Folder<'_>) -> i64 {
    let (name, files) = (log.name(), log.root().contents(RECOVERY_POINTS));
    let points = files.map(|file| checkpointed(file, name).unwrap_or(0));
    points.min().unwrap_or(0)
}

/// The offset below which every recovery knows, without the journal, that the log was synced.
pub(super) fn proven_end(log: Folder<'_>) -> i64 {
    let recorded = log.truncations().map(|file| file.synced).min();
    recorded.unwrap_or(0).max(recovery_point(log))
}

/// `content` becomes the recovery points.
pub(super) fn check_recovery_points(root: Folder<'_>, content: &[u8]) -> Checked {
    let previous = root.file(RECOVERY_POINTS);
    for (name, log) in root.logs() {
        let Some(point) = checkpointed(content, name) else {
            continue;
        };
        let old = previous.and_then(|file| checkpointed(&file.durable, name));
        let old = old.unwrap_or(0);
        if point == old || log.may_be_truncating() {
            continue;
        }
        require!(
            point > old,
            "that lowers the recovery point of {name} from {old} to {point} without a truncation"
        );
        check_synced_below(log, point)
            .map_err(|unmet| format!("{name} gets the recovery point {point}, and {unmet}"))?;
    }
    Ok(())
}

/// `content` becomes the log start offsets. A log without an entry starts at its first segment.
pub(super) fn check_start_offsets(root: Folder<'_>, content: &[u8]) -> Checked {
    let Some(previous) = root.file(START_OFFSETS) else {
        return Ok(());
    };
    for (name, log) in root.logs() {
        let Some(old) = checkpointed(&previous.durable, name) else {
            continue;
        };
        let start = checkpointed(content, name).unwrap_or_else(|| log.lowest_possible_base());
        require!(
            start >= old || log.may_be_truncating(),
            "a power loss may then move the start of {name} back from {old} to {start}"
        );
    }
    Ok(())
}

/// A new log gets its `partition.metadata`, so recovery will apply the entries with its name.
pub(super) fn check_has_no_entries(log: Folder<'_>) -> Checked {
    let (root, name) = (log.root(), log.name());
    for checkpoint in [RECOVERY_POINTS, START_OFFSETS, HIGH_WATERMARKS] {
        let files = root.contents(checkpoint);
        let offset = files.filter_map(|file| checkpointed(file, name)).max();
        let offset = offset.unwrap_or(0);
        require!(
            offset == 0,
            "{checkpoint} may still have the offset {offset} of an earlier log of that name"
        );
    }
    Ok(())
}

/// Recovery scans from the segment that has the last record below `point`, and trusts the rest.
fn check_synced_below(log: Folder<'_>, point: i64) -> Checked {
    let end = log.synced_end();
    require!(end >= point, "its segments are synced to offset {end}");
    let mut segments = log.segments().rev().filter(|(base, _)| *base < point);
    let scanned = segments.next().and_then(|(_, name)| log.file(name));
    let batches = formats::batches(scanned.map_or(&[], |file| &file.durable), 0);
    if let Some(last) = batches.take_while(|batch| batch.end.offset <= point).last() {
        let files = log.contents("leader-epoch-checkpoint");
        // A file without entries belongs to a log whose records are all deleted, or is rebuilt.
        let listed = files.filter_map(formats::last_epoch).min();
        require!(
            listed.is_none_or(|listed| listed >= last.epoch),
            "its leader epoch {} is not in the synced leader-epoch-checkpoint",
            last.epoch
        );
    }
    for (base, _) in segments {
        for name in [".index", ".timeindex"].map(|suffix| file_name(base, suffix)) {
            let is_synced = log.file(&name).is_none_or(|file| file.dirty.is_empty());
            require!(is_synced, "its {name} is not synced");
        }
    }
    Ok(())
}

//! The clean shutdown marker of a log directory, and the renames and removals of its folders.

use trialog_base::io::Name;

use super::folder::Folder;
use super::{Checked, checkpoints, journal_files};
use crate::disk::formats::{
    CLEAN_SHUTDOWN, JOURNAL_MARKER_PREFIX, JOURNAL_PREFIX, RECOVERY_SNAPSHOT, is_log, is_segment,
};

/// A start removes the files with these suffixes.
const LEFTOVERS: [&str; 4] = [".deleted", ".cleaned", ".swap", ".tmp"];

/// The next start skips recovery and its barrier.
pub(super) fn check_clean_shutdown(root: Folder<'_>) -> Checked {
    for (name, log) in root.logs() {
        journal_files::check_is_drained(log)
            .and_then(|()| check_is_synced(log))
            .map_err(|unmet| format!("in {name}, {unmet}"))?;
        if let Some(marker) =
            (log.possible_names()).find(|it| it.starts_with(JOURNAL_MARKER_PREFIX))
        {
            return Err(format!("the removal of {name}/{marker} is not synced"));
        }
        let (point, end) = (checkpoints::recovery_point(log), log.synced_end());
        require!(
            point >= end,
            "{name} ends at offset {end}, and its synced recovery point is {point}"
        );
    }
    Ok(())
}

/// The log grows, so a start must not skip its recovery.
pub(super) fn check_is_unclean(log: Folder<'_>) -> Checked {
    require!(
        !log.root().may_exist(CLEAN_SHUTDOWN),
        "the removal of the clean shutdown marker is not synced"
    );
    Ok(())
}

/// Without the marker, a start replays the journal files that it finds.
pub(super) fn check_marker_unlink(root: Folder<'_>) -> Checked {
    check_keeps_sign_of_last_run(root, CLEAN_SHUTDOWN)?;
    let first_inode = root.disk.preconditions.first_inode;
    let mut entries = root.dir.durable.iter();
    match entries.find(|(name, inode)| is_journal(name.as_str()) && **inode < first_inode) {
        Some((name, _)) => Err(format!("the removal of the outdated {name} is not synced")),
        None => Ok(()),
    }
}

/// The file `name` goes. With neither a marker nor a journal, Apache Kafka seems to have crashed.
pub(super) fn check_keeps_sign_of_last_run(root: Folder<'_>, name: &str) -> Checked {
    let is_sign = |other: &str| other != name && (other == CLEAN_SHUTDOWN || is_journal(other));
    require!(
        root.names()
            .any(|other| is_sign(other) && root.survives(other)),
        "a power loss may then leave neither a journal file nor a clean shutdown marker"
    );
    Ok(())
}

/// The directory `folder` gets another name.
pub(super) fn check_rename(folder: Folder<'_>, from: &str, to: &str) -> Checked {
    if from.ends_with("-future") && is_log(to) {
        check_is_synced(folder)?;
        let originals = folder.roots().filter_map(|root| root.log(to));
        let mut results = originals.map(|original| check_is_copy(folder, original));
        let first = results.next().unwrap_or(Ok(()));
        return results.find(Result::is_ok).unwrap_or(first);
    }
    Ok(())
}

/// A sync of `root` makes the original of a move a deleted log. The rename itself is too early to
/// tell: if the replica is deleted during the switch, the rename of its copy follows at once.
pub(super) fn check_retirements(root: Folder<'_>) -> Checked {
    let changes = root.dir.changes.iter();
    for (_, inode) in changes.filter(|(name, _)| name.as_str().ends_with("-delete")) {
        let Some(log) = inode.and_then(|inode| root.synced_name_of(inode)) else {
            continue;
        };
        let is_promoting = |other: Folder<'_>| {
            let copy = other.dir.now.get(log);
            let former = copy.and_then(|copy| other.synced_name_of(*copy));
            let index = other.disk.root_of_inode(other.inode);
            // The node cannot delete the copy in a failed directory.
            former.is_some_and(|former| former != log && former.as_str().ends_with("-future"))
                && !other.is_being_removed(log.as_str())
                && !other.disk.is_marked_failed(index)
        };
        let mut others = root.roots().filter(|other| other.inode != root.inode);
        require!(
            !others.any(is_promoting),
            "that deletes {log}, and the name of its copy in another log directory is not synced"
        );
    }
    Ok(())
}

/// The log that `folder` may become again, because its rename is not synced.
pub(super) fn name_after_power_loss(folder: Folder<'_>) -> Option<&Name> {
    let former = folder.root().synced_name_of(folder.inode)?;
    // The directory of an interrupted creation is only discarded again.
    let mut segments = folder.segments().filter_map(|(_, name)| folder.file(name));
    let is_renamed_log = is_log(former.as_str()) && !folder.is_log();
    (is_renamed_log && segments.any(|segment| !segment.durable.is_empty())).then_some(former)
}

/// The file `name` of a deleted log, a stray or the copy of a move goes.
pub(super) fn check_retired_unlink(folder: Folder<'_>, name: &str) -> Checked {
    if is_segment(name) && folder.name().ends_with("-stray") {
        let is_tail = |name: &&str| name.starts_with("trialog-tail-") && !name.ends_with(".tmp");
        for tail in folder.names().filter(is_tail) {
            require!(folder.survives(tail), "the name {tail} is not synced");
        }
    }
    Ok(())
}

fn check_is_copy(copy: Folder<'_>, original: Folder<'_>) -> Checked {
    for (_, name) in original.segments() {
        let expected = original.file(name);
        let expected = expected.map_or(&[][..], |file| file.journaled.complete(&file.cache));
        let found = copy.contents(name).next().unwrap_or_default();
        require!(
            found == expected,
            "the {} synced bytes of its {name} differ from the {} of the original",
            found.len(),
            expected.len()
        );
    }
    Ok(())
}

/// Whether the names and contents of all files that a start relies on are synced.
fn check_is_synced(folder: Folder<'_>) -> Checked {
    let matters = |name: &Name| {
        let name = name.as_str();
        name != RECOVERY_SNAPSHOT && !LEFTOVERS.iter().any(|suffix| name.ends_with(suffix))
    };
    if let Some((name, _)) = folder.dir.changes.iter().find(|(name, _)| matters(name)) {
        return Err(format!("the directory entry of {name} is not synced"));
    }
    for (name, inode) in folder.dir.now.iter().filter(|(name, _)| matters(name)) {
        require!(folder.disk.is_file_synced(*inode), "{name} is not synced");
    }
    Ok(())
}

fn is_journal(name: &str) -> bool {
    name.starts_with(JOURNAL_PREFIX)
}

//! Keeps a log offline if it may lack acknowledged records, because its journal is damaged or
//! missing. Such a log counts as corrupt, so its replica is repaired.
//!
//! Its files are not changed. The evidence stays on disk, so each start reaches the same result
//! until the replica is repaired, the missing files are put back, or an operator accepts the loss.

use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::LogId;

use crate::directory::Directory;
use crate::disk::Io;
use crate::format::journal_check::{REMEDY, Verdict};
use crate::format::journal_marker::JournalId;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::{Log, Logs};

/// Takes an identified log offline if it has the marker of a journal that is not intact. Returns
/// whether it did. That precedes the replay, whose marks would void a journal that is put back.
pub(super) fn reject_if_journal_is_lost(
    cx: &mut Cx<'_>,
    io: &mut Io,
    logs: &mut Logs,
    dirs: &[Directory],
    id: LogId,
) -> bool {
    let Some(log) = logs.get_mut(id) else {
        return false;
    };
    let mut markers = dirs[log.dir()]
        .markers
        .inherited
        .get(&id)
        .into_iter()
        .flatten();
    let Some(cause) = markers.find_map(|journal| cause_of_loss(io, dirs, *journal)) else {
        return false;
    };
    mutate!(cx.mutants, Mutant::TrustDamagedJournal => return false);
    cx.out.mark(Mark::JournalLossDetected);
    let path = log.identity().path(io);
    let message = format!("{path} may lack acknowledged records, because {cause}. {REMEDY}");
    log.on_corruption(cx, io, message);
    true
}

/// Whether the journal's entries for a log may be those of an earlier replica of its partition.
///
/// A rollback of the journal's volume brings back files that were retired, so no truncation count
/// voids them. A log without a marker needs no entry, and then takes none.
pub(super) fn has_outdated_entries(io: &Io, directory: &Directory, log: &Log) -> bool {
    let markers = directory.markers.inherited.get(&log.identity().id);
    let check = directory
        .startup
        .as_ref()
        .and_then(|startup| startup.check());
    io.volumes[log.dir()].has_separate_journal()
        && markers.is_none_or(Vec::is_empty)
        && check.is_some_and(|check| {
            let newest = check.manifest.journals.last();
            newest.is_some_and(|journal| check.verdict(journal.id) != Verdict::Intact)
        })
}

/// Why a journal cannot be trusted; `None` if some log directory has it intact.
fn cause_of_loss(io: &Io, dirs: &[Directory], journal: JournalId) -> Option<String> {
    for (dir, directory) in dirs.iter().enumerate() {
        let startup = directory.startup.as_ref().filter(|_| !io.has_failed(dir));
        match startup.and_then(|startup| Some(startup.check()?.verdict(journal))) {
            Some(Verdict::Intact) => return None,
            Some(Verdict::Damaged(damage)) => {
                let path = io.volumes[dir].journal_path();
                return Some(format!("the journal of {path} is damaged ({damage})"));
            }
            Some(Verdict::Absent) | None => {}
        }
    }
    Some("no log directory has the journal that it used before a crash: the journal was deleted, or the partition was moved away from it. If you have that log directory, move the partition back, list the directory in log.dirs and restart the node".to_owned())
}

/// Ends the startup of all directories, once every log is open or offline. Returns false while the
/// markers of the recovered logs are being removed: no journal may be retired before them.
pub(super) fn finish_startup(
    cx: &mut Cx<'_>,
    io: &mut Io,
    logs: &mut Logs,
    dirs: &mut [Directory],
) -> bool {
    let mut is_done = true;
    for directory in dirs.iter_mut() {
        is_done &= directory.markers.remove_inherited(cx, io, logs);
    }
    if !is_done {
        return false;
    }
    let markers = dirs.iter().flat_map(|dir| dir.markers.inherited.values());
    let needed = set_of(markers.flatten().copied());
    for directory in dirs {
        directory.finish_startup(cx.mutants, io, logs, &needed);
    }
    true
}

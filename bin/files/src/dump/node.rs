//! The log directories of one node, for the checks that span them: a log's journal may be in any of
//! them, and so may a log that a manifest lists. The rules are those of a start
//! (`core/log/src/store/completeness.rs`).

use std::path::{Path, PathBuf};

use trialog_log::format::LogKey;
use trialog_log::format::journal_check::Verdict;
use trialog_log::format::journal_marker::{self, JournalId};
use trialog_log::format::names::METADATA_LOG;
use trialog_metadata::Image;
use trialog_wire::ids::{Offset, Uuid};

use super::files::{self, Listing};
use super::log_dir::LogDir;

const NO_JOURNAL: &str = "no log directory has the journal that it used before a crash: the journal was deleted, or the partition was moved away from it";

/// A log that a manifest lists, and that no log directory has.
pub struct Vanished {
    pub path: PathBuf,
    pub key: LogKey,
}

/// Why the log in `dir` may lack records that only a journal had. `dirs` includes `dir`.
pub fn lost_journal(log: &Listing, dir: &LogDir, dirs: &[LogDir]) -> Option<String> {
    let markers = log.names.iter();
    let markers = markers.filter_map(|name| journal_marker::parse(name));
    let unmarked = dir.journal.check.unmarked;
    let unmarked = unmarked.filter(|_| files::name(&log.path) != METADATA_LOG);
    markers.chain(unmarked).find_map(|id| damage(id, dirs))
}

fn damage(journal: JournalId, dirs: &[LogDir]) -> Option<String> {
    for dir in dirs {
        match dir.journal.check.verdict(journal) {
            Verdict::Intact => return None,
            Verdict::Damaged(damage) => {
                let path = dir.listing.path.display();
                return Some(format!("the journal of {path} is damaged ({damage})"));
            }
            Verdict::Absent => {}
        }
    }
    Some(NO_JOURNAL.to_owned())
}

/// Another log directory whose journal has batches of the log in `dir`, and the end of those.
pub fn journaled_elsewhere<'a>(
    log: &Path,
    dir: &LogDir,
    dirs: &'a [LogDir],
) -> Option<(&'a Path, Offset)> {
    let mut others = dirs.iter().filter(|other| {
        let is_duplicate = other.listing.names.contains(files::name(log));
        other.listing.path != dir.listing.path && !is_duplicate
    });
    others.find_map(|other| {
        let (last, _) = other.journaled(log)?.entries.pop()?;
        Some((other.listing.path.as_path(), last.log.end))
    })
}

/// The logs that have vanished from `dir`. With an `image`, only those that are still assigned to
/// the node.
pub fn vanished(dir: &LogDir, dirs: &[LogDir], image: Option<&Image>) -> Vec<Vanished> {
    let is_assigned = |(topic_id, index): LogKey| {
        image.zip(dir.meta.node_id).is_none_or(|(image, node)| {
            let state = image.topics.partition(topic_id, index.0);
            state.is_some_and(|state| state.replicas.contains(&node))
        })
    };
    let logs = dir.journal.check.manifest.logs.iter();
    let vanished = logs.filter_map(|(key, topic)| {
        let name = format!("{topic}-{}", key.1);
        // A start discards an empty directory as that of an interrupted creation.
        let exists = dirs.iter().any(|dir| {
            let is_empty = |log: Listing| log.names.is_empty();
            dir.listing.names.contains(&name)
                && !Listing::read(&dir.listing.path.join(&name)).is_ok_and(is_empty)
        });
        // The name comes from a file, and must not lead out of the directory.
        let is_valid = key.0 != Uuid::METADATA_TOPIC && !name.contains('/');
        (!exists && is_valid && is_assigned(*key)).then(|| Vanished {
            path: dir.listing.path.join(name),
            key: *key,
        })
    });
    vanished.collect()
}

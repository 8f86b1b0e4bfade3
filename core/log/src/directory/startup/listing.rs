//! The entries that a start finds in a log directory, and what their names alone show.

use std::collections::BTreeSet;
use std::mem::take;

use trialog_base::event::Level;
use trialog_base::io::{Cx, Entry, Name};

use crate::directory::discard::Previous;
use crate::disk::{Io, StartFile};
use crate::format::checkpoint::{self, CheckpointKind};
use crate::format::journal_link::{self, JournalLink};
use crate::format::names::{
    DELETE_SUFFIX, FUTURE_SUFFIX, RESERVE, parse_log_name, parse_stray_name, parse_tagged_name,
};
use crate::format::{frontier, index_intervals, journal, manifest};
use crate::verdict::LastRun;

#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The directories of the logs that have not been opened yet.
    pub unopened: BTreeSet<String>,
    /// The numbers of the journal files, in ascending order. After a crash with a link, they are
    /// those in the linked folder.
    pub journal_numbers: Vec<u64>,
    /// The numbers of the frontier files, in ascending order.
    pub frontier_numbers: Vec<u64>,
    /// The manifest exists and, once it has been read, is intact.
    pub has_manifest: bool,
    /// The link to a journal on another volume exists.
    pub has_link: bool,
    pub(super) has_reserve: bool,
    has_clean_marker: bool,
    has_index_intervals: bool,
    leftovers: Leftovers,
}

/// The subdirectories that hold no log of this broker.
#[derive(Clone, Debug, Default)]
pub struct Leftovers {
    /// Those of deleted logs.
    pub deleted: Vec<Name>,
    /// Those of interrupted moves.
    pub futures: Vec<Name>,
    /// The `-stray` directories.
    pub set_aside: Vec<Name>,
}

impl Listing {
    pub(super) fn add_entry(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize, entry: Entry) {
        let text = entry.name.as_str();
        if text == journal_link::FILE {
            self.has_link = true;
        } else if !entry.dir {
            self.has_clean_marker |= text == checkpoint::CLEAN_SHUTDOWN;
            self.has_manifest |= text == manifest::FILE;
            self.has_reserve |= text == RESERVE;
            self.has_index_intervals |= text == index_intervals::FILE;
            self.frontier_numbers.extend(frontier::number(text));
            self.journal_numbers.extend(journal::number(text));
        } else if text.ends_with(DELETE_SUFFIX) {
            self.leftovers.deleted.push(entry.name);
        } else if parse_tagged_name(text, FUTURE_SUFFIX).is_some() {
            self.leftovers.futures.push(entry.name);
        } else if parse_stray_name(text).is_some() {
            self.leftovers.set_aside.push(entry.name);
        } else if parse_log_name(text).is_some() {
            self.unopened.insert(text.to_owned());
        } else {
            io.report(
                cx,
                Level::Warn,
                format!(
                    "ignoring {}/{text}: not a partition directory",
                    io.path(dir)
                ),
            );
        }
    }

    /// Call after the last entry. Returns the files to read. Of the journal's files it returns only
    /// the first, or the link.
    pub(super) fn select_files(&mut self) -> Vec<StartFile> {
        let frontiers = self.frontier_numbers.iter().copied();
        let mut files = vec![StartFile::MetaProperties];
        files.extend(CheckpointKind::ALL.map(StartFile::Checkpoint));
        files.push(StartFile::Incarnations);
        files.extend(self.has_manifest.then_some(StartFile::Manifest));
        files.extend(self.has_clean_marker.then_some(StartFile::CleanShutdown));
        files.extend(frontiers.map(StartFile::Frontier));
        files.extend(
            self.has_index_intervals
                .then_some(StartFile::IndexIntervals),
        );
        // A clean shutdown makes the journal obsolete.
        if self.has_clean_marker {
            return files;
        }
        if self.has_link {
            self.journal_numbers.clear();
            files.push(StartFile::Journal(journal_link::NUMBER));
        }
        files.extend(
            self.journal_numbers
                .first()
                .copied()
                .map(StartFile::Journal),
        );
        files
    }

    /// Final once the journal has been found.
    pub fn last_run(&self) -> LastRun {
        LastRun::of_directory(self.has_clean_marker, self.has_trialog_files())
    }

    pub fn was_clean(&self) -> bool {
        self.has_clean_marker
    }

    /// Whether journal or frontier files show that Trialog, and not Apache Kafka, wrote the logs last.
    pub(super) fn has_trialog_files(&self) -> bool {
        let has_files = !self.frontier_numbers.is_empty() || !self.journal_numbers.is_empty();
        has_files && !self.frontier_numbers.contains(&frontier::AFTER_KAFKA)
    }

    /// `link` is the content of the link, if that was needed and is intact.
    pub(super) fn previous_journal(
        &self,
        io: &Io,
        link: Option<JournalLink>,
        is_locked: bool,
    ) -> Previous {
        // A locked directory has had a journal, so it may be only the link that is lost.
        let may_lack_link = is_locked && io.journal_dir.is_some();
        if self.has_clean_marker {
            Previous::Nothing
        } else if !self.journal_numbers.is_empty() {
            Previous::WithLogs
        } else if self.has_link || may_lack_link {
            Previous::Separate(link)
        } else {
            Previous::Nothing
        }
    }

    pub(super) fn take_leftovers(&mut self) -> Leftovers {
        take(&mut self.leftovers)
    }
}

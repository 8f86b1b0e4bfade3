//! The phases of a log directory's start, and all transitions between them.
//!
//! A phase ends only when none of its operations is in flight, so a completion in another phase is
//! a bug. The directory may fail in any phase. The start then stays where it is, and may be ended
//! from there.
//!
//! The node may also stop in any phase. The start may then still advance and change the disk, for
//! example create the journal and remove the clean shutdown marker. That is safe: each of its plans
//! may be interrupted at any step, and a directory whose start has not ended gets no new marker.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, take};

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_base::event::Level;
use trialog_base::io::{Cx, Entry, Name};
use trialog_wire::ids::{LogId, Uuid};

use super::listing::{Leftovers, Listing};
use super::loading::{Loaded, Loading};
use crate::directory::checkpoints::Checkpoints;
use crate::directory::discard::Previous;
use crate::directory::journal_files::file_name;
use crate::directory::journal_search::JournalSearch;
use crate::disk::{DiskResult, FileUse, Folder, Io, StartFile, Task};
use crate::format::LogKey;
use crate::format::checkpoint::CheckpointKind;
use crate::format::frontier::{self, Prover};
use crate::format::journal_check::{Found, JournalCheck, Verdict};
use crate::format::journal_marker::JournalId;
use crate::format::journal_summary::{JournalSummary, JournaledLog};
use crate::format::manifest::ListedJournal;
use crate::format::names::name;
use crate::instrumentation::Mark;
use crate::partition::Logs;
use crate::types::LogEvent;

/// Exists until every log of the node is open or offline.
///
/// The fields beside the phase are what the other directories need to know, even of one that has
/// failed halfway.
#[derive(Clone, Debug)]
pub struct Startup {
    root: Folder,
    phase: Phase,
    pub listing: Listing,
    /// Where the last run has left its journal, once the small files are loaded.
    pub(in crate::directory) previous_journal: Option<Previous>,
    /// The marks and entries of the logs that recovery has not identified yet.
    pub journal: JournalSummary,
    /// The logs that went offline, of this directory or with batches in its journal.
    pub offline_logs: Vec<LogId>,
}

/// In their order. A journal that is beside the logs skips the two phases with a search.
#[derive(Clone, Debug)]
enum Phase {
    Listing,
    /// Reads the small files, and the journal if that is beside the logs.
    Loading(Loading),
    /// Lists the directory's folder in `trialog.journal.dir`.
    FindingJournal(Loaded, JournalSearch),
    /// Reads the journal files in that folder.
    ReadingJournal(Loaded, JournalSearch),
    /// Compares the journal and the checkpoints with the manifest. It first adds any frontier files
    /// of a release up to 0.3.0 to the summary of the journal; only those take more than one step.
    CheckingEvidence(Loaded, Option<JournalSearch>, Prover),
    /// Creates the first file of a new journal, and removes the clean shutdown marker.
    CreatingJournal(Opening),
    OpeningLogs(Opening),
    /// A [`LogEvent::Fatal`] stops the node.
    Rejected,
}

/// What the recovery of the logs needs.
#[derive(Clone, Debug)]
struct Opening {
    /// The comparison of the journal files with the manifest.
    check: JournalCheck,
    /// The sync of the file system has succeeded.
    is_synced: bool,
    /// For each identified log, the incarnation of its marks and entries.
    sources: BTreeMap<LogId, u64>,
}

/// What the creation of the new journal needs.
pub struct Checked {
    /// The journals that the next manifest must keep, because they have files or have only now been
    /// listed.
    pub journals: Vec<ListedJournal>,
    /// The logs in the manifest, with their topic names.
    pub listed_logs: BTreeMap<LogKey, String>,
    /// A damaged journal whose marker no log has.
    pub unmarked: Option<JournalId>,
    /// Apache Kafka wrote the logs, and its recovery points may not cover them.
    pub is_foreign: bool,
    /// The highest number that a journal file may have had.
    pub last_number: u64,
    /// Set if the journal is in `trialog.journal.dir`.
    pub search: Option<JournalSearch>,
}

/// Whether all journal files have been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JournalRead {
    Continues,
    Complete,
}

impl Startup {
    pub fn new(root: Folder) -> Startup {
        Startup {
            root,
            phase: Phase::Listing,
            listing: Listing::default(),
            previous_journal: None,
            journal: JournalSummary::default(),
            offline_logs: Vec::new(),
        }
    }

    pub fn add_entries(&mut self, cx: &mut Cx<'_>, io: &Io, entries: Vec<Entry>) {
        if !matches!(self.phase, Phase::Listing) {
            self.phase.reject("a page of the listing");
        }
        for entry in entries {
            self.listing.add_entry(cx, io, self.root.dir, entry);
        }
    }

    /// Call after the last page of the listing.
    pub fn start_loading(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.phase = match &self.phase {
            Phase::Listing => Phase::Loading(Loading::start(cx, io, self.root, &mut self.listing)),
            phase => phase.reject("the end of the listing"),
        };
    }

    pub fn loading(&mut self) -> &mut Loading {
        match &mut self.phase {
            Phase::Loading(loading) => loading,
            phase => phase.reject("a small file"),
        }
    }

    pub fn add_manifest(&mut self, cx: &mut Cx<'_>, io: &Io, content: &[u8]) {
        let dir = self.root.dir;
        self.listing.has_manifest = self.loading().add_manifest(cx, io, dir, content);
    }

    /// Adds a journal file and reads the next, so that only batches that may need a replay stay in
    /// memory. The error names a file of a later release.
    pub fn add_journal_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        number: u64,
        content: &Bytes,
    ) -> Result<JournalRead, String> {
        if !matches!(self.phase, Phase::Loading(_) | Phase::ReadingJournal(..)) {
            self.phase.reject("a journal file");
        }
        // `check_evidence` finds the damage.
        _ = self.journal.add_file(number, content, cx.mutants);
        let mut numbers = self.listing.journal_numbers.iter();
        if let Some(next) = numbers.find(|next| **next > number) {
            self.read_journal_file(cx, io, *next);
            return Ok(JournalRead::Continues);
        }
        let unreadable = self.journal.unreadable.take();
        unreadable.map_or(Ok(JournalRead::Complete), Err)
    }

    fn read_journal_file(&self, cx: &mut Cx<'_>, io: &mut Io, number: u64) {
        let folder = io.volumes[self.root.dir].journal_folder();
        let file = StartFile::Journal(number);
        io.read_file(cx, folder, file.name(), FileUse::Startup(file));
    }

    /// A small file, the sync of the file system, or the last journal file is done. `id` and
    /// `is_locked` are from `meta.properties`.
    pub fn on_loaded(&mut self, cx: &mut Cx<'_>, io: &mut Io, id: Option<Uuid>, is_locked: bool) {
        self.phase = match replace(&mut self.phase, Phase::Rejected) {
            Phase::Loading(mut loading) if loading.pending > 1 => {
                loading.pending -= 1;
                Phase::Loading(loading)
            }
            Phase::Loading(loading) => {
                let next = self.find_journal(cx, io, loading, id, is_locked);
                next.unwrap_or_else(|message| {
                    io.notify(LogEvent::Fatal(message));
                    Phase::Rejected
                })
            }
            Phase::ReadingJournal(loaded, search) => self.start_check(loaded, Some(search)),
            phase => phase.reject("a loaded file"),
        };
    }

    /// The error is a message for the operator.
    fn find_journal(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        loading: Loading,
        id: Option<Uuid>,
        is_locked: bool,
    ) -> Result<Phase, String> {
        if !loading.is_formatted {
            return Err(format!(
                "log directory {} is not formatted: it has no meta.properties. Run `trialog format` first",
                io.path(self.root.dir)
            ));
        }
        let previous = self.listing.previous_journal(io, loading.link, is_locked);
        self.previous_journal = Some(previous.clone());
        Ok(
            match JournalSearch::start(cx, io, self.root.dir, id, previous)? {
                Some(search) => Phase::FindingJournal(loading.loaded, search),
                None => self.start_check(loading.loaded, None),
            },
        )
    }

    /// Returns the journal's folder, once the search has succeeded.
    pub fn on_searched(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        result: DiskResult,
    ) -> Option<Folder> {
        let (loaded, mut search) = match replace(&mut self.phase, Phase::Rejected) {
            Phase::FindingJournal(loaded, search) => (loaded, search),
            phase => phase.reject("a step of the search for the journal"),
        };
        let Some(numbers) = search.on_disk(cx, io, result) else {
            self.phase = Phase::FindingJournal(loaded, search);
            return None;
        };
        self.phase = if let Some(first) = numbers.first() {
            self.read_journal_file(cx, io, *first);
            self.listing.journal_numbers = numbers;
            Phase::ReadingJournal(loaded, search)
        } else {
            self.start_check(loaded, Some(search))
        };
        Some(io.volumes[self.root.dir].journal_folder())
    }

    fn start_check(&self, mut loaded: Loaded, search: Option<JournalSearch>) -> Phase {
        let mut files = take(&mut loaded.frontier_files);
        // A clean shutdown makes them obsolete.
        if self.listing.was_clean() {
            files.clear();
        }
        Phase::CheckingEvidence(loaded, search, Prover::new(files))
    }

    /// Whether all files are in memory, so that [`Startup::check_evidence`] is next.
    pub fn has_read_evidence(&self) -> bool {
        matches!(self.phase, Phase::CheckingEvidence(..))
    }

    /// Converts a chunk of the frontier files. After the last one, compares the checkpoints and the
    /// journal with the manifest. The caller must then create the new journal.
    pub fn check_evidence(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        checkpoints: &mut Checkpoints,
        is_locked: bool,
    ) -> Option<Checked> {
        let (loaded, search, mut prover) = match replace(&mut self.phase, Phase::Rejected) {
            Phase::CheckingEvidence(loaded, search, prover) => (loaded, search, prover),
            phase => phase.reject("a check of the evidence"),
        };
        let Some(marks) = prover.next_chunk(Logs::CHUNK) else {
            self.phase = Phase::CheckingEvidence(loaded, search, prover);
            io.schedule.resume(Task::CheckEvidence(self.root.dir));
            return None;
        };
        self.journal.add_frontier(marks);
        cx.out.mark(if self.listing.was_clean() {
            Mark::CleanStart
        } else {
            Mark::UncleanStart
        });
        loaded.check_start_offsets(cx, io, self.root.dir, checkpoints);
        let found = Found {
            is_clean: self.listing.was_clean(),
            is_locked,
            has_reserve: self.listing.has_reserve,
        };
        let mut check = JournalCheck::new(loaded.manifest, &self.journal, found);
        self.report_unmarked_damage(cx, io, &check);
        let checked = Checked {
            journals: kept_journals(&check),
            listed_logs: take(&mut check.manifest.logs),
            unmarked: check.unmarked,
            is_foreign: self.is_foreign(checkpoints),
            last_number: self.last_journal_number(&check, search.as_ref()),
            search,
        };
        self.phase = Phase::CreatingJournal(Opening {
            check,
            is_synced: loaded.is_synced,
            sources: BTreeMap::new(),
        });
        Some(checked)
    }

    fn report_unmarked_damage(&self, cx: &mut Cx<'_>, io: &Io, check: &JournalCheck) {
        if let Some(Verdict::Damaged(damage)) = check.unmarked.map(|id| check.verdict(id)) {
            let message = format!(
                "the journal of {} is damaged ({damage}), and nothing shows which partitions used it: all of them go offline",
                io.path(self.root.dir)
            );
            io.report(cx, Level::Error, message);
        }
    }

    fn is_foreign(&self, checkpoints: &Checkpoints) -> bool {
        let mut recovery_points = checkpoints.orphans(CheckpointKind::RecoveryPoints);
        let is_checkpointed = self.listing.was_clean() && recovery_points.next().is_some();
        !self.listing.has_trialog_files() && !self.listing.unopened.is_empty() && !is_checkpointed
    }

    fn last_journal_number(&self, check: &JournalCheck, search: Option<&JournalSearch>) -> u64 {
        let found = self.listing.journal_numbers.iter().copied();
        let listed = check.manifest.journals.iter();
        let listed = listed.map(|journal| *journal.numbers.end());
        match search {
            Some(search) => search.last_number(found.chain(listed)),
            None => found.max().unwrap_or(0),
        }
    }

    pub fn on_journal_created(&mut self) -> Leftovers {
        self.phase = match replace(&mut self.phase, Phase::Rejected) {
            Phase::CreatingJournal(opening) => Phase::OpeningLogs(opening),
            phase => phase.reject("the new journal"),
        };
        self.listing.take_leftovers()
    }

    /// Asserts that the directory's logs may be opened, or that it has failed.
    pub fn assert_settled(&self, io: &Io, event: &str) {
        if !matches!(self.phase, Phase::OpeningLogs(_)) && !io.has_failed(self.root.dir) {
            self.phase.reject(event);
        }
    }

    /// The comparison of the journal files with the manifest; `None` if it has not been made.
    pub fn check(&self) -> Option<&JournalCheck> {
        self.phase.opening().map(|opening| &opening.check)
    }

    /// Whether one sync of the file system was the barrier of all unchanged logs.
    pub fn is_synced(&self) -> bool {
        self.phase
            .opening()
            .is_some_and(|opening| opening.is_synced)
    }

    /// Hands a log its marks and entries.
    pub fn take_journaled(&mut self, id: LogId, key: LogKey) -> JournaledLog {
        let log = self.journal.take(key).unwrap_or_default();
        if let Phase::OpeningLogs(opening) = &mut self.phase {
            opening.sources.insert(id, log.incarnation);
        }
        log
    }

    /// The journal and frontier files of earlier incarnations. Returns first the files that may
    /// have the batches of an offline log, or the evidence against it, and then the other files.
    /// `marked` returns whether such a log may have the marker of a journal.
    pub fn inherited_files(&self, marked: impl Fn(JournalId) -> bool) -> (Vec<Name>, Vec<Name>) {
        // A directory that has failed before this phase is never written again.
        let Phase::OpeningLogs(opening) = &self.phase else {
            return (Vec::new(), Vec::new());
        };
        let needed = self.needed_journal_files(opening, marked);
        let others = self.listing.journal_numbers.iter();
        let others = others.filter(|number| !needed.contains(number));
        let mut others = Vec::from_iter(others.copied().map(file_name));
        let mut needed = Vec::from_iter(needed.into_iter().map(file_name));
        let frontiers = self.listing.frontier_numbers.iter();
        let frontiers = frontiers.map(|number| name(frontier::name(*number)));
        if self.offline_logs.is_empty() {
            others.extend(frontiers);
        } else {
            needed.extend(frontiers);
        }
        (needed, others)
    }

    fn needed_journal_files(
        &self,
        Opening { check, sources, .. }: &Opening,
        marked: impl Fn(JournalId) -> bool,
    ) -> BTreeSet<u64> {
        let mut incarnations = set_of(self.offline_logs.iter().map(|id| sources.get(id).copied()));
        if incarnations.contains(&None) {
            let unidentified = self.journal.remaining();
            incarnations.extend(unidentified.map(|(_, log)| Some(log.incarnation)));
        }
        let incarnations = incarnations.into_iter().flatten();
        let mut needed = set_of(incarnations.flat_map(|it| self.journal.files_of(it)));
        // A listed journal that lacks a file counts as damaged.
        for journal in &check.manifest.journals {
            let files = || check.files_of(journal.id);
            if marked(journal.id) || files().any(|number| needed.contains(&number)) {
                needed.extend(files());
            }
        }
        needed
    }
}

impl Phase {
    fn opening(&self) -> Option<&Opening> {
        match self {
            Phase::CreatingJournal(opening) | Phase::OpeningLogs(opening) => Some(opening),
            _ => None,
        }
    }

    #[track_caller]
    fn reject(&self, event: &str) -> ! {
        let phase = match self {
            Phase::Listing => "listing its entries",
            Phase::Loading(_) => "loading its files",
            Phase::FindingJournal(..) => "finding its journal",
            Phase::ReadingJournal(..) => "reading its journal",
            Phase::CheckingEvidence(..) => "comparing its journal with its manifest",
            Phase::CreatingJournal(_) => "creating its journal",
            Phase::OpeningLogs(_) => "opening its logs",
            Phase::Rejected => "rejected",
        };
        panic!("a log directory does not expect {event} while it is {phase}")
    }
}

fn kept_journals(check: &JournalCheck) -> Vec<ListedJournal> {
    let mut journals = check.manifest.journals.clone();
    journals.retain(|journal| {
        check.unmarked == Some(journal.id) || check.files_of(journal.id).next().is_some()
    });
    journals
}

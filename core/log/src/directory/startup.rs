//! The state that startup reads from a log directory: its logs, its checkpoints, and its journal.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use trialog_base::collect::set_of;
use trialog_base::event::Level;
use trialog_base::io::{Cx, DiskOp, Entry, Name};
use trialog_base::mutate;
use trialog_wire::ids::LogId;

use super::checkpoints::Checkpoints;
use super::journal_files::file_name;
use super::journal_search::{JournalSearch, Previous};
use super::markers::marker_name;
use crate::disk::{DirectoryOp, FileUse, Folder, Io, Stage, StartFile, Step, Task, Waiter};
use crate::format::LogKey;
use crate::format::checkpoint::{self, CheckpointKind, OffsetsReader};
use crate::format::frontier::{self, Prover};
use crate::format::index_intervals;
use crate::format::journal;
use crate::format::journal_check::{Found, JournalCheck, Verdict};
use crate::format::journal_link::{self, JournalLink};
use crate::format::journal_marker::JournalId;
use crate::format::journal_summary::{JournalSummary, JournaledLog};
use crate::format::manifest::{self, ListedJournal, Manifest};
use crate::format::names::{
    DELETE_SUFFIX, FUTURE_SUFFIX, METADATA_LOG, RESERVE, name, parse_log_name, parse_stray_name,
    parse_tagged_name,
};
use crate::instrumentation::Mutant;
use crate::partition::Logs;

/// The logs that get the marker of a damaged journal at a time.
const MARKERS_PER_STAGE: usize = 32;

/// Exists until every log of the node is open or offline.
#[derive(Clone, Debug, Default)]
pub struct Startup {
    /// The directories of the logs that have not been opened yet.
    pub unopened: BTreeSet<String>,
    /// The marks and entries of the logs that recovery has not identified yet.
    pub journal: JournalSummary,
    /// The comparison of the journal files with the manifest.
    pub check: JournalCheck,
    manifest: Manifest,
    /// The manifest exists and, once it has been read, is intact.
    pub(super) has_manifest: bool,
    has_reserve: bool,
    /// The link to a journal on another volume exists.
    has_link: bool,
    /// Its content, if it is needed and intact.
    link: Option<JournalLink>,
    /// Set if the journal is in `trialog.journal.dir`.
    pub(super) search: Option<JournalSearch>,
    /// The generation of `log-start-offset-checkpoint`.
    start_generation: Option<i64>,
    /// For each identified log, the incarnation of its marks and entries.
    sources: BTreeMap<LogId, u64>,
    /// The logs that went offline, of this directory or with batches in its journal.
    pub offline_logs: Vec<LogId>,
    /// The directories of interrupted moves.
    pub futures: Vec<Name>,
    /// The `-stray` directories.
    pub set_aside: Vec<Name>,
    /// The directories of deleted logs.
    pub(super) deleted: Vec<Name>,
    /// The clean shutdown marker exists.
    pub was_clean: bool,
    /// Trialog, and not Apache Kafka, used the directory last and crashed.
    pub(super) had_frontier: bool,
    /// The sync of the file system has succeeded.
    pub(super) is_synced: bool,
    pub(super) is_formatted: bool,
    /// The files that are being read, and the sync of the file system.
    pub(super) pending_files: usize,
    pub(super) frontier_files: Vec<frontier::File>,
    has_index_intervals: bool,
    /// The numbers of the frontier files and of the journal files, in ascending order.
    frontier_numbers: Vec<u64>,
    journal_numbers: Vec<u64>,
    /// Checkpoint files that are being decoded. `None` stands for a corrupt one, whose entries are being dropped again.
    decoding: VecDeque<(CheckpointKind, Option<OffsetsReader>)>,
    prover: Option<Prover>,
}

impl Startup {
    pub(super) fn add_entry(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize, entry: Entry) {
        let text = entry.name.as_str();
        if text == journal_link::FILE {
            self.has_link = true;
        } else if !entry.dir {
            self.was_clean |= text == checkpoint::CLEAN_SHUTDOWN;
            self.has_manifest |= text == manifest::FILE;
            self.has_reserve |= text == RESERVE;
            self.has_index_intervals |= text == index_intervals::FILE;
            self.frontier_numbers.extend(frontier::number(text));
            self.journal_numbers.extend(journal::number(text));
        } else if text.ends_with(DELETE_SUFFIX) {
            self.deleted.push(entry.name);
        } else if parse_tagged_name(text, FUTURE_SUFFIX).is_some() {
            self.futures.push(entry.name);
        } else if parse_stray_name(text).is_some() {
            self.set_aside.push(entry.name);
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

    pub(super) fn read_files(&mut self, cx: &mut Cx<'_>, io: &mut Io, dir: usize) {
        let frontiers = &self.frontier_numbers;
        let mut files = vec![StartFile::MetaProperties];
        files.extend(CheckpointKind::ALL.map(StartFile::Checkpoint));
        files.push(StartFile::Incarnations);
        files.extend(self.has_manifest.then_some(StartFile::Manifest));
        files.extend(self.was_clean.then_some(StartFile::CleanShutdown));
        files.extend(frontiers.iter().copied().map(StartFile::Frontier));
        files.extend(
            self.has_index_intervals
                .then_some(StartFile::IndexIntervals),
        );
        if self.has_link && !self.was_clean {
            self.journal_numbers.clear();
            files.push(StartFile::Journal(journal_link::NUMBER));
        }
        // A clean shutdown makes the journal obsolete.
        files.extend(
            self.journal_numbers
                .first()
                .filter(|_| !self.was_clean)
                .copied()
                .map(StartFile::Journal),
        );
        self.pending_files = files.len();
        let has_files = !frontiers.is_empty() || !self.journal_numbers.is_empty();
        self.had_frontier = has_files && !frontiers.contains(&frontier::AFTER_KAFKA);
        for file in files {
            io.read_file(
                cx,
                io.volumes[dir].root,
                file.name(),
                FileUse::Startup(file),
            );
        }
    }

    /// After a crash, starts the barrier that the unchanged logs share. For a few logs, it would
    /// cost more than their own, because it also writes the files of other programs.
    pub(super) fn sync_file_system(&mut self, cx: &mut Cx<'_>, io: &mut Io, dir: usize) {
        let logs = self.unopened.len();
        if self.was_clean || logs < cx.chunks.items(io.config.shared_sync_logs) {
            return;
        }
        self.pending_files += 1;
        let sync = DiskOp::SyncFileSystem {
            root: io.volumes[dir].root.root,
            logs: u32::try_from(logs).unwrap_or(u32::MAX),
        };
        let waiter = Waiter::Directory(dir, DirectoryOp::SyncFileSystem);
        io.ops.issue(cx, waiter, sync);
    }

    pub(super) fn add_link(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize, content: &[u8]) {
        self.link = JournalLink::decode(content);
        if self.link.is_none() {
            let message = format!(
                "{}/{} is damaged: this start finds the journal by the directory's id",
                io.path(dir),
                journal_link::FILE
            );
            io.report(cx, Level::Warn, message);
        }
    }

    pub(super) fn previous_journal(&self, io: &Io, is_locked: bool) -> Previous {
        // A locked directory has had a journal, so it may be only the link that is lost.
        let may_lack_link = is_locked && io.journal_dir.is_some();
        if self.was_clean {
            Previous::Nothing
        } else if !self.journal_numbers.is_empty() {
            Previous::WithLogs
        } else if self.has_link || may_lack_link {
            Previous::Separate(self.link.clone())
        } else {
            Previous::Nothing
        }
    }

    /// Starts to read the files of a journal on another volume.
    pub(super) fn read_linked_files(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        folder: Folder,
        numbers: Vec<u64>,
    ) {
        let Some(first) = numbers.first().copied().map(StartFile::Journal) else {
            return;
        };
        self.journal_numbers = numbers;
        self.had_frontier = !self.frontier_numbers.contains(&frontier::AFTER_KAFKA);
        self.pending_files += 1;
        io.read_file(cx, folder, first.name(), FileUse::Startup(first));
    }

    /// Adds a journal file and reads the next, so that only batches that may need a replay stay in memory. The error names a file of a
    /// later release.
    pub(super) fn add_journal_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        root: Folder,
        number: u64,
        content: &Bytes,
    ) -> Result<(), String> {
        // `check_journal` reports the damage.
        _ = self.journal.add_file(number, content, cx.mutants);
        let Some(next) = self.journal_numbers.iter().find(|next| **next > number) else {
            return self.journal.unreadable.take().map_or(Ok(()), Err);
        };
        self.pending_files += 1;
        io.read_file(
            cx,
            root,
            file_name(*next),
            FileUse::Startup(StartFile::Journal(*next)),
        );
        Ok(())
    }

    /// Without the manifest, fewer kinds of damage are detected. It holds no records.
    pub(super) fn add_manifest(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize, content: &[u8]) {
        self.manifest = Manifest::decode(content).unwrap_or_else(|| {
            let message = format!(
                "{}/{} is damaged: this start cannot detect a missing journal file or partition directory",
                io.path(dir),
                manifest::FILE
            );
            io.report(cx, Level::Warn, message);
            self.has_manifest = false;
            Manifest::default()
        });
    }

    /// Drops the log start offsets if the manifest shows that an older file has replaced them.
    pub(super) fn check_start_offsets(
        &self,
        cx: &mut Cx<'_>,
        io: &Io,
        dir: usize,
        checkpoints: &mut Checkpoints,
    ) {
        let required = self.manifest.start_generation;
        let found = self.start_generation.unwrap_or(required);
        let is_outdated = found < required;
        mutate!(cx.mutants, Mutant::TrustOutdatedStartOffsets => let is_outdated = false);
        if is_outdated {
            warn_of_corruption(cx, io, dir, CheckpointKind::StartOffsets);
            while checkpoints.unload(CheckpointKind::StartOffsets) {}
        }
        checkpoints.load_start_generation(found.max(required));
    }

    /// Compares the journal files with the manifest, and reports their damage. Returns the journals
    /// that the next manifest must keep, because they have files or have only now been listed.
    pub(super) fn check_journal(
        &mut self,
        cx: &mut Cx<'_>,
        io: &Io,
        dir: usize,
        is_locked: bool,
    ) -> Vec<ListedJournal> {
        let found = Found {
            is_clean: self.was_clean,
            is_locked,
            has_reserve: self.has_reserve,
        };
        let check = JournalCheck::new(std::mem::take(&mut self.manifest), &self.journal, found);
        let mut journals = check.manifest.journals.clone();
        journals.retain(|journal| {
            check.unmarked == Some(journal.id) || check.files_of(journal.id).next().is_some()
        });
        if let Some(Verdict::Damaged(damage)) = check.unmarked.map(|id| check.verdict(id)) {
            let message = format!(
                "the journal of {} is damaged ({damage}), and nothing shows which partitions used it: all of them go offline",
                io.path(dir)
            );
            io.report(cx, Level::Error, message);
        }
        self.check = check;
        journals
    }

    /// The stages that give all logs the marker of a damaged journal that has none.
    pub(super) fn mark_logs(&self, cx: &mut Cx<'_>, io: &mut Io, dir: usize) -> Vec<Stage> {
        let Some(journal) = self.check.unmarked else {
            return Vec::new();
        };
        let logs = Vec::from_iter(self.unopened.iter().filter(|log| *log != METADATA_LOG));
        let mut stages = Vec::new();
        for chunk in logs.chunks(cx.chunks.items(MARKERS_PER_STAGE)) {
            let [mut open, mut create, mut sync, mut close] = [const { Stage::new() }; 4];
            for log in chunk {
                let folder = io.new_folder(dir);
                open.push(Step::new(folder.open_as(name(*log))));
                let marker = folder.create(marker_name(journal), io.ops.new_file());
                create.push(marker.if_exists().scoped());
                sync.extend(folder.sync(cx.mutants));
                close.push(Step::new(folder.close()));
            }
            stages.extend([open, create, sync, close]);
        }
        stages
    }

    pub(super) fn last_journal_number(&self) -> u64 {
        let found = self.journal_numbers.iter().copied();
        let listed = self
            .check
            .manifest
            .journals
            .iter()
            .map(|journal| *journal.numbers.end());
        match &self.search {
            Some(search) => search.last_number(found.chain(listed)),
            None => found.max().unwrap_or(0),
        }
    }

    /// Hands a log its marks and entries.
    pub fn take_journaled(&mut self, id: LogId, key: LogKey) -> JournaledLog {
        let log = self.journal.take(key).unwrap_or_default();
        self.sources.insert(id, log.incarnation);
        log
    }

    /// The journal and frontier files of earlier incarnations. Returns those first that may have the batches of an offline log, or the
    /// evidence against it, and then the others. `marked` returns whether such a log may have the marker of a journal.
    pub(super) fn inherited_files(
        &self,
        marked: impl Fn(JournalId) -> bool,
    ) -> (Vec<Name>, Vec<Name>) {
        let sources = self
            .offline_logs
            .iter()
            .map(|id| self.sources.get(id).copied());
        let mut incarnations = set_of(sources);
        if incarnations.contains(&None) {
            incarnations.extend(
                self.journal
                    .remaining()
                    .map(|(_, log)| Some(log.incarnation)),
            );
        }
        let mut needed = set_of(
            incarnations
                .into_iter()
                .flatten()
                .flat_map(|incarnation| self.journal.files_of(incarnation)),
        );
        // A listed journal that lacks a file counts as damaged.
        for journal in &self.check.manifest.journals {
            let files = || self.check.files_of(journal.id);
            if marked(journal.id) || files().any(|number| needed.contains(&number)) {
                needed.extend(files());
            }
        }
        let others = self
            .journal_numbers
            .iter()
            .filter(|number| !needed.contains(number));
        let mut others = Vec::from_iter(others.copied().map(file_name));
        let mut needed = Vec::from_iter(needed.into_iter().map(file_name));
        let frontiers = self
            .frontier_numbers
            .iter()
            .map(|number| name(frontier::name(*number)));
        if self.offline_logs.is_empty() {
            others.extend(frontiers);
        } else {
            needed.extend(frontiers);
        }
        (needed, others)
    }

    /// The stages that remove journal files beside a clean shutdown marker. Once the marker is gone, they would be replayed.
    pub(super) fn remove_obsolete_journal(&self, cx: &mut Cx<'_>, root: Folder) -> Vec<Stage> {
        let mut numbers = self.journal_numbers.clone();
        numbers.extend(self.has_link.then_some(journal_link::NUMBER));
        if !self.was_clean || numbers.is_empty() {
            return Vec::new();
        }
        vec![
            // The process may have been killed before the marker was durable.
            root.sync(cx.mutants),
            root.unlink_all(numbers.into_iter().map(file_name)),
            root.sync(cx.mutants),
        ]
    }

    /// The stages that create [`frontier::AFTER_KAFKA`].
    pub(super) fn mark_as_foreign(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        root: Folder,
    ) -> Vec<Stage> {
        let (file, number) = (io.ops.new_file(), frontier::AFTER_KAFKA);
        let mut stages = Vec::new();
        if !self.frontier_numbers.contains(&number) {
            self.frontier_numbers.insert(0, number);
            stages = vec![
                vec![root.create(name(frontier::name(number)), file)],
                vec![Step::close(file)],
            ];
        }
        stages.push(root.sync(cx.mutants));
        stages
    }

    pub(super) fn add_checkpoint(
        &mut self,
        cx: &mut Cx<'_>,
        io: &Io,
        dir: usize,
        kind: CheckpointKind,
        content: Bytes,
    ) {
        let reader = OffsetsReader::new(content).filter(|reader| {
            mutate!(cx.mutants, Mutant::TrustCheckpointDigits if reader.has_wrong_checksum()
                => return true);
            !reader.has_wrong_checksum()
        });
        if reader.is_none() {
            warn_of_corruption(cx, io, dir, kind);
        }
        if kind == CheckpointKind::StartOffsets {
            self.start_generation = reader.as_ref().and_then(OffsetsReader::generation);
        }
        self.decoding.push_back((kind, reader));
    }

    /// Decodes a chunk of a checkpoint file. Returns true if that completes the file.
    pub(super) fn decode_chunk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        dir: usize,
        checkpoints: &mut Checkpoints,
    ) -> bool {
        let Some((kind, reader)) = self.decoding.front_mut() else {
            return false;
        };
        let entries_max = cx.chunks.items(Logs::CHUNK);
        let has_more = match reader.as_mut().map(|reader| reader.next_chunk(entries_max)) {
            Some(Some((entries, has_more))) => {
                checkpoints.load(*kind, entries);
                has_more
            }
            Some(None) => {
                warn_of_corruption(cx, io, dir, *kind);
                *reader = None;
                true
            }
            None => checkpoints.unload(*kind),
        };
        if !has_more {
            self.decoding.pop_front();
        }
        if !self.decoding.is_empty() {
            io.schedule.resume(Task::DecodeCheckpoints(dir));
        }
        !has_more
    }

    /// Replays a chunk of the frontier files. Returns true when `journal` has their marks. A clean shutdown makes them obsolete.
    pub(super) fn replay_chunk(&mut self) -> bool {
        let files = std::mem::take(&mut self.frontier_files);
        let prover = self
            .prover
            .get_or_insert_with(|| Prover::new(if self.was_clean { Vec::new() } else { files }));
        let Some(proven) = prover.next_chunk(Logs::CHUNK) else {
            return false;
        };
        self.journal.add_frontier(proven);
        self.prover = None;
        true
    }
}

fn warn_of_corruption(cx: &mut Cx<'_>, io: &Io, dir: usize, kind: CheckpointKind) {
    let effect = match kind {
        CheckpointKind::RecoveryPoints => "the logs are recovered from their first segment",
        CheckpointKind::StartOffsets => {
            "each log starts at its first segment, local or remote, so deleted records in that segment can be read again"
        }
        CheckpointKind::HighWatermarks => "the broker recomputes the high watermarks",
        CheckpointKind::CleanerOffsets => "compacted logs are cleaned again from their start",
    };
    io.report(
        cx,
        Level::Warn,
        format!("{}/{} is damaged: {effect}", io.path(dir), kind.file()),
    );
}

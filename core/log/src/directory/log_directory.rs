//! One of `log.dirs`: sequences its components through startup, sync rounds, failure and clean shutdown.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use trialog_base::event::{Event, Level};
use trialog_base::io::{Boot, Cx, DiskDone, DiskError, Name};
use trialog_base::mutant::Mutants;
use trialog_base::time::Instant;
use trialog_base::trigger::Trigger;
use trialog_base::{invariant, mutate};
use trialog_wire::ids::{LogId, Offset, Uuid};

use super::checkpoints::Checkpoints;
use super::format_lock::FormatLock;
use super::incarnations::{Incarnations, Missing};
use super::index_intervals::IndexIntervals;
use super::journal::Journal;
use super::journal_files::{JournalFiles, file_name};
use super::journal_search::JournalSearch;
use super::journal_shortage::JournalShortage;
use super::journal_watch::JournalWatch;
use super::manifest::{Additions, ManifestWriter};
use super::markers::Markers;
use super::reserve::Reserve;
use super::rounds::Rounds;
use super::startup::Startup;
use super::writeback::Writeback;
use crate::disk::{
    DirectoryOp, DirectoryPlan, DiskResult, Folder, Io, Lane, PlanId, StartFile, Task, Waiter,
    files,
};
use crate::format::checkpoint::{self, CLEAN_SHUTDOWN, CheckpointKind};
use crate::format::frontier;
use crate::format::journal::Entry;
use crate::format::journal_link;
use crate::format::journal_marker::JournalId;
use crate::format::names::{METADATA_LOG, name, parse_log_name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::{Identity, Log, Logs};
use crate::types::{LogEvent, NewLog};
use crate::verdict::{Evidence, Shutdown};

#[derive(Clone, Debug)]
pub struct Directory {
    root: Folder,
    /// `directory.id` in `meta.properties`.
    pub id: Option<Uuid>,
    /// The broker epoch in the clean shutdown marker that startup found.
    pub clean_epoch: Option<i64>,
    pub startup: Option<Box<Startup>>,
    pub journal: Journal,
    pub journal_shortage: JournalShortage,
    pub markers: Markers,
    pub manifest: ManifestWriter,
    watch: JournalWatch,
    pub writeback: Writeback,
    pub format_lock: FormatLock,
    pub rounds: [Rounds; Lane::ALL.len()],
    pub checkpoints: Checkpoints,
    pub reserve: Reserve,
    pub incarnations: Incarnations,
    pub index_intervals: IndexIntervals,
    /// The names of the logs that [defer their rename](Log::defers_rename), each with the new logs
    /// that wait for it.
    pub deferred_renames: BTreeMap<String, Vec<LogId>>,
    /// The journal and frontier files that were found at startup. They are retired once all their logs are open.
    inherited: Vec<Name>,
    /// The additions to the manifest that include those logs.
    found_logs: Additions,
    /// Those that stay until a clean shutdown instead, for a log that went offline at startup.
    evidence: Vec<Name>,
    /// A file that a clean shutdown needs did not fit on the disk, or the journal must stay.
    needs_recovery: bool,
}

impl Directory {
    pub fn new(root: Folder, boot: &Boot) -> Directory {
        Directory {
            root,
            id: None,
            clean_epoch: None,
            startup: Some(Box::default()),
            journal: Journal::new(root),
            journal_shortage: JournalShortage::default(),
            markers: Markers::new(root.dir),
            manifest: ManifestWriter::new(root),
            watch: JournalWatch::new(root),
            writeback: Writeback::default(),
            format_lock: FormatLock::default(),
            rounds: Default::default(),
            checkpoints: Checkpoints::new(root),
            reserve: Reserve::new(root),
            incarnations: Incarnations::new(root, boot.boot_id, &boot.log_dirs[root.dir]),
            index_intervals: IndexIntervals::default(),
            deferred_renames: BTreeMap::new(),
            inherited: Vec::new(),
            found_logs: Additions::default(),
            evidence: Vec::new(),

            needs_recovery: false,
        }
    }

    pub fn has_failed(&self, io: &Io) -> bool {
        io.has_failed(self.root.dir)
    }

    /// Whether the directory has a journal file, so that its logs may be opened and synced.
    pub fn is_ready(&self) -> bool {
        self.journal.files.current.is_some()
    }

    /// Lists a page of the directory. Startup begins with this.
    pub fn list(&self, cx: &mut Cx<'_>, io: &mut Io, after: Option<Name>) {
        io.ops.issue(
            cx,
            Waiter::Directory(self.root.dir, DirectoryOp::List),
            self.root.list(after),
        );
    }

    pub fn on_listed(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        let (dir, Some(startup)) = (self.root.dir, &mut self.startup) else {
            return;
        };
        let Ok(DiskDone::Listed { entries, more }) = result else {
            return io.fail_directory(
                dir,
                format!("listing it: {}", result.err().unwrap_or(DiskError::Failed)),
            );
        };
        let after = entries
            .last()
            .filter(|_| more)
            .map(|entry| entry.name.clone());
        for entry in entries {
            startup.add_entry(cx, io, dir, entry);
        }
        match after {
            Some(_) => self.list(cx, io, after),
            None => {
                startup.read_files(cx, io, dir);
                startup.sync_file_system(cx, io, dir);
            }
        }
    }

    pub fn on_file_system_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: &DiskResult) {
        if let Some(startup) = &mut self.startup {
            startup.is_synced = *result == Ok(DiskDone::Synced);
            mutate!(cx.mutants, Mutant::SkipBarrierWithoutSharedSync if !startup.is_synced
                => startup.is_synced = true);
        }
        self.on_file_loaded(cx, io);
    }

    /// Loads a file at startup. The store has already validated `meta.properties`.
    pub fn on_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        which: StartFile,
        content: Option<Bytes>,
    ) {
        let Some(startup) = &mut self.startup else {
            return;
        };
        if let (StartFile::Journal(_), None) = (which, &content) {
            return io.fail_directory(
                self.root.dir,
                format!("reading {}: {}", which.name(), DiskError::NotFound),
            );
        }
        if let Some(content) = content {
            match which {
                StartFile::MetaProperties => startup.is_formatted = true,
                StartFile::Checkpoint(kind) => {
                    startup.add_checkpoint(cx, io, self.root.dir, kind, content);
                    return self.decode_checkpoints(cx, io);
                }
                StartFile::Frontier(_) => startup.frontier_files.extend(frontier::decode(content)),
                StartFile::Journal(journal_link::NUMBER) => {
                    startup.add_link(cx, io, self.root.dir, &content)
                }
                StartFile::Journal(number) => {
                    let folder = io.volumes[self.root.dir].journal_folder();
                    if let Err(defect) = startup.add_journal_file(cx, io, folder, number, &content)
                    {
                        return io.fail_directory(self.root.dir, format!("reading {defect}"));
                    }
                }
                StartFile::Incarnations => self.incarnations.load(cx, io, content),
                StartFile::Manifest => startup.add_manifest(cx, io, self.root.dir, &content),
                StartFile::IndexIntervals => self.index_intervals.load(&content),
                StartFile::CleanShutdown => {
                    self.clean_epoch = checkpoint::decode_clean_shutdown(&content)
                }
            }
        }
        self.on_file_loaded(cx, io);
    }

    pub fn decode_checkpoints(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let Some(startup) = &mut self.startup
            && startup.decode_chunk(cx, io, self.root.dir, &mut self.checkpoints)
        {
            self.on_file_loaded(cx, io);
        }
    }

    fn on_file_loaded(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(startup) = &mut self.startup else {
            return;
        };
        startup.pending_files -= 1;
        match (startup.pending_files, startup.is_formatted) {
            (1.., _) => {}
            (0, true) if startup.search.is_none() => self.find_journal(cx, io),
            (0, true) => self.replay_frontier(cx, io),
            (0, false) => io.notify(LogEvent::Fatal(format!(
                "log directory {} is not formatted: it has no meta.properties. Run `trialog format` first",
                io.path(self.root.dir)
            ))),
        }
    }

    fn find_journal(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(startup) = &mut self.startup else {
            return;
        };
        let previous = startup.previous_journal(io, self.format_lock.may_be_set());
        match JournalSearch::start(cx, io, self.root.dir, self.id, previous) {
            Ok(None) => self.replay_frontier(cx, io),
            Ok(search) => startup.search = search,
            Err(message) => io.notify(LogEvent::Fatal(message)),
        }
    }

    pub fn on_journal_searched(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        if let Some(startup) = &mut self.startup
            && let Some(search) = &mut startup.search
            && let Some(numbers) = search.on_disk(cx, io, result)
        {
            let folder = io.volumes[self.root.dir].journal_folder();
            self.journal.files = JournalFiles::new(folder);
            self.watch = JournalWatch::new(folder);
            startup.read_linked_files(cx, io, folder, numbers);
            if startup.pending_files == 0 {
                self.replay_frontier(cx, io);
            }
        }
    }

    /// After the replay, starts a journal file and durably removes the clean shutdown marker, so
    /// that a later crash is recognized.
    pub fn replay_frontier(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(startup) = &mut self.startup else {
            return;
        };
        if !startup.replay_chunk() {
            return io.schedule.resume(Task::ReplayFrontier(self.root.dir));
        }
        cx.out.mark(if startup.was_clean {
            Mark::CleanStart
        } else {
            Mark::UncleanStart
        });
        // If this startup is interrupted, the next one must still know that Apache Kafka wrote the logs.
        let is_checkpointed = startup.was_clean
            && self
                .checkpoints
                .orphans(CheckpointKind::RecoveryPoints)
                .next()
                .is_some();
        let is_foreign = !startup.had_frontier && !startup.unopened.is_empty() && !is_checkpointed;
        startup.check_start_offsets(cx, io, self.root.dir, &mut self.checkpoints);
        let journals = startup.check_journal(cx, io, self.root.dir, self.format_lock.may_be_set());
        let listed_logs = std::mem::take(&mut startup.check.manifest.logs);
        self.manifest.load(journals, listed_logs);
        if !startup.has_manifest && startup.unopened.iter().any(|log| log != METADATA_LOG) {
            self.manifest.await_logs(cx.mutants);
        }
        let mut stages = startup.remove_obsolete_journal(cx, self.root);
        stages.extend(startup.mark_logs(cx, io, self.root.dir));
        if is_foreign {
            stages.extend(startup.mark_as_foreign(cx, io, self.root));
        }

        // A crash leaves the reserve behind, and a full disk needs its space to start.
        stages.push(vec![self.reserve.unlink()]);
        mutate!(cx.mutants, Mutant::RemoveCleanMarkerBeforeJournal if startup.was_clean
            => stages.push(vec![self.root.unlink(name(CLEAN_SHUTDOWN))]));
        let last = startup.last_journal_number();
        let search = startup.search.as_ref();
        let mut journal = search.map_or_else(Vec::new, |search| search.prepare_folder(cx));
        journal.extend(self.journal.files.create_first(cx, io, last));
        for step in journal.iter_mut().flatten() {
            step.is_in_journal_folder = true;
        }
        stages.extend(journal);
        if let Some(search) = &startup.search {
            stages.extend(search.write_link(cx, io));
        }
        // The marker or a journal file must exist at all times. A directory with neither looks like
        // one in which Apache Kafka has crashed, and its broker has to leave every ELR.
        let has_marker = startup.was_clean;
        mutate!(cx.mutants, Mutant::KeepCleanMarker => let has_marker = false);
        if has_marker {
            let unlink = vec![self.root.unlink(name(CLEAN_SHUTDOWN))];
            stages.extend([unlink, self.root.sync(cx.mutants)]);
        }
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::DirectoryReady);
    }

    /// Returns the directories of deleted logs, which can be removed now.
    pub fn on_ready(&mut self) -> Vec<Name> {
        self.journal.files.use_first();
        // A crash may have come between a checkpoint and its manifest.
        self.reject_older_start_offsets();
        self.markers.journal = self.journal.files.id;
        self.startup
            .as_mut()
            .map(|startup| std::mem::take(&mut startup.deleted))
            .unwrap_or_default()
    }

    /// Starts to recover the log in the subdirectory `entry`.
    pub fn open_log(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, entry: &str) {
        let (Some(key), Some(startup)) = (parse_log_name(entry), &self.startup) else {
            return;
        };
        let checkpointed = self.checkpoints.adopt(&key);
        let evidence = Evidence::new(
            checkpointed.or_zero(CheckpointKind::RecoveryPoints),
            Shutdown::of_directory(startup.was_clean, startup.had_frontier),
        );
        let (topic, partition) = key;
        let identity = Identity {
            id: logs.next_id(),
            topic,
            topic_id: Uuid::ZERO,
            partition,
            folder: io.new_folder(self.root.dir),
        };
        if startup.is_synced && !identity.is_metadata() {
            io.ops.unchanged.insert(identity.id);
        }
        let mut config = if identity.is_metadata() {
            &io.config.metadata_config
        } else {
            &io.config.default_config
        }
        .clone();
        if let Some(interval) = self.index_intervals.adopt(&identity.topic) {
            config.index_interval_bytes = interval;
        }
        logs.insert(Log::open(
            cx,
            io,
            identity,
            name(entry),
            config,
            checkpointed,
            evidence,
        ));
    }

    pub fn create_log(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        new: NewLog,
    ) -> LogId {
        let (id, topic_id) = (logs.next_id(), new.topic_id);
        let key = (new.topic.clone(), new.partition);
        let log_name = format!("{}-{}", new.topic, new.partition);
        let invalid = Name::new(&log_name)
            .is_none()
            .then(|| format!("'{log_name}' is not a valid directory name"));
        let obstacle = io.volumes[self.root.dir].failure.clone().or(invalid);
        let truncations = if obstacle.is_none() {
            logs.take_initial_truncations((topic_id, new.partition))
        } else {
            0
        };
        mutate!(cx.mutants, Mutant::ReplayIntoReturnedLog => let truncations = 0);
        let mut log = self.empty_log(cx, io, logs, new, truncations);
        let mut stale = Vec::new();
        if let Some(message) = obstacle {
            log.take_offline(cx, io, message);
        } else {
            self.index_intervals.update(io, &log);
            self.reject_older_start_offsets();
            // A deleted topic of the same name may still be in the checkpoint files. Recovery would miss records that this log never had,
            // and a replica would adopt the old high watermark.
            stale.extend(CheckpointKind::ALL);
            stale.retain(|kind| self.checkpoints.has_stale_entry(*kind, &key));
            mutate!(cx.mutants, Mutant::MakeBeforeNamesakeIsForgotten if !stale.is_empty()
                => stale.clear());
            let mut obstacles = stale.len();
            if let Some(waiting) = self.deferred_renames.get_mut(&log_name) {
                waiting.push(id);
                obstacles += 1;
            }
            log.create_after(cx, io, obstacles);
        }
        logs.insert(log);
        logs.claim(id, topic_id);
        for kind in stale {
            self.write_checkpoint(cx, io, logs, kind, Some(id));
        }
        id
    }

    /// Has later starts ignore all versions of `log-start-offset-checkpoint` before the durable one.
    /// Call when a log begins here, or begins again: they may name an offset above its start.
    pub fn reject_older_start_offsets(&mut self) {
        let generation = self.checkpoints.durable_start_generation();
        self.manifest.require_start_generation(generation);
    }

    /// A log without files, with the next id.
    pub fn empty_log(
        &self,
        cx: &Cx<'_>,
        io: &mut Io,
        logs: &Logs,
        new: NewLog,
        truncations: u32,
    ) -> Log {
        let identity = Identity {
            id: logs.next_id(),
            topic: new.topic,
            topic_id: new.topic_id,
            partition: new.partition,
            folder: io.new_folder(self.root.dir),
        };
        Log::empty(cx, io, identity, new.config, truncations)
    }

    /// Every log is open or offline: determines whether records may have been lost. Offline logs have
    /// the markers of the journals in `needed`.
    pub fn finish_startup(
        &mut self,
        mutants: &mut Mutants,
        io: &mut Io,
        logs: &mut Logs,
        needed: &BTreeSet<JournalId>,
    ) {
        let Some(startup) = self.startup.take() else {
            return;
        };
        self.manifest.reconcile(mutants, logs);
        self.found_logs = self.manifest.additions();
        let vanished = self.manifest.vanished();
        let mut missing = Vec::from_iter(vanished.iter().map(|key| Missing::OfTopic(key.0, key.1)));
        // The markers of a log that was not listed are unknown, and a vanished log may be put back.
        let markers = std::mem::take(&mut self.markers.inherited);
        let mut needs_all = (startup.offline_logs.iter()).any(|id| !markers.contains_key(id));
        for (key, log) in startup.journal.remaining() {
            needs_all |= vanished.contains(&key);
            logs.note_departed(key, log.truncations);
            if log.durable > Offset(0) && !vanished.contains(&key) {
                let is_unlisted = startup.has_manifest;
                mutate!(mutants, Mutant::MissDeletedLogInJournal => let is_unlisted = false);
                if is_unlisted {
                    missing.push(Missing::Unlisted(key.0, key.1));
                } else {
                    missing.push(Missing::OfTopic(key.0, key.1));
                }
            }
        }
        // Checkpoints have no topic ids. After a crash they may still name a deleted topic, whose
        // successor would count as lost on all of its brokers. The manifest has the ids.
        let needs_names = startup.was_clean || !startup.has_manifest;
        mutate!(mutants, Mutant::MissDeletedLogByName
            if self.checkpoints.orphans(CheckpointKind::RecoveryPoints)
                .any(|(_, offset)| offset > Offset(0))
            => let needs_names = true);
        let checkpointed = self
            .checkpoints
            .orphans(CheckpointKind::RecoveryPoints)
            .filter(|(_, offset)| needs_names && *offset > Offset(0));
        missing.extend(
            checkpointed.map(|((topic, partition), _)| Missing::Named(topic.clone(), *partition)),
        );
        for key in vanished
            .iter()
            .filter_map(|key| self.manifest.checkpoint_key(*key))
        {
            self.checkpoints.keep_vanished(key, mutants);
        }
        let ids = logs.in_directory(self.root.dir).iter();
        let has_gap = ids
            .filter_map(|id| logs.get(*id))
            .any(|log| log.view().health.gap.is_some());
        let is_intact = !self.has_failed(io)
            && !has_gap
            && startup.offline_logs.is_empty()
            && (startup.was_clean || startup.had_frontier);
        self.incarnations
            .assess(is_intact, startup.was_clean, missing);
        (self.evidence, self.inherited) =
            startup.inherited_files(|journal| needs_all || needed.contains(&journal));
        if !self.incarnations.is_doubted() {
            self.retire_inherited(io);
        }
    }

    /// The logs have passed their barriers, so their recovery points and the manifest can replace
    /// these files.
    fn retire_inherited(&mut self, io: &mut Io) {
        if !self.manifest.has_listed(self.found_logs) {
            return;
        }
        self.checkpoints.retire(self.inherited.drain(..));
        if !io.stopping {
            self.checkpoints
                .request(CheckpointKind::RecoveryPoints, None);
            io.schedule.resume(Task::BuildCheckpoints(self.root.dir));
        }
    }

    pub fn on_incarnations_written(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        cx.wake(Trigger::Storage);
        if self.incarnations.on_written() {
            self.retire_inherited(io);
        }
        self.incarnations.write(cx, io);
    }

    /// Requests a checkpoint file. `waiter` is notified when its current offset is on disk.
    pub fn write_checkpoint(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        kind: CheckpointKind,
        waiter: Option<LogId>,
    ) {
        self.checkpoints.request(kind, waiter);
        self.build_checkpoints(cx, io, logs);
    }

    pub fn on_high_watermarks_due(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        self.checkpoints.high_watermarks_due = None;
        if self.is_ready() {
            self.write_checkpoint(cx, io, logs, CheckpointKind::HighWatermarks, None);
        }
    }

    pub fn write_all_checkpoints(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        for kind in CheckpointKind::ALL {
            // Each cleaning pass writes its own checkpoint, so that file only needs to lose the entries of deleted logs,
            // and the checksum line of a release before 0.6.0.
            let is_due = kind != CheckpointKind::CleanerOffsets
                || self.checkpoints.is_inherited(kind)
                || self.checkpoints.orphans(kind).next().is_some();
            if is_due && self.is_ready() {
                self.write_checkpoint(cx, io, logs, kind, None);
            }
        }
    }

    pub fn build_checkpoints(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        if self.has_failed(io) {
            return;
        }
        for kind in CheckpointKind::ALL {
            // A recovery point may be the only proof that a log is missing. It stays until the list of incarnations has been reset.
            let is_evidence =
                kind == CheckpointKind::RecoveryPoints && self.incarnations.is_doubted();
            self.checkpoints
                .build(cx, io, logs, kind, self.startup.is_some() || is_evidence);
        }
    }

    /// Starts the rounds that logs wait for, and advances the writeback.
    pub fn submit(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        let dir = self.root.dir;
        if !self.is_ready() || self.has_failed(io) {
            return;
        }
        let has_disk_space = self.has_disk_space(cx);
        let is_locked = self.format_lock.is_held();
        mutate!(cx.mutants, Mutant::JournalWithoutLock if !io.volumes[dir].journal_queue.is_empty()
            => let is_locked = true);
        loop {
            if self.startup.is_none() && !io.stopping {
                let proofs = (&mut self.checkpoints, &self.manifest);
                self.writeback
                    .advance(cx, io, logs, dir, &mut self.journal, proofs);
            }
            for lane in Lane::ALL {
                while io.volumes[dir].needs_round(lane) {
                    self.rounds[lane as usize].start(cx, io, logs, dir, lane, &mut self.journal);
                }
            }
            // A log that bypasses the round needs a sync round, and a full file needs the writeback.
            let markers = &mut self.markers;
            if !self
                .journal
                .start_round(cx, io, logs, markers, is_locked, has_disk_space)
            {
                break;
            }
        }
        self.manifest.advance(cx, io, &mut self.journal.files);
        if io.stopping {
            return;
        }
        let may_mark = self.format_lock.is_held();
        mutate!(cx.mutants, Mutant::JournalWithoutLock => let may_mark = true);
        if may_mark {
            self.markers.advance(cx, io, logs);
        }
        if self.markers.is_any_marked() || self.journal.files.has_surplus() {
            self.watch.set_timer(cx, io);
        }
        self.reserve.fit(cx, io);
    }

    /// Whether both the journal and the segments have space for new batches.
    fn has_disk_space(&self, cx: &Cx<'_>) -> bool {
        !self.reserve.has_shortage() && !self.journal_shortage.is_active(cx.now.mono)
    }

    /// Whether the volume of `trialog.journal.dir` has rejected a write just now, or lacks the space
    /// for another file, which the next start needs.
    pub fn is_journal_volume_full(&self, io: &Io, now: Instant) -> bool {
        let dir = self.root.dir;
        let usage = io.journal_usage.filter(|usage| usage.total_bytes > 0);
        let is_low = usage.is_some_and(|it| it.usable_bytes < io.space(dir).journal_file_bytes);
        io.volumes[dir].has_separate_journal() && (is_low || self.journal_shortage.is_active(now))
    }

    /// A step has found no space for a file in `trialog.journal.dir`. Returns true if it will be retried.
    pub fn defer_journal_step(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        id: PlanId,
        step: usize,
    ) -> bool {
        let defers = !io.stopping && !self.has_failed(io);
        if defers {
            if self.is_ready() {
                self.journal_shortage.on_full(cx, io, self.root.dir);
            } else {
                (self.journal_shortage).on_start_delayed(cx, io, self.root.dir);
            }
            self.journal_shortage.defer(id, step);
            self.watch.set_timer(cx, io);
        }
        defers
    }

    /// Checks the journal's files, records their progress, and gives back those that are not needed.
    pub fn on_watch_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.has_failed(io) {
            return;
        }
        self.journal_shortage.retry_deferred(cx, io);
        if !self.is_ready() {
            return self.watch.on_timer(cx, io, std::iter::empty());
        }
        let has_disk_space = self.has_disk_space(cx);
        // A cycle needs the most files at its end, which may be many seconds away.
        if !has_disk_space || !self.writeback.is_filling() {
            self.journal.files.shrink(cx, io, has_disk_space);
        }
        self.journal.request_switch();
        if has_disk_space {
            self.journal.record_progress();
        }
        self.watch.on_timer(cx, io, self.journal.files.in_use());
    }

    /// If a journal file is damaged, starts to make its records durable in their segments.
    pub fn on_watched(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        let damaged = self.watch.on_disk(cx, io, result);
        mutate!(cx.mutants, Mutant::WriteToDeletedJournal if damaged.is_some() => return);
        if let Some((file, damage)) = damaged
            && self.journal.files.replace(cx, io, file)
        {
            let message = format!(
                "{}/{} was {damage} by another process. The node syncs its records to their segments and continues with a new journal file. Never change the files of a running node",
                io.volumes[self.root.dir].journal_path(),
                file_name(file.number)
            );
            io.report(cx, Level::Error, message);
            self.writeback.on_timer();
            self.journal.request_switch();
        }
    }

    pub fn on_manifest_written(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let had_damage = self.journal.files.has_damage();
        let was_incomplete = !self.manifest.has_listed(self.found_logs);
        let listed = self.manifest.on_written();
        if was_incomplete && !self.incarnations.is_doubted() {
            self.retire_inherited(io);
        }
        self.journal.files.on_listed(cx, io, &listed);
        if !io.stopping {
            self.journal.request_switch();
        }
        if had_damage && !self.journal.files.has_damage() {
            let message = format!(
                "The journal of {} is intact again, and all acknowledged records are durable",
                io.path(self.root.dir)
            );
            io.report(cx, Level::Info, message);
        }
    }

    /// A partition has got a batch.
    pub fn on_append(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if !self.format_lock.is_held() {
            mutate!(cx.mutants, Mutant::JournalWithoutLock => return);
            self.format_lock.acquire(cx, io, self.root);
        }
    }

    pub fn on_journal_round(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        result: &DiskResult,
    ) {
        let volume = &io.volumes[self.root.dir];
        match result {
            Ok(_) => {}
            Err(DiskError::Full) if volume.has_separate_journal() => {
                self.journal_shortage.on_full(cx, io, self.root.dir);
            }
            Err(error) if volume.has_separate_journal() => {
                let cause = format!("fsync in {}: {error}", volume.journal_path());
                return io.fail_directory(self.root.dir, cause);
            }
            Err(DiskError::Full) => {
                self.reserve.on_shortage(cx, io, logs, DiskError::Full);
            }
            Err(error) => return io.fail_directory(self.root.dir, format!("fsync: {error}")),
        }
        let entries = self.journal.end_round(cx, io, result.is_ok());
        for (id, entry) in &entries {
            match logs.get_mut(*id) {
                Some(log) if result.is_ok() => {
                    self.check_entry(cx, log, entry);
                    log.on_journaled(cx, io, entry.log);
                }
                Some(log) => log.write_through(cx, io),
                None => {}
            }
        }
        if result.is_ok() && !entries.is_empty() {
            self.writeback.on_journaled(self.journal.last_round());
        }
        self.writeback
            .on_round(cx, io, logs, self.root.dir, &entries);
    }

    /// Asserts that recovery would find the batches of an entry that is about to be acknowledged.
    fn check_entry(&self, cx: &mut Cx<'_>, log: &Log, entry: &Entry) {
        let offsets = log.offsets();
        let is_void = !log.is_serving() || offsets.truncations != entry.log.truncations;
        if is_void || entry.log.end <= offsets.synced {
            return;
        }
        invariant!(
            cx.mutants,
            entry.start <= offsets.durable && entry.log.end <= offsets.journaled,
            "{}: acknowledging offsets {} to {} from the journal, but the log is durable to {} and journaled to {}",
            log.identity().name(),
            entry.start,
            entry.log.end,
            offsets.durable,
            offsets.journaled
        );
        invariant!(
            cx.mutants,
            self.format_lock.is_held() && self.markers.is_durable(log),
            "{}: acknowledging offset {} from the journal without the format lock or the marker",
            log.identity().name(),
            entry.log.end
        );
    }

    /// Takes the directory out of service. It is never written again, because a failed sync may have dropped data.
    pub fn fail(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        cause: &str,
        remedy: &str,
    ) {
        let volume = &mut io.volumes[self.root.dir];
        let path = volume.path.clone();
        let message = format!(
            "log directory {path} failed ({cause}): its partitions are offline. {remedy} and restart the node"
        );
        volume.fail(message.clone());
        cx.out.mark(Mark::DirectoryFenced);
        cx.out.event(Event::DirectoryFailed { path, message });
        self.take_logs_offline(cx, io, logs, LogId(0));
        self.reserve.fail_deferred(cx, io);
    }

    /// Takes a chunk of a failed directory's logs offline. The others already reject requests and ignore completions.
    pub fn take_logs_offline(&self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, from: LogId) {
        let dir = self.root.dir;
        let Some(message) = io.volumes[dir].failure.clone() else {
            return;
        };
        let mut remaining = logs.in_directory(dir).range(from..).copied();
        let chunk: Vec<LogId> = remaining.by_ref().take(io.config.fenced_logs).collect();
        let next = remaining.next();
        for id in chunk {
            if let Some(log) = logs.get_mut(id) {
                log.take_offline(cx, io, message.clone());
            }
        }
        match next {
            Some(next) => io.schedule.resume(Task::Fence(dir, next)),
            None => io.notify(LogEvent::DirectoryFailed(dir)),
        }
    }

    /// Keeps the journal through a shutdown, because it has batches of an offline log in another directory.
    pub fn keep_journal_for(&mut self, id: LogId) {
        self.needs_recovery = true;
        if let Some(startup) = &mut self.startup {
            startup.offline_logs.push(id);
        }
    }

    /// Prevents the clean shutdown marker: the original of a failed move is never closed, so its indexes and snapshots are outdated.
    pub fn note_unclosed_log(&mut self) {
        self.needs_recovery = true;
    }

    /// Prevents the clean shutdown marker, because a file did not fit on the disk.
    pub fn require_recovery(&mut self, cx: &mut Cx<'_>, io: &Io) {
        if !std::mem::replace(&mut self.needs_recovery, true) {
            let cause = self.reserve.describe_shortage(io);
            io.report(
                cx,
                Level::Warn,
                format!("{cause}: the log directory could not be closed cleanly, and is recovered at the next start"),
            );
        }
    }

    /// Whether one of the directory's own files is being written, or a sync round is in flight.
    pub fn is_writing(&self, io: &Io) -> bool {
        !self.has_failed(io)
            && (self.checkpoints.is_busy()
                || self.incarnations.is_busy()
                || self.index_intervals.is_writing
                || self.journal.is_busy()
                || self.manifest.is_busy()
                || self.watch.is_busy()
                || self.format_lock.is_writing()
                || io.volumes[self.root.dir].syncing().next().is_some())
    }

    /// Call at a shutdown that leaves no clean shutdown marker.
    pub fn warn_of_journal(&self, cx: &mut Cx<'_>, io: &Io) {
        if self.format_lock.may_be_set() {
            let message = format!(
                "{} keeps its journal, because one of its partitions is offline or could not be closed. Apache Kafka and releases before 0.4.0 cannot open it until a later stop is clean",
                io.path(self.root.dir)
            );
            io.report(cx, Level::Warn, message);
        }
    }

    /// Writes the clean shutdown marker. Returns false if the next startup must recover the directory instead.
    pub fn mark_clean(&self, cx: &mut Cx<'_>, io: &mut Io, logs: &Logs, broker_epoch: i64) -> bool {
        let is_running = self.is_ready() && self.startup.is_none() && !self.has_failed(io);
        let is_clean = is_running
            && !self.needs_recovery
            && !self.incarnations.is_doubted()
            && self.checkpoints.are_up_to_date()
            && self.manifest.lists_all_logs();
        if is_clean {
            let here = logs.in_directory(self.root.dir).iter();
            for log in here.filter_map(|id| logs.get(*id)) {
                invariant!(
                    cx.mutants,
                    log.is_deleted()
                        || (log.offsets().is_drained() && !self.markers.is_durable(log)),
                    "{}: removing the journal while the log needs it",
                    log.identity().name()
                );
            }
            let marker = (
                name(CLEAN_SHUTDOWN),
                checkpoint::encode_clean_shutdown(broker_epoch).into(),
            );
            let stages = files::write(io, self.root, vec![marker]);
            io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::MarkedClean);
        }
        is_clean
    }

    /// Removes the journal and the reserve, once the marker's directory entry is durable.
    pub fn on_marked_clean(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let [close, mut unlink] = self.journal.files.remove_all();
        let volume = &io.volumes[self.root.dir];
        let inherited = self
            .evidence
            .drain(..)
            .chain(self.inherited.drain(..))
            .chain(self.checkpoints.take_retired());
        unlink.extend(inherited.map(|file| volume.unlink_inherited(file)));
        unlink.push(self.reserve.unlink());
        let sync = self.root.sync(cx.mutants);
        mutate!(cx.mutants, Mutant::RemoveJournalBeforeCleanMarker => let sync = Vec::new());
        let mut stages = vec![close, sync];
        stages.extend([unlink, volume.journal_folder().sync(cx.mutants)]);
        if volume.has_separate_journal() {
            let unlink = vec![self.root.unlink(name(journal_link::FILE))];
            stages.extend([unlink, self.root.sync(cx.mutants)]);
        }
        stages.extend(self.format_lock.release(io, self.root));
        stages.extend(self.manifest.write_last(cx, io));
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::Stopped);
    }
}

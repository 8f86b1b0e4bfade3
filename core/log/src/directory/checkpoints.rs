//! Writes the offset checkpoint files of a log directory, and removes the inherited journal files that the recovery points supersede.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use trialog_base::io::{Cx, Name};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};

use super::discard::{Discard, Permit};
use crate::disk::{DirectoryPlan, Folder, Io, Task, Timer, files};
use crate::format::checkpoint::{CheckpointKind, Key, OffsetsWriter};
use crate::instrumentation::Mutant;
use crate::partition::{Checkpointed, Log, Logs};

/// A version of each checkpoint file.
pub type Versions = [u64; CheckpointKind::ALL.len()];

#[derive(Clone, Debug)]
pub struct Checkpoints {
    root: Folder,
    files: [Checkpoint; CheckpointKind::ALL.len()],
    /// The entries of logs that are moving in or out, and have a copy here although they belong to the other directory.
    pinned: BTreeMap<Key, Checkpointed>,
    /// The entries of logs whose directories have vanished. They show which offsets are lost.
    vanished: BTreeMap<Key, Checkpointed>,
    /// Inherited files that the next checkpoint of recovery points supersedes.
    retired: Vec<Name>,
    /// Inherited files that the checkpoint in progress supersedes.
    retiring: Vec<Name>,
    /// Inherited files whose unlink is issued. It may fail unnoticed, so a clean stop repeats it.
    unlinked: Vec<Name>,
    /// The deadline of [`Timer::HighWatermarks`], while that is set.
    pub(super) high_watermarks_due: Option<Instant>,
}

/// One checkpoint file. Its versions count from 0, the one found at startup.
#[derive(Clone, Debug, Default)]
struct Checkpoint {
    /// Entries of logs that are not open yet, or are deleted. Each has the last version that may contain it.
    orphans: BTreeMap<Key, (Offset, u64)>,
    /// The file that was found at startup has entries.
    had_entries: bool,
    is_requested: bool,
    activity: Activity,
    started_version: u64,
    durable_version: u64,
    /// The [generation](crate::format::checkpoint) of the latest write, or 0 if it has none.
    started_generation: i64,
    durable_generation: i64,
    /// Logs that wait for the version in progress.
    current_waiters: BTreeSet<LogId>,
    /// Logs that wait for the next version.
    next_waiters: BTreeSet<LogId>,
}

#[derive(Clone, Debug, Default)]
enum Activity {
    #[default]
    Idle,
    Building(Draft),
    Writing,
}

/// A file that is built in chunks: first the orphans, then the logs.
#[derive(Clone, Debug, Default)]
struct Draft {
    file: OffsetsWriter,
    last_orphan: Option<Key>,
    /// `None` until all orphans are done.
    next_log: Option<LogId>,
    /// Some log is synced beyond its recovery point, and only a mark in the journal proves it.
    needs_marks: bool,
}

impl Checkpoints {
    pub(super) fn new(root: Folder) -> Checkpoints {
        Checkpoints {
            root,
            files: Default::default(),
            pinned: BTreeMap::new(),
            vanished: BTreeMap::new(),
            retired: Vec::new(),
            retiring: Vec::new(),
            unlinked: Vec::new(),
            high_watermarks_due: None,
        }
    }

    /// Has the high watermarks written after `delay` at the latest.
    pub fn schedule_high_watermarks(&mut self, cx: &Cx<'_>, io: &mut Io, delay: Duration) {
        let (due, timer) = (cx.now.mono + delay, Timer::HighWatermarks(self.root.dir));
        if self.high_watermarks_due.is_some_and(|set| set <= due) {
            return;
        }
        if let Some(later) = self.high_watermarks_due.replace(due) {
            io.schedule.timers.remove(&(later, timer));
        }
        io.schedule.timers.insert((due, timer));
    }

    /// Adds entries of the file that was found at startup.
    pub(super) fn load(&mut self, kind: CheckpointKind, entries: Vec<(Key, Offset)>) {
        self.files[kind as usize].had_entries |= !entries.is_empty();
        self.files[kind as usize]
            .orphans
            .extend(entries.into_iter().map(|(key, offset)| (key, (offset, 0))));
    }

    /// Drops a chunk of the loaded entries of a corrupt file. Returns whether there may be more.
    pub(super) fn unload(&mut self, kind: CheckpointKind) -> bool {
        (0..Logs::CHUNK).all(|_| self.files[kind as usize].orphans.pop_first().is_some())
    }

    /// Continues the generations of the log start offsets from the one that startup has found.
    pub(super) fn load_start_generation(&mut self, generation: i64) {
        let checkpoint = &mut self.files[CheckpointKind::StartOffsets as usize];
        checkpoint.started_generation = generation;
        checkpoint.durable_generation = generation;
    }

    pub(super) fn durable_start_generation(&self) -> i64 {
        self.files[CheckpointKind::StartOffsets as usize].durable_generation
    }

    /// Hands the loaded entries to a log that is being opened.
    pub(super) fn adopt(&mut self, key: &Key) -> Checkpointed {
        let mut entries = Checkpointed::default();
        for kind in CheckpointKind::ALL {
            entries.set(
                kind,
                self.files[kind as usize]
                    .orphans
                    .remove(key)
                    .map(|(offset, _)| offset),
            );
        }
        entries
    }

    /// Keeps the loaded entries of a vanished log in the files, until it is replaced or unassigned.
    pub(super) fn keep_vanished(&mut self, key: Key, mutants: &mut Mutants) {
        // Other entries stay orphans, so that a new log of this name waits until they are gone.
        let points = &self.files[CheckpointKind::RecoveryPoints as usize];
        let has_recovery_point = points.orphans.contains_key(&key);
        mutate!(mutants, Mutant::ForgetEntriesOfVanishedLog if !has_recovery_point
            => self.adopt(&key));
        if has_recovery_point {
            let entries = self.adopt(&key);
            self.vanished.insert(key, entries);
        }
    }

    /// Hands the entries of a vanished log to the offline log that takes its place.
    pub fn adopt_vanished(&mut self, key: &Key) -> Checkpointed {
        self.vanished.remove(key).unwrap_or_default()
    }

    /// Leaves the entries of a vanished log out of later files.
    pub fn forget_vanished(&mut self, key: &Key) {
        if let Some(entries) = self.vanished.remove(key) {
            self.add_orphan(key, entries);
        }
    }

    /// Remembers that the files may still have entries of a deleted log.
    pub fn orphan(&mut self, log: &Log) {
        for (kind, checkpoint) in CheckpointKind::ALL.into_iter().zip(&mut self.files) {
            let (identity, offset) = (log.identity(), log.checkpointed_at_most(kind));
            if offset > Offset(0) {
                checkpoint.orphans.insert(
                    (identity.topic.clone(), identity.partition),
                    (offset, checkpoint.started_version),
                );
            }
        }
    }

    /// Adds entries to every file that is built from now on. Returns the first versions that have them.
    pub fn pin(&mut self, key: Key, entries: Checkpointed) -> Versions {
        self.vanished.remove(&key);
        self.pinned.insert(key, entries);
        self.files.each_ref().map(|file| file.started_version + 1)
    }

    /// Leaves the entries out of later files, like those of a deleted log.
    pub fn unpin(&mut self, key: &Key) {
        let entries = self.pinned.remove(key).unwrap_or_default();
        self.add_orphan(key, entries);
    }

    fn add_orphan(&mut self, key: &Key, entries: Checkpointed) {
        for (kind, checkpoint) in CheckpointKind::ALL.into_iter().zip(&mut self.files) {
            // An earlier version may have an entry that these lack.
            let orphan = (
                entries.or_zero(kind).max(Offset(1)),
                checkpoint.started_version,
            );
            checkpoint.orphans.insert(key.clone(), orphan);
        }
    }

    pub fn are_durable(&self, versions: Versions) -> bool {
        let mut files = self.files.iter().zip(versions);
        files.all(|(file, version)| file.durable_version >= version)
    }

    /// Whether the file has entries, and this process has not written it yet.
    pub(super) fn is_inherited(&self, kind: CheckpointKind) -> bool {
        let checkpoint = &self.files[kind as usize];
        checkpoint.had_entries && checkpoint.started_version == 0
    }

    pub fn is_building(&self) -> bool {
        let mut files = self.files.iter();
        files.any(|file| matches!(file.activity, Activity::Building(_)))
    }

    pub fn orphans(&self, kind: CheckpointKind) -> impl Iterator<Item = (&Key, Offset)> {
        self.files[kind as usize]
            .orphans
            .iter()
            .map(|(key, (offset, _))| (key, *offset))
    }

    /// Whether the file on disk may have an entry of an earlier log with this name.
    pub fn has_stale_entry(&self, kind: CheckpointKind, key: &Key) -> bool {
        let checkpoint = &self.files[kind as usize];
        checkpoint
            .orphans
            .get(key)
            .is_some_and(|(offset, version)| {
                *offset > Offset(0) && *version >= checkpoint.durable_version
            })
    }

    pub fn is_awaited_by(&self, id: LogId) -> bool {
        self.files
            .iter()
            .any(|file| file.current_waiters.contains(&id) || file.next_waiters.contains(&id))
    }

    pub fn is_busy(&self) -> bool {
        self.files
            .iter()
            .any(|file| !matches!(file.activity, Activity::Idle))
    }

    pub(super) fn are_up_to_date(&self) -> bool {
        self.files
            .iter()
            .all(|file| !file.is_requested && file.next_waiters.is_empty())
    }

    pub(super) fn retire(&mut self, files: impl IntoIterator<Item = Name>, permit: Permit) {
        assert!(matches!(permit.redeem(), Discard::InheritedFiles { .. }));
        self.retired.extend(files);
    }

    pub(super) fn take_retired(&mut self) -> Vec<Name> {
        self.retired
            .drain(..)
            .chain(self.retiring.drain(..))
            .chain(self.unlinked.drain(..))
            .collect()
    }

    /// Returns the first version that is built from now on.
    pub(super) fn request(&mut self, kind: CheckpointKind, waiter: Option<LogId>) -> u64 {
        let checkpoint = &mut self.files[kind as usize];
        checkpoint.next_waiters.extend(waiter);
        checkpoint.is_requested = true;
        checkpoint.started_version + 1
    }

    pub(super) fn durable_version(&self, kind: CheckpointKind) -> u64 {
        self.files[kind as usize].durable_version
    }

    /// Builds the next chunk of a requested file, and writes the file when it is complete. Without a
    /// permit, the file keeps its orphans.
    pub(super) fn build(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        kind: CheckpointKind,
        permit: Option<Permit>,
    ) {
        let keep_orphans = permit.is_none_or(|permit| permit.redeem() != Discard::Orphans(kind));
        let (dir, checkpoint) = (self.root.dir, &mut self.files[kind as usize]);
        let has_recovery_points = kind == CheckpointKind::RecoveryPoints;

        let mut draft = match &mut checkpoint.activity {
            Activity::Building(draft) => std::mem::take(draft),
            Activity::Idle if checkpoint.is_requested => {
                checkpoint.is_requested = false;
                checkpoint.current_waiters = std::mem::take(&mut checkpoint.next_waiters);
                checkpoint.started_version += 1;
                // Files retired after this point may cover newer syncs than this checkpoint. They wait for the next one.
                if has_recovery_points {
                    self.retiring.append(&mut self.retired);
                }
                let mut draft = Draft::default();
                for ((topic, partition), entries) in self.pinned.iter().chain(&self.vanished) {
                    if let Some(offset) = entries.get(kind) {
                        draft.file.add(topic, *partition, offset);
                    }
                }
                draft
            }
            Activity::Idle | Activity::Writing => return,
        };
        let entries_max = cx.chunks.items(Logs::CHUNK);
        if draft.next_log.is_none() {
            // Readers use the later of two entries, and the pinned one is already in the file.
            let is_replaced = |key: &Key| {
                let is_pinned = self.pinned.contains_key(key);
                mutate!(cx.mutants, Mutant::KeepEntryOverMovedLog => let is_pinned = false);
                is_pinned
            };
            draft.add_orphans(checkpoint, keep_orphans, entries_max, is_replaced);
        }
        if !draft.add_logs(io, logs, dir, kind, entries_max, cx.mutants) {
            checkpoint.activity = Activity::Building(draft);
            return io.schedule.resume(Task::BuildCheckpoints(dir));
        }
        checkpoint.activity = Activity::Writing;
        let has_had_entries = checkpoint.started_generation > 0 || !draft.file.is_empty();
        if kind == CheckpointKind::StartOffsets && has_had_entries {
            checkpoint.started_generation = checkpoint.started_generation.saturating_add(1);
            draft.file.add_generation(checkpoint.started_generation);
        }
        if kind.has_checksum() {
            draft.file.add_checksum();
        }
        if has_recovery_points && draft.needs_marks {
            self.retired.append(&mut self.retiring);
        }
        let stages = files::replace(cx, io, self.root, kind.file(), draft.file.finish());
        mutate!(cx.mutants, Mutant::RenameCheckpointBeforeSync
            => let stages = files::without_file_syncs(&stages));
        io.run_for_directory(cx, dir, stages, DirectoryPlan::Checkpointed(kind));
    }

    /// Returns the logs that waited for the file.
    pub fn on_written(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        kind: CheckpointKind,
    ) -> BTreeSet<LogId> {
        if kind == CheckpointKind::RecoveryPoints {
            for file in self.retiring.drain(..) {
                let unlink = io.volumes[self.root.dir].unlink_inherited(file.clone());
                io.ops.detach(cx, unlink.op);
                mutate!(cx.mutants, Mutant::TrustUnlinkOfInheritedFile => continue);
                self.unlinked.push(file);
            }
        }
        let checkpoint = &mut self.files[kind as usize];
        checkpoint.activity = Activity::Idle;
        checkpoint.durable_version = checkpoint.started_version;
        checkpoint.durable_generation = checkpoint.started_generation;
        std::mem::take(&mut checkpoint.current_waiters)
    }

    /// The disk was full. The file is retried with the directory's next checkpoint.
    pub fn on_not_written(&mut self, kind: CheckpointKind) {
        let checkpoint = &mut self.files[kind as usize];
        checkpoint.activity = Activity::Idle;
        checkpoint.is_requested = true;
        checkpoint
            .next_waiters
            .append(&mut checkpoint.current_waiters);
    }
}

impl Draft {
    /// Visits a chunk of the orphans: copies them into the file, or forgets those that are no longer on disk.
    fn add_orphans(
        &mut self,
        checkpoint: &mut Checkpoint,
        keep: bool,
        entries_max: usize,
        mut is_replaced: impl FnMut(&Key) -> bool,
    ) {
        let from = self
            .last_orphan
            .take()
            .map_or(Bound::Unbounded, Bound::Excluded);
        let (mut visited, mut obsolete) = (0, Vec::new());
        for (key, (offset, version)) in checkpoint
            .orphans
            .range_mut((from, Bound::Unbounded))
            .take(entries_max)
        {
            if keep {
                *version = checkpoint.started_version;
                if !is_replaced(key) {
                    self.file.add(&key.0, key.1, *offset);
                }
            } else if *version < checkpoint.durable_version {
                obsolete.push(key.clone());
            }
            visited += 1;
            self.last_orphan = (visited == entries_max).then(|| key.clone());
        }
        for key in obsolete {
            checkpoint.orphans.remove(&key);
        }
        self.next_log = self.last_orphan.is_none().then_some(LogId(0));
    }

    /// Adds a chunk of the logs. Returns whether the file is complete.
    fn add_logs(
        &mut self,
        io: &mut Io,
        logs: &mut Logs,
        dir: usize,
        kind: CheckpointKind,
        entries_max: usize,
        mutants: &mut Mutants,
    ) -> bool {
        let Some(from) = self.next_log else {
            return false;
        };
        let chunk: Vec<LogId> = logs
            .in_directory(dir)
            .range(from..)
            .take(entries_max)
            .copied()
            .collect();
        for &id in &chunk {
            self.next_log = Some(LogId(id.0 + 1));
            let Some(log) = logs.get_mut(id) else {
                continue;
            };
            let (entry, needs_marks) = log.checkpoint(kind, mutants);
            if needs_marks && kind == CheckpointKind::RecoveryPoints {
                self.needs_marks = true;
                log.repeat_mark(io);
            }
            if let Some(offset) = entry {
                self.file
                    .add(&log.identity().topic, log.identity().partition, offset);
            }
        }
        chunk.len() < entries_max
    }
}

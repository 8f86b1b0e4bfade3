//! Keeps the [manifest](crate::format::manifest) of a log directory up to date.
//!
//! One write is in flight, and the changes that arrive meanwhile share the next. A journal file
//! takes batches only once a durable manifest lists it, and is removed only once none does.
//!
//! A new log serves before it is listed. Until then the journal, or the manifest of the directory
//! from which the log has moved, is the only evidence that it exists: after a crash, a name in a
//! checkpoint may be that of a deleted topic. So whatever discards that evidence waits for the
//! [`Additions`] so far. Otherwise a start would not notice if the log's directory were removed.
//! The source of a move does not wait for a target directory that has failed.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;

use super::discard::Additions;
use super::journal_files::JournalFiles;
use crate::disk::{DirectoryPlan, Folder, Io, Stage, files};
use crate::format::LogKey;
use crate::format::checkpoint::Key;
use crate::format::manifest::{FILE, ListedFile, ListedJournal, Manifest};
use crate::instrumentation::Mutant;
use crate::partition::{Log, Logs};

#[derive(Clone, Debug)]
pub struct ManifestWriter {
    root: Folder,
    /// The logs, and the journals of earlier incarnations.
    manifest: Manifest,
    /// The listed logs that startup has found in no log directory.
    vanished: BTreeSet<LogKey>,
    is_outdated: bool,
    /// The journal files in the write in flight.
    writing: Option<Vec<ListedFile>>,
    /// The additions so far, and those that the write in flight and the durable file have.
    added: Additions,
    added_in_write: Additions,
    added_durably: Additions,
    /// The logs that stay listed until the log directory with this index lists them.
    moved_out: BTreeMap<LogKey, usize>,
    /// The directory has logs but no manifest, and startup does not know their topic ids yet.
    awaits_logs: bool,
}

impl ManifestWriter {
    pub(super) fn new(root: Folder) -> ManifestWriter {
        ManifestWriter {
            root,
            manifest: Manifest::default(),
            vanished: BTreeSet::new(),
            is_outdated: true,
            writing: None,
            added: Additions::default(),
            added_in_write: Additions::default(),
            added_durably: Additions::default(),
            moved_out: BTreeMap::new(),
            awaits_logs: false,
        }
    }

    /// Continues the manifest that startup has found.
    pub(super) fn load(&mut self, journals: Vec<ListedJournal>, logs: BTreeMap<LogKey, String>) {
        self.manifest.journals = journals;
        self.manifest.logs = logs;
    }

    /// See [`Manifest::start_generation`]. That generation must be durable before the next write.
    pub(super) fn require_start_generation(&mut self, generation: i64) {
        self.is_outdated |= self.manifest.start_generation != generation;
        self.manifest.start_generation = generation;
    }

    /// Postpones the first write until [`ManifestWriter::reconcile`]. Without a manifest, the names
    /// in the checkpoints are evidence. A manifest without the logs would overrule them.
    pub(super) fn await_logs(&mut self, mutants: &mut Mutants) {
        mutate!(mutants, Mutant::ForgetUnlistedLog => return);
        self.awaits_logs = true;
    }

    /// Every log is open or offline: lists those of this directory, and keeps the vanished ones.
    pub(super) fn reconcile(&mut self, mutants: &mut Mutants, logs: &Logs) {
        for key in Vec::from_iter(self.manifest.logs.keys().copied()) {
            match logs.find(key).and_then(|id| logs.get(id)).map(Log::dir) {
                None => _ = self.vanished.insert(key),
                Some(dir) if dir != self.root.dir => self.on_moved_out(key, dir),
                Some(_) => {}
            }
        }
        let found = logs.in_directory(self.root.dir).iter();
        for log in found.filter_map(|id| logs.get(*id)) {
            if logs.find(log.identity().key()).is_some() {
                self.add_log(mutants, log);
            }
        }
        self.awaits_logs = false;
        self.is_outdated = true;
    }

    /// Lists a log whose directory is durable. The quorum detects a missing metadata log itself.
    pub fn add_log(&mut self, mutants: &mut Mutants, log: &Log) {
        let identity = log.identity();
        if !identity.is_metadata() {
            let (key, topic) = (identity.key(), identity.topic.clone());
            let is_new = self.manifest.logs.insert(key, topic).is_none();
            mutate!(mutants, Mutant::ForgetUnlistedLog if is_new => let is_new = false);
            self.added.0 += u64::from(is_new);
            self.vanished.remove(&key);
            self.moved_out.remove(&key);
            self.is_outdated = true;
        }
    }

    /// The log stays listed until [`ManifestWriter::on_listed_in`] that directory.
    pub fn on_moved_out(&mut self, key: LogKey, dir: usize) {
        self.moved_out.insert(key, dir);
    }

    /// The log directories that are yet to list a log that has moved there.
    pub fn move_targets(&self) -> BTreeSet<usize> {
        set_of(self.moved_out.values().copied())
    }

    /// Drops the logs that have moved to `dir`, which now lists them or has failed.
    pub fn on_listed_in(&mut self, dir: usize) {
        let listed = self.moved_out.extract_if(.., |_, target| *target == dir);
        for (key, _) in Vec::from_iter(listed) {
            self.remove_log(key);
        }
    }

    pub(super) fn additions(&self) -> Additions {
        self.added
    }

    pub(super) fn durable_additions(&self) -> Additions {
        self.added_durably
    }

    /// Whether the durable file has these additions.
    pub(super) fn has_listed(&self, additions: Additions) -> bool {
        self.added_durably >= additions
    }

    pub fn lists_all_logs(&self) -> bool {
        self.has_listed(self.added)
    }

    pub fn remove_log(&mut self, key: LogKey) {
        self.vanished.remove(&key);
        self.is_outdated |= self.manifest.logs.remove(&key).is_some();
    }

    pub fn vanished(&self) -> &BTreeSet<LogKey> {
        &self.vanished
    }

    /// The name under which a listed log is in the checkpoint files.
    pub fn checkpoint_key(&self, key: LogKey) -> Option<Key> {
        Some((self.manifest.logs.get(&key)?.clone(), key.1))
    }

    /// Whether a write is in flight, or one that adds logs is about to start.
    pub(super) fn is_busy(&self) -> bool {
        self.writing.is_some() || self.owes_additions()
    }

    fn owes_additions(&self) -> bool {
        self.is_outdated && !self.awaits_logs && !self.lists_all_logs()
    }

    /// Starts a write if something has changed. A clean shutdown writes its own manifest, but only
    /// after it has removed the journal, so it needs this write for new logs.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>, io: &mut Io, journal: &mut JournalFiles) {
        let is_due = if io.is_stopping() {
            self.owes_additions()
        } else {
            self.is_outdated || journal.has_changed()
        };
        if !is_due || self.writing.is_some() || self.awaits_logs {
            return;
        }
        self.is_outdated = false;
        self.added_in_write = self.added;
        let current = journal.start_listing();
        self.writing = Some(current.files.clone());
        self.manifest.journals.push(current);
        let stages = files::replace(cx, io, self.root, FILE, self.manifest.encode());
        self.manifest.journals.pop();
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::ManifestWritten);
    }

    /// Returns the journal files that the write has listed.
    pub(super) fn on_written(&mut self) -> Vec<ListedFile> {
        self.added_durably = self.added_in_write;
        self.writing.take().unwrap_or_default()
    }

    /// The disk was full.
    pub fn on_not_written(&mut self) {
        self.writing = None;
    }

    /// The stages that write a manifest without journals. Their files must be durably removed first.
    pub(super) fn write_last(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> Vec<Stage> {
        self.manifest.journals.clear();
        files::replace(cx, io, self.root, FILE, self.manifest.encode())
    }
}

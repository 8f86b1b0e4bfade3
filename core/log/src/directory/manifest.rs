//! Keeps the [manifest](crate::format::manifest) of a log directory up to date.
//!
//! One write is in flight, and the changes that arrive meanwhile share the next. A journal file
//! takes batches only once a durable manifest lists it, and is removed only once none does.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::io::Cx;

use super::journal_files::JournalFiles;
use crate::disk::{DirectoryPlan, Folder, Io, Stage, files};
use crate::format::checkpoint::Key;
use crate::format::frontier::LogKey;
use crate::format::manifest::{FILE, ListedFile, ListedJournal, Manifest};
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
    found_logs: Listing,
}

/// Whether the file lists all logs that startup has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listing {
    Incomplete,
    /// The write in flight does.
    Writing,
    Durable,
}

impl ManifestWriter {
    pub(super) fn new(root: Folder) -> ManifestWriter {
        ManifestWriter {
            root,
            manifest: Manifest::default(),
            vanished: BTreeSet::new(),
            is_outdated: true,
            writing: None,
            found_logs: Listing::Durable,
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

    /// Every log is open or offline: lists those of this directory, and keeps the vanished ones.
    pub(super) fn reconcile(&mut self, logs: &Logs) {
        let listed = &mut self.manifest.logs;
        let present = listed.extract_if(.., |key, _| logs.find(*key).is_some());
        let present: BTreeSet<LogKey> = present.map(|(key, _)| key).collect();
        self.vanished = listed.keys().copied().collect();
        let found = logs.in_directory(self.root.dir).iter();
        for log in found.filter_map(|id| logs.get(*id)) {
            let identity = log.identity();
            if !identity.is_metadata() && logs.find(identity.key()).is_some() {
                listed.insert(identity.key(), identity.topic.clone());
                if !present.contains(&identity.key()) {
                    self.found_logs = Listing::Incomplete;
                }
            }
        }
        self.is_outdated = true;
    }

    /// False after a crash between the creation of a log and the next write, until that is repeated.
    pub(super) fn lists_found_logs(&self) -> bool {
        self.found_logs == Listing::Durable
    }

    /// Lists a log whose directory is durable. The quorum detects a missing metadata log itself.
    pub fn add_log(&mut self, log: &Log) {
        let identity = log.identity();
        if !identity.is_metadata() {
            let topic = identity.topic.clone();
            self.manifest.logs.insert(identity.key(), topic);
            self.vanished.remove(&identity.key());
            self.is_outdated = true;
        }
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

    pub(super) fn is_busy(&self) -> bool {
        self.writing.is_some()
    }

    /// Starts a write if something has changed. A clean shutdown writes its own manifest.
    pub(super) fn advance(&mut self, cx: &mut Cx<'_>, io: &mut Io, journal: &mut JournalFiles) {
        if self.is_busy() || io.stopping || !(self.is_outdated || journal.has_changed()) {
            return;
        }
        self.is_outdated = false;
        if self.found_logs == Listing::Incomplete {
            self.found_logs = Listing::Writing;
        }
        let current = journal.start_listing();
        self.writing = Some(current.files.clone());
        self.manifest.journals.push(current);
        let stages = files::replace(cx, io, self.root, FILE, self.manifest.encode());
        self.manifest.journals.pop();
        io.run_for_directory(cx, self.root.dir, stages, DirectoryPlan::ManifestWritten);
    }

    /// Returns the journal files that the write has listed.
    pub(super) fn on_written(&mut self) -> Vec<ListedFile> {
        if self.found_logs == Listing::Writing {
            self.found_logs = Listing::Durable;
        }
        self.writing.take().unwrap_or_default()
    }

    /// The disk was full.
    pub fn on_not_written(&mut self) {
        if self.found_logs == Listing::Writing {
            self.found_logs = Listing::Incomplete;
        }
        self.writing = None;
    }

    /// The stages that write a manifest without journals. Their files must be durably removed first.
    pub(super) fn write_last(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> Vec<Stage> {
        self.manifest.journals.clear();
        files::replace(cx, io, self.root, FILE, self.manifest.encode())
    }
}

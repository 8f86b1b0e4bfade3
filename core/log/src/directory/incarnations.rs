//! The broker incarnations whose synced data is all still in a log directory. KIP-966.
//!
//! An incarnation is added to the list of every directory before it registers. After a crash, nothing that the broker had synced is missing
//! if every directory lists the last registered incarnation and all logs are intact. A startup that may have lost records resets the list,
//! so that no later startup takes the remainder for complete.

use std::collections::BTreeSet;

use bytes::Bytes;
use trialog_base::event::Level;
use trialog_base::io::{Cx, LogDirBoot};
use trialog_wire::ids::{PartitionIndex, Uuid};

use crate::disk::{DirectoryPlan, Folder, Io, files};
use crate::format::incarnations::{self, List};

/// Incarnations that crash before they register accumulate. Beyond this count the oldest are dropped.
const LENGTH_MAX: usize = 1_000;
/// With more relaxed topics than this, all logs count as relaxed.
const RELAXED_TOPICS_MAX: usize = 1_000;

/// A log that a checkpoint or the journal mentions, but that is not on disk. Unless its topic was deleted, its records are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Missing {
    /// By topic id.
    OfTopic(Uuid, PartitionIndex),
    /// By topic id, in the journal but not in the manifest. The broker has deleted this log, or
    /// had only just created it.
    Unlisted(Uuid, PartitionIndex),
    /// By topic name.
    Named(String, PartitionIndex),
}

#[derive(Clone, Debug)]
pub struct Incarnations {
    root: Folder,
    boot_id: [u8; 16],
    fingerprint: u64,
    created_ns: u64,
    has_copied_files: bool,
    durable: List,
    writing: Option<List>,
    requested: List,
    /// The directory is a copy of the one in which the list was written, so it may lack later records.
    is_copy: bool,
    /// The missing logs, if startup found no other sign of lost records.
    intact_except: Option<Vec<Missing>>,
    /// The relaxed topics, if the page cache was lost since they were listed.
    lossy_topics: BTreeSet<Uuid>,
    /// The list on disk may be wrong. The evidence for that must stay on disk until the list is rewritten.
    is_doubted: bool,
}

impl Incarnations {
    pub(super) fn new(root: Folder, boot_id: [u8; 16], boot: &LogDirBoot) -> Incarnations {
        Incarnations {
            root,
            boot_id,
            fingerprint: boot.fingerprint,
            created_ns: boot.created_ns,
            has_copied_files: boot.copied,
            durable: List::default(),
            writing: None,
            requested: List::default(),
            is_copy: boot.copied,
            intact_except: None,
            lossy_topics: BTreeSet::new(),
            is_doubted: false,
        }
    }

    /// A corrupt file counts as an empty list.
    pub(super) fn load(&mut self, cx: &mut Cx<'_>, io: &Io, file: Bytes) {
        self.durable = incarnations::decode(file).unwrap_or_default();
        self.requested = self.durable.clone();
        self.is_copy |= ![0, self.fingerprint].contains(&self.durable.fingerprint);
        if self.is_copy {
            let message = format!(
                "log directory {} is a copy: it was restored, cloned or moved to another file system. This node cannot join while the original runs with the same node.id",
                io.path(self.root.dir)
            );
            io.report(cx, Level::Warn, message);
        }
    }

    /// Records what startup has found.
    pub(super) fn assess(&mut self, logs_are_intact: bool, was_clean: bool, missing: Vec<Missing>) {
        let is_same_boot = self.boot_id != [0; 16] && self.durable.boot_id == self.boot_id;
        let has_lost_cache = !was_clean && !is_same_boot;
        let is_intact = logs_are_intact && !(has_lost_cache && self.durable.relaxed);
        if has_lost_cache {
            self.lossy_topics = self.durable.relaxed_topics.clone();
        }
        let has_loss = !is_intact || !missing.is_empty() || !self.lossy_topics.is_empty();
        self.is_doubted = !self.durable.ids.is_empty() && (has_loss || self.is_copy);
        self.intact_except = is_intact.then_some(missing);
    }

    pub fn is_complete(&self, is_needed: impl Fn(&Missing) -> bool) -> bool {
        self.intact_except
            .as_ref()
            .is_some_and(|missing| !missing.iter().any(is_needed))
    }

    pub fn lossy_topics(&self) -> &BTreeSet<Uuid> {
        &self.lossy_topics
    }

    pub fn is_copy(&self) -> bool {
        self.is_copy
    }

    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub fn created_ns(&self) -> u64 {
        self.created_ns
    }

    pub fn has_copied_files(&self) -> bool {
        self.has_copied_files
    }

    pub fn is_empty(&self) -> bool {
        self.durable.ids.is_empty()
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.is_doubted
    }

    pub(super) fn is_busy(&self) -> bool {
        self.writing.is_some()
    }

    pub fn contains(&self, incarnation: Uuid) -> bool {
        self.durable.ids.contains(&incarnation)
    }

    /// Appends `incarnation`, and drops the entries before `since`, or all of them.
    pub fn add(&mut self, cx: &mut Cx<'_>, io: &mut Io, incarnation: Uuid, since: Option<Uuid>) {
        let later = self
            .durable
            .ids
            .iter()
            .copied()
            .skip_while(|id| Some(*id) != since)
            .skip(1);
        let mut ids: Vec<Uuid> = since
            .into_iter()
            .chain(later)
            .chain([incarnation])
            .collect();
        ids.drain(..ids.len().saturating_sub(LENGTH_MAX));
        self.requested = List {
            boot_id: self.boot_id,
            relaxed: false,
            relaxed_topics: BTreeSet::new(),
            fingerprint: self.fingerprint,
            ids,
        };
        self.write(cx, io);
    }

    /// Whether a log may acknowledge unsynced records. The file must say so first, because a power loss can then take records.
    pub fn permit_relaxed_flush(&mut self, cx: &mut Cx<'_>, io: &mut Io, topic: Uuid) -> bool {
        let permits = |list: &List| list.relaxed || list.relaxed_topics.contains(&topic);
        let is_unused = self.durable.ids.is_empty() && self.requested.ids.is_empty();
        if is_unused || (permits(&self.durable) && permits(&self.requested)) {
            return true;
        }
        if self.requested.relaxed_topics.len() < RELAXED_TOPICS_MAX {
            self.requested.relaxed_topics.insert(topic);
        } else {
            self.requested.relaxed = true;
        }
        self.write(cx, io);
        false
    }

    pub(super) fn write(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        // A clean shutdown syncs everything and writes its own marker.
        if self.is_busy() || self.requested == self.durable || !io.is_running(self.root.dir) {
            return;
        }
        self.writing = Some(self.requested.clone());
        let stages = files::replace(
            cx,
            io,
            self.root,
            incarnations::FILE,
            incarnations::encode(&self.requested),
        );
        io.run_for_directory(
            cx,
            self.root.dir,
            stages,
            DirectoryPlan::IncarnationsWritten,
        );
    }

    /// Returns whether the write has replaced a doubted list.
    pub(super) fn on_written(&mut self) -> bool {
        self.durable = self.writing.take().unwrap_or_default();
        std::mem::take(&mut self.is_doubted)
    }

    pub fn on_not_written(&mut self) {
        self.writing = None;
    }
}

//! One of `log.dirs`: its components, and its failure.
//!
//! Other modules sequence the components through the directory's life: `start`, `journal_creation`
//! and `opening`, then `new_logs`, `commit`, `checkpointing` and `journal_upkeep`, and last `stop`.

use std::collections::BTreeMap;

use trialog_base::event::Event;
use trialog_base::io::{Boot, Cx, Name};
use trialog_base::mutant::Mutants;
use trialog_wire::ids::{LogId, Uuid};

use super::checkpoints::Checkpoints;
use super::discard::{Additions, Awaiting, Discard, Permit, Progress};
use super::format_lock::FormatLock;
use super::incarnations::Incarnations;
use super::index_intervals::IndexIntervals;
use super::journal::Journal;
use super::journal_shortage::JournalShortage;
use super::journal_watch::JournalWatch;
use super::manifest::ManifestWriter;
use super::markers::Markers;
use super::reserve::Reserve;
use super::rounds::Rounds;
use super::startup::Startup;
use super::writeback::Writeback;
use crate::disk::{Folder, Io, Lane, Task};
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mark;
use crate::partition::Logs;
use crate::types::LogEvent;

#[derive(Clone, Debug)]
pub struct Directory {
    pub(super) root: Folder,
    /// `directory.id` in `meta.properties`.
    pub id: Option<Uuid>,
    /// The broker epoch in the clean shutdown marker that startup found.
    pub clean_epoch: Option<i64>,
    /// Set until every log of the node is open or offline.
    pub startup: Option<Box<Startup>>,
    pub journal: Journal,
    pub journal_shortage: JournalShortage,
    pub markers: Markers,
    pub manifest: ManifestWriter,
    pub(super) watch: JournalWatch,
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
    pub(super) inherited: Inherited,
    /// A file that a clean shutdown needs did not fit on the disk, or the journal must stay.
    pub(super) needs_recovery: bool,
    /// Set while the clean shutdown marker is being written.
    pub(super) stop_permit: Option<Permit>,
}

/// The journal and frontier files that the start has found, once it has ended.
#[derive(Clone, Debug, Default)]
pub(super) struct Inherited {
    /// These stay until a clean shutdown, for a log that went offline at the start.
    pub(super) needed: Vec<Name>,
    /// These wait for a permit, and are then retired.
    pub(super) others: Vec<Name>,
    /// The additions to the manifest that include the logs that the start has found.
    pub(super) found_logs: Additions,
}

impl Directory {
    pub fn new(root: Folder, boot: &Boot) -> Directory {
        Directory {
            root,
            id: None,
            clean_epoch: None,
            startup: Some(Box::new(Startup::new(root))),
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
            inherited: Inherited::default(),
            needs_recovery: false,
            stop_permit: None,
        }
    }

    pub fn has_failed(&self, io: &Io) -> bool {
        io.has_failed(self.root.dir)
    }

    /// Whether the directory has a journal file, so that its logs may be opened and synced.
    ///
    /// No phase of the start can say this: it still holds when the start has ended, and ceases when
    /// a clean shutdown removes the journal.
    pub fn is_ready(&self) -> bool {
        self.journal.files.current.is_some()
    }

    /// For code that runs only during the start.
    pub(super) fn starting(&mut self) -> &mut Startup {
        self.startup.as_mut().expect("the start has not ended")
    }

    /// Applies the rules of [`discard`](super::discard) to the present state.
    pub(super) fn may_discard(
        &self,
        mutants: &mut Mutants,
        io: &Io,
        what: Discard,
    ) -> Result<Permit, Awaiting> {
        let startup = self.startup.as_deref();
        let progress = Progress {
            starting_after: startup.map(|it| it.listing.last_run()),
            previous_journal: startup.and_then(|it| it.previous_journal.as_ref()),
            has_failed: self.has_failed(io),
            needs_recovery: self.needs_recovery,
            is_doubted: self.incarnations.is_doubted(),
            recovery_points: self
                .checkpoints
                .durable_version(CheckpointKind::RecoveryPoints),
            are_checkpoints_current: self.checkpoints.are_up_to_date(),
            added: self.manifest.additions(),
            listed: self.manifest.durable_additions(),
        };
        progress.may_discard(mutants, what)
    }

    /// Takes the directory out of service.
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
        let Some(message) = io.failure(dir).map(str::to_owned) else {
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
}

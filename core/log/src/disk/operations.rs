//! Disk operations and jobs in flight, and the ids of files and directories.

use trialog_base::io::{Boot, Component, Cx, DiskOp, DiskPriority, Effect, Token};
use trialog_base::log_counts::LogCounts;
use trialog_base::pending::Pending;
use trialog_base::time::Instant;
use trialog_base::work::Job;
use trialog_wire::ids::{DirId, FileId, LogId, Offset};

use super::unchanged::UnchangedLogs;
use super::waiter::{LogOp, Waiter};
use crate::instrumentation::Mark;

/// The kinds of operation that a stalled disk blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// A change to a file or directory, which normally reaches only the page cache.
    Write,
    Sync,
}

/// An operation or job in flight.
#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    pub waiter: Waiter,
    /// The log whose files the operation uses.
    pub log: Option<LogId>,
    pub change: Option<Change>,
    pub segment_write: Option<SegmentWrite>,
}

/// A write of batches to their segment.
#[derive(Clone, Copy, Debug)]
pub struct SegmentWrite {
    pub dir: usize,
    pub bytes: u64,
    pub priority: DiskPriority,
    pub issued: Instant,
}

#[derive(Clone, Debug)]
pub struct Operations {
    pending: Pending<InFlight>,
    /// The number of changes in `pending`, and since when it has been above 0.
    changes: (usize, Instant),
    /// Per log id, the operations that use its files: in flight, or waiting for disk space. Sync rounds do not count.
    users: LogCounts,
    /// All its operations have [`DiskPriority::Metadata`].
    pub metadata_log: Option<LogId>,
    pub unchanged: UnchangedLogs,
    last_id: u64,
    last_handle: u64,
}

impl Operations {
    pub(super) fn new(boot: &Boot) -> Operations {
        let handles = boot.log_dirs.iter().map(|root| root.dir.0 + 1);
        let handles = handles.chain(boot.journal_dir.iter().map(|root| root.dir.0));
        Operations {
            pending: Pending::new(Component::Log),
            changes: (0, Instant(0)),
            users: LogCounts::default(),
            metadata_log: None,
            unchanged: UnchangedLogs::default(),
            last_id: 0,
            last_handle: handles.max().unwrap_or(0),
        }
    }

    pub fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub fn new_file(&mut self) -> FileId {
        FileId(self.new_id())
    }

    pub(super) fn new_handle(&mut self) -> DirId {
        self.last_handle += 1;
        DirId(self.last_handle)
    }

    /// Issues an operation that uses no log's files.
    pub fn issue(&mut self, cx: &mut Cx<'_>, waiter: Waiter, op: DiskOp) {
        self.issue_using(cx, None, waiter, op);
    }

    pub fn issue_for_log(&mut self, cx: &mut Cx<'_>, id: LogId, waiter: LogOp, op: DiskOp) {
        self.issue_using(cx, Some(id), Waiter::Log(id, waiter), op);
    }

    /// Issues an operation whose result does not matter.
    pub fn detach(&mut self, cx: &mut Cx<'_>, op: DiskOp) {
        self.issue(cx, Waiter::Ignored, op);
    }

    pub fn close(&mut self, cx: &mut Cx<'_>, file: FileId) {
        self.detach(cx, DiskOp::Close { file });
    }

    /// Issues an operation that uses the files of `log`, if that is given.
    pub fn issue_using(&mut self, cx: &mut Cx<'_>, log: Option<LogId>, waiter: Waiter, op: DiskOp) {
        self.issue_as(cx, DiskPriority::Commit, log, waiter, op);
    }

    /// As [`Operations::issue_using`], with another priority than that of a commit.
    pub fn issue_as(
        &mut self,
        cx: &mut Cx<'_>,
        priority: DiskPriority,
        log: Option<LogId>,
        waiter: Waiter,
        op: DiskOp,
    ) {
        let in_flight = InFlight {
            log,
            ..InFlight::new(waiter)
        };
        self.submit(cx, priority, in_flight, op);
    }

    /// Issues the write of the batches of log `id` up to offset `last`.
    pub fn issue_segment_write(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        last: Offset,
        write: SegmentWrite,
        op: DiskOp,
    ) {
        let in_flight = InFlight {
            log: Some(id),
            segment_write: Some(write),
            ..InFlight::new(Waiter::Log(id, LogOp::Append(last)))
        };
        self.submit(cx, write.priority, in_flight, op);
    }

    fn submit(
        &mut self,
        cx: &mut Cx<'_>,
        mut priority: DiskPriority,
        mut in_flight: InFlight,
        op: DiskOp,
    ) {
        if is_on_background_file(&op) {
            priority = DiskPriority::Background;
        } else if in_flight.log.is_some() && in_flight.log == self.metadata_log {
            priority = DiskPriority::Metadata;
        }
        self.acquire(in_flight.log);
        let change = Change::of(&op);
        if let (Some(id), Some(_)) = (in_flight.log, change) {
            self.unchanged.on_change(cx.mutants, id);
        }
        // A busy machine may starve the threads of background work, which is no stall of the disk.
        in_flight.change = change.filter(|_| priority != DiskPriority::Background);
        if in_flight.change.is_some() {
            let (count, since) = self.changes;
            self.changes = (count + 1, if count == 0 { cx.now.mono } else { since });
        }
        let token = self.pending.wait(in_flight);
        cx.out.push(Effect::Disk {
            token,
            op,
            priority,
        });
    }

    pub fn start_job(&mut self, cx: &mut Cx<'_>, id: LogId, waiter: LogOp, job: Job) -> Token {
        self.start_job_for(cx, Waiter::Log(id, waiter), job)
    }

    pub fn start_job_for(&mut self, cx: &mut Cx<'_>, waiter: Waiter, job: Job) -> Token {
        let token = self.pending.wait(InFlight::new(waiter));
        cx.out.push(Effect::Work { token, job });
        token
    }

    /// Starts a job whose result does not matter.
    pub fn detach_job(&mut self, cx: &mut Cx<'_>, job: Job) {
        let token = self.pending.wait(InFlight::new(Waiter::Ignored));
        cx.out.push(Effect::Work { token, job });
    }

    pub fn cancel_job(&mut self, token: Token) {
        self.pending.cancel(token);
    }

    /// `None` for a cancelled job.
    pub fn complete(&mut self, cx: &mut Cx<'_>, token: Token) -> Option<InFlight> {
        let completed = self.pending.complete(token, cx.mutants);
        match completed {
            Some(InFlight { log, change, .. }) => {
                self.release(log, 1);
                self.changes.0 -= usize::from(change.is_some());
            }
            None => cx.out.mark(Mark::StaleCompletion),
        }
        completed
    }

    /// Since when at least one change has been in flight.
    pub fn changing_since(&self) -> Option<Instant> {
        let (count, since) = self.changes;
        (count > 0).then_some(since)
    }

    /// The changes in flight.
    pub fn changes(&self) -> impl Iterator<Item = (Waiter, Change)> {
        let pending = self.pending.iter();
        pending.filter_map(|(_, op)| Some((op.waiter, op.change?)))
    }

    /// The logs whose files an operation in flight uses, with repetitions.
    pub fn logs(&self) -> impl Iterator<Item = LogId> {
        self.pending.iter().filter_map(|(_, op)| op.log)
    }

    /// Whether any operation but a sync round uses the log's files.
    pub fn is_busy(&self, id: LogId) -> bool {
        self.users.get(id) > 0
    }

    pub(super) fn acquire(&mut self, log: Option<LogId>) {
        if let Some(id) = log {
            self.users.increment(id);
        }
    }

    pub(super) fn release(&mut self, log: Option<LogId>, count: u32) {
        if let Some(id) = log {
            self.users.subtract(id, count);
        }
    }
}

impl InFlight {
    fn new(waiter: Waiter) -> InFlight {
        InFlight {
            waiter,
            log: None,
            change: None,
            segment_write: None,
        }
    }
}

impl Change {
    fn of(op: &DiskOp) -> Option<Change> {
        match op {
            DiskOp::Write { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Allocate { .. }
            | DiskOp::SetModified { .. }
            | DiskOp::MakeDir { .. }
            | DiskOp::RemoveDir { .. }
            | DiskOp::Create { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Unlink { .. } => Some(Change::Write),
            DiskOp::Sync { .. }
            | DiskOp::WriteSynced { .. }
            | DiskOp::SyncDir { .. }
            | DiskOp::SyncFileSystem { .. } => Some(Change::Sync),
            DiskOp::OpenDir { .. }
            | DiskOp::CloseDir { .. }
            | DiskOp::List { .. }
            | DiskOp::Open { .. }
            | DiskOp::Close { .. }
            | DiskOp::Read { .. } => None,
        }
    }
}

/// Whether `op` uses the content of a [background file](FileId::in_background).
fn is_on_background_file(op: &DiskOp) -> bool {
    match op {
        DiskOp::Read { file, .. }
        | DiskOp::Write { file, .. }
        | DiskOp::WriteSynced { file, .. }
        | DiskOp::Truncate { file, .. }
        | DiskOp::Allocate { file, .. }
        | DiskOp::SetModified { file, .. } => file.is_background(),
        DiskOp::Sync { files, .. } => files.iter().any(|file| file.is_background()),
        DiskOp::MakeDir { .. }
        | DiskOp::OpenDir { .. }
        | DiskOp::CloseDir { .. }
        | DiskOp::RemoveDir { .. }
        | DiskOp::SyncDir { .. }
        | DiskOp::SyncFileSystem { .. }
        | DiskOp::List { .. }
        | DiskOp::Create { .. }
        | DiskOp::Open { .. }
        | DiskOp::Close { .. }
        | DiskOp::Rename { .. }
        | DiskOp::Unlink { .. } => false,
    }
}

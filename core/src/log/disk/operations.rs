//! Disk operations and jobs in flight, and the ids of files and directories.

use crate::ids::{DirId, FileId, LogId};
use crate::io::{Boot, Cx, DiskOp, Effect, Room, Token};
use crate::mark::Mark;
use crate::pending::Pending;
use crate::work::Job;

use super::waiter::{LogOp, Waiter};

#[derive(Clone, Debug)]
pub struct Operations {
    /// Each waiter, with the log whose files its operation uses.
    pending: Pending<(Waiter, Option<LogId>)>,
    /// Per log id, the operations that use its files: in flight, or waiting for disk space. Sync rounds do not count.
    users: Vec<u32>,
    last_id: u64,
    last_handle: u64,
}

impl Operations {
    pub(super) fn new(boot: &Boot) -> Operations {
        let handles = boot.log_dirs.iter().map(|root| root.dir.0 + 1);
        Operations {
            pending: Pending::new(Room::Log),
            users: Vec::new(),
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
        self.issue(cx, Waiter::Nobody, op);
    }

    pub fn close(&mut self, cx: &mut Cx<'_>, file: FileId) {
        self.detach(cx, DiskOp::Close { file });
    }

    /// Issues an operation that uses the files of `log`, if that is given.
    pub fn issue_using(&mut self, cx: &mut Cx<'_>, log: Option<LogId>, waiter: Waiter, op: DiskOp) {
        self.acquire(log);
        cx.out.disk(self.pending.wait((waiter, log)), op);
    }

    pub fn start_job(&mut self, cx: &mut Cx<'_>, id: LogId, waiter: LogOp, job: Job) -> Token {
        let token = self.pending.wait((Waiter::Log(id, waiter), None));
        cx.out.push(Effect::Work { token, job });
        token
    }

    /// Starts a job whose result does not matter.
    pub fn detach_job(&mut self, cx: &mut Cx<'_>, job: Job) {
        let token = self.pending.wait((Waiter::Nobody, None));
        cx.out.push(Effect::Work { token, job });
    }

    pub fn cancel_job(&mut self, token: Token) {
        self.pending.cancel(token);
    }

    /// Returns the waiter, and the log whose files the operation used. `None` for a cancelled job.
    pub fn complete(&mut self, cx: &mut Cx<'_>, token: Token) -> Option<(Waiter, Option<LogId>)> {
        let completed = self.pending.complete(token, cx.mutants);
        match completed {
            Some((_, log)) => self.release(log, 1),
            None => cx.out.mark(Mark::StaleCompletion),
        }
        completed
    }

    /// Whether any operation but a sync round uses the log's files.
    pub fn is_busy(&self, id: LogId) -> bool {
        self.users
            .get(id.0 as usize)
            .is_some_and(|users| *users > 0)
    }

    pub(super) fn acquire(&mut self, log: Option<LogId>) {
        if let Some(index) = log.map(|id| id.0 as usize) {
            if self.users.len() <= index {
                self.users.resize(index + 1, 0);
            }
            self.users[index] += 1;
        }
    }

    pub(super) fn release(&mut self, log: Option<LogId>, count: u32) {
        if let Some(users) = log.and_then(|id| self.users.get_mut(id.0 as usize)) {
            *users -= count;
        }
    }
}

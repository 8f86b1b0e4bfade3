//! Notices that another process has deleted, replaced or truncated a journal file.
//!
//! Writes to an open file succeed whatever has happened to its name, so commits cannot notice that.
//! Each second, while any log has a marker, the watch opens the files by name. It compares their
//! lengths, and the salts in their headers and last records, with what the node has written.

use std::collections::VecDeque;

use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp};
use trialog_wire::ids::FileId;

use super::journal_files::{JournalFile, file_name};
use crate::disk::{DirectoryOp, DiskResult, Folder, Io, Timer, Waiter};
use crate::format::journal::{PROBE_LEN, probed_salt};

const INTERVAL_MS: u64 = 1000;

#[derive(Clone, Debug)]
pub struct JournalWatch {
    root: Folder,
    is_timer_set: bool,
    /// The files of this pass, as they were when it began. The first one is being checked.
    remaining: VecDeque<JournalFile>,
    step: Step,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Opening(FileId),
    /// Holds the position of the probe.
    Reading(FileId, u64),
}

impl JournalWatch {
    pub(super) fn new(root: Folder) -> JournalWatch {
        JournalWatch {
            root,
            is_timer_set: false,
            remaining: VecDeque::new(),
            step: Step::Opening(FileId(0)),
        }
    }

    pub(super) fn set_timer(&mut self, cx: &Cx<'_>, io: &mut Io) {
        if !std::mem::replace(&mut self.is_timer_set, true) {
            let timer = Timer::JournalWatch(self.root.dir);
            io.schedule.after(cx, INTERVAL_MS, timer);
        }
    }

    /// Starts a pass, unless the previous one is still in progress.
    pub(super) fn on_timer(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        files: impl Iterator<Item = JournalFile>,
    ) {
        self.is_timer_set = false;
        if self.is_busy() {
            return self.set_timer(cx, io);
        }
        self.remaining.extend(files);
        self.open_next(cx, io);
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.remaining.is_empty()
    }

    /// Returns a file that is not as the node has left it, and how it differs.
    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        result: DiskResult,
    ) -> Option<(JournalFile, &'static str)> {
        let expected = *self.remaining.front()?;
        let (Step::Opening(file) | Step::Reading(file, _)) = self.step;
        let is_open = result.is_ok() || matches!(self.step, Step::Reading(..));
        let damage = match (result, self.step) {
            (Err(DiskError::NotFound), _) => Some("deleted"),
            (Ok(DiskDone::Opened { len }), _) if len < expected.len => Some("truncated"),
            (Ok(DiskDone::Opened { .. }), _) => {
                self.read(cx, io, file, 0);
                return None;
            }
            (Ok(DiskDone::Read(probe)), _) if probed_salt(&probe) != Some(expected.salt) => {
                Some("replaced or overwritten")
            }
            (Ok(_), Step::Reading(_, 0)) if let Some(at) = expected.last_record => {
                self.read(cx, io, file, at);
                return None;
            }
            // Other errors say nothing about the file.
            (Ok(_) | Err(_), _) => None,
        };
        if is_open {
            io.ops.close(cx, file);
        }
        self.remaining.pop_front();
        self.open_next(cx, io);
        Some((expected, damage?))
    }

    fn open_next(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if io.is_stopping() {
            self.remaining.clear();
        }
        if let Some(next) = self.remaining.front() {
            let file = io.ops.new_file();
            self.step = Step::Opening(file);
            self.issue(cx, io, self.root.open(file_name(next.number), file));
        }
    }

    fn read(&mut self, cx: &mut Cx<'_>, io: &mut Io, file: FileId, at: u64) {
        self.step = Step::Reading(file, at);
        let len = PROBE_LEN as u32;
        self.issue(
            cx,
            io,
            DiskOp::Read {
                file,
                at,
                len,
                is_direct: false,
            },
        );
    }

    fn issue(&self, cx: &mut Cx<'_>, io: &mut Io, op: DiskOp) {
        let waiter = Waiter::Directory(self.root.dir, DirectoryOp::JournalWatch);
        io.ops.issue(cx, waiter, op);
    }
}

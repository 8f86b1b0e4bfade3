//! A plan: a fixed sequence of stages. A stage starts when every step of the previous one has completed.
//!
//! The first failure ends the plan, once no step is in flight. A step that finds the disk full may be deferred and retried instead.

use std::collections::VecDeque;

use trialog_base::io::{Cx, DiskError, DiskOp, Name};
use trialog_wire::ids::{DirId, FileId};

use super::operations::Operations;
use super::step::Stage;
use super::waiter::{DirectoryPlan, DiskResult, PlanId, Purpose, Waiter};

#[derive(Clone, Debug)]
pub struct Plan {
    pub id: PlanId,
    /// Index in `log.dirs`.
    pub dir: usize,
    pub purpose: Purpose,
    current: Stage,
    remaining: VecDeque<Stage>,
    in_flight: usize,
    /// Steps of the current stage that wait for disk space.
    deferred: u32,
    error: Option<DiskError>,
    /// The files that scoped steps have opened.
    scoped_files: Vec<FileId>,
}

impl Plan {
    pub(super) fn new(
        id: PlanId,
        dir: usize,
        purpose: Purpose,
        mut remaining: VecDeque<Stage>,
    ) -> Plan {
        remaining.retain(|stage| !stage.is_empty());
        Plan {
            id,
            dir,
            purpose,
            current: Vec::new(),
            remaining,
            in_flight: 0,
            deferred: 0,
            error: None,
            scoped_files: Vec::new(),
        }
    }

    pub fn has_failed(&self) -> bool {
        self.error.is_some()
    }

    pub fn waits_for_space(&self) -> bool {
        self.deferred > 0
    }

    /// The temporary files that later stages rename.
    pub(super) fn temporary_files(&self) -> impl Iterator<Item = (DirId, &Name)> {
        let steps = self.remaining.iter().flatten();
        steps.filter(|_| !self.has_failed()).filter_map(|step| {
            let DiskOp::Rename { dir, from, .. } = &step.op else {
                return None;
            };
            from.as_str().ends_with(".tmp").then_some((*dir, from))
        })
    }

    pub fn is_optional(&self, step: usize) -> bool {
        self.current[step].optional
    }

    /// Whether the step changes the volume of the journal.
    pub fn changes_journal(&self, step: usize) -> bool {
        let prepares_file = matches!(
            self.purpose,
            Purpose::Directory(DirectoryPlan::JournalFileReady(_))
        );
        prepares_file || self.current[step].is_in_journal_folder
    }

    pub fn complete_step(&mut self, step: usize, result: &DiskResult) {
        self.in_flight -= 1;
        match result {
            Ok(_) => {
                if let DiskOp::Create { file, .. } | DiskOp::Open { file, .. } =
                    self.current[step].op
                    && self.current[step].scoped
                {
                    self.scoped_files.push(file);
                }
            }
            Err(DiskError::NotFound | DiskError::Exists) if self.current[step].lenient => {}
            Err(DiskError::Full | DiskError::TooManyOpen) if self.is_optional(step) => {}
            // Both shortages are temporary, and are handled alike.
            Err(DiskError::TooManyOpen) => self.stop_waiting(),
            Err(error) => self.error = self.error.or(Some(*error)),
        }
    }

    /// Completes a step that will be retried. It still counts as using the log's files.
    pub fn defer_step(&mut self, ops: &mut Operations) {
        self.in_flight -= 1;
        self.deferred += 1;
        ops.acquire(self.purpose.log());
    }

    pub fn retry_step(&mut self, cx: &mut Cx<'_>, ops: &mut Operations, step: usize) {
        self.deferred -= 1;
        ops.release(self.purpose.log(), 1);
        self.issue(cx, ops, step);
    }

    /// Fails the plan with `Full`.
    pub fn stop_waiting(&mut self) {
        self.error.get_or_insert(DiskError::Full);
    }

    pub fn skip_remaining_stages(&mut self) {
        self.remaining.clear();
    }

    /// Starts the next stage if the current one is complete. Returns the result once the plan has ended.
    pub(super) fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        ops: &mut Operations,
    ) -> Option<Result<(), DiskError>> {
        if self.in_flight > 0 {
            return None;
        }
        if let Some(error) = self.error {
            ops.release(self.purpose.log(), self.deferred);
            return Some(Err(error));
        }
        if self.deferred == 0 {
            let Some(stage) = self.remaining.pop_front() else {
                return Some(Ok(()));
            };
            self.current = stage;
            for step in 0..self.current.len() {
                self.issue(cx, ops, step);
            }
        }
        None
    }

    pub(super) fn close_scoped_files(&mut self, cx: &mut Cx<'_>, ops: &mut Operations) {
        for file in self.scoped_files.drain(..) {
            ops.close(cx, file);
        }
    }

    fn issue(&mut self, cx: &mut Cx<'_>, ops: &mut Operations, step: usize) {
        self.in_flight += 1;
        let op = self.current[step].op.clone();
        let waiter = Waiter::Plan(self.id, step);
        ops.issue_as(cx, self.purpose.priority(), self.purpose.log(), waiter, op);
    }
}

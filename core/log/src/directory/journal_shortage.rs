//! A full volume of `trialog.journal.dir`. The segments have space, so no batch is rejected and the
//! [reserve](super::reserve) stays: the logs write through until the journal has space again.

use std::time::Duration;

use trialog_base::event::Level;
use trialog_base::io::Cx;
use trialog_base::time::Instant;

use crate::disk::{Io, PlanId};

/// The journal takes no batch for this long after an operation has found the volume full.
const BACKOFF: Duration = Duration::from_secs(2);
/// A shortage after this long without one is reported again.
const REPORT_AFTER: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, Default)]
pub struct JournalShortage {
    last_at: Option<Instant>,
    /// The steps that prepare journal files, and wait for space.
    deferred: Vec<(PlanId, usize)>,
}

impl JournalShortage {
    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.last_at.is_some_and(|at| now < at + BACKOFF)
    }

    pub(super) fn on_full(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize) {
        if self.begins(cx.now.mono) {
            let message = format!(
                "The volume of {} is full: commits sync the segments instead, which is slower. Free some space there",
                io.volumes[dir].journal_path()
            );
            io.report(cx, Level::Warn, message);
        }
    }

    pub(super) fn on_start_delayed(&mut self, cx: &mut Cx<'_>, io: &Io, dir: usize) {
        if self.begins(cx.now.mono) {
            let message = format!(
                "The volume of {} is full, so the start cannot create its journal, and waits. Free some space on the volume of trialog.journal.dir, but keep the journal's files",
                io.volumes[dir].journal_path()
            );
            io.report(cx, Level::Error, message);
        }
    }

    pub(super) fn defer(&mut self, id: PlanId, step: usize) {
        self.deferred.push((id, step));
    }

    pub fn retry_deferred(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        for (id, step) in self.deferred.drain(..) {
            if io.plan(id).is_some_and(|plan| !io.has_failed(plan.dir)) {
                io.update_plan(cx, id, |plan, cx, ops| plan.retry_step(cx, ops, step));
            }
        }
    }

    fn begins(&mut self, now: Instant) -> bool {
        self.last_at
            .replace(now)
            .is_none_or(|at| at + REPORT_AFTER < now)
    }
}

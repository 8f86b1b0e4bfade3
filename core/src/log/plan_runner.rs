//! Runs a [plan](super::plan) stage by stage, and reports its end or its failure to whoever began it.

use crate::event::Level;
use crate::ids::LogId;
use crate::io::{Cx, DiskDone, DiskError};
use crate::mutant::Mutant;

use super::notice::Notice;
use super::partition_log::State;
use super::plan::{Plan, Step, Then};
use super::store::{LogStore, Wait};

impl LogStore {
    /// Starts a plan; empty stages are passed over.
    pub(super) fn begin_plan(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        stages: impl IntoIterator<Item = Vec<Step>>,
        then: Then,
    ) {
        let id = self.fresh_id();
        let plan = Plan {
            dir,
            stages: stages.into_iter().collect(),
            stage: Vec::new(),
            outstanding: 0,
            waiting: 0,
            failed: None,
            then,
        };
        self.plans.insert(id, plan);
        self.go_on_plan(cx, id);
    }

    fn go_on_plan(&mut self, cx: &mut Cx<'_>, id: u64) {
        let Some(plan) = self.plans.get_mut(&id) else {
            return;
        };
        if self.dirs[plan.dir].failed.is_some() {
            // It is never written again.
            plan.stages.clear();
        }
        let stage = loop {
            match plan.stages.pop_front() {
                Some(stage) if stage.is_empty() => {}
                other => break other,
            }
        };
        match stage {
            Some(stage) => {
                plan.outstanding = stage.len();
                plan.stage.clone_from(&stage);
                for (at, step) in stage.into_iter().enumerate() {
                    self.issue(cx, Wait::Plan(id, at), step.op);
                }
            }
            None => {
                if let Some(plan) = self.plans.remove(&id) {
                    self.plan_done(cx, plan.dir, plan.then);
                }
            }
        }
    }

    pub(super) fn on_plan_step(
        &mut self,
        cx: &mut Cx<'_>,
        id: u64,
        at: usize,
        result: Result<DiskDone, DiskError>,
    ) {
        let Some(plan) = self.plans.get(&id) else {
            return;
        };
        let (dir, then, has_failed) = (plan.dir, plan.then, plan.failed.is_some());
        let lack = match result {
            Err(lack @ (DiskError::Full | DiskError::TooManyOpen)) => Some(lack),
            Ok(_) | Err(_) => None,
        };
        if lack.is_some() {
            self.dirs[dir].reserve.lack = lack;
        }
        let waits = lack.is_some() && self.waits_with_step(dir, then, id, at);
        // Where a plan has failed already its directory may be about to go out of service: nothing is written there for want of room.
        if let Some(lack) = lack
            && !has_failed
            && !matches!(then, Then::ReserveCreated | Then::ReserveMade)
        {
            self.no_room(cx, dir, lack);
        }
        let Some(plan) = self.plans.get_mut(&id) else {
            return;
        };
        plan.outstanding -= 1;
        plan.waiting += usize::from(waits);
        let lenient = plan.stage.get(at).is_some_and(|step| step.lenient);
        match result {
            Ok(_) => {}
            Err(_) if waits => {}
            Err(DiskError::NotFound | DiskError::Exists) if lenient => {}
            // What is missing, room or a file descriptor, may be there later.
            Err(DiskError::TooManyOpen) => {
                plan.failed.get_or_insert(DiskError::Full);
            }
            Err(error) => {
                plan.failed.get_or_insert(error);
            }
        }
        if plan.outstanding == 0 {
            match plan.failed {
                None if plan.waiting > 0 => {}
                None => self.go_on_plan(cx, id),
                Some(_) => self.end_plan(cx, id),
            }
        }
    }

    /// Issues a step again that found no room.
    pub(super) fn repeat_step(&mut self, cx: &mut Cx<'_>, id: u64, at: usize) {
        let Some(plan) = self.plans.get_mut(&id) else {
            return;
        };
        if plan.failed.is_some() {
            // It ends when what is out is back.
            return;
        }
        let Some(step) = plan.stage.get(at).cloned() else {
            return;
        };
        let then = plan.then;
        let log = then.log().and_then(|log| self.log(log));
        let deleting = log.is_some_and(|log| matches!(log.state, State::Deleting));
        let Some(plan) = self.plans.get_mut(&id) else {
            return;
        };
        if deleting && !matches!(then, Then::Renamed(_)) {
            plan.failed.get_or_insert(DiskError::Full);
            if plan.outstanding == 0 {
                self.end_plan(cx, id);
            }
        } else {
            plan.waiting -= 1;
            plan.outstanding += 1;
            self.issue(cx, Wait::Plan(id, at), step.op);
            if let Some(log) = then.log().and_then(|log| self.log_mut(log)) {
                log.busy -= 1;
            }
        }
    }

    /// A plan with steps that wait for room gets none any more.
    pub(super) fn give_up_plan(&mut self, cx: &mut Cx<'_>, id: u64) {
        let Some(plan) = self.plans.get_mut(&id) else {
            return;
        };
        plan.failed.get_or_insert(DiskError::Full);
        if plan.outstanding == 0 {
            self.end_plan(cx, id);
        }
    }

    /// A plan of which nothing is out has failed; its steps that wait for room wait no longer.
    fn end_plan(&mut self, cx: &mut Cx<'_>, id: u64) {
        let Some(plan) = self.plans.remove(&id) else {
            return;
        };
        let log = plan.then.log();
        if let Some(log) = log.and_then(|log| self.log_mut(log)) {
            log.busy -= u32::try_from(plan.waiting).unwrap_or(0);
        }
        self.plan_failed(
            cx,
            plan.dir,
            plan.then,
            plan.failed.unwrap_or(DiskError::Failed),
        );
        if let Some(log) = log {
            self.finish_deletion(cx, log);
        }
    }

    fn plan_done(&mut self, cx: &mut Cx<'_>, dir: usize, then: Then) {
        if self.dirs[dir].failed.is_some() {
            return self.plan_ended(cx, then);
        }
        match then {
            Then::ReserveCreated => self.on_reserve_created(cx, dir),
            Then::ReserveMade => self.on_reserve_made(cx, dir),
            Then::DirectoryReady => self.on_directory_ready(cx, dir),
            Then::FrontierReady => self.on_frontier_ready(cx, dir),
            Then::Checkpointed(kind) => self.on_checkpointed(cx, dir, kind),
            Then::IndexIntervalsWritten => self.on_index_intervals_written(cx, dir),
            Then::Remembered => self.on_remembered(cx, dir),
            Then::MarkedClean => self.on_marked_clean(cx, dir),
            Then::Stopped => self.on_directory_stopped(dir),
            Then::Created(log) => self.on_created(cx, log),
            Then::SegmentCreated(log, base) => self.on_segment_created(cx, log, base),
            Then::EntriesSynced(log, base) => self.on_entries_synced(cx, log, base),
            Then::Sealed(log, base) => self.on_sealed(cx, log, base),
            Then::EpochsSynced(log, version) => self.on_epochs_synced(cx, log, version),
            Then::Tidied(log) => self.on_tidied(cx, log),
            Then::SegmentRemoved(log) => self.on_segment_removed(cx, log),
            Then::TailCut(log) => self.on_tail_cut(cx, log),
            Then::CutEnded(log) => self.serve(cx, log),
            Then::Closed(log) => self.on_closed(cx, log),
            Then::Renamed(log) => self.on_renamed(cx, log),
            Then::RolledBack(log) | Then::GivenUp(log) => self.on_rolled_back(cx, log),
            Then::SegmentUnlinked(_) | Then::IndexRebuilt(..) => {}
            Then::Replaced(read, _) => {
                self.notices.push_back(Notice::FileReplaced(read, Ok(())));
            }
        }
    }

    /// A plan failed. Without room some can be tried again or are the business of one log; all else puts the
    /// directory in doubt, a failed sync above all.
    fn plan_failed(&mut self, cx: &mut Cx<'_>, dir: usize, then: Then, error: DiskError) {
        if self.dirs[dir].failed.is_some() {
            return self.plan_ended(cx, then);
        }
        let path = self.dirs[dir].path.clone();
        match (then, error) {
            (Then::ReserveCreated, DiskError::Full) => self.on_no_reserve(cx, dir, false),
            (Then::ReserveMade, DiskError::Full) => self.on_no_reserve(cx, dir, true),
            (Then::GivenUp(log), DiskError::Full) => self.on_rolled_back(cx, log),
            (Then::Replaced(read, _), DiskError::Full) => {
                let message = self.shortage(dir);
                self.notices
                    .push_back(Notice::FileReplaced(read, Err(message)));
            }
            (Then::Created(log), DiskError::Full | DiskError::Exists | DiskError::Denied) => {
                if let Some(log) = self.log_mut(log) {
                    log.unmade = true;
                }
                let why = match error {
                    DiskError::Full => self.shortage(dir),
                    error => format!("{path}: {error}"),
                };
                let message = format!("the log could not be created in {why}");
                self.take_offline(cx, log, message);
            }
            // At a stop there is no room to wait for: the next start finds the log whole, or finishes.
            (Then::TailCut(_) | Then::CutEnded(_), DiskError::Full) => {}
            (Then::SegmentCreated(log, base), DiskError::Full) => {
                self.on_segment_not_created(cx, log, base);
            }
            (Then::RolledBack(log), DiskError::Full) => self.on_not_rolled_back(cx, dir, log),
            (Then::Checkpointed(kind), DiskError::Full) => self.on_not_checkpointed(cx, dir, kind),
            (Then::IndexIntervalsWritten, DiskError::Full) => {
                self.on_index_intervals_written(cx, dir)
            }
            (Then::Remembered, DiskError::Full) => self.on_not_remembered(cx, dir),
            (Then::FrontierReady, DiskError::Full) => self.on_no_frontier(cx, dir),
            (Then::Sealed(log, base) | Then::IndexRebuilt(log, base), DiskError::Full) => {
                // A marker would have the next start believe the indexes that an earlier stop left.
                if self.log(log).is_some_and(|log| log.is_online())
                    && !cx.mutants.has(Mutant::MarkCleanWithoutEpochs)
                {
                    self.leave_unclosed(cx, dir);
                }
                let (why, log) = (self.shortage(dir), self.log_path(log));
                let message = format!(
                    "{why}: the indexes of segment {base} of {log} could not be written; they are rebuilt when they are needed"
                );
                self.note(cx, Level::Warn, message);
            }
            // A later rebuild of the same segment took the files under its hands: that one brings them.
            (Then::IndexRebuilt(..), DiskError::NotFound) => {}
            (then @ Then::EpochsSynced(log, _), DiskError::Full) => {
                let Some(log) = self.log_mut(log) else { return };
                log.epochs_writing = false;
                // A marker would have the next start believe the file.
                if log.is_online() && !cx.mutants.has(Mutant::MarkCleanWithoutEpochs) {
                    self.on_not_closed(cx, dir, then);
                }
            }
            (then @ (Then::Closed(_) | Then::MarkedClean | Then::Stopped), DiskError::Full) => {
                self.on_not_closed(cx, dir, then);
            }
            // One directory that the node may not write is no failing device.
            (then, DiskError::Denied) if self.fails_alone(then.log()) => {
                if let Some(log) = then.log() {
                    self.take_denied_offline(cx, log);
                }
                self.plan_ended(cx, then);
            }
            (then, error) => {
                self.fence_until(cx, dir, format!("{then:?}: {error}"), error.remedy());
                self.plan_ended(cx, then);
            }
        }
    }

    /// Does this log work only inside its own directory? One that is created or deleted needs the log directory, too.
    fn fails_alone(&self, log: Option<LogId>) -> bool {
        let log = log.and_then(|log| self.log(log));
        log.is_some_and(|log| {
            matches!(
                log.state,
                State::Online | State::Opening(_) | State::Offline(_)
            )
        })
    }

    /// The node may not read or write the files of a log.
    pub(super) fn take_denied_offline(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let denied = DiskError::Denied;
        let message = format!(
            "{}: {denied}. {} and restart the node",
            self.log_path(id),
            denied.remedy()
        );
        self.take_offline(cx, id, message);
    }

    /// A plan in a directory that failed is over: a stop waits for it no longer.
    fn plan_ended(&mut self, cx: &mut Cx<'_>, then: Then) {
        if let Then::Closed(log) = then {
            self.on_closed(cx, log);
        }
    }
}

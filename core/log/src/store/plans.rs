//! Routes the result of each plan. A full disk or a denied access affects one operation or one log. Any other failure, above all of a sync,
//! puts the whole log directory in doubt.

use trialog_base::event::Level;
use trialog_base::io::{Cx, DiskError};
use trialog_base::mutate;
use trialog_wire::ids::{LogId, Offset};

use super::state::LogStore;
use crate::disk::{DirectoryPlan, DiskResult, Io, LogPlan, PlanId, Purpose, Task};
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mutant;
use crate::partition::{CleaningInput, Log, RecoveryInput};
use crate::types::LogEvent;

/// Stands for the last offset of a write, when it is a roll that waits for space.
const NO_WRITE: Offset = Offset(-1);

impl LogStore {
    pub(super) fn on_plan_step(
        &mut self,
        cx: &mut Cx<'_>,
        id: PlanId,
        step: usize,
        result: &DiskResult,
    ) {
        if let Err(shortage @ (DiskError::Full | DiskError::TooManyOpen)) = *result
            && self.defer_step(cx, id, step, shortage)
        {
            let purpose = self.io.plan(id).map(|plan| plan.purpose);
            self.io
                .update_plan(cx, id, |plan, _, ops| plan.defer_step(ops));
            // A deletion that waits for this write may free the space that the write needs.
            if let Some(Purpose::Log(log, LogPlan::EpochsSynced(_))) = purpose
                && let Some(log) = self.logs.get_mut(log)
            {
                log.apply_retention(cx, &mut self.io);
            }
            return;
        }
        if result.is_ok()
            && let Some(log) = self.io.plan(id).and_then(|plan| plan.purpose.named_log())
        {
            self.end_name_request(cx, log, Log::on_named);
        }
        self.io
            .update_plan(cx, id, |plan, _, _| plan.complete_step(step, result));
    }

    /// Passes the result to the log, and then resumes the new logs that have waited for its rename.
    fn end_name_request(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        report: fn(&mut Log, &mut Cx<'_>, &mut Io),
    ) {
        let LogStore { io, logs, dirs, .. } = self;
        let Some(log) = logs.get_mut(id) else { return };
        let renames = &mut dirs[log.dir()].deferred_renames;
        let is_awaited = log.defers_rename() && !io.has_failed(log.dir());
        let waiting = is_awaited.then(|| renames.remove(&log.identity().name()));
        report(log, cx, io);
        for id in waiting.flatten().unwrap_or_default() {
            if let Some(log) = logs.get_mut(id) {
                log.on_obstacle_removed(cx, io);
            }
        }
    }

    /// A step has met a shortage. Returns true if it will be retried.
    fn defer_step(
        &mut self,
        cx: &mut Cx<'_>,
        id: PlanId,
        step: usize,
        shortage: DiskError,
    ) -> bool {
        let LogStore { io, logs, dirs, .. } = self;
        let Some(plan) = io.plan(id).filter(|plan| !plan.is_optional(step)) else {
            return false;
        };
        let dir = plan.dir;
        let is_journal_full = shortage == DiskError::Full
            && io.volumes[dir].has_separate_journal()
            && plan.changes_journal(step);
        mutate!(cx.mutants, Mutant::BlameLogDirectoryForJournal if !dirs[dir].is_ready()
            => let is_journal_full = false);
        if is_journal_full {
            return dirs[dir].defer_journal_step(cx, io, id, step);
        }
        dirs[dir]
            .reserve
            .defer_step(cx, io, logs, id, step, shortage)
    }

    pub(super) fn on_plan_ended(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        purpose: Purpose,
        result: Result<(), DiskError>,
    ) {
        if let Purpose::Log(_, LogPlan::Closed) = purpose {
            self.shutdown.on_log_closed();
        }
        if let Purpose::Log(
            id,
            LogPlan::Sealed(base) | LogPlan::IndexRebuilt(base) | LogPlan::IndexFlushed(base),
        ) = purpose
        {
            self.on_indexes_replaced(id, base);
        }
        if let Purpose::Log(id, LogPlan::MarkerCreated | LogPlan::MarkerRemoved) = purpose {
            let directory = &mut self.dirs[dir];
            directory
                .markers
                .on_changed(self.logs.get(id), result.is_ok());
            if directory.startup.is_some() {
                self.io.schedule.resume(Task::OpenLogs);
            }
        }
        match (purpose, result) {
            _ if self.io.has_failed(dir) => {}
            (Purpose::Log(id, plan), Ok(())) => self.on_log_plan_done(cx, id, plan),
            (Purpose::Log(id, plan), Err(error)) => self.on_log_plan_failed(cx, id, plan, error),
            (Purpose::Directory(plan), Ok(())) => self.on_directory_plan_done(cx, dir, plan),
            (Purpose::Directory(plan), Err(DiskError::Full)) => {
                self.on_directory_plan_out_of_space(cx, dir, plan)
            }
            (Purpose::Directory(DirectoryPlan::ReserveAllocated), Err(DiskError::Unsupported)) => {
                let reserve = &mut self.dirs[dir].reserve;
                reserve.on_allocation_unsupported(cx, &mut self.io, &mut self.logs)
            }
            // Another directory has the name. Only the moved log goes offline.
            (Purpose::Directory(DirectoryPlan::FuturePromoted(..)), Err(DiskError::NotEmpty)) => {}
            (Purpose::Directory(_), Err(error)) => self.fail_with_plan(cx, dir, purpose, error),
        }
        if let Some(id) = purpose.named_log() {
            self.end_name_request(cx, id, Log::on_naming_ended);
        }
        if let Purpose::Log(
            id,
            plan @ (LogPlan::Cleaned | LogPlan::CleanedSynced | LogPlan::Swapped),
        ) = purpose
        {
            // The plan of a failed directory skips its remaining stages, and may then look successful.
            let result = match result {
                _ if self.io.has_failed(dir) => Err("the log directory has failed".to_owned()),
                Err(DiskError::Full) => Err(self.dirs[dir].reserve.describe_shortage(&self.io)),
                result => result.map_err(|error| error.to_string()),
            };
            let input = match plan == LogPlan::CleanedSynced {
                true => CleaningInput::Synced(result),
                false => CleaningInput::Plan(result),
            };
            self.advance_cleaning(cx, id, input);
        }
        let succeeded = result.is_ok() && !self.io.has_failed(dir);
        if let Purpose::Directory(DirectoryPlan::FuturePromoted(number, _)) = purpose {
            self.on_future_promoted(cx, number, succeeded);
        } else if let Purpose::Directory(DirectoryPlan::OriginalRetired(number)) = purpose {
            self.on_original_retired(cx, number, succeeded);
        }
        if let (Some(id), Err(_)) = (purpose.log(), result) {
            self.drop_if_deleted(cx, id);
        }
    }

    fn fail_with_plan(&mut self, cx: &mut Cx<'_>, dir: usize, purpose: Purpose, error: DiskError) {
        let cause = match (purpose, &self.io.volumes[dir].separate_journal) {
            (
                Purpose::Directory(
                    DirectoryPlan::DirectoryReady | DirectoryPlan::JournalFileReady(_),
                ),
                Some((_, path)),
            ) => format!("{purpose} in {path}: {error}"),
            _ => format!("{purpose}: {error}"),
        };
        self.fail_directory(cx, dir, &cause, error);
    }

    fn on_log_plan_done(&mut self, cx: &mut Cx<'_>, id: LogId, plan: LogPlan) {
        let (io, Some(log)) = (&mut self.io, self.logs.get_mut(id)) else {
            return;
        };
        match plan {
            LogPlan::Created => {
                log.on_created(io);
                if !log.is_deleted() {
                    self.dirs[log.dir()].manifest.add_log(cx.mutants, log);
                }
            }
            LogPlan::SegmentCreated(base, file) => log.on_segment_created(cx, io, base, file),
            LogPlan::DirectorySynced => log.on_directory_synced(cx, io),
            LogPlan::RecoverySnapshot => log.on_snapshot_plan_ended(cx, io, true),
            LogPlan::IndexFlushed(_) => log.on_index_flush_ended(cx, io, true),
            LogPlan::Sealed(base) => {
                log.on_sealed(cx, io, base);
                log.poll_snapshot(cx, io);
            }
            LogPlan::EpochsSynced(version) => log.on_epochs_synced(cx, io, version),
            LogPlan::LeftoversRemoved => log.recover(cx, io, RecoveryInput::LeftoversRemoved),
            LogPlan::Replayed => log.recover(cx, io, RecoveryInput::Replayed),
            LogPlan::JournaledSaved => log.on_journaled_saved(io),
            LogPlan::SwapRecovered => log.recover(cx, io, RecoveryInput::SwapRecovered),
            LogPlan::GapsRecorded(limit) => log.on_gaps_recorded(cx, io, Some(limit)),
            LogPlan::TailRemoved => log.recover(cx, io, RecoveryInput::TailRemoved),
            LogPlan::TruncationEnded => log.finish_recovery(cx, io),
            LogPlan::SegmentRemoved => log.on_segment_deleted(cx, io),
            LogPlan::Renamed => log.on_renamed(io),
            LogPlan::RolledBack => log.on_rolled_back(cx, io),
            LogPlan::Replaced(read) => io.notify(LogEvent::FileReplaced(read, Ok(()))),
            LogPlan::Closed
            | LogPlan::LengthsMarked
            | LogPlan::CorruptionRecorded
            | LogPlan::MarkerCreated
            | LogPlan::MarkerRemoved
            | LogPlan::Cleaned
            | LogPlan::CleanedSynced
            | LogPlan::Swapped
            | LogPlan::SegmentUnlinked
            | LogPlan::Dated
            | LogPlan::IndexRebuilt(_) => {}
        }
    }

    /// Most plans wait for space, and fail with `Full` only during shutdown or after their log was deleted.
    fn on_log_plan_failed(&mut self, cx: &mut Cx<'_>, id: LogId, plan: LogPlan, error: DiskError) {
        let (io, Some(log)) = (&mut self.io, self.logs.get_mut(id)) else {
            return;
        };
        let (dir, is_serving) = (log.dir(), log.is_serving());
        let directory = &mut self.dirs[dir];
        let shortage = directory.reserve.describe_shortage(io);
        // With a clean shutdown marker, the next startup would trust the outdated files.
        let leaves_stale_files = match plan {
            _ if error != DiskError::Full => false,
            LogPlan::Sealed(_) | LogPlan::IndexRebuilt(_) | LogPlan::EpochsSynced(_) => {
                // A truncation may still end, and its log is then closed like any other.
                let may_close = is_serving || log.is_recovering();
                mutate!(cx.mutants, Mutant::MarkCleanWithoutEpochs => let may_close = false);
                may_close
            }
            LogPlan::RolledBack => is_serving,
            _ => plan == LogPlan::Closed || plan == LogPlan::MarkerRemoved,
        };
        if leaves_stale_files {
            directory.require_recovery(cx, io);
        }
        match (plan, error) {
            (LogPlan::Replaced(read), DiskError::Full) => {
                io.notify(LogEvent::FileReplaced(read, Err(shortage)))
            }
            (LogPlan::Created, DiskError::Full) => log.on_creation_failed(cx, io, &shortage),
            (LogPlan::Created, DiskError::Exists) => {
                let cause = format!(
                    "{}: the name {} is taken. If the file system ignores case, give the topic a name that differs from all others by more than case",
                    io.path(dir),
                    log.identity().name()
                );
                log.on_creation_failed(cx, io, &cause);
            }
            (LogPlan::Created, DiskError::Denied) => {
                let cause = format!("{}: {error}", io.path(dir));
                log.on_creation_failed(cx, io, &cause);
            }
            (LogPlan::SegmentCreated(..), DiskError::Full) => {
                // Producers get an error instead of waiting, except those of the metadata log.
                let may_wait = !log.has_unfilled_batches();
                let waits =
                    is_serving && directory.reserve.defer_write(io, log, NO_WRITE, may_wait);
                let message = directory.reserve.on_shortage(cx, io, &mut self.logs, error);
                self.with_log(cx, id, |log, cx, io| {
                    log.on_segment_not_created(cx, io, (!waits).then_some(message))
                });
            }
            (LogPlan::RecoverySnapshot, DiskError::Full) => {
                log.on_snapshot_plan_ended(cx, io, false)
            }
            (LogPlan::IndexFlushed(_), DiskError::Full) => log.on_index_flush_ended(cx, io, false),
            (LogPlan::Cleaned | LogPlan::Swapped, DiskError::Full) => {}
            (LogPlan::CorruptionRecorded | LogPlan::Dated, DiskError::Full) => {}
            (LogPlan::MarkerCreated | LogPlan::MarkerRemoved, DiskError::Full) => {}
            (LogPlan::GapsRecorded(_), DiskError::Full) => log.on_gaps_recorded(cx, io, None),
            (LogPlan::RolledBack, DiskError::Full) => log.close_uncleanly(),
            (LogPlan::EpochsSynced(_), DiskError::Full) => log.on_epochs_not_written(),
            (LogPlan::Sealed(base) | LogPlan::IndexRebuilt(base), DiskError::Full) => {
                let path = log.identity().path(io);
                let message = format!(
                    "{shortage}: the indexes of segment {base} of {path} could not be written; they are rebuilt when they are needed"
                );
                io.report(cx, Level::Warn, message);
            }
            // The next startup recovers the log, and completes a recorded truncation.
            (
                LogPlan::TailRemoved
                | LogPlan::TruncationEnded
                | LogPlan::SwapRecovered
                | LogPlan::Replayed
                | LogPlan::JournaledSaved
                | LogPlan::Closed,
                DiskError::Full,
            ) => {}
            (_, DiskError::Denied)
                if log.is_self_contained() && plan != LogPlan::JournaledSaved =>
            {
                log.on_access_denied(cx, io)
            }
            _ => self.fail_with_plan(cx, dir, Purpose::Log(id, plan), error),
        }
    }

    fn on_directory_plan_done(&mut self, cx: &mut Cx<'_>, dir: usize, plan: DirectoryPlan) {
        let (io, logs, directory) = (&mut self.io, &mut self.logs, &mut self.dirs[dir]);
        match plan {
            DirectoryPlan::ReserveCreated => directory.reserve.on_created(cx, io),
            DirectoryPlan::ReserveAllocated => directory.reserve.on_allocated(cx, io, logs),
            DirectoryPlan::ReserveWritten => directory.reserve.on_written(cx, io, logs),
            DirectoryPlan::ReserveTrimmed => {}
            DirectoryPlan::DirectoryReady => {
                let leftovers = directory.on_journal_created();
                for deleted in leftovers.deleted {
                    self.removals.remove_now(cx, io, dir, deleted);
                }
                self.opener
                    .on_directory_settled(cx, io, logs, &mut self.dirs);
                for name in leftovers.futures {
                    self.add_idle_future(dir, name);
                }
                for name in leftovers.set_aside {
                    self.repairs.add(dir, name.clone());
                    self.add_stray(cx, dir, name);
                }
            }
            DirectoryPlan::JournalFileReady(number) => {
                directory.journal.files.on_prepared(number, true)
            }
            DirectoryPlan::FormatLocked => directory.format_lock.on_write_ended(true),
            DirectoryPlan::ManifestWritten => directory.on_manifest_written(cx, io),
            DirectoryPlan::Checkpointed(kind) => {
                for id in directory.checkpoints.on_written(cx, io, kind) {
                    // A creation or a truncation has waited for a wrong entry to go.
                    let is_corrected = self.logs.get(id).is_some_and(|log| !log.is_serving());
                    if kind == CheckpointKind::StartOffsets && is_corrected {
                        self.dirs[dir].reject_older_start_offsets();
                    }
                    self.with_log(cx, id, |log, cx, io| log.on_checkpointed(cx, io, kind));
                    self.advance_maintenance(cx, id);
                }
                self.dirs[dir].build_checkpoints(cx, &mut self.io, &mut self.logs);
            }
            DirectoryPlan::IncarnationsWritten => directory.on_incarnations_written(cx, io),
            DirectoryPlan::IndexIntervalsWritten => {
                directory.index_intervals.on_write_ended(cx, io, dir)
            }
            DirectoryPlan::FuturePromoted(..) | DirectoryPlan::OriginalRetired(_) => {}
            DirectoryPlan::MarkedClean => directory.on_marked_clean(cx, io),
            DirectoryPlan::Stopped => self.shutdown.on_directory_stopped(dir),
        }
    }

    fn on_directory_plan_out_of_space(&mut self, cx: &mut Cx<'_>, dir: usize, plan: DirectoryPlan) {
        let (io, directory) = (&mut self.io, &mut self.dirs[dir]);
        match plan {
            DirectoryPlan::ReserveCreated => {
                directory
                    .reserve
                    .on_not_acquired(cx, io, &mut self.logs, false)
            }
            DirectoryPlan::ReserveAllocated => {
                directory
                    .reserve
                    .on_not_acquired(cx, io, &mut self.logs, true)
            }
            DirectoryPlan::ReserveWritten => {
                directory.reserve.on_not_written(cx, io, &mut self.logs)
            }
            DirectoryPlan::ReserveTrimmed => {}
            // A shutdown has ended the start's wait for space. The next start repeats the plan.
            DirectoryPlan::DirectoryReady if io.is_stopping() => {}
            DirectoryPlan::DirectoryReady => {
                self.fail_with_plan(cx, dir, Purpose::Directory(plan), DiskError::Full)
            }
            DirectoryPlan::JournalFileReady(number) => {
                directory.journal.files.on_prepared(number, false)
            }
            DirectoryPlan::FormatLocked => directory.format_lock.on_write_ended(false),
            DirectoryPlan::ManifestWritten => directory.manifest.on_not_written(),
            DirectoryPlan::Checkpointed(kind) => {
                let message = format!(
                    "{}: {} could not be written",
                    directory.reserve.describe_shortage(io),
                    kind.file()
                );
                io.report(cx, Level::Warn, message);
                directory.checkpoints.on_not_written(kind);
            }
            DirectoryPlan::IncarnationsWritten => directory.incarnations.on_not_written(),
            DirectoryPlan::IndexIntervalsWritten => {
                directory.index_intervals.on_write_ended(cx, io, dir)
            }
            DirectoryPlan::FuturePromoted(..) | DirectoryPlan::OriginalRetired(_) => {}
            DirectoryPlan::MarkedClean | DirectoryPlan::Stopped => {
                directory.require_recovery(cx, io);
                self.shutdown.on_directory_stopped(dir);
            }
        }
    }
}

//! Routes wakeups, completions and signals to the component that waits for them.

use trialog_base::io::{Cx, DiskDone, DiskError, Token};
use trialog_base::mutate;
use trialog_base::work::JobResult;
use trialog_wire::ids::{LogId, Offset};

use super::completeness::{has_outdated_entries, reject_if_journal_is_lost};
use super::opener::{adopt_meta_properties, reject_if_moved_by_hand};
use super::remote_cache::RemoteRequest;
use super::state::LogStore;
use crate::disk::{
    DirectoryOp, DiskResult, FileError, FileResult, FileUse, InFlight, Io, Lane, LogOp, Signal,
    StartFile, Task, Timer, Waiter,
};
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mutant;
use crate::partition::{CleaningInput, Disposal, Log, ReadInput, RecoveryInput};
use crate::types::{LogEvent, ReadId};

impl LogStore {
    /// Runs one chunk of long work, and the timers that are due.
    pub fn on_wakeup(&mut self, cx: &mut Cx<'_>) {
        self.check_stalls(cx);
        if let Some(task) = self.io.schedule.tasks.pop_first() {
            self.on_task(cx, task);
            self.dispatch_signals(cx);
        }
        while let Some(timer) = self.io.schedule.pop_due(cx.now.mono) {
            self.on_timer(cx, timer);
            self.dispatch_signals(cx);
        }
    }

    /// Handles the completion of a disk operation.
    pub fn on_disk(&mut self, cx: &mut Cx<'_>, token: Token, result: Result<DiskDone, DiskError>) {
        let Some(InFlight {
            waiter,
            log,
            change,
            segment_write,
        }) = self.io.ops.complete(cx, token)
        else {
            return;
        };
        if let Some(write) = segment_write {
            self.io.volumes[write.dir].on_segment_write_ended(cx.now.mono, write);
        }
        if let Some(change) = change {
            self.on_change_completed(cx, waiter, change);
        }
        if matches!(result, Err(DiskError::Full | DiskError::TooManyOpen)) {
            self.shutdown.note_shortage();
        }
        match waiter {
            Waiter::Ignored => return,
            Waiter::Plan(plan, step) => self.on_plan_step(cx, plan, step, &result),
            Waiter::File(id) => {
                if let Some((dir, purpose, result)) = self.io.on_file_step(cx, id, result) {
                    self.on_file(cx, dir, purpose, result);
                }
            }
            Waiter::Log(id, op) => self.on_log_op(cx, id, op, result),
            Waiter::Directory(dir, op) => self.on_directory_op(cx, dir, op, result),
            Waiter::Removal(id) => self.removals.on_disk(cx, &mut self.io, id, result),
            Waiter::Move(number) => self.on_move_op(cx, number, result),
            Waiter::Stray(op) => self.on_stray_disk(cx, op, result),
        }
        self.dispatch_signals(cx);
        if let Some(id) = log {
            self.drop_if_deleted(cx, id);
            self.advance_maintenance(cx, id);
        }
        self.advance_held_moves(cx);
        self.advance_shutdown(cx);
    }

    /// Handles the result of a job.
    pub fn on_worked(&mut self, cx: &mut Cx<'_>, token: Token, result: JobResult) {
        let (id, op) = match self.io.ops.complete(cx, token).map(|job| job.waiter) {
            Some(Waiter::Log(id, op)) => (id, op),
            Some(Waiter::Stray(_)) => return self.on_stray_job(cx, result),
            _ => return,
        };
        match (op, result) {
            (LogOp::Recovery, JobResult::Scanned(scanned)) => {
                self.recover(cx, id, RecoveryInput::Scanned(scanned))
            }
            (LogOp::Read(read), result) => {
                self.advance_read(cx, read, ReadInput::Job(result));
                self.advance_maintenance(cx, id);
            }
            (LogOp::Cleaning, result) => self.advance_cleaning(cx, id, CleaningInput::Job(result)),
            _ => {}
        }
        self.advance_shutdown(cx);
    }

    /// Calls into a log, unless it is gone, and then handles its signals.
    pub(super) fn with_log<T>(
        &mut self,
        cx: &mut Cx<'_>,
        id: LogId,
        call: impl FnOnce(&mut Log, &mut Cx<'_>, &mut Io) -> T,
    ) -> Option<T> {
        let result = call(self.logs.get_mut(id)?, cx, &mut self.io);
        self.dispatch_signals(cx);
        Some(result)
    }

    /// Handles the pending signals, depth first.
    #[inline]
    pub(crate) fn dispatch_signals(&mut self, cx: &mut Cx<'_>) {
        if self.io.has_signals() {
            self.dispatch_each_signal(cx);
        }
    }

    #[inline(never)]
    fn dispatch_each_signal(&mut self, cx: &mut Cx<'_>) {
        for signal in self.io.take_signals() {
            self.on_signal(cx, signal);
            self.dispatch_signals(cx);
        }
    }

    fn on_signal(&mut self, cx: &mut Cx<'_>, signal: Signal) {
        let LogStore { io, logs, dirs, .. } = self;
        match signal {
            Signal::PlanEnded(dir, purpose, result) => self.on_plan_ended(cx, dir, purpose, result),

            Signal::WriteCheckpoint(_, kind, id) if let Some(held) = io.held.get_mut(&id) => {
                held.checkpoints.push(kind)
            }
            Signal::WriteCheckpoint(dir, kind, id) => {
                dirs[dir].write_checkpoint(cx, io, logs, kind, Some(id))
            }
            Signal::DirectoryFailed(dir, cause) => {
                self.fail_directory(cx, dir, &cause, DiskError::Failed)
            }
            Signal::LogFailed(dir, id) => {
                if let Some(startup) = &mut dirs[dir].startup {
                    startup.offline_logs.push(id);
                    if !startup.listing.was_clean() {
                        dirs[dir].markers.offline.push(id);
                    }
                }
                self.shutdown.note_unclosable_log(dir);
            }
            Signal::Listed(dir, id, markers) => {
                dirs[dir].markers.inherited.insert(id, markers);
            }
            Signal::Identified(id, topic_id) => {
                let key = logs.identify(id, topic_id);
                let is_rejected = reject_if_journal_is_lost(cx, io, logs, dirs, id);
                let Some((key, log)) = key.zip(logs.get_mut(id)) else {
                    return;
                };
                let journaled = dirs[log.dir()]
                    .startup
                    .as_mut()
                    .map(|startup| startup.take_journaled(id, key));
                if !is_rejected {
                    let mut journaled = journaled.unwrap_or_default();
                    if !journaled.entries.is_empty() {
                        // The log's sync round writes the journal mark that voids these entries.
                        io.ops.unchanged.take(id);
                        if has_outdated_entries(io, &dirs[log.dir()], log) {
                            journaled.entries.clear();
                        }
                    }
                    log.recover(cx, io, RecoveryInput::Journal(journaled));
                }
            }
            Signal::NeverCreated(id) => {
                let Some(log) = logs.get(id) else { return };
                dirs[log.dir()].checkpoints.orphan(log);
                let renamed = log.discard(cx, io);
                self.removals.remove_now(cx, io, log.dir(), renamed);
                logs.remove(io, id);
                self.opener.on_opening_ended(io, id);
            }
            Signal::Scanned(id) => {
                self.opener.on_scanned(io, id);
                if reject_if_moved_by_hand(cx, io, logs, dirs, id).is_some() {
                    return;
                }

                self.with_log(cx, id, Log::poll_recovery);
            }
            Signal::MetadataLogOpened => self.opener.on_metadata_log_opened(cx, io, logs, dirs),
            Signal::OpeningEnded(id) => self.opener.on_opening_ended(io, id),
            Signal::RetryRoll(id) => _ = self.with_log(cx, id, Log::retry_roll),
            Signal::TruncationEnded => self.truncations.on_ended(io),
            Signal::CleaningEnded { dir, progressed } => {
                self.cleaner.on_pass_ended(io, progressed);
                if progressed {
                    dirs[dir].write_checkpoint(cx, io, logs, CheckpointKind::CleanerOffsets, None);
                }
            }
            Signal::IndexRebuilt(read) => self.advance_read(cx, read, ReadInput::IndexRebuilt),
            Signal::CopyAwaited(id) => self.remote.request(cx, id, RemoteRequest::FindCopy),
            Signal::TimestampLoaded => self.retention.resume(cx, io, logs),
            Signal::TimestampUnavailable(id) => self.retention.skip(io, id),
        }
    }

    fn on_task(&mut self, cx: &mut Cx<'_>, task: Task) {
        let LogStore { io, logs, dirs, .. } = self;
        match task {
            Task::Fence(dir, from) => dirs[dir].take_logs_offline(cx, io, logs, from),
            Task::DecodeCheckpoints(dir) => dirs[dir].decode_checkpoints(cx, io),
            Task::CheckEvidence(dir) => dirs[dir].check_evidence(cx, io),
            Task::BuildCheckpoints(dir) => dirs[dir].build_checkpoints(cx, io, logs),
            Task::CheckpointStart(id) => _ = self.with_log(cx, id, Log::checkpoint_start),
            Task::WriteIndexIntervals(dir) => dirs[dir].index_intervals.write(cx, io, dir),
            Task::Sweep => {}
            Task::Retention => self.retention.resume(cx, io, logs),
            Task::ExpireProducers(from) => super::producer_check::resume(cx, io, logs, from),
            Task::OpenLogs => self.opener.resume(cx, io, logs, dirs),
            Task::TruncateLogs => {
                while let Some(id) = self.truncations.next_waiting(&self.io) {
                    self.advance_maintenance(cx, id);
                }
            }
            Task::Clean => self.cleaner.resume(cx, io, logs, dirs),
            Task::CloseLogs => self.advance_shutdown(cx),
        }
    }

    fn on_timer(&mut self, cx: &mut Cx<'_>, timer: Timer) {
        let LogStore { io, logs, dirs, .. } = self;
        match timer {
            Timer::Flush(id) => {
                self.with_log(cx, id, Log::on_flush_timer);
            }
            Timer::Writeback(dir) => dirs[dir].writeback.on_timer(),
            Timer::Sweep(dir) => dirs[dir].writeback.on_tick(),
            // `submit` starts it.
            Timer::Commit => {}
            Timer::JournalWatch(dir) => dirs[dir].on_watch_timer(cx, io),
            Timer::Retention => {
                super::producer_check::count(io, logs);
                self.retention.on_timer(cx, io, logs);
            }
            Timer::Producers => {
                super::producer_check::count(io, logs);
                super::producer_check::resume(cx, io, logs, LogId(0));
            }
            Timer::IdleLogs(from) => super::idle_check::resume(cx, io, logs, from),
            Timer::Scrub => self.scrubber.on_timer(cx, io, logs),
            Timer::Corruption(id) => _ = self.with_log(cx, id, Log::on_corruption_timer),
            Timer::Cleaner => self.cleaner.on_timer(cx, io),
            Timer::Throttle(id) => self.advance_cleaning(cx, id, CleaningInput::Timer),
            Timer::Checkpoint => {
                for directory in dirs {
                    directory.write_all_checkpoints(cx, io, logs);
                    directory.markers.expire(logs);
                }
                io.schedule
                    .after(cx, io.config.checkpoint_interval_ms, Timer::Checkpoint);
            }
            Timer::HighWatermarks(dir) => dirs[dir].on_high_watermarks_due(cx, io, logs),
            Timer::Removal(id) => self.removals.start(cx, io, id),
            Timer::Unlink(id, base) => {
                self.with_log(cx, id, |log, cx, io| {
                    log.unlink_deleted_segment(cx, io, base)
                });
            }
            Timer::Move(number) => self.advance_move(cx, number),
            Timer::DiskSpace(dir) => dirs[dir].reserve.on_retry_timer(cx, io, logs),
        }
    }

    fn on_file(&mut self, cx: &mut Cx<'_>, dir: usize, purpose: FileUse, result: FileResult) {
        let io = &mut self.io;
        match (purpose, result) {
            (FileUse::External(read), result) => io.notify(LogEvent::FileRead(
                read,
                result.map_err(|error| format!("{}: {error}", io.path(dir))),
            )),
            (FileUse::Startup(which), Err(error)) => {
                io.fail_directory(dir, format!("reading {}: {error}", which.name()))
            }
            (FileUse::Startup(which), Ok(content)) => {
                if let (StartFile::MetaProperties, Some(content)) = (which, &content)
                    && let Err(message) = adopt_meta_properties(io, &mut self.dirs, dir, content)
                {
                    return io.notify(LogEvent::Fatal(message));
                }
                self.dirs[dir].on_file(cx, io, which, content);
            }
            (FileUse::Recovery(id, file), result) => {
                self.recover(cx, id, RecoveryInput::File(file, result))
            }
            (FileUse::Tail(id), result) => {
                if let (Some(log), Ok(None)) = (self.logs.get_mut(id), result) {
                    log.note_tail_file(None);
                }
            }
            (FileUse::Index(read, suffix), result) => {
                self.advance_read(cx, read, ReadInput::IndexFile(suffix, result))
            }
        }
    }

    fn on_directory_op(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        op: DirectoryOp,
        result: DiskResult,
    ) {
        let (io, logs, directory) = (&mut self.io, &mut self.logs, &mut self.dirs[dir]);
        match (op, result) {
            (DirectoryOp::List, result) => directory.on_listed(cx, io, result),
            (DirectoryOp::ReleaseReserve, _) => directory.reserve.on_released(cx, io, logs),
            _ if io.has_failed(dir) => {}
            (DirectoryOp::FindJournal, result) => directory.on_journal_searched(cx, io, result),
            (DirectoryOp::SyncFileSystem, result) => {
                directory.on_file_system_synced(cx, io, &result)
            }
            (DirectoryOp::JournalRound, result) => {
                directory.on_journal_round(cx, io, logs, &result);
                self.end_sync_rounds(cx, dir);
            }
            (DirectoryOp::JournalWatch, result) => directory.on_watched(cx, io, result),
            (DirectoryOp::SyncRound(_), Err(error)) => {
                io.fail_directory(dir, format!("fsync: {error}"))
            }
            (DirectoryOp::SyncRound(lane), Ok(_)) => {
                let started = directory.rounds[lane as usize].on_synced();
                if matches!(lane, Lane::Urgent) && directory.startup.is_none() {
                    io.volumes[dir].waits.on_commit(started, cx.now.mono);
                }
                self.end_sync_rounds(cx, dir);
            }
        }
    }

    fn end_sync_rounds(&mut self, cx: &mut Cx<'_>, dir: usize) {
        for lane in Lane::ALL {
            let directory = &mut self.dirs[dir];
            let Some(synced) = directory.rounds[lane as usize].try_end(&directory.journal) else {
                continue;
            };
            self.io.end_sync_round(cx, dir, lane);
            for (id, mark) in synced {
                if self.with_log(cx, id, |log, cx, io| log.on_synced(cx, io, mark)) == Some(true) {
                    self.with_log(cx, id, Log::after_sync);
                    self.advance_maintenance(cx, id);
                }
            }
        }
    }

    fn on_log_op(&mut self, cx: &mut Cx<'_>, id: LogId, op: LogOp, result: DiskResult) {
        let LogStore { io, logs, .. } = self;
        match op {
            LogOp::Append(last) => self.on_batch_written(cx, id, last, &result),
            LogOp::Recovery => self.recover(cx, id, RecoveryInput::Disk(result)),
            LogOp::Cleaning => self.advance_cleaning(cx, id, CleaningInput::Disk(result)),
            LogOp::OpenSegment(read, file) if result.is_ok() => {
                match logs
                    .get_mut(id)
                    .is_some_and(|log| log.adopt_file(io, read, file))
                {
                    true => logs.close_read_files(cx, io, io.config.cold_files),
                    false => io.ops.close(cx, file),
                }
                self.advance_read(cx, read, ReadInput::Disk(result));
            }
            LogOp::OpenSegment(read, _) | LogOp::Read(read) => {
                self.advance_read(cx, read, ReadInput::Disk(result))
            }
        }
    }

    fn on_batch_written(&mut self, cx: &mut Cx<'_>, id: LogId, last: Offset, result: &DiskResult) {
        let LogStore { io, logs, dirs, .. } = self;
        let Some(log) = logs.get(id).filter(|log| log.awaits_write(io, last)) else {
            return;
        };
        let result = match result {
            Ok(DiskDone::Written) if let Some(op) = log.correct_file_time(cx, last) => {
                return io.ops.issue_for_log(cx, id, LogOp::Append(last), op);
            }
            Ok(_) => Ok(()),
            Err(DiskError::Full) => {
                let directory = &mut dirs[log.dir()];
                let is_journaled = log.is_write_journaled(last);
                mutate!(cx.mutants, Mutant::RollBackJournaledBatch => let is_journaled = false);
                let is_deferred = directory.reserve.defer_write(io, log, last, is_journaled);
                let message = directory.reserve.on_shortage(cx, io, logs, DiskError::Full);
                if is_deferred {
                    return;
                }
                if is_journaled {
                    directory.require_recovery(cx, io);
                    self.with_log(cx, id, |log, _, _| log.close_uncleanly());
                    return;
                }
                Err(message)
            }
            Err(error) => {
                return io.fail_directory(
                    log.dir(),
                    format!("a write to {}: {error}", log.identity().name()),
                );
            }
        };
        self.complete_writes(cx, id, |log| log.complete_write(last, result));
    }

    /// Lets `record` note the results of writes, and then acts on them.
    fn complete_writes(&mut self, cx: &mut Cx<'_>, id: LogId, record: impl FnOnce(&mut Log)) {
        let Some(log) = self.logs.get_mut(id) else {
            return;
        };
        record(log);
        let incarnations = &mut self.dirs[log.dir()].incarnations;
        let topic_id = log.identity().topic_id;
        log.advance_written(cx, &mut self.io, |cx, io| {
            incarnations.permit_relaxed_flush(cx, io, topic_id)
        });
        self.dispatch_signals(cx);
        self.with_log(cx, id, Log::start_due_change);
        self.logs.evict_batches(&mut self.io);
    }

    fn recover(&mut self, cx: &mut Cx<'_>, id: LogId, input: RecoveryInput) {
        self.with_log(cx, id, |log, cx, io| log.recover(cx, io, input));
    }

    pub(super) fn advance_cleaning(&mut self, cx: &mut Cx<'_>, id: LogId, input: CleaningInput) {
        self.with_log(cx, id, |log, cx, io| log.advance_cleaning(cx, io, input));
    }

    pub(super) fn advance_read(&mut self, cx: &mut Cx<'_>, read: ReadId, input: ReadInput) {
        let Some(id) = read.log.filter(|_| self.logs.has_read(read)) else {
            return;
        };
        if let ReadInput::Disk(Err(DiskError::TooManyOpen))
        | ReadInput::IndexFile(_, Err(FileError::Disk(DiskError::TooManyOpen))) = input
        {
            self.logs.close_read_files(cx, &mut self.io, 0);
        }
        self.with_log(cx, id, |log, cx, io| log.advance_read(cx, io, read, input));
    }

    /// Starts the maintenance that waits until nothing uses the log's files.
    pub(super) fn advance_maintenance(&mut self, cx: &mut Cx<'_>, id: LogId) {
        if let Some(log) = self.logs.get_mut(id) {
            log.poll_recovery(cx, &mut self.io);
            log.start_due_change(cx, &mut self.io);
            let checkpoints = &self.dirs[log.dir()].checkpoints;
            self.truncations.advance(cx, &mut self.io, log, checkpoints);
            self.dispatch_signals(cx);
        }
    }

    pub(super) fn advance_shutdown(&mut self, cx: &mut Cx<'_>) {
        if self.shutdown.has_begun() && !self.moves.is_swapping() {
            self.shutdown
                .advance(cx, &mut self.io, &mut self.logs, &mut self.dirs);
            self.dispatch_signals(cx);
        }
    }

    /// Drops a deleted log once nothing uses its files, and schedules their removal.
    pub(super) fn drop_if_deleted(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let io = &mut self.io;
        let Some(log) = self.logs.get(id) else { return };
        if log.is_set_aside() {
            self.dirs[log.dir()].markers.remove_from_stray(cx, io, log);
        }
        let Some(disposal) = log.release_if_deleted(cx, io) else {
            return;
        };
        let (folder, name) = (io.new_folder(log.dir()), log.retired_name(cx, disposal));
        if disposal == Disposal::Remove {
            let removal = self.removals.add(io, folder, name);
            io.schedule.after(
                cx,
                log.config().file_delete_delay_ms,
                Timer::Removal(removal),
            );
        } else {
            let name = self.repairs.current_name(name);
            self.add_stray(cx, folder.dir, name);
        }
        self.logs.remove(&mut self.io, id);
    }

    pub(super) fn fail_directory(
        &mut self,
        cx: &mut Cx<'_>,
        dir: usize,
        cause: &str,
        error: DiskError,
    ) {
        let LogStore { io, logs, dirs, .. } = self;
        if io.has_failed(dir) {
            return;
        }
        dirs[dir].fail(cx, io, logs, cause, error.remedy());
        if dir == io.config.metadata_dir {
            let message = format!(
                "log directory {} holds the metadata log and failed, so the node must stop. Check the disk and restart",
                io.path(dir)
            );
            io.notify(LogEvent::Fatal(message));
        } else if (0..dirs.len()).filter(|dir| !io.has_failed(*dir)).count()
            <= usize::from(io.config.is_metadata_dir_separate)
        {
            io.notify(LogEvent::Fatal(
                "every log directory failed. Check the disks and restart".to_owned(),
            ));
        } else {
            self.opener.on_directory_settled(cx, io, logs, dirs);
        }
    }
}

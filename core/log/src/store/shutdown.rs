//! A clean shutdown. Each log is synced and closed. Then each directory writes its checkpoints and the clean shutdown marker, and removes
//! its journal. A directory with a log that could not be closed gets no marker.

use std::collections::{BTreeSet, VecDeque};

use trialog_base::collect::set_of;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::LogId;

use crate::cache::BlockCache;
use crate::directory::Directory;
use crate::disk::{Io, Task};
use crate::instrumentation::Mutant;
use crate::partition::{Closing, Logs};
use crate::types::{LogEvent, ReadError, ReadId};

const LOGS_PER_STEP: usize = 64;

#[derive(Clone, Debug, Default)]
pub struct Shutdown {
    phase: Phase,
    broker_epoch: i64,
    /// The id of the first log that has not been visited.
    next: u32,
    /// Logs that had operations in flight when they were visited.
    busy: VecDeque<LogId>,
    /// The number of logs that are writing their final files.
    closing: usize,
    /// An operation has failed for lack of disk space or file descriptors. No timer retries it now, so a changing log may never finish.
    has_shortage: bool,
    /// Directories with a log that could not be closed.
    unclean: BTreeSet<usize>,
    /// Directories that are writing their marker.
    marking: BTreeSet<usize>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    NotStarted,
    ClosingLogs,
    Checkpointing,
    Marking,
    Done,
}

impl Shutdown {
    pub fn start(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dirs: &mut [Directory],
        broker_epoch: i64,
    ) {
        self.phase = Phase::ClosingLogs;
        self.broker_epoch = broker_epoch;
        io.stop_directories();
        io.schedule.timers.clear();
        let reads: BTreeSet<ReadId> = set_of(logs.iter().flat_map(|log| log.reads().ids()));
        for read in reads {
            if let Some(log) = read.log.and_then(|id| logs.get_mut(id)) {
                log.fail_read(io, read, &ReadError::Stopping);
            }
        }
        io.blocks = BlockCache::default();
        for directory in dirs {
            self.has_shortage |= directory.reserve.has_shortage();
            directory.reserve.release(cx, io);
            directory.reserve.retry_deferred(cx, io, logs);
            directory.journal_shortage.retry_deferred(cx, io);
        }
    }

    pub fn has_begun(&self) -> bool {
        self.phase != Phase::NotStarted
    }

    /// A log of this directory was created or went offline. During shutdown, that rules out the marker.
    pub fn note_unclosable_log(&mut self, dir: usize) {
        if self.has_begun() {
            self.unclean.insert(dir);
        }
    }

    pub fn note_shortage(&mut self) {
        self.has_shortage |= self.has_begun();
    }

    pub fn on_log_closed(&mut self) {
        self.closing -= 1;
    }

    pub fn on_directory_stopped(&mut self, dir: usize) {
        self.marking.remove(&dir);
    }

    /// Takes every step that is possible now.
    pub fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dirs: &mut [Directory],
    ) {
        if self.phase == Phase::ClosingLogs && self.close_logs(cx, io, logs, dirs) {
            self.phase = Phase::Checkpointing;
            for directory in dirs
                .iter_mut()
                .filter(|directory| directory.startup.is_none())
            {
                directory.write_all_checkpoints(cx, io, logs);
            }
        }
        let is_checkpointed = self.phase == Phase::Checkpointing
            && !dirs.iter().any(|directory| directory.is_writing(io));
        mutate!(cx.mutants, Mutant::MarkBeforeCheckpoints if self.phase == Phase::Checkpointing
            => let is_checkpointed = true);
        if is_checkpointed {
            self.phase = Phase::Marking;
            let candidates = (0..dirs.len()).filter(|dir| !self.unclean.contains(dir));
            self.marking = candidates
                .filter(|dir| dirs[*dir].mark_clean(cx, io, logs, self.broker_epoch))
                .collect();
            for dir in (0..dirs.len()).filter(|dir| !self.marking.contains(dir)) {
                dirs[dir].warn_of_journal(cx, io);
            }
        }
        if self.phase == Phase::Marking && self.marking.iter().all(|dir| io.has_failed(*dir)) {
            self.phase = Phase::Done;
            io.notify(LogEvent::Stopped);
        }
    }

    /// Visits the next logs. Returns true when all are closed.
    fn close_logs(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dirs: &mut [Directory],
    ) -> bool {
        let mut found_busy = 0;
        for _ in 0..cx.chunks.items(LOGS_PER_STEP) {
            if self.closing >= io.config.concurrency.max(1) {
                return false;
            }
            let id = if let Some(id) = logs.first_from(LogId(self.next)) {
                self.next = id.0 + 1;
                id
            } else if found_busy < self.busy.len()
                && let Some(id) = self.busy.pop_front()
            {
                id
            } else {
                return self.busy.is_empty() && self.closing == 0;
            };
            let Some(log) = logs.get_mut(id) else {
                continue;
            };
            let dir = log.dir();
            // Some logs of a failed directory may not be offline yet.
            let has_failed = io.has_failed(dir);
            mutate!(cx.mutants, Mutant::StopWaitsForFailedDirectory => let has_failed = false);
            if has_failed {
                continue;
            }
            dirs[dir].markers.remove(cx, io, log);
            let closing = log.close(cx, io);
            mutate!(cx.mutants, Mutant::StopDuringTruncation
                if matches!(closing, Closing::Changing) && !self.has_shortage => {
                self.note_unclosable_log(dir);
                continue;
            });
            match closing {
                Closing::Started => self.closing += 1,
                Closing::Changing if self.has_shortage => self.note_unclosable_log(dir),
                Closing::Busy | Closing::Changing => {
                    found_busy += 1;
                    self.busy.push_back(id);
                }
                Closing::Impossible => self.note_unclosable_log(dir),
                Closing::Unnecessary => {}
            }
        }
        if logs.first_from(LogId(self.next)).is_some()
            || found_busy < cx.chunks.items(LOGS_PER_STEP)
        {
            io.schedule.resume(Task::CloseLogs);
        }
        false
    }
}

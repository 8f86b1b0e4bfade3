//! Schedules cleaning passes: finds the logs that need one, and starts them dirtiest first, `log.cleaner.threads` at a time.
//!
//! It looks again at once if a pass has made progress, and otherwise after `log.cleaner.backoff.ms`.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_wire::ids::LogId;

use crate::directory::Directory;
use crate::disk::{Io, Task, Timer};
use crate::partition::{CleaningInput, Log, Logs};
use crate::types::LogEvent;

#[derive(Clone, Debug, Default)]
pub struct Cleaner {
    /// The next log to examine, while a search is in progress.
    cursor: Option<LogId>,
    /// The logs that the search has found, by dirty ratio.
    queue: BTreeSet<(u32, LogId)>,
    /// The store's caller has not yet responded to a [`LogEvent::Cleanable`].
    awaits_caller: bool,
    running: Vec<LogId>,
    /// A pass has made progress, or the timer has fired, since the last search began.
    should_search: bool,
}

impl Cleaner {
    pub fn running_passes(&self) -> usize {
        self.running.len()
    }

    pub fn on_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        io.schedule
            .after(cx, io.config.cleaner.backoff_ms, Timer::Cleaner);
        self.should_search = true;
        io.schedule.resume(Task::Clean);
    }

    pub fn on_pass_ended(&mut self, io: &mut Io, progressed: bool) {
        self.should_search |= progressed;
        io.schedule.resume(Task::Clean);
    }

    /// The caller has responded, and the log may have started its pass.
    pub fn on_started(&mut self, io: &mut Io, id: LogId) {
        self.awaits_caller = false;
        self.running.push(id);
        io.schedule.resume(Task::Clean);
    }

    /// Stops the passes on full disks. Then examines a chunk of the logs, or offers the next one to the store's caller.
    pub fn resume(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, dirs: &[Directory]) {
        for id in &self.running {
            if let Some(log) = logs.get_mut(*id)
                && dirs[log.dir()].reserve.is_full()
            {
                log.advance_cleaning(cx, io, CleaningInput::DiskFull);
            }
        }
        self.running
            .retain(|id| logs.get(*id).is_some_and(Log::is_cleaning));
        if self.running.len() >= io.config.cleaner.threads || self.awaits_caller || io.is_stopping()
        {
            return;
        }
        if self.queue.is_empty() && self.cursor.is_none() && std::mem::take(&mut self.should_search)
        {
            self.cursor = Some(LogId(0));
        }
        if let Some(from) = self.cursor {
            let (ids, next) = logs.chunk_from(cx, from);
            for id in ids {
                // A pass needs space for a new segment.
                let log = logs.get_mut(id);
                let Some(log) = log.filter(|log| !dirs[log.dir()].reserve.is_full()) else {
                    continue;
                };
                log.roll_overdue_segment(cx, io);
                let ratio = log.dirty_ratio(cx, io);
                self.queue.extend(ratio.map(|ratio| (ratio, id)));
            }
            self.cursor = next;
        }
        if self.cursor.is_some() {
            io.schedule.resume(Task::Clean);
        } else if let Some((_, id)) = self.queue.pop_last() {
            self.awaits_caller = true;
            io.notify(LogEvent::Cleanable(id));
        }
    }
}

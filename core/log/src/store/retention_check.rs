//! The periodic retention check. It visits the logs in order, and pauses while one reads a timestamp from disk.

use std::collections::BTreeMap;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::LogId;

use crate::disk::{Io, Task, Timer};
use crate::instrumentation::Mutant;
use crate::partition::Logs;
use crate::types::ReadId;

#[derive(Clone, Debug, Default)]
pub struct RetentionCheck {
    /// The next log, while a check is in progress.
    cursor: Option<LogId>,
    /// The read that the check was waiting for when the timer last fired.
    awaited: Option<ReadId>,
    /// Per directory, a read that took a whole interval. The check skips that directory until the read ends.
    slow_reads: BTreeMap<usize, ReadId>,
}

impl RetentionCheck {
    /// Starts a check, unless the previous one is still making progress.
    pub fn on_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        io.schedule
            .after(cx, io.config.retention_check_interval_ms, Timer::Retention);
        let log = self.cursor.and_then(|id| logs.get(id));
        let previous = std::mem::replace(
            &mut self.awaited,
            log.and_then(|log| log.reads().for_retention()),
        );
        match log.zip(self.awaited) {
            Some((log, read)) if previous == Some(read) => {
                self.slow_reads.insert(log.dir(), read);
            }
            None if !io.schedule.tasks.contains(&Task::Retention) => {}
            _ => return,
        }
        self.cursor = Some(LogId(0));
        self.resume(cx, io, logs);
    }

    pub fn resume(&mut self, cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs) {
        let Some(from) = self.cursor.take().filter(|_| !io.is_stopping()) else {
            return;
        };
        self.slow_reads.retain(|_, read| logs.has_read(*read));
        let (ids, next) = logs.chunk_from(cx, from);
        for &id in &ids {
            mutate!(cx.mutants, Mutant::StopRetentionAtDeletedLog
                if id > from && ids.binary_search(&LogId(id.0 - 1)).is_err() => return);
            if let Some(log) = logs.get_mut(id)
                && !self.slow_reads.contains_key(&log.dir())
                && !log.check_retention(cx, io)
            {
                self.cursor = Some(id);
                return;
            }
        }
        self.cursor = next;
        if self.cursor.is_some() {
            io.schedule.resume(Task::Retention);
        }
    }

    /// Moves on from a log whose timestamp could not be read.
    pub fn skip(&mut self, io: &mut Io, id: LogId) {
        if self.cursor == Some(id) {
            self.cursor = Some(LogId(id.0 + 1));
        }
        io.schedule.resume(Task::Retention);
    }
}

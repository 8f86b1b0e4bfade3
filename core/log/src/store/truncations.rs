//! Starts requested truncations, a limited number at a time.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_wire::ids::LogId;

use crate::directory::Checkpoints;
use crate::disk::{Io, Task};
use crate::partition::Log;

#[derive(Clone, Debug, Default)]
pub struct Truncations {
    pub running: usize,
    /// Logs that wait only for the limit.
    waiting: BTreeSet<LogId>,
}

impl Truncations {
    /// Starts the log's next truncation, if it has one and is ready for it.
    pub fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        log: &mut Log,
        checkpoints: &Checkpoints,
    ) {
        let id = log.identity().id;
        while let Some(target) = log
            .next_truncation(cx, io)
            .filter(|_| !checkpoints.is_awaited_by(id))
        {
            if !log.is_changed_by(target) {
                log.finish_truncation(cx, io);
            } else if self.has_capacity(io) {
                self.running += 1;
                return log.start_truncation(cx, io, target);
            } else {
                self.waiting.insert(id);
                return;
            }
        }
    }

    pub fn on_ended(&mut self, io: &mut Io) {
        self.running -= 1;
        if !self.waiting.is_empty() {
            io.schedule.resume(Task::TruncateLogs);
        }
    }

    pub fn next_waiting(&mut self, io: &Io) -> Option<LogId> {
        self.has_capacity(io).then(|| self.waiting.pop_first())?
    }

    fn has_capacity(&self, io: &Io) -> bool {
        self.running < io.config.concurrency.max(1)
    }
}

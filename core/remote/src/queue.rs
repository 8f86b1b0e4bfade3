//! A set of logs that wait for a limited resource.

use std::collections::BTreeSet;

use trialog_wire::ids::LogId;

/// The logs are served round-robin, from `cursor` on.
#[derive(Clone, Debug, Default)]
pub struct LogQueue {
    logs: BTreeSet<LogId>,
    cursor: LogId,
}

impl LogQueue {
    pub fn push(&mut self, log: LogId) {
        self.logs.insert(log);
    }

    pub fn pop(&mut self) -> Option<LogId> {
        let log = *self
            .logs
            .range(self.cursor..)
            .next()
            .or(self.logs.first())?;
        self.logs.remove(&log);
        self.cursor = LogId(log.0 + 1);
        Some(log)
    }
}

//! Expires producers between two retention checks, which expire them too.

use trialog_base::io::Cx;
use trialog_wire::ids::LogId;

use crate::config::ProducerUsage;
use crate::disk::{Io, Task, Timer};
use crate::partition::{Log, Logs};

/// Sets the timer of the next check, unless the retention checks are frequent enough.
pub fn schedule(cx: &Cx<'_>, io: &mut Io) {
    let config = &io.config;
    let interval_ms = config.producer_check_interval_ms;
    if interval_ms
        < config
            .retention_check_interval_ms
            .max(config.retention_delay_ms())
    {
        io.schedule.after(cx, interval_ms, Timer::Producers);
    }
}

/// Counts the producers of all logs, at the start of either check.
pub fn count(io: &mut Io, logs: &Logs) {
    let usages = logs.iter().map(Log::producer_usage);
    io.producer_usage = usages.fold(ProducerUsage::default(), ProducerUsage::plus);
}

/// Checks the chunk of logs that begins at `from`.
pub fn resume(cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, from: LogId) {
    if io.is_stopping() {
        return;
    }
    let (ids, next) = logs.chunk_from(cx, from);
    for id in ids {
        if let Some(log) = logs.get_mut(id) {
            log.expire_producers(cx, io);
        }
    }
    match next {
        Some(next) => io.schedule.resume(Task::ExpireProducers(next)),
        None => schedule(cx, io),
    }
}

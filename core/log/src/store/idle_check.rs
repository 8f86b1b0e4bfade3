//! Gives each idle log a recovery snapshot at its end, so that a start after a crash scans only the
//! logs that have changed. It visits all logs once in each checkpoint interval, and also notices
//! the removal of their tail files.

use trialog_base::io::Cx;
use trialog_wire::ids::LogId;

use crate::disk::{Io, Timer};
use crate::partition::Logs;

/// The snapshots of one chunk. They share a thread with the file operations of rolls.
const SNAPSHOTS_MAX: usize = 16;
const CHUNK_INTERVAL_MS: u64 = 20;

/// All logs are open. The first check covers those that changed shortly before the last stop.
pub fn start(cx: &Cx<'_>, io: &mut Io) {
    let timer = Timer::IdleLogs(LogId(0));
    io.schedule.after(cx, CHUNK_INTERVAL_MS, timer);
}

/// Checks the chunk of logs that begins at `from`.
pub fn resume(cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, from: LogId) {
    let mut snapshots = 0;
    let (ids, next) = logs.chunk_from(cx, from);
    for id in ids.into_iter().chain(next) {
        if Some(id) == next || snapshots == SNAPSHOTS_MAX {
            io.schedule
                .after(cx, CHUNK_INTERVAL_MS, Timer::IdleLogs(id));
            return;
        }
        if let Some(log) = logs.get_mut(id) {
            log.check_tail_file(cx, io);
            snapshots += usize::from(log.snapshot_if_idle(cx, io));
        }
    }
    let timer = Timer::IdleLogs(LogId(0));
    io.schedule
        .after(cx, io.config.checkpoint_interval_ms, timer);
}

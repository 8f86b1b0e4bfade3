//! Brings the journal's batches into their segments, and frees the journal.
//!
//! A batch is written to its segment shortly before the cache needs its memory, together with all later batches of its log. A *cycle* then
//! syncs the segments, a group of logs at a time, checkpoints the recovery points, and recycles the files that were full when it began.

use std::collections::VecDeque;

use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::log_set::LogSet;
use trialog_wire::ids::{LogId, Lsn, Offset};

use super::checkpoints::Checkpoints;
use super::journal::{Journal, Ticket};
use crate::disk::{Io, Task, Timer};
use crate::format::checkpoint::CheckpointKind;
use crate::format::journal::{Entry, LogEnd};
use crate::instrumentation::Mutant;
use crate::partition::Logs;

/// The logs that a cycle syncs at a time. A round shares the disk with no more than their writes.
const GROUP_LOGS: usize = 256;
/// An estimate of the memory that an entry's batches need beside their bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

#[derive(Clone, Debug, Default)]
pub struct Writeback {
    /// The recent entries, the oldest first: log, end offset and size. Older ones are in their segments, or being written.
    recent: VecDeque<(LogId, Offset, u64)>,
    recent_bytes: u64,
    /// The logs that have had an entry since the last cycle began.
    dirty: LogSet,
    timer: TimerState,
    phase: Phase,
    /// The number of journal files that the cycle frees.
    files: usize,
    /// The last round whose logs the cycle syncs.
    round: Lsn,
    /// The version of the recovery points that the cycle has requested.
    checkpoint: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum TimerState {
    #[default]
    Unset,
    Set,
    Expired,
}

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Syncing {
        group: Vec<(LogId, LogEnd)>,
        remaining: LogSet,
    },
    /// Waits for the recovery points, which replace the marks in the files.
    Checkpointing,
    /// Waits until the journal has repeated the marks that are above their recovery points.
    Marking(Ticket),
}

impl Writeback {
    /// Notes the entries of a round, and writes the batches that they push out of the backlog.
    pub(super) fn on_round(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dir: usize,
        entries: &[(LogId, Entry)],
    ) {
        for (id, entry) in entries {
            let bytes = u64::from(entry.len) + ENTRY_OVERHEAD_BYTES;
            self.recent.push_back((*id, entry.log.end, bytes));
            self.recent_bytes += bytes;
            self.dirty.insert(*id);
        }
        let backlog_bytes = io.space(dir).backlog_bytes;
        while self.recent_bytes > backlog_bytes
            && let Some((id, end, bytes)) = self.recent.pop_front()
        {
            self.recent_bytes -= bytes;
            if let Some(log) = logs.get_mut(id) {
                log.fill_below(cx, io, end);
            }
        }
    }

    pub fn on_timer(&mut self) {
        self.timer = TimerState::Expired;
    }

    /// Takes every step of a cycle that is possible now.
    pub(super) fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dir: usize,
        journal: &mut Journal,
        checkpoints: &mut Checkpoints,
    ) {
        const KIND: CheckpointKind = CheckpointKind::RecoveryPoints;
        loop {
            self.phase = match &mut self.phase {
                Phase::Idle => {
                    if !self.is_due(cx, io, dir, journal) {
                        return;
                    }
                    self.files = journal.files.full_files();
                    self.round = journal.last_round();
                    Phase::Syncing {
                        group: Vec::new(),
                        remaining: std::mem::take(&mut self.dirty),
                    }
                }
                Phase::Syncing { group, remaining } => {
                    if !sync_logs(cx, io, logs, dir, group, remaining) {
                        return;
                    }
                    io.volumes[dir].commit_path.on_written_back(cx.now.mono);
                    if self.files == 0 {
                        Phase::Idle
                    } else {
                        io.schedule.resume(Task::BuildCheckpoints(dir));
                        self.checkpoint = checkpoints.request(KIND, None);
                        Phase::Checkpointing
                    }
                }
                Phase::Checkpointing
                    if checkpoints.is_durable(KIND, self.checkpoint)
                        || cx.mutants.has(Mutant::RetireFrontierTooSoon) =>
                {
                    Phase::Marking(journal.flush_marks(io))
                }
                Phase::Marking(ticket) if journal.has_ended(*ticket) => {
                    invariant!(
                        cx.mutants,
                        checkpoints.is_durable(KIND, self.checkpoint),
                        "{}: freeing journal files before the recovery points are durable",
                        io.path(dir)
                    );
                    journal.files.recycle(cx, io, self.files, self.round);
                    Phase::Idle
                }
                Phase::Checkpointing | Phase::Marking(_) => return,
            };
        }
    }

    /// A cycle begins when half of the journal is used, when it cannot grow or is damaged, or after a delay.
    fn is_due(&mut self, cx: &Cx<'_>, io: &mut Io, dir: usize, journal: &Journal) -> bool {
        let files = journal.files.full_files();
        match self.timer {
            TimerState::Expired => {
                self.timer = TimerState::Unset;
                return true;
            }
            TimerState::Unset if files > 0 || !self.dirty.is_empty() => {
                self.timer = TimerState::Set;
                io.schedule
                    .after(cx, io.config.writeback_delay_ms, Timer::Writeback(dir));
            }
            TimerState::Unset | TimerState::Set => {}
        }
        journal.files.needs_writeback(io)
    }
}

/// Starts the next group when the previous one is synced. Returns true after the last. A log was drained before it moved away.
fn sync_logs(
    cx: &mut Cx<'_>,
    io: &mut Io,
    logs: &mut Logs,
    dir: usize,
    group: &mut Vec<(LogId, LogEnd)>,
    remaining: &mut LogSet,
) -> bool {
    loop {
        while let Some((id, end)) = group.last() {
            if let Some(log) = logs.get(*id) {
                if log.dir() == dir && log.needs_journal(*end, cx.mutants) {
                    return false;
                }
                let offsets = log.offsets();
                invariant!(
                    cx.mutants,
                    offsets.synced >= end.end
                        || offsets.truncations != end.truncations
                        || log.is_deleted(),
                    "{}: the writeback ends at offset {}, but the log is synced to {}",
                    log.identity().name(),
                    end.end,
                    offsets.synced
                );
            }
            group.pop();
        }
        if remaining.is_empty() {
            return true;
        }
        for id in std::iter::from_fn(|| remaining.pop_first()).take(GROUP_LOGS) {
            let log = logs.get_mut(id).filter(|log| log.dir() == dir);
            group.extend(log.map(|log| (id, log.write_back(cx, io))));
        }
    }
}

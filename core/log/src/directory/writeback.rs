//! Brings the journal's batches into their segments, and frees the journal.
//!
//! The [sweep](super::sweep) writes a log's batches to its segment before the cache needs their memory. A *cycle* waits for one revolution
//! of it, which a timer helps along. It then syncs the segments, a group of logs at a time, checkpoints the recovery points, and recycles
//! the files that were full when it began. Only speed depends on the sweep: the sync writes whatever it has left.

use trialog_base::indexed_map::IndexedMap;
use trialog_base::io::Cx;
use trialog_base::{decision, invariant};
use trialog_wire::ids::{LogId, Lsn, Offset};

use super::checkpoints::Checkpoints;
use super::discard::{Additions, Discard, Permit};
use super::journal::{Journal, Ticket};
use super::manifest::ManifestWriter;
use super::sweep::{Position, Sweep};
use crate::disk::{Io, Task, Timer};
use crate::format::checkpoint::CheckpointKind;
use crate::format::journal::{Entry, LogEnd};
use crate::partition::Logs;

/// The logs that a cycle fills or syncs in one step.
const GROUP_LOGS: usize = super::rounds::LOGS_PER_ROUND;
/// A cycle moves the sweep by this many logs at each tick, or by enough to end after [`TICKS_MAX`].
const TICK_LOGS: usize = 16;
const TICK_MS: u64 = 100;
const TICKS_MAX: usize = 200;
/// An estimate of the memory that an entry's batches need beside their bytes.
const ENTRY_OVERHEAD_BYTES: u64 = 256;

#[derive(Clone, Debug, Default)]
pub struct Writeback {
    sweep: Sweep,
    /// The logs that have had an entry since the last cycle began, with the end of the latest.
    dirty: IndexedMap<LogId, Offset>,
    /// Those that the cycle has yet to sync, the next one last.
    remaining: Vec<(LogId, Offset)>,
    is_tick_set: bool,
    timer: TimerState,
    phase: Phase,
    /// The number of journal files that the cycle frees.
    files: usize,
    /// The last round whose logs the cycle syncs.
    round: Lsn,
    /// The version of the recovery points that the cycle has requested.
    checkpoint: u64,
    /// The logs that existed when the cycle began.
    additions: Additions,
    unsynced: UnsyncedRounds,
}

/// The oldest rounds whose batches may be only in the journal. They serve only to assert that a
/// file is free before its reuse, so they do not derive from the cycle's choice of files.
#[derive(Clone, Copy, Debug, Default)]
struct UnsyncedRounds {
    /// Among the entries of `remaining` and of the group that is being synced.
    in_cycle: Option<Lsn>,
    /// Among the entries of `dirty`.
    after_cycle: Option<Lsn>,
}

impl UnsyncedRounds {
    /// The last round up to `limit` that recovery no longer needs.
    fn last_synced(self, limit: Lsn) -> Lsn {
        let oldest = self.in_cycle.or(self.after_cycle);
        oldest.map_or(limit, |oldest| limit.min(Lsn(oldest.0 - 1)))
    }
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
    Filling {
        end: Position,
        /// The logs by which the cycle may still move the sweep in this tick.
        allowance: usize,
    },
    Syncing {
        group: Vec<(LogId, LogEnd)>,
    },
    /// Waits for a permit: the recovery points and the manifest replace the marks in the files.
    Checkpointing,
    /// Waits until the journal has repeated the marks that are above their recovery points.
    Marking(Ticket, Permit),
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
        let mut bytes = 0;
        for (id, entry) in entries {
            bytes += u64::from(entry.len) + ENTRY_OVERHEAD_BYTES;
            self.sweep.add(*id);
            self.dirty.insert(*id, entry.log.end);
        }
        self.sweep.advance(bytes, io.space(dir).backlog_bytes);
        fill_due(cx, io, logs, &mut self.sweep);
    }

    /// Notes that a round with entries is durable.
    pub(super) fn on_journaled(&mut self, round: Lsn) {
        self.unsynced.after_cycle.get_or_insert(round);
    }

    pub fn on_tick(&mut self) {
        self.is_tick_set = false;
        if let Phase::Filling { allowance, .. } = &mut self.phase {
            *allowance = TICK_LOGS.max(self.remaining.len() / TICKS_MAX);
        }
    }

    pub(super) fn is_filling(&self) -> bool {
        matches!(self.phase, Phase::Filling { .. })
    }

    pub fn on_timer(&mut self) {
        self.timer = TimerState::Expired;
    }

    /// Takes every step of a cycle that is possible now. Returns the files for which it needs a
    /// permit, if that is next.
    pub(super) fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &mut Logs,
        dir: usize,
        journal: &mut Journal,
        (checkpoints, manifest): (&mut Checkpoints, &ManifestWriter),
    ) -> Option<Discard> {
        const KIND: CheckpointKind = CheckpointKind::RecoveryPoints;
        loop {
            self.phase = match &mut self.phase {
                Phase::Idle => {
                    if !self.is_due(cx, io, dir, journal) {
                        return None;
                    }
                    self.files = journal.files.full_files();
                    self.round = journal.last_round();
                    self.additions = manifest.additions();
                    let dirty = std::mem::take(&mut self.dirty);
                    self.remaining = dirty.iter().map(|(id, end)| (*id, *end)).collect();
                    self.remaining.reverse();
                    self.unsynced.in_cycle = self.unsynced.after_cycle.take();
                    Phase::Filling {
                        end: self.sweep.end(),
                        allowance: TICK_LOGS,
                    }
                }
                Phase::Filling { end, allowance } => {
                    let is_urgent = journal.files.is_writeback_urgent(io);
                    let mut step_logs = 0..cx.chunks.items(GROUP_LOGS);
                    while self.sweep.has_logs_until(*end) {
                        // Half of the limit, so that the cycle does not pause the rounds.
                        let is_busy =
                            io.volumes[dir].filling_bytes > io.space(dir).filling_bytes / 2;
                        if is_busy || (*allowance == 0 && !is_urgent) {
                            if !std::mem::replace(&mut self.is_tick_set, true) {
                                io.schedule.after(cx, TICK_MS, Timer::Sweep(dir));
                            }
                            return None;
                        }
                        if step_logs.next().is_none() {
                            io.schedule.resume(Task::Sweep);
                            return None;
                        }
                        *allowance = allowance.saturating_sub(1);
                        self.sweep.skip_to_next();
                        fill_due(cx, io, logs, &mut self.sweep);
                    }
                    Phase::Syncing { group: Vec::new() }
                }
                Phase::Syncing { group } => {
                    if !sync_logs(cx, io, logs, dir, group, &mut self.remaining) {
                        return None;
                    }
                    self.unsynced.in_cycle = None;
                    io.volumes[dir].commit_path.on_written_back(cx.now.mono);
                    if self.files == 0 {
                        Phase::Idle
                    } else {
                        io.schedule.resume(Task::BuildCheckpoints(dir));
                        self.checkpoint = checkpoints.request(KIND, None);
                        Phase::Checkpointing
                    }
                }
                Phase::Checkpointing => {
                    return Some(Discard::FullFiles {
                        count: self.files,
                        recovery_points: self.checkpoint,
                        logs: self.additions,
                    });
                }
                Phase::Marking(ticket, _) if journal.has_ended(*ticket) => {
                    let Phase::Marking(_, permit) = std::mem::take(&mut self.phase) else {
                        unreachable!("the phase has just matched");
                    };
                    invariant!(
                        cx.mutants,
                        checkpoints.durable_version(KIND) >= self.checkpoint,
                        "{}: freeing journal files before the recovery points are durable",
                        io.path(dir)
                    );
                    let synced = self.unsynced.last_synced(self.round);
                    journal.files.recycle(cx, io, synced, permit);
                    Phase::Idle
                }
                Phase::Marking(..) => return None,
            };
        }
    }

    pub(super) fn on_permitted(&mut self, io: &mut Io, journal: &mut Journal, permit: Permit) {
        assert!(matches!(self.phase, Phase::Checkpointing));
        self.phase = Phase::Marking(journal.flush_marks(io), permit);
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

fn fill_due(cx: &mut Cx<'_>, io: &mut Io, logs: &mut Logs, sweep: &mut Sweep) {
    while let Some(id) = sweep.pop_due() {
        if let Some(log) = logs.get_mut(id) {
            log.fill_below(cx, io, log.offsets().journaled);
        }
    }
}

/// Starts the next group when the previous one is synced. Returns true after the last. A log was drained before it moved away.
fn sync_logs(
    cx: &mut Cx<'_>,
    io: &mut Io,
    logs: &mut Logs,
    dir: usize,
    group: &mut Vec<(LogId, LogEnd)>,
    remaining: &mut Vec<(LogId, Offset)>,
) -> bool {
    loop {
        while let Some((id, end)) = group.last() {
            if let Some(log) = logs.get(*id) {
                if log.dir() == dir && log.needs_journal(*end, cx.mutants) {
                    return false;
                }
                let offsets = log.offsets();
                decision!(
                    cx.out,
                    log.identity().records(offsets.start..end.end),
                    "ends the writeback",
                    "the log no longer needs the journal",
                    synced = offsets.synced,
                    filled = offsets.filled,
                    journaled = offsets.journaled,
                    truncated = offsets.truncations != end.truncations,
                    deleted = log.is_deleted()
                );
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
        for (id, end) in std::iter::from_fn(|| remaining.pop()).take(cx.chunks.items(GROUP_LOGS)) {
            let log = logs.get_mut(id).filter(|log| log.dir() == dir);
            group.extend(log.map(|log| (id, log.write_back(cx, io, end))));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_is_needed_until_a_cycle_has_synced_its_logs() {
        let last_synced = |in_cycle: Option<u64>, after_cycle: Option<u64>| {
            let rounds = UnsyncedRounds {
                in_cycle: in_cycle.map(Lsn),
                after_cycle: after_cycle.map(Lsn),
            };
            rounds.last_synced(Lsn(9)).0
        };
        assert_eq!(last_synced(Some(3), Some(10)), 2);
        assert_eq!(last_synced(None, Some(12)), 9);
        assert_eq!(last_synced(None, None), 9);
        // A cycle that has missed the entries of round 7 must not free its file.
        assert_eq!(last_synced(None, Some(7)), 6);
    }
}

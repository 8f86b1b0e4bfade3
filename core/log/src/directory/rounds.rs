//! Sync rounds: the group commit of a log directory.
//!
//! A round covers what was written when it started; later writes join the next one. It writes a frontier record, and then syncs that and
//! all changed segments with one operation.

use std::collections::BTreeSet;

use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_wire::ids::{LogId, Lsn};

use super::frontier_files::FrontierFile;
use crate::disk::{DirectoryOp, Io, Step, Timer, Waiter};
use crate::format::frontier;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::Logs;

const LOGS_PER_ROUND: usize = 500;
/// The pause after a round, if writes have arrived during it and nothing waits for them. Rounds that run back to back take a quarter of
/// the node's CPU time. With this pause they take about 7 %.
const PAUSE_MS: u64 = 25;

#[derive(Clone, Debug, Default)]
pub struct Rounds {
    /// The number of the last completed round.
    pub completed: Lsn,
    /// The logs of the round in flight, and how far it syncs each.
    logs: Vec<(LogId, frontier::Mark)>,
    /// The position of that round's record in the frontier file.
    pub(super) record_position: u64,
    /// When more logs wait than a round takes, the next round starts with this one.
    cursor: u32,
}

impl Rounds {
    /// Starts a round by writing its record, unless no queued log has anything to sync.
    pub(super) fn start(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &Logs,
        dir: usize,
        frontier: &mut FrontierFile,
    ) {
        let lsn = Lsn(self.completed.0 + 1);
        let durable = cx
            .mutants
            .instead(Mutant::ClaimRoundUnderWay, self.completed, || lsn);
        let mut record = frontier::Record {
            lsn,
            durable,
            logs: Vec::new(),
        };
        let volume = &mut io.volumes[dir];
        invariant!(
            cx.mutants,
            volume.failure.is_none(),
            "{}: starting a sync round in a failed directory",
            volume.path
        );
        invariant!(
            cx.mutants,
            volume.syncing.is_none() && self.logs.is_empty(),
            "{}: starting sync round {} before the previous one has ended",
            volume.path,
            lsn.0
        );
        if let Some(deadline) = volume.paused_until.take() {
            (io.schedule.timers).remove(&(deadline, Timer::RoundPause(dir)));
        }
        volume.appended_bytes = 0;
        let queued = self.dequeue(&mut volume.sync_queue);
        volume.is_sync_awaited &= !volume.sync_queue.is_empty();
        let mut files = Vec::new();
        for log in queued.into_iter().filter_map(|id| logs.get(id)) {
            let Some((mark, mut segments)) = log.sync_target() else {
                continue;
            };
            let offsets = log.offsets();
            invariant!(
                cx.mutants,
                mark.end <= offsets.written,
                "{}: the frontier claims offset {}, but the log is written to {}",
                log.identity().name(),
                mark.end,
                offsets.written
            );
            if segments.len() > 1 && cx.mutants.has(Mutant::SyncNewestSegmentAlone) {
                segments.drain(..segments.len() - 1);
            }
            files.extend(segments);
            self.logs.push((log.identity().id, mark));
            record.logs.push((log.identity().key(), mark));
        }
        if record.logs.is_empty() {
            return;
        }
        files.push(frontier.file);
        io.volumes[dir].syncing = Some(files);
        let record = frontier::encode(&record);
        self.record_position = frontier.len;
        frontier.len += record.len() as u64;
        let write = Step::write(frontier.file, self.record_position, record);
        io.ops.issue(
            cx,
            Waiter::Directory(dir, DirectoryOp::WriteFrontier),
            write.op,
        );
    }

    /// Call when a round has ended.
    pub(super) fn pause_unless_awaited(cx: &Cx<'_>, io: &mut Io, dir: usize) {
        let volume = &mut io.volumes[dir];
        if !volume.sync_queue.is_empty() && !volume.is_sync_awaited {
            volume.paused_until = Some(io.schedule.after(cx, PAUSE_MS, Timer::RoundPause(dir)));
        }
    }

    /// Takes the logs of the next round, round-robin.
    fn dequeue(&mut self, queue: &mut BTreeSet<LogId>) -> Vec<LogId> {
        let first = LogId(std::mem::take(&mut self.cursor));
        if queue.len() <= LOGS_PER_ROUND {
            return std::mem::take(queue).into_iter().collect();
        }
        let taken: Vec<LogId> = queue
            .range(first..)
            .chain(queue.range(..first))
            .take(LOGS_PER_ROUND)
            .copied()
            .collect();
        for id in &taken {
            queue.remove(id);
            self.cursor = id.0 + 1;
        }
        taken
    }

    pub(super) fn sync(cx: &mut Cx<'_>, io: &mut Io, dir: usize) {
        let volume = &io.volumes[dir];
        if let Some(files) = volume.syncing.clone() {
            io.ops.issue(
                cx,
                Waiter::Directory(dir, DirectoryOp::SyncRound),
                volume.root.sync_files(files).op,
            );
        }
    }

    /// The sync has succeeded. Returns the logs to notify before the round ends.
    pub fn complete(&mut self, cx: &mut Cx<'_>) -> Vec<(LogId, frontier::Mark)> {
        self.completed.0 += 1;
        invariant!(
            cx.mutants,
            !self.logs.is_empty(),
            "sync round {} completes, but has not started",
            self.completed.0
        );
        if self.logs.len() > 1 {
            cx.out.mark(Mark::GroupCommit);
        }
        std::mem::take(&mut self.logs)
    }
}

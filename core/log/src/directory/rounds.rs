//! Sync rounds: one operation syncs the changed segments of all logs that wait in a [`Lane`].
//!
//! A round covers what was written when it started; later writes join the next one. Beside it, the journal records the marks of the earlier
//! rounds, and the round ends when both are done. So after a crash, only corruption in the last round can look like a torn tail.

use std::collections::BTreeSet;

use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_base::{invariant, mutate};
use trialog_wire::ids::LogId;

use super::journal::{Journal, Ticket};
use crate::disk::{DirectoryOp, Io, Lane, Waiter};
use crate::format::frontier;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::Logs;

pub(super) const LOGS_PER_ROUND: usize = 500;

/// The rounds of one lane.
#[derive(Clone, Debug, Default)]
pub struct Rounds {
    /// The logs of the round in flight, and how far it syncs each.
    logs: Vec<(LogId, frontier::Mark)>,
    /// The journal round with the marks of the earlier rounds.
    marks: Ticket,
    started: Instant,
    is_synced: bool,
    /// When more logs wait than a round takes, the next round starts with this one.
    cursor: u32,
}

impl Rounds {
    /// Starts a round, unless no queued log has anything to sync.
    pub(super) fn start(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        logs: &Logs,
        dir: usize,
        lane: Lane,
        journal: &mut Journal,
    ) {
        invariant!(
            cx.mutants,
            !io.has_failed(dir),
            "{}: starting a sync round in a failed directory",
            io.path(dir)
        );
        let volume = &mut io.volumes[dir];
        invariant!(
            cx.mutants,
            self.logs.is_empty(),
            "{}: starting a sync round before the previous one has ended",
            volume.path
        );
        let logs_max = cx.chunks.items(LOGS_PER_ROUND);
        let queued = self.dequeue(&mut volume.lane(lane).queue, logs_max);
        let mut files = Vec::new();
        for log in queued.into_iter().filter_map(|id| logs.get(id)) {
            let Some((mark, segments)) = log.sync_target() else {
                continue;
            };
            let (id, filled) = (log.identity().id, log.offsets().filled);
            invariant!(
                cx.mutants,
                mark.end <= filled,
                "{}: syncing to offset {}, but the segments are written to {filled}",
                log.identity().name(),
                mark.end
            );
            mutate!(cx.mutants, Mutant::SyncNewestSegmentAlone
                => let segments = Vec::from_iter(segments.last().copied()));
            mutate!(cx.mutants, Mutant::ClaimRoundUnderWay
                => volume.marks.insert(id, log.end_at(mark.end)));
            files.extend(segments);
            self.logs.push((id, mark));
        }
        if self.logs.is_empty() {
            return;
        }
        if self.logs.len() > 1 {
            cx.out.mark(Mark::GroupCommit);
        }
        volume.lane(lane).syncing = Some(files.clone());
        let sync = volume.root.sync_files(files);
        self.started = cx.now.mono;
        io.ops.issue_as(
            cx,
            lane.priority(),
            None,
            Waiter::Directory(dir, DirectoryOp::SyncRound(lane)),
            sync.op,
        );
        self.marks = journal.flush_marks(io);
    }

    /// Takes the logs of the next round, round-robin.
    fn dequeue(&mut self, queue: &mut BTreeSet<LogId>, logs_max: usize) -> Vec<LogId> {
        let first = LogId(std::mem::take(&mut self.cursor));
        if queue.len() <= logs_max {
            return std::mem::take(queue).into_iter().collect();
        }
        let taken: Vec<LogId> = queue
            .range(first..)
            .chain(queue.range(..first))
            .take(logs_max)
            .copied()
            .collect();
        for id in &taken {
            queue.remove(id);
            self.cursor = id.0 + 1;
        }
        taken
    }

    /// Returns when the round began.
    pub fn on_synced(&mut self) -> Instant {
        self.is_synced = true;
        self.started
    }

    /// Ends the round if it is complete, and returns the logs to notify.
    pub fn try_end(&mut self, journal: &Journal) -> Option<Vec<(LogId, frontier::Mark)>> {
        (journal.has_ended(self.marks) && std::mem::take(&mut self.is_synced))
            .then(|| std::mem::take(&mut self.logs))
    }
}

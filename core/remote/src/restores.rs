//! Finds the point from which a follower continues when its leader has its next records only in the object store.

use std::collections::BTreeMap;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::time::Instant;
use trialog_log::RestorePoint;
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, Offset};

use crate::catalog::Catalog;
use crate::context::Context;
use crate::indexes::IndexCache;
use crate::instrumentation::Mark;
use crate::rescue::Rescue;
use crate::segment::Segment;
use crate::uploads::Uploads;

/// The segments that a follower tries in rotation. One may be damaged or of another history, which only the next fetch shows.
const CANDIDATES_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
struct Restore {
    /// The leader's local log start, and its epoch there.
    target: (Offset, LeaderEpoch),
    attempts: usize,
    /// The deadline of the attempt in progress.
    deadline: Option<Instant>,
    rescue: Rescue,
}

#[derive(Clone, Debug, Default)]
pub struct Restores(BTreeMap<LogId, Restore>);

impl Restores {
    pub fn request(&mut self, ctx: &Context, log: LogId, target: (Offset, LeaderEpoch)) {
        let restore = self.0.entry(log).or_default();
        if restore.target != target {
            (restore.target, restore.attempts, restore.deadline) = (target, 0, None);
        }
        restore
            .deadline
            .get_or_insert(ctx.now() + 2 * ctx.timeout());
    }

    pub fn poll(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
        uploads: &mut Uploads,
    ) -> Vec<(LogId, RestorePoint)> {
        let node = NodeId(ctx.logs.config.node_id());
        let mut points = Vec::new();
        self.0.retain(|log, restore| {
            let Some(partition) = ctx
                .logs
                .partitions
                .of(*log)
                .filter(|partition| partition.follows().is_some())
            else {
                return false;
            };
            let is_in_sync = partition.assignment().isr.contains(&node);
            restore.rescue.poll(ctx, catalog, uploads, *log);
            let Some(deadline) = restore.deadline else {
                return !is_in_sync;
            };
            let point = candidate(ctx, catalog, *log, restore)
                .filter(|_| restore.rescue.advance(ctx, catalog, *log))
                .and_then(|segment| Some(indexes.get(ctx, *log, segment)?.restore.clone()));
            if point.is_some() || deadline <= ctx.now() {
                (restore.deadline, restore.attempts) = (None, restore.attempts + 1);
            }
            if let Some(point) = point.flatten() {
                ctx.cx.out.mark(Mark::FollowerRestored);
                if let Some(view) = ctx.logs.store.view(*log) {
                    decision!(
                        ctx.cx.out,
                        Subject::records(view.topic, view.partition, view.log_start..point.offset),
                        "skips to the end of a remote segment",
                        "the leader has the next records only remotely",
                        end = view.end,
                        leader_local_start = restore.target.0,
                        producer_snapshot_bytes = point.producers.len()
                    );
                }
                points.push((*log, point));
            }
            true
        });
        points
    }
}

fn candidate<'a>(
    ctx: &Context,
    catalog: &'a Catalog,
    log: LogId,
    restore: &Restore,
) -> Option<&'a Segment> {
    let (start, epoch) = restore.target;
    let view = ctx
        .view(log)
        .filter(|view| view.end < start && view.config.tiering.is_some())?;
    let current = ctx.logs.partitions.of(log)?.assignment().leader_epoch;
    let last = start.previous();
    let fits = |segment: &&Segment| {
        segment.is_finished()
            && segment.last_epoch() <= current
            && (epoch.0 < 0 || segment.end == start || segment.last_epoch() >= epoch)
    };
    let remote = catalog.of(&view)?;
    let mut candidates = Vec::from_iter(remote.above(last).filter(fits).take(CANDIDATES_MAX));
    candidates.sort_by_key(|segment| {
        (
            segment.end,
            std::cmp::Reverse(segment.last_epoch()),
            remote.failed_read_at(segment),
        )
    });
    Some(candidates[restore.attempts.checked_rem(candidates.len())?])
}

//! Permits local retention to delete a segment, after this replica has itself found its copies.
//!
//! The search runs when the segment has expired, and not after its upload: a lifecycle rule may
//! have removed the objects in between. A replica that finds no intact copy uploads its segment
//! again, also as a follower. The periodic check repeats a search that has failed.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use trialog_base::mutate;
use trialog_wire::ids::{LogId, Offset};

use crate::catalog::Catalog;
use crate::consumer::Consumer;
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::queue::LogQueue;
use crate::search::{Candidate, Search, Verdict};
use crate::segment::State;
use crate::uploads::Uploads;

const IN_FLIGHT_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub struct Probes {
    queued: LogQueue,
    running: BTreeMap<LogId, Search>,
}

impl Probes {
    pub fn consider(&mut self, log: LogId) {
        self.queued.push(log);
    }

    pub fn poll(&mut self, ctx: &mut Context, consumer: &Consumer, uploads: &mut Uploads) {
        self.running.retain(|&log, search| {
            let Some(verdict) = search.poll(ctx) else {
                return true;
            };
            // The log and the catalog may have changed during the search.
            let Some((range, copies)) = awaited(ctx, consumer, log) else {
                return false;
            };
            let is_listed = |found: &Candidate| copies.iter().any(|copy| copy.id == found.id);
            if range != search.range {
                self.queued.push(log);
                return false;
            }
            let is_covered =
                matches!(&verdict, Verdict::Covered(found) if found.iter().all(is_listed));
            mutate!(ctx.cx.mutants, Mutant::DeleteWithoutFindingCopy => let is_covered = true);
            if is_covered {
                ctx.logs.store.note_found(ctx.cx, log, range.end);
            } else if let Verdict::Missing(offset) = verdict {
                _ = on_missing(ctx, &consumer.catalog, uploads, log, offset);
            }
            false
        });
        while self.running.len() < IN_FLIGHT_MAX
            && ctx.may_write()
            && let Some(log) = self.queued.pop()
        {
            if !self.running.contains_key(&log)
                && let Some((range, copies)) = awaited(ctx, consumer, log)
                && let Some(search) = Search::start(ctx, range, copies)
            {
                self.running.insert(log, search);
            }
        }
    }
}

/// The offsets that local retention waits to delete, and their copies in the log's own history.
fn awaited(
    ctx: &mut Context,
    consumer: &Consumer,
    log: LogId,
) -> Option<(Range<Offset>, Vec<Candidate>)> {
    ctx.view(log)?;
    let store = &*ctx.logs.store;
    let (range, view) = (store.awaiting_copy(log)?, store.view(log)?);
    consumer.current_shard(ctx, (view.topic_id, view.partition))?;
    let remote = consumer.catalog.of(&view)?;
    let copies = remote.copies(store.epochs(log)?, range.clone(), view.end, ctx.cx.mutants);
    Some((
        range,
        copies.map(|copy| Candidate::of(&view, copy)).collect(),
    ))
}

/// Lets a follower upload its records between two finished copies.
///
/// Uploads finish in order, so the leader lacks those records. For example, a replica that starts
/// at 70 loses its checkpointed start, while one that still starts at 20 leads and uploads up to 50.
/// The first one then leads, and uploads from 70. Readers would stop at 50, and the other replica
/// could delete no further segment.
pub fn fill_gap(
    ctx: &mut Context,
    catalog: &Catalog,
    uploads: &mut Uploads,
    log: LogId,
) -> Option<()> {
    (ctx.may_write() && ctx.leader_epoch(log).is_none()).then_some(())?;
    let store = &*ctx.logs.store;
    let view = store
        .view(log)
        .filter(|view| view.copied_end > view.log_start)?;
    view.config
        .tiering
        .filter(|tiering| !tiering.is_copy_disabled)?;
    let (remote, epochs, gap) = (catalog.of(&view)?, store.epochs(log)?, view.copied_end);
    // A copy that ends beyond this replica's log does not count in `copied_end`.
    remote.find(epochs, gap).is_none().then_some(())?;
    let end = store.closed_segment(log, gap)?.offsets.end;
    // A copy of the segment's last record, or of a later one, shows that all its records are stable.
    let later = end.previous()..view.end;
    remote
        .copies(epochs, later, view.end, ctx.cx.mutants)
        .next()?;
    on_missing(ctx, catalog, uploads, log, gap)
}

/// Reports the loss, and uploads the segment of `offset` if that is due.
pub fn on_missing(
    ctx: &mut Context,
    catalog: &Catalog,
    uploads: &mut Uploads,
    log: LogId,
    offset: Offset,
) -> Option<()> {
    let view = ctx.view(log)?;
    let remote = catalog.of(&view)?;
    let name = format!("{}-{}", view.topic, view.partition);
    let ages = |state: State| {
        let segments = remote.covering(offset);
        let segments = segments.filter(|segment| segment.state == state);
        Vec::from_iter(segments.map(|segment| ctx.now().since(segment.since)))
    };
    let (lost, started) = (ages(State::CopyFinished), ages(State::CopyStarted));
    // A store that drops every object must not fill the metadata topic.
    let interval_ms = ctx.logs.config.remote_log_manager_task_interval_ms();
    let delay = Duration::from_millis(interval_ms.unsigned_abs())
        .saturating_mul((1 << lost.len().min(9)) / 4);
    let is_due = lost.iter().all(|age| *age >= delay);
    let is_under_way = started.iter().any(|age| *age < 2 * ctx.timeout());
    let problem = format_args!(
        "the object store has no intact copy of offset {offset} of {name}, so this broker uploads it"
    );
    if lost.len() > 2 {
        ctx.report_damage(problem);
    } else {
        ctx.io.warn(ctx.cx, problem);
    }
    (is_due && !is_under_way).then(|| uploads.repair(ctx, log, offset))
}

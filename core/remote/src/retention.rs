//! Decides the log start offset of a tiered partition. Objects are deleted only below a durable start, so this decides their retention too.

use std::ops::Range;

use trialog_log::Epochs;
use trialog_wire::ids::{LogId, Offset};

use crate::catalog::{Catalog, RemoteLog};
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::segment::Segment;

/// The start after the offsets in `range` that no segment has any more: a former leader has deleted them, and its start was not replicated.
///
/// The catalog may be outdated, so a missing segment alone proves nothing. It takes a recorded deletion, or a later segment: leaders upload
/// in order, from their log start on.
pub fn surviving_start(log: &RemoteLog, epochs: &Epochs, range: Range<Offset>) -> Offset {
    let (mut start, mut covered) = (range.start, range.start);
    while covered < range.end {
        if let Some(segment) = log
            .covering(covered)
            .filter(|segment| segment.is_finished())
            .last()
        {
            covered = segment.end;
            continue;
        }
        let later = log
            .above(covered)
            .filter(|segment| segment.is_finished())
            .map(|segment| segment.start)
            .min();
        match later.unwrap_or(log.deleted_end) {
            // A hole behind intact segments is damage, unless a deletion explains it.
            next if next > covered && (covered == start || covered < log.deleted_end) => {
                (start, covered) = (next, next)
            }
            _ => break,
        }
    }
    match log.above(start).any(Segment::is_finished) {
        true => start.min(range.end),
        false => start_without_copies(epochs, start..range.end),
    }
}

/// Retention may delete records that were never uploaded. If the start's checkpoint is outdated or damaged, the trimmed leader epochs show that.
fn start_without_copies(epochs: &Epochs, range: Range<Offset>) -> Offset {
    let first = epochs
        .entries()
        .first()
        .map_or(range.start, |entry| entry.1);
    // The epoch file begins with the last deleted record, and only the true start trims that entry.
    if first > Offset(0) && epochs.before_start(first).is_none() && first.next() == range.end {
        return range.end;
    }
    first.max(range.start).min(range.end)
}

/// The end of the leading segments that have no record from `oldest_ms` on.
pub fn expired_by_time(chain: &[(&Segment, Range<Offset>)], oldest_ms: i64) -> Option<Offset> {
    let expired = chain
        .iter()
        .take_while(|(segment, _)| segment.max_timestamp < oldest_ms);
    expired.last().map(|(_, offsets)| offsets.end)
}

/// The end of the last segment that at least `limit` bytes follow. One that overlaps bytes which are counted already counts as empty.
pub fn expired_by_size(
    chain: &[(&Segment, Range<Offset>)],
    (mut counted_from, mut bytes): (Offset, u64),
    limit: u64,
) -> Option<Offset> {
    for (segment, offsets) in chain.iter().rev() {
        if bytes >= limit {
            return Some(offsets.end.min(counted_from));
        }
        if segment.end <= counted_from && segment.end == offsets.end {
            (counted_from, bytes) = (segment.start, bytes + u64::from(segment.size));
        }
    }
    None
}

/// Advances the start of a partition that this broker leads.
pub fn apply(ctx: &mut Context, catalog: &Catalog, log: LogId) -> Option<()> {
    let (store, mutants) = (&*ctx.logs.store, &mut *ctx.cx.mutants);
    let (view, epochs) = (
        store.view(log).filter(|view| view.log_start < view.start)?,
        store.epochs(log)?,
    );
    let start = match catalog.of(&view) {
        None => start_without_copies(epochs, view.log_start..view.start),
        Some(remote) => {
            let start = surviving_start(remote, epochs, view.log_start..view.start);
            let start =
                mutants.instead(Mutant::KeepStartOfDeletedObjects, start, || view.log_start);
            let chain = Vec::from_iter(
                remote
                    .chain(epochs, start..view.start)
                    .filter(|_| view.config.delete),
            );
            let copies = || {
                remote
                    .above(view.start)
                    .map(|segment| u64::from(segment.size))
                    .sum()
            };
            let local = (
                view.start,
                view.size_bytes() + mutants.instead(Mutant::CountBothTiersTwice, 0, copies),
            );
            let by_size = u64::try_from(view.config.retention_bytes)
                .ok()
                .and_then(|limit| expired_by_size(&chain, local, limit));
            let ms = Some(view.config.retention_ms).filter(|ms| *ms >= 0);
            let by_time =
                ms.and_then(|ms| expired_by_time(&chain, ctx.cx.now.wall.0.saturating_sub(ms)));
            by_size.max(by_time).map_or(start, |end| end.max(start))
        }
    };
    if start > view.log_start {
        ctx.logs.store.delete_records(ctx.cx, log, start).ok()?;
    }
    Some(())
}

/// Reports offsets between two remote segments that the leader has in neither tier.
pub fn report_hole(ctx: &mut Context, catalog: &Catalog, log: LogId) -> Option<()> {
    let view = ctx.view(log)?;
    let remote = catalog.of(&view)?;
    let (_, last) = remote
        .chain(ctx.logs.store.epochs(log)?, view.log_start..view.start)
        .last()?;
    if last.end < view.start && remote.above(last.end).any(Segment::is_finished) {
        let name = format!("{}-{}", view.topic, view.partition);
        ctx.report_damage(format_args!("offset {} of {name} is neither on this broker nor in the object store. Let another replica lead, so that it uploads its records", last.end));
    }
    Some(())
}

//! Starts the deletion of an unfinished copy once other copies have its records.
//!
//! The catalog alone does not show that. The unfinished copy may be the replacement of a lost one,
//! with its COPY_SEGMENT_FINISHED in flight. So the leader first finds the others in the store.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::invariant;
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::catalog::Catalog;
use crate::context::Context;
use crate::search::{Candidate, Search, Verdict};
use crate::segment::State;

const IN_FLIGHT_MAX: usize = 8;

#[derive(Clone, Debug, Default)]
pub struct AbandonedCopies {
    queued: BTreeMap<Uuid, LogId>,
    running: BTreeMap<Uuid, (LogId, Search)>,
}

impl AbandonedCopies {
    /// The periodic check of a partition that this broker leads.
    pub fn review(&mut self, ctx: &Context, catalog: &Catalog, log: LogId) -> Option<()> {
        let segments = catalog.of(&ctx.view(log)?)?.segments();
        let unfinished = segments.filter(|segment| segment.state == State::CopyStarted);
        self.queued
            .extend(unfinished.map(|segment| (segment.id, log)));
        Some(())
    }

    pub fn poll(&mut self, ctx: &mut Context, catalog: &Catalog) {
        self.running.retain(|id, (log, search)| {
            let verdict = search.poll(ctx);
            if let Some(Verdict::Covered(found)) = &verdict {
                delete(ctx, catalog, *log, *id, found);
            }
            verdict.is_none()
        });
        while self.running.len() < IN_FLIGHT_MAX
            && let Some((id, log)) = self.queued.pop_first()
        {
            if !self.running.contains_key(&id)
                && let Some((range, copies)) = replacements(ctx, catalog, log, id)
                && let Some(search) = Search::start(ctx, range, copies)
            {
                self.running.insert(id, (log, search));
            }
        }
    }
}

/// The retained offsets of an unfinished copy, and the finished copies that cover them.
fn replacements(
    ctx: &mut Context,
    catalog: &Catalog,
    log: LogId,
    id: Uuid,
) -> Option<(Range<Offset>, Vec<Candidate>)> {
    let epoch = ctx.leader_epoch(log)?;
    let (view, epochs) = (ctx.logs.store.view(log)?, ctx.logs.store.epochs(log)?);
    let remote = catalog.of(&view)?;
    let segment = remote.segment(id)?;
    let range = segment.start.max(view.durable_start)..segment.end;
    (segment.state == State::CopyStarted && segment.last_epoch() <= epoch && !range.is_empty())
        .then_some(())?;
    let mut copies = Vec::from_iter(remote.finished_duplicates(segment));
    if segment.agrees_until(epochs, range.start) == range.end
        && remote.copied_end(epochs, range.start..view.end, ctx.cx.mutants) >= range.end
    {
        copies.extend(remote.copies(epochs, range.clone(), view.end, ctx.cx.mutants));
    }
    let copies = Vec::from_iter(copies.into_iter().map(|copy| Candidate::of(&view, copy)));
    (!copies.is_empty()).then_some((range, copies))
}

fn delete(
    ctx: &mut Context,
    catalog: &Catalog,
    log: LogId,
    id: Uuid,
    found: &[Candidate],
) -> Option<()> {
    // The catalog may have changed during the search.
    let (_, copies) = replacements(ctx, catalog, log, id)?;
    let is_listed = |found: &Candidate| copies.iter().any(|copy| copy.id == found.id);
    let view = ctx.view(log).filter(|_| found.iter().all(is_listed))?;
    let remote = catalog.of(&view)?;
    let key = (view.topic_id, view.partition);
    invariant!(
        ctx.cx.mutants,
        !found.is_empty() && found.iter().all(|other| other.id != id),
        "{}-{}: deleting the unfinished upload {id} without another copy of its records",
        remote.topic,
        key.1
    );
    decision!(
        ctx.cx.out,
        Subject::partition(&remote.topic, key.1),
        "marks an unfinished upload for deletion",
        "other remote segments have its records",
        id,
        replaced_by = Vec::from_iter(found.iter().map(|other| other.id))
    );
    let author = ctx.author(&remote.topic, key);
    ctx.write(remote.shard, &[author.changed(id, State::DeleteStarted)]);
    Some(())
}

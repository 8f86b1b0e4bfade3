//! Finds the copies of a follower's records before a restore drops them, and replaces lost ones.
//!
//! For example, a follower stops with the offsets 0 to 349. The other replicas move on to 709, and
//! the store then loses the copy of 0 to 102. The follower has the last one, and must upload it
//! before it continues at 709. Offsets without a copy in the catalog are skipped: the leader has
//! deleted them, or they belong to a history that an unclean election has lost.

use std::ops::Range;

use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset};

use crate::catalog::Catalog;
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::probes::on_missing;
use crate::search::{Candidate, Search, Verdict};
use crate::uploads::Uploads;

#[derive(Clone, Debug, Default)]
pub struct Rescue {
    /// The records below this offset may be dropped.
    next: Offset,
    search: Option<Search>,
    retry_at: Instant,
}

impl Rescue {
    /// Must be called in every run, which has the results of the search.
    pub fn poll(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        uploads: &mut Uploads,
        log: LogId,
    ) {
        // A damaged segment must not keep its replica out of the ISR.
        self.next = uploads.unreadable_ends(log).fold(self.next, Offset::max);
        let Some(mut search) = self.search.take() else {
            return;
        };
        match search.poll(ctx) {
            None => self.search = Some(search),
            Some(Verdict::Covered(_)) => self.next = search.range.end,
            Some(Verdict::Unknown) => self.retry_at = ctx.after_backoff(),
            Some(Verdict::Missing(offset)) => {
                self.retry_at = ctx.after_backoff();
                ctx.logs.store.close_segment(ctx.cx, log, offset);
                on_missing(ctx, catalog, uploads, log, offset);
            }
        }
    }

    /// Starts the next search. Returns true if the follower may drop all of its records.
    pub fn advance(&mut self, ctx: &mut Context, catalog: &Catalog, log: LogId) -> bool {
        let Some((range, copies)) = self.next_segment(ctx, catalog, log) else {
            return true;
        };
        if self.search.is_none() && ctx.has_reached(self.retry_at) {
            self.search = Search::start(ctx, range, copies);
        }
        mutate!(ctx.cx.mutants, Mutant::RestoreWithoutFindingCopies => return true);
        false
    }

    /// The next offsets that the catalog lists, up to the end of their segment, and their copies.
    fn next_segment(
        &self,
        ctx: &Context,
        catalog: &Catalog,
        log: LogId,
    ) -> Option<(Range<Offset>, Vec<Candidate>)> {
        let (view, epochs) = (ctx.view(log)?, ctx.logs.store.epochs(log)?);
        view.config
            .tiering
            .filter(|tiering| !tiering.is_copy_disabled)?;
        let remote = catalog.of(&view)?;
        let mut from = self.next.max(view.start);
        while from < view.end {
            let closed = ctx.logs.store.closed_segment(log, from);
            let end = closed.map_or(view.end, |segment| segment.offsets.end);
            let copies = Vec::from_iter(remote.overlapping(from..end).filter(|copy| {
                copy.is_finished()
                    && copy.agrees_until(epochs, from.max(copy.start)) >= copy.end.min(end)
            }));
            // A copy of the last record also proves that the whole segment is committed.
            let start = copies.iter().rev().fold(end, |start, copy| {
                if copy.end >= start {
                    start.min(copy.start)
                } else {
                    start
                }
            });
            if start < end {
                let copies = copies.into_iter().map(|copy| Candidate::of(&view, copy));
                return Some((start.max(from)..end, copies.collect()));
            }
            from = end;
        }
        None
    }
}

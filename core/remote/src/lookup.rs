//! Finds a record by its timestamp in both tiers. It searches the local one first, so that a segment which leaves the disk meanwhile is not missed.

use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_base::work::{Job, JobResult, TimestampTarget};
use trialog_log::{FoundTimestamp, LookupOutcome, ReadError, ReadId, TimestampQuery};
use trialog_wire::ids::{LogId, Offset};

use crate::catalog::Catalog;
use crate::context::{Completion, Context, Ticket};
use crate::indexes::IndexCache;
use crate::instrumentation::Mutant;
use crate::reads::Reads;

type Outcome = Result<Option<FoundTimestamp>, ReadError>;

#[derive(Clone, Debug)]
pub struct TimeLookup {
    pub id: ReadId,
    log: LogId,
    query: TimestampQuery,
    deadline: Instant,
    waiting: Option<Ticket>,
    /// The best record so far.
    found: Option<FoundTimestamp>,
    /// The remote records below this offset were searched.
    cursor: Offset,
    /// A remote record needs this timestamp to be better than `found`.
    threshold: i64,
    /// No record is known to reach `threshold`, which is from the remote metadata. For a segment
    /// without timestamps, such as one with only the empty batches of an import, that has the time
    /// of the upload.
    is_threshold_unproven: bool,
}

impl TimeLookup {
    pub fn start(ctx: &mut Context, id: ReadId, log: LogId, query: TimestampQuery) -> TimeLookup {
        let waiting = Some(match ctx.logs.store.lookup_timestamp(ctx.cx, log, query) {
            Ok(LookupOutcome::Later(read)) => ctx.await_store(read),
            Ok(LookupOutcome::Ready(found)) => ctx.completed(Completion::Found(Ok(found))),
            Err(error) => ctx.completed(Completion::Found(Err(error))),
        });
        let deadline = ctx.after_ms(ctx.logs.config.remote_list_offsets_request_timeout_ms());
        TimeLookup {
            id,
            log,
            query,
            deadline,
            waiting,
            found: None,
            cursor: Offset(0),
            threshold: 0,
            is_threshold_unproven: false,
        }
    }

    /// The result, once it is known.
    pub fn poll(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
        reads: &mut Reads,
    ) -> Option<Outcome> {
        self.advance(ctx, catalog, indexes, reads).or_else(|| {
            ctx.has_reached(self.deadline)
                .then_some(Err(ReadError::Remote))
        })
    }

    fn advance(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
        reads: &mut Reads,
    ) -> Option<Outcome> {
        if let Some(ticket) = self.waiting {
            let result = ctx.take(ticket)?;
            self.waiting = None;
            if let Some(outcome) = self.on_result(ctx, catalog, result) {
                return Some(outcome);
            }
        }
        loop {
            let Some(view) = ctx
                .logs
                .store
                .view(self.log)
                .filter(|_| ctx.view(self.log).is_some())
            else {
                return Some(Err(ReadError::Remote));
            };
            self.cursor = self.cursor.max(view.log_start);
            if self.cursor >= view.start {
                let must_repeat = self.is_threshold_unproven;
                mutate!(ctx.cx.mutants, Mutant::TrustRemoteMaxTimestamp => let must_repeat = false);
                if must_repeat {
                    self.aim_at_greatest(ctx, catalog, self.threshold.saturating_sub(1));
                    continue;
                }
                return Some(Ok(self.found));
            }
            mutate!(ctx.cx.mutants, Mutant::LookUpLocalTierOnly => return Some(Ok(self.found)));
            let (segment, until) = catalog
                .of(&view)?
                .find(ctx.logs.store.epochs(self.log)?, self.cursor)?;
            let from = match segment.max_timestamp < self.threshold {
                true => until,
                false => indexes
                    .get(ctx, self.log, segment)?
                    .times
                    .offset_before(segment.start, self.threshold)
                    .min(until),
            };
            if from > self.cursor {
                self.cursor = from;
                continue;
            }
            let Some(block) = ctx.logs.store.remote().block(self.log, self.cursor) else {
                reads.request(ctx, self.log, self.cursor);
                return None;
            };
            let from = std::mem::replace(&mut self.cursor, block.offsets.end);
            let batches = block.batches_from(from);
            if let Some((first, last)) = batches.first().zip(batches.last()) {
                let (block, target) = (
                    block.bytes.slice(first.span().start..last.span().end),
                    self.query.target,
                );
                // As in the local log, the greatest timestamp may be in the deleted part of the first batch.
                let from = if target == TimestampTarget::Max {
                    Offset(0)
                } else {
                    from
                };
                self.waiting = Some(ctx.work(Job::FindTimestamp {
                    block,
                    target,
                    from,
                }));
                return None;
            }
        }
    }

    fn on_result(
        &mut self,
        ctx: &Context,
        catalog: &Catalog,
        result: Completion,
    ) -> Option<Outcome> {
        match result {
            Completion::Found(Ok(local)) => {
                self.found = local;
                match self.query.target {
                    TimestampTarget::AtLeast(timestamp) => self.threshold = timestamp,
                    TimestampTarget::Max => self.aim_at_greatest(ctx, catalog, i64::MAX),
                }
                None
            }
            Completion::Worked(JobResult::Found(Ok(found))) => {
                let (timestamp, offset) = found.filter(|found| found.0 >= self.threshold)?;
                self.found = Some(FoundTimestamp {
                    timestamp,
                    offset,
                    epoch: ctx.logs.store.epoch_at(self.log, offset),
                });
                self.threshold = timestamp.saturating_add(1);
                self.is_threshold_unproven = false;
                (self.query.target != TimestampTarget::Max).then_some(Ok(self.found))
            }
            Completion::Found(Err(error)) => Some(Err(error)),
            _ => Some(Err(ReadError::Remote)),
        }
    }

    /// Starts a pass over the remote segments, for the greatest timestamp that is at most `limit`.
    fn aim_at_greatest(&mut self, ctx: &Context, catalog: &Catalog, limit: i64) {
        let local = self.found.map(|local| local.timestamp);
        let remote = self.remote_max(ctx, catalog, limit);
        self.is_threshold_unproven = remote > local;
        self.threshold = local.max(remote).unwrap_or(0);
        self.cursor = Offset(0);
    }

    /// The greatest timestamp, up to `limit`, of the segments that belong to the log entirely. Those
    /// with less need not be read.
    fn remote_max(&self, ctx: &Context, catalog: &Catalog, limit: i64) -> Option<i64> {
        let view = ctx.view(self.log)?;
        let chain = catalog
            .of(&view)?
            .chain(ctx.logs.store.epochs(self.log)?, view.log_start..view.start);
        chain
            .filter(|(segment, offsets)| *offsets == (segment.start..segment.end))
            .map(|(segment, _)| segment.max_timestamp)
            .filter(|timestamp| (0..=limit).contains(timestamp))
            .max()
    }
}

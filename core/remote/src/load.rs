//! Loads one block of a remote segment: reads it, checks its batches, and collects its aborted transactions.

use std::ops::ControlFlow;

use bytes::Bytes;
use trialog_base::mutate;
use trialog_base::object::{ObjectDone, ObjectError};
use trialog_base::time::Instant;
use trialog_base::work::{Job, JobResult, ScanRest, Scanned};
use trialog_log::{BlockBatch, RemoteBlock};
use trialog_wire::ids::{LogId, Offset};

use crate::catalog::Catalog;
use crate::context::{Completion, Context, Ticket};
use crate::indexes::{IndexCache, Span};
use crate::instrumentation::{Mark, Mutant};
use crate::layout::{Batches, ObjectNames};
use crate::segment::Segment;

#[derive(Clone, Debug)]
enum Stage {
    Reading(Ticket),
    Scanning(Ticket, Bytes),
    /// The markers below this offset were searched.
    Searching(RemoteBlock, Offset),
    /// The load has failed, and blocks another attempt until then.
    Backoff(Instant),
}

#[derive(Clone, Debug)]
pub struct BlockLoad {
    pub log: LogId,
    segment: Segment,
    batches: Batches,
    pub span: Span,
    stage: Stage,
    /// A search that cannot end must not hold its slot for ever.
    deadline: Instant,
}

impl BlockLoad {
    pub fn start(
        ctx: &mut Context,
        log: LogId,
        segment: &Segment,
        batches: Batches,
        span: Span,
    ) -> Option<BlockLoad> {
        let stage = match span.bytes.is_empty() {
            // Compaction has emptied the segment, before the topic was tiered.
            true => Stage::Scanning(
                ctx.work(Job::Scan {
                    block: Bytes::new(),
                }),
                Bytes::new(),
            ),
            false => Stage::Reading(ctx.download(
                ObjectNames::of(&ctx.view(log)?, segment).log(),
                span.bytes.clone(),
            )),
        };
        Some(BlockLoad {
            log,
            segment: segment.clone(),
            batches,
            span,
            stage,
            deadline: Instant(0),
        })
    }

    pub fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Backoff(_))
    }

    /// Ends with `None` after the backoff of a failure.
    pub fn poll(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
    ) -> ControlFlow<Option<RemoteBlock>> {
        self.advance(ctx, catalog, indexes).unwrap_or_else(|| {
            self.stage = Stage::Backoff(ctx.after_backoff());
            ctx.wake_at(ctx.after_backoff());
            ControlFlow::Continue(())
        })
    }

    /// `None` is a failure.
    fn advance(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
    ) -> Option<ControlFlow<Option<RemoteBlock>>> {
        if let Stage::Reading(ticket) | Stage::Scanning(ticket, _) = self.stage
            && let Some(result) = ctx.take(ticket)
        {
            self.deadline = ctx.now() + 2 * ctx.timeout();
            self.stage = match (result, &self.stage) {
                (Completion::Object(Ok(ObjectDone::Read(bytes))), _) => Stage::Scanning(
                    ctx.work(Job::Scan {
                        block: bytes.clone(),
                    }),
                    bytes,
                ),
                (Completion::Worked(JobResult::Scanned(scanned)), Stage::Scanning(_, bytes)) => {
                    let block = self.block(ctx, indexes, bytes, &scanned)?;
                    let from = block.offsets.start;
                    if block.offsets.is_empty()
                        || !scanned
                            .batches
                            .iter()
                            .any(|batch| batch.header.is_transactional())
                    {
                        return Some(ControlFlow::Break(Some(block)));
                    }
                    Stage::Searching(block, from)
                }
                (Completion::Object(Err(error)), _) if error != ObjectError::TimedOut => {
                    ctx.note_unreadable(self.log, self.segment.id);
                    return None;
                }
                _ => return None,
            };
        }
        match &mut self.stage {
            Stage::Backoff(until) if ctx.has_reached(*until) => Some(ControlFlow::Break(None)),
            Stage::Searching(block, cursor) => {
                let before = *cursor;
                if search_aborted(ctx, catalog, indexes, self.log, block, cursor)? {
                    return Some(ControlFlow::Break(Some(block.clone())));
                }
                if *cursor > before {
                    self.deadline = ctx.now() + 2 * ctx.timeout();
                }
                (!ctx.has_reached(self.deadline)).then_some(ControlFlow::Continue(()))
            }
            _ => Some(ControlFlow::Continue(())),
        }
    }

    /// The CRC covers neither the offsets nor the epoch of a batch, so those are compared with the metadata.
    fn is_intact(&self, bytes: &Bytes, scanned: &Scanned) -> bool {
        let mut next = self.segment.start;
        let are_valid = scanned.batches.iter().all(|batch| {
            let header = &batch.header;
            let has_epoch = header.leader_epoch.0 < 0
                || header.leader_epoch == self.segment.epoch_at(header.base_offset);
            batch.crc_holds
                && has_epoch
                && std::mem::replace(&mut next, header.next_offset()) <= header.base_offset
        });
        let first = scanned
            .batches
            .first()
            .map(|first| first.header.base_offset);
        are_valid
            && (self.batches == Batches::Unknown || self.is_regular(scanned))
            && next <= self.segment.end
            && scanned.rest == ScanRest::Nothing
            && bytes.len() as u64 == self.span.size()
            && (self.span.indexed.is_none() || first <= self.span.indexed)
    }

    /// See [`Batches::Regular`].
    fn is_regular(&self, scanned: &Scanned) -> bool {
        let mut next = None;
        scanned.batches.iter().all(|batch| {
            let header = &batch.header;
            let has_offsets = match (next.replace(header.next_offset()), self.span.indexed) {
                (Some(next), _) => header.base_offset == next,
                (None, Some(indexed)) => header.last_offset() == indexed,
                (None, None) => header.base_offset == self.segment.start,
            };
            has_offsets && header.leader_epoch.0 >= 0
        })
    }

    /// The part of the span that belongs to the remote part of this replica's log.
    fn block(
        &self,
        ctx: &mut Context,
        indexes: &mut IndexCache,
        bytes: &Bytes,
        scanned: &Scanned,
    ) -> Option<RemoteBlock> {
        let view = ctx.view(self.log)?;
        if !self.is_intact(bytes, scanned) {
            let name = ObjectNames::of(&view, &self.segment).log();
            ctx.note_unreadable(self.log, self.segment.id);
            ctx.report_damage(format_args!(
                "{name} is damaged in the bytes {:?}. Restore it, or let its readers skip to offset {}",
                self.span.bytes, self.segment.end
            ));
            return None;
        }
        let mut batches = Vec::from_iter(scanned.batches.iter().map(BlockBatch::from));
        let end = match self.span.bytes.end == u64::from(self.segment.size) {
            true => self.segment.end,
            false => batches.last()?.last.next(),
        };
        if let Some(indexes) = indexes.loaded.get_mut(&self.segment.id) {
            indexes.chunks.note_start(self.span.chunks.end, end);
        }
        let start = batches
            .first()
            .map_or(self.span.from, |first| first.base.min(self.span.from))
            .max(view.log_start);
        let agreed = self
            .segment
            .agrees_until(ctx.logs.store.epochs(self.log)?, start);
        // Otherwise the same span would be read again at once.
        (agreed > start).then_some(())?;
        let end = end.min(agreed).min(view.start);
        batches.retain(|batch| batch.last < end);
        Some(RemoteBlock {
            offsets: start..end,
            bytes: bytes.clone(),
            batches,
            aborted: Vec::new(),
        })
    }
}

/// A marker may be in any later segment, remote or local. Returns true once no transaction of the block is open at `cursor`.
fn search_aborted(
    ctx: &mut Context,
    catalog: &Catalog,
    indexes: &mut IndexCache,
    log: LogId,
    block: &mut RemoteBlock,
    cursor: &mut Offset,
) -> Option<bool> {
    let end = block.offsets.end;
    while *cursor < ctx.view(log)?.start {
        let (segment, until) = catalog
            .of(&ctx.view(log)?)?
            .find(ctx.logs.store.epochs(log)?, *cursor)?;
        let Some(indexes) = indexes.get(ctx, log, segment) else {
            return Some(false);
        };
        block.aborted.extend(
            indexes
                .aborted
                .within(*cursor, end)
                .filter(|entry| entry.last < until),
        );
        if until == segment.end && indexes.stable_end >= end {
            return Some(true);
        }
        mutate!(ctx.cx.mutants, Mutant::SearchOneTransactionIndex => return Some(true));
        ctx.cx.out.mark(Mark::RemoteTransactionSpansSegments);
        *cursor = until;
    }
    block
        .aborted
        .extend(ctx.logs.store.local_aborted(log)?.within(*cursor, end));
    // A follower may not have the marker yet.
    (ctx.last_stable_offset(log) >= end).then_some(true)
}

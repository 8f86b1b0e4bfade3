//! Fills the cache of remote records: the block at each reader's position, and the following ones.
//!
//! The readers divide half of the cache among them. The more there are, the less they read ahead
//! and the smaller their blocks get, so that no block is evicted before it is read. The other half
//! absorbs the rounding to whole chunks, and the blocks that were sized for fewer readers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use trialog_base::config::Config;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::catalog::Catalog;
use crate::context::Context;
use crate::indexes::{IndexCache, Indexes, Span};
use crate::instrumentation::Mark;
use crate::load::BlockLoad;

/// The blocks that are loaded beyond a reader's.
const READ_AHEAD: usize = 4;

/// A reader whose position is dropped requests it again with its next fetch.
const POSITIONS_MAX: usize = 256;

#[derive(Clone, Debug, Default)]
pub struct Reads {
    /// In order of arrival, each with its expiry.
    positions: Vec<(LogId, Offset, Instant)>,
    /// By segment and first chunk. They do not overlap.
    loads: BTreeMap<(Uuid, usize), BlockLoad>,
}

/// A block that is cached or being loaded.
#[derive(Clone, Copy)]
struct Block {
    /// An offset of the next block.
    next: Offset,
    /// Its size, or 0 if it was read to its end.
    unread_bytes: u64,
}

impl Reads {
    pub fn request(&mut self, ctx: &Context, log: LogId, offset: Offset) {
        if self.positions.len() < positions_max(ctx.logs.config)
            && !self
                .positions
                .iter()
                .any(|known| (known.0, known.1) == (log, offset))
        {
            // It outlasts a request that times out, so that its reader gets the error.
            self.positions
                .push((log, offset, ctx.now() + 2 * ctx.timeout()));
        }
    }

    /// Returns the logs that have a new block.
    pub fn finish_loads(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
    ) -> BTreeSet<LogId> {
        let mut loaded = BTreeSet::new();
        self.loads.retain(|_, load| {
            let ControlFlow::Break(block) = load.poll(ctx, catalog, indexes) else {
                return true;
            };
            if let Some(block) = block.filter(|block| !block.offsets.is_empty()) {
                ctx.cx.out.mark(Mark::RemoteBlockLoaded);
                let (now, bytes_max) = (ctx.now(), ctx.cache_bytes());
                ctx.logs
                    .store
                    .remote()
                    .insert(now, load.log, block, bytes_max);
                loaded.insert(load.log);
            }
            false
        });
        loaded
    }

    pub fn start_loads(&mut self, ctx: &mut Context, catalog: &Catalog, indexes: &mut IndexCache) {
        let mut positions = std::mem::take(&mut self.positions);
        if !positions.is_empty() {
            let readers = Vec::from_iter(positions.iter().map(|&(log, offset, _)| (log, offset)));
            self.serve(ctx, catalog, indexes, &readers);
        }
        positions.retain(|&(log, offset, expiry)| {
            ctx.now() < expiry
                && ctx.logs.store.is_remote(log, offset)
                && ctx.logs.store.remote().block(log, offset).is_none()
        });
        let before = std::mem::take(&mut ctx.logs.store.remote().unavailable);
        let unavailable = positions
            .iter()
            .map(|&(log, offset, _)| (log, offset))
            .filter(|position| {
                before.contains(position)
                    || self.is_pending(ctx, catalog, indexes, *position) != Some(true)
            })
            .collect();
        ctx.logs.store.remote().unavailable = unavailable;
        self.positions = positions;
    }

    fn serve(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
        positions: &[(LogId, Offset)],
    ) {
        let budget = ctx.cache_bytes() / 2;
        let reader_bytes = budget / ctx.logs.store.remote().readers(positions) as u64;
        let block_bytes = reader_bytes.min(ctx.part_bytes() as u64 / 2);
        // Readers that wait go before any read-ahead.
        let current = Vec::from_iter(positions.iter().filter_map(|&position| {
            Some((
                position.0,
                self.load(ctx, catalog, indexes, position, block_bytes)?,
            ))
        }));
        let cached_bytes = ctx.logs.store.remote().unread_bytes();
        for (log, mut block) in current {
            let mut ahead_bytes = block_bytes;
            for _ in 0..READ_AHEAD {
                ahead_bytes += block.unread_bytes;
                if ahead_bytes > reader_bytes
                    || cached_bytes + self.loading_bytes() + block_bytes > budget
                {
                    break;
                }
                match self.load(ctx, catalog, indexes, (log, block.next), block_bytes) {
                    Some(next) => block = next,
                    None => break,
                }
            }
        }
    }

    fn loading_bytes(&self) -> u64 {
        self.loads.values().map(|load| load.span.size()).sum()
    }

    /// False during the backoff of a failed load, and `None` without metadata for the offset.
    fn is_pending(
        &self,
        ctx: &Context,
        catalog: &Catalog,
        indexes: &IndexCache,
        (log, offset): (LogId, Offset),
    ) -> Option<bool> {
        let (segment, _) = catalog
            .of(&ctx.view(log)?)?
            .find(ctx.logs.store.epochs(log)?, offset)?;
        let mut loads = self.loads.range((segment.id, 0)..=(segment.id, usize::MAX));
        Some(!indexes.has_failed(segment.id) && !loads.any(|(_, load)| load.has_failed()))
    }

    /// The block at a position, if it is cached or can be loaded now. A new one has about `bytes`.
    fn load(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
        (log, offset): (LogId, Offset),
        bytes: u64,
    ) -> Option<Block> {
        let cache = ctx.logs.store.remote();
        if let Some(block) = cache.block(log, offset) {
            return Some(Block {
                next: block.offsets.end,
                unread_bytes: cache.unread_bytes_of(log, block),
            });
        }
        let view = ctx
            .view(log)
            .filter(|_| ctx.logs.store.is_remote(log, offset))?;
        let (segment, until) = catalog
            .of(&view)?
            .find(ctx.logs.store.epochs(log)?, offset)?;
        let end = until.min(view.start);
        let Indexes {
            chunks, batches, ..
        } = indexes.get(ctx, log, segment)?;
        let first = chunks.find(offset)?;
        let block_of = |span: &Span| Block {
            next: chunks
                .start_of(span.chunks.end)
                .map_or(until, |next| next.min(until)),
            unread_bytes: span.size(),
        };
        let mut earlier = self.loads.range((segment.id, 0)..=(segment.id, first));
        if let Some((_, load)) = earlier.next_back()
            && load.span.chunks.contains(&first)
        {
            return Some(block_of(&load.span));
        }
        let has_slot = self
            .loads
            .values()
            .filter(|load| !load.has_failed())
            .count()
            < ctx.logs.config.remote_log_reader_threads() as usize;
        (has_slot && ctx.may_download()).then_some(())?;
        let cache = ctx.logs.store.remote();
        let span = chunks.span(first, bytes, |chunk, from| {
            from < end
                && cache.block(log, from).is_none()
                && !self.loads.contains_key(&(segment.id, chunk))
        });
        let block = block_of(&span);
        self.loads.insert(
            (segment.id, first),
            BlockLoad::start(ctx, log, segment, *batches, span)?,
        );
        Some(block)
    }
}

/// The number of readers that may be served or wait.
pub fn positions_max(config: &Config) -> usize {
    let readers = config.remote_log_reader_threads() + config.remote_log_reader_max_pending_tasks();
    POSITIONS_MAX.min(readers as usize)
}

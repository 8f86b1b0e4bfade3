//! Fills the cache of remote records: the block at each reader's position, and the following ones while the cache has space.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use trialog_base::config::Config;
use trialog_base::time::Instant;
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::catalog::Catalog;
use crate::context::Context;
use crate::indexes::IndexCache;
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
    /// By segment and chunk.
    loads: BTreeMap<(Uuid, usize), BlockLoad>,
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
        // Readers that wait go before any read-ahead.
        let loaded = Vec::from_iter(positions.iter().filter_map(|&(log, offset, _)| {
            Some((log, self.load(ctx, catalog, indexes, log, offset)?))
        }));
        for (log, next) in loaded {
            (0..READ_AHEAD).try_fold(next, |offset, _| {
                let reserved = ((self.loads.len() + 1) * ctx.part_bytes() / 2) as u64
                    + ctx.logs.store.remote().unread_bytes();
                (reserved <= ctx.cache_bytes() / 2)
                    .then(|| self.load(ctx, catalog, indexes, log, offset))?
            });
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

    /// If the block of `offset` is cached or can be loaded now, returns an offset of the next block.
    fn load(
        &mut self,
        ctx: &mut Context,
        catalog: &Catalog,
        indexes: &mut IndexCache,
        log: LogId,
        offset: Offset,
    ) -> Option<Offset> {
        if let Some(block) = ctx.logs.store.remote().block(log, offset) {
            return Some(block.offsets.end);
        }
        let view = ctx
            .view(log)
            .filter(|_| ctx.logs.store.is_remote(log, offset))?;
        let (segment, until) = catalog
            .of(&view)?
            .find(ctx.logs.store.epochs(log)?, offset)?;
        let chunks = &indexes.get(ctx, log, segment)?.chunks;
        let number = chunks
            .partition_point(|chunk| chunk.from <= offset)
            .checked_sub(1)?;
        let has_slot = self
            .loads
            .values()
            .filter(|load| !load.has_failed())
            .count()
            < ctx.logs.config.remote_log_reader_threads() as usize;
        if let Entry::Vacant(entry) = self.loads.entry((segment.id, number)) {
            (has_slot && ctx.may_download()).then_some(())?;
            entry.insert(BlockLoad::start(
                ctx,
                log,
                segment,
                number,
                chunks[number].clone(),
            )?);
        }
        Some(
            chunks
                .get(number + 1)
                .map_or(until, |next| next.from.min(until)),
        )
    }
}

/// The number of readers that may be served or wait.
pub fn positions_max(config: &Config) -> usize {
    let readers = config.remote_log_reader_threads() + config.remote_log_reader_max_pending_tasks();
    POSITIONS_MAX.min(readers as usize)
}

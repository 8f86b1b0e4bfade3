//! Loads and caches the manifests and indexes of remote segments. It keeps only the index entries at which reads are split.

mod chunks;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::config::memory::Budget;
use trialog_base::object::{ObjectDone, ObjectError, ObjectOp};
use trialog_base::time::Instant;
use trialog_log::format::checkpoint::decode_epochs;
use trialog_log::format::index::SegmentIndex;
use trialog_log::format::transaction_index::AbortedTransactions;
use trialog_log::{RestorePoint, decode_producer_snapshot};
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::context::{Completion, Context, Ticket};
use crate::layout::{Batches, Manifest, ObjectNames};
use crate::segment::Segment;

use chunks::Chunks;
pub use chunks::Span;

const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// So many segments stay cached at least, and at most. In between they may use [`bytes_max`].
const SEGMENTS: Range<usize> = 8..1024;

#[derive(Clone, Debug)]
pub struct Indexes {
    pub chunks: Chunks,
    pub batches: Batches,
    pub times: SegmentIndex,
    pub aborted: AbortedTransactions,
    /// The start of the oldest transaction that is open at the segment's end, or that end.
    pub stable_end: Offset,
    /// `None` if the producer snapshot or the epochs are damaged.
    pub restore: Option<RestorePoint>,
    memory: usize,
    used: Instant,
}

impl Indexes {
    fn decode(
        segment: &Segment,
        [offsets, times, producers, epochs, transactions]: [Option<Bytes>; 5],
        batches: Batches,
        block_bytes: u32,
        now: Instant,
    ) -> Option<Indexes> {
        let (offsets, transactions) = (offsets?, transactions?);
        // The records can be read without these.
        let [times, producers, epochs] = [times, producers, epochs].map(Option::unwrap_or_default);
        let mut times = SegmentIndex::decode(
            offsets,
            times,
            segment.size,
            segment.end.0 - segment.start.0,
        )?;
        let chunks = Chunks::new(segment, &mut times, block_bytes);
        let memory = chunks.memory()
            + times.memory() as usize
            + producers.len()
            + epochs.len()
            + transactions.len();
        let mut aborted = AbortedTransactions::default();
        aborted
            .load(transactions, segment.start, segment.end)
            .then_some(())?;
        let states = decode_producer_snapshot(producers.clone());
        let stable_end = states.as_ref().map_or(Offset(0), |states| {
            states
                .iter()
                .filter_map(|state| state.transaction)
                .fold(segment.end, Offset::min)
        });
        // A slice would keep the entire object in memory.
        let restore = states
            .and(decode_epochs(&epochs))
            .map(|epochs| RestorePoint {
                offset: segment.end,
                epochs,
                producers: Bytes::copy_from_slice(&producers),
            });
        Some(Indexes {
            chunks,
            batches,
            times,
            aborted,
            stable_end,
            restore,
            memory,
            used: now,
        })
    }
}

#[derive(Clone, Debug)]
enum Stage {
    ReadingManifest(Ticket),
    ReadingIndexes(Ticket, Box<Manifest>),
    Backoff(Instant),
}

#[derive(Clone, Debug)]
struct Load {
    log: LogId,
    segment: Segment,
    names: ObjectNames,
    stage: Stage,
}

impl Load {
    fn has_failed(&self) -> bool {
        matches!(self.stage, Stage::Backoff(_))
    }

    /// Returns the indexes once they are read.
    fn poll(&mut self, ctx: &mut Context) -> Option<Indexes> {
        let (Stage::ReadingManifest(ticket) | Stage::ReadingIndexes(ticket, _)) = self.stage else {
            return None;
        };
        let result = ctx.take(ticket)?;
        let ended = std::mem::replace(&mut self.stage, Stage::Backoff(ctx.after_backoff()));
        match (result, ended) {
            (
                Completion::Object(Ok(ObjectDone::Read(bytes))),
                Stage::ReadingIndexes(_, manifest),
            ) => {
                let block_bytes = ctx.part_bytes() as u32 / 2;
                let files = manifest.split(&bytes);
                let is_intact = files.iter().all(Option::is_some);
                let indexes = Indexes::decode(
                    &self.segment,
                    files,
                    manifest.batches,
                    block_bytes,
                    ctx.now(),
                );
                if !is_intact || indexes.is_none() {
                    ctx.report_damage(format_args!("{} is damaged", self.names.indexes()));
                    ctx.note_unreadable(self.log, self.segment.id);
                }
                return indexes;
            }
            (Completion::Object(Ok(ObjectDone::Read(bytes))), _) => self.on_manifest(ctx, &bytes),
            // That says nothing about this copy.
            (Completion::Object(Err(ObjectError::TimedOut)), _) => return None,
            _ => {}
        }
        if self.has_failed() {
            ctx.note_unreadable(self.log, self.segment.id);
        }
        None
    }

    fn on_manifest(&mut self, ctx: &mut Context, bytes: &[u8]) {
        match Manifest::decode(bytes) {
            Ok(manifest) => {
                let read = ObjectOp::Get(0..manifest.indexes_bytes() as u64);
                self.stage = Stage::ReadingIndexes(
                    ctx.request(self.names.indexes(), read),
                    Box::new(manifest),
                );
            }
            Err(problem) => ctx.report_damage(format_args!("{} {problem}", self.names.manifest())),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct IndexCache {
    pub loaded: BTreeMap<Uuid, Indexes>,
    loading: BTreeMap<Uuid, Load>,
}

impl IndexCache {
    /// The indexes of a segment of `log`. If they are not cached, starts to load them; another run follows.
    pub fn get(&mut self, ctx: &mut Context, log: LogId, segment: &Segment) -> Option<&Indexes> {
        if let Some(indexes) = self.loaded.get_mut(&segment.id) {
            indexes.used = ctx.now();
            return Some(indexes);
        }
        let in_flight = self.loading.values().filter(|load| !load.has_failed());
        if !self.loading.contains_key(&segment.id)
            && in_flight.count() < ctx.logs.config.remote_log_reader_threads() as usize
        {
            let names = ObjectNames::of(&ctx.view(log)?, segment);
            let ticket = ctx.request(names.manifest(), ObjectOp::Get(0..MANIFEST_BYTES_MAX));
            self.loading.insert(
                segment.id,
                Load {
                    log,
                    segment: segment.clone(),
                    names,
                    stage: Stage::ReadingManifest(ticket),
                },
            );
        }
        None
    }

    pub fn has_failed(&self, segment: Uuid) -> bool {
        self.loading.get(&segment).is_some_and(Load::has_failed)
    }

    pub fn poll(&mut self, ctx: &mut Context) {
        self.loading.retain(|id, load| {
            if let Some(indexes) = load.poll(ctx) {
                evict(&mut self.loaded, bytes_max(ctx.logs.config));
                self.loaded.insert(*id, indexes);
                return false;
            }
            !matches!(load.stage, Stage::Backoff(until) if ctx.has_reached(until))
        });
    }
}

/// The memory for cached indexes.
pub fn bytes_max(config: &Config) -> usize {
    let limit = config.remote_log_index_file_cache_total_size_bytes();
    limit
        .unsigned_abs()
        .min(config.budget(Budget::RemoteCache) / 4) as usize
}

fn evict(loaded: &mut BTreeMap<Uuid, Indexes>, bytes_max: usize) {
    let mut bytes: usize = loaded.values().map(|indexes| indexes.memory).sum();
    while (loaded.len() >= SEGMENTS.end || (loaded.len() >= SEGMENTS.start && bytes > bytes_max))
        && let Some((&id, oldest)) = loaded.iter().min_by_key(|(_, indexes)| indexes.used)
    {
        bytes -= oldest.memory;
        loaded.remove(&id);
    }
}

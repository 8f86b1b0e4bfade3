//! Loads and caches the manifests and indexes of remote segments. It keeps only the index entries at which reads are split.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::config::Config;
use trialog_base::object::{ObjectDone, ObjectOp};
use trialog_base::time::Instant;
use trialog_log::format::checkpoint::decode_epochs;
use trialog_log::format::index::SegmentIndex;
use trialog_log::format::transaction_index::AbortedTransactions;
use trialog_log::{RestorePoint, decode_producer_snapshot};
use trialog_wire::ids::{LogId, Offset, Uuid};

use crate::context::{Completion, Context, Ticket};
use crate::layout::{Manifest, ObjectNames};
use crate::segment::Segment;

const MANIFEST_BYTES_MAX: u64 = 1 << 20;

/// So many segments stay cached at least, and at most. In between they may use [`bytes_max`].
const SEGMENTS: Range<usize> = 8..1024;

/// Consecutive batches that one request reads.
#[derive(Clone, Debug)]
pub struct Chunk {
    /// No offset from here on is in an earlier chunk. An index names the last offset of a batch, so this is exact only after the read of the
    /// previous chunk.
    pub from: Offset,
    /// The offset in the index, which the first batch must not exceed.
    pub indexed: Option<Offset>,
    pub bytes: Range<u64>,
}

#[derive(Clone, Debug)]
pub struct Indexes {
    /// Not empty.
    pub chunks: Vec<Chunk>,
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
        [offsets, times, producers, epochs, transactions]: [Bytes; 5],
        chunk_bytes: u32,
        now: Instant,
    ) -> Option<Indexes> {
        let mut times = SegmentIndex::decode(
            offsets,
            times,
            segment.size,
            segment.end.0 - segment.start.0,
        )?;
        let size = u64::from(segment.size);
        let mut chunks = vec![Chunk {
            from: segment.start,
            indexed: None,
            bytes: 0..size,
        }];
        for (from, position) in times.thin(segment.start, chunk_bytes) {
            chunks.last_mut()?.bytes.end = position.into();
            chunks.push(Chunk {
                from,
                indexed: Some(from),
                bytes: position.into()..size,
            });
        }
        let memory = size_of_val(&chunks[..])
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
    ReadingIndexes(Ticket, Manifest),
    Backoff(Instant),
}

#[derive(Clone, Debug, Default)]
pub struct IndexCache {
    pub loaded: BTreeMap<Uuid, Indexes>,
    loading: BTreeMap<Uuid, (Segment, ObjectNames, Stage)>,
}

impl IndexCache {
    /// The indexes of a segment of `log`. If they are not cached, starts to load them; another run follows.
    pub fn get(&mut self, ctx: &mut Context, log: LogId, segment: &Segment) -> Option<&Indexes> {
        if let Some(indexes) = self.loaded.get_mut(&segment.id) {
            indexes.used = ctx.now();
            return Some(indexes);
        }
        let in_flight = self
            .loading
            .values()
            .filter(|(.., stage)| !matches!(stage, Stage::Backoff(_)));
        if !self.loading.contains_key(&segment.id)
            && in_flight.count() < ctx.logs.config.remote_log_reader_threads() as usize
        {
            let names = ObjectNames::of(&ctx.view(log)?, segment);
            let ticket = ctx.request(names.manifest(), ObjectOp::Get(0..MANIFEST_BYTES_MAX));
            self.loading.insert(
                segment.id,
                (segment.clone(), names, Stage::ReadingManifest(ticket)),
            );
        }
        None
    }

    pub fn has_failed(&self, segment: Uuid) -> bool {
        matches!(self.loading.get(&segment), Some((.., Stage::Backoff(_))))
    }

    pub fn poll(&mut self, ctx: &mut Context) {
        self.loading.retain(|id, (segment, names, stage)| {
            if let Stage::ReadingManifest(ticket) | Stage::ReadingIndexes(ticket, _) = *stage
                && let Some(result) = ctx.take(ticket)
                && let ended = std::mem::replace(stage, Stage::Backoff(ctx.after_backoff()))
                && let Completion::Object(Ok(ObjectDone::Read(bytes))) = result
            {
                if let Stage::ReadingIndexes(_, manifest) = ended {
                    let decode = |files| {
                        Indexes::decode(segment, files, ctx.part_bytes() as u32 / 2, ctx.now())
                    };
                    if let Some(indexes) = manifest.split(&bytes).and_then(decode) {
                        evict(&mut self.loaded, bytes_max(ctx.logs.config));
                        self.loaded.insert(*id, indexes);
                        return false;
                    }
                    ctx.report_damage(format_args!("{} is damaged", names.indexes()));
                } else {
                    match Manifest::decode(&bytes) {
                        Ok(manifest) => {
                            *stage = Stage::ReadingIndexes(
                                ctx.request(
                                    names.indexes(),
                                    ObjectOp::Get(0..manifest.indexes_bytes() as u64),
                                ),
                                manifest,
                            )
                        }
                        Err(problem) => {
                            ctx.report_damage(format_args!("{} {problem}", names.manifest()))
                        }
                    }
                }
            }
            !matches!(*stage, Stage::Backoff(until) if ctx.has_reached(until))
        });
    }
}

/// The memory for cached indexes.
pub fn bytes_max(config: &Config) -> usize {
    let limit = config.remote_log_index_file_cache_total_size_bytes();
    limit.min(config.trialog_remote_cache_bytes() / 4) as usize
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

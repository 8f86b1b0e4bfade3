//! Keeps `__share_group_state` short.
//!
//! All updates of a share partition have the same key, so the topic cannot be compacted. A periodic scan instead finds the oldest
//! snapshot that a load needs. It first repeats old snapshots, and removes the state of deleted topics, so that neither holds the log back.

use std::time::Duration;

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_coordinator::Record;
use trialog_wire::ids::Offset;

use super::{Context, ShareStates};
use crate::{Mutant, ShareKey};

const ENTRIES_PER_CHUNK: usize = 128;
/// A chunk's records are one batch, which ends once it has this size.
const CHUNK_BYTES: usize = 16 << 10;
/// Without a pause, the runtime would put the next chunk into the same batch.
const CHUNK_PAUSE: Duration = Duration::from_millis(1);

/// The scan that is next or in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scan {
    pub due: Instant,
    /// The last entry that it has visited.
    cursor: Option<ShareKey>,
    /// The lowest position that the visited entries, and those created since its start, need.
    needed: Offset,
}

impl Scan {
    pub fn after_interval(ctx: &Context) -> Scan {
        let interval_ms = ctx.config.share_coordinator_state_topic_prune_interval_ms();
        Scan {
            due: ctx.now.mono + Duration::from_millis(interval_ms.unsigned_abs()),
            cursor: None,
            needed: Offset(i64::MAX),
        }
    }
}

impl ShareStates {
    /// Does one chunk, and returns the scan to continue with.
    pub(super) fn resume_pruning(&mut self, ctx: &mut Context, mut scan: Scan) -> Scan {
        scan.needed = scan.needed.min(self.position);
        for _ in 0..ctx.chunks.items(ENTRIES_PER_CHUNK) {
            let Some(key) = self
                .state_after(scan.cursor.as_ref())
                .map(|(key, _)| key.clone())
            else {
                mutate!(ctx.mutants, Mutant::PruneNeededShareSnapshot
                    if scan.needed != self.last_change
                    => scan.needed = self.last_change);
                ctx.actions.push(scan.needed);
                return Scan::after_interval(ctx);
            };
            self.refresh(ctx, &key);
            if let Some(entry) = self.entries.get(&key) {
                scan.needed = scan.needed.min(entry.snapshot_position);
            }
            scan.cursor = Some(key);
            if ctx.records.iter().map(Record::size).sum::<usize>() >= CHUNK_BYTES {
                break;
            }
        }
        Scan {
            due: ctx.now.mono + CHUNK_PAUSE,
            ..scan
        }
    }

    fn refresh(&mut self, ctx: &mut Context, key: &ShareKey) {
        let entry = &self.entries[key];
        let age_ms_max = ctx
            .config
            .share_coordinator_cold_partition_snapshot_interval_ms()
            .unsigned_abs();
        if ctx.image.topics.by_id(key.topic).is_none() {
            decision!(
                ctx.out,
                Subject::Group(key.group.clone()),
                "deletes share state",
                "its topic is deleted",
                topic_id = key.topic,
                partition = key.partition
            );
            self.put_tombstone(ctx, key);
        } else if entry.snapshot_position < self.last_change
            && ctx.now.wall.0.abs_diff(entry.written_at) >= age_ms_max
        {
            let (state, created_at) = (entry.state.clone(), entry.created_at);
            self.put_snapshot(ctx, key, &state, created_at);
        }
    }
}

//! Copies a log's entries from the journal to their positions in its segments, before the scan.
//!
//! Only verified batches are written, so a replay can be repeated. It syncs nothing: the scan treats these batches like all others above
//! the synced offset, and notices if one is missing.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::{Job, Scanned, ScannedBatch};
use trialog_wire::Parts;
use trialog_wire::ids::Offset;

use crate::disk::{Io, LogOp, LogPlan, Step};
use crate::format::journal::{Digest, Entry};
use crate::format::journal_summary::JournaledLog;
use crate::format::names::{LOG, file_name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::verdict::Evidence;

/// A block takes no further entry once it has this size.
const BLOCK_BYTES: usize = 256 << 10;

#[derive(Clone, Debug, Default)]
pub(super) struct Replay {
    entries: VecDeque<(Entry, Bytes)>,
    /// The batches of the first entries, while a job verifies them.
    block: Bytes,
}

impl Replay {
    pub(super) fn new(
        cx: &mut Cx<'_>,
        data: &Contents,
        evidence: &Evidence,
        log: JournaledLog,
    ) -> Replay {
        let mut entries = VecDeque::from(log.entries);
        let synced = evidence.replay_start();
        let found = entries.len();
        entries.retain(|(entry, batches)| {
            let is_unsynced = entry.log.end > synced;
            mutate!(cx.mutants, crate::format::Mutant::ReplayOverCleanedSegment
                => let is_unsynced = true);
            let is_complete = batches.len() == entry.len as usize;
            let is_current = log.truncations == data.offsets.truncations;
            mutate!(cx.mutants, Mutant::ReplayTruncatedEntries if is_unsynced && is_complete
                => let is_current = true);
            is_unsynced && is_complete && is_current
        });
        if found > 0 {
            decision!(
                cx.out,
                data.identity.subject(),
                "selects journal entries to replay",
                "it skips those that are synced, torn or truncated",
                found,
                selected = entries.len(),
                first_selected_end = entries.front().map(|(entry, _)| entry.log.end),
                known_synced = synced,
                journal_truncations = log.truncations,
                log_truncations = data.offsets.truncations
            );
        }
        Replay {
            entries,
            block: Bytes::new(),
        }
    }

    /// Starts to verify the next block. Returns false if no entry is left.
    pub(super) fn next_block(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> bool {
        // Retention has deleted the segment, or records before the entry are lost.
        let fits = |entry: &Entry| {
            data.segment(entry.segment)
                .is_some_and(|segment| entry.position <= segment.size)
        };
        while self
            .entries
            .pop_front_if(|(entry, _)| !fits(entry))
            .is_some()
        {}
        let Some((first, _)) = self.entries.front() else {
            return false;
        };
        let mut block = Parts::new();
        for (entry, batches) in &self.entries {
            let is_adjacent = entry.segment == first.segment
                && entry.position as usize == first.position as usize + block.len();
            if !is_adjacent || block.len() >= cx.chunks.bytes(BLOCK_BYTES) {
                break;
            }
            block.push(batches.clone());
        }
        self.block = block.to_bytes();
        let block = self.block.clone();
        io.ops
            .start_job(cx, data.id(), LogOp::Recovery, Job::Scan { block });
        true
    }

    /// Writes the block up to its first torn or corrupt entry, which is dropped. [`LogPlan::Replayed`] follows. Returns the end offset of
    /// the written batches.
    pub(super) fn on_scanned(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        scanned: &Scanned,
    ) -> Option<Offset> {
        let (block, first) = (std::mem::take(&mut self.block), self.entries.front()?.0);
        let (mut batches, mut len, mut end) = (scanned.batches.iter(), 0, None);
        while let Some((entry, _)) = self.entries.pop_front()
            && is_intact(&entry, &mut batches)
        {
            (len, end) = (len + entry.len, Some(entry.log.end));
            if len as usize == block.len() {
                break;
            }
        }
        let mut stages = Vec::new();
        if len > 0
            && let Some(segment) = data.segment_mut(first.segment)
        {
            cx.out.mark(Mark::JournalReplayed);
            segment.size = segment.size.max(first.position.saturating_add(len));
            let file = io.ops.new_file();
            stages = vec![
                vec![Step::new(data.folder().open(file_name(first.segment, LOG), file)).scoped()],
                vec![Step::write(
                    file,
                    first.position.into(),
                    block.slice(..len as usize),
                )],
            ];
        }
        data.run(cx, io, stages, LogPlan::Replayed);
        end
    }
}

/// Whether the next `batches` are those of the entry.
fn is_intact<'a>(entry: &Entry, batches: &mut impl Iterator<Item = &'a ScannedBatch>) -> bool {
    let (mut len, mut digest) = (0, Digest::default());
    while len < entry.len as usize
        && let Some(batch) = batches.next().filter(|batch| batch.crc_holds)
    {
        len += batch.header.size();
        digest.add(
            batch.header.base_offset,
            batch.header.leader_epoch,
            batch.header.crc,
        );
    }
    len == entry.len as usize && digest == entry.digest
}

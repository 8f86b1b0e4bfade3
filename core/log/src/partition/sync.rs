//! Decides when a log joins a sync round, and how far that round syncs it.

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_wire::ids::{FileId, Offset};

use super::contents::Contents;
use crate::disk::{Io, Lane, Timer};
use crate::format::frontier::Mark;
use crate::instrumentation::Mutant;

#[derive(Clone, Debug, Default)]
pub struct SyncState {
    /// The end of the last batch that the next round may sync.
    target: Option<Mark>,
    /// The deadline of the `flush.ms` timer, while it is set.
    flush_at: Option<Instant>,
    /// The end of the last batch that bypasses the journal.
    awaited_end: Offset,
    /// The writeback or retention waits until the log is synced up to this offset.
    writeback_end: Offset,
    /// With relaxed flushing, the bytes appended since the log last joined a round.
    relaxed_bytes: u64,
}

impl SyncState {
    pub fn note_awaited(&mut self, end: Offset) {
        self.awaited_end = end;
    }

    /// Whether all batches below `end` bypass the journal, or are durable.
    pub fn is_awaited(&self, end: Offset) -> bool {
        end <= self.awaited_end
    }

    pub fn note_writeback(&mut self, end: Offset) {
        self.writeback_end = self.writeback_end.max(end);
    }

    pub fn note_relaxed_append(&mut self, bytes: usize) {
        self.relaxed_bytes += bytes as u64;
    }

    /// A rollback has removed the batches from `end` on, so no sync will reach beyond it.
    pub fn note_rolled_back(&mut self, end: Offset) {
        self.writeback_end = self.writeback_end.min(end);
    }

    pub fn note_written(&mut self, mark: Mark) {
        self.target = Some(mark);
    }

    pub fn note_synced(&mut self, end: Offset) {
        self.target.take_if(|mark| mark.end <= end);
    }

    /// Forgets the unsynced batches of a log that is being truncated.
    pub fn reset(&mut self) {
        self.target = None;
        (self.awaited_end, self.writeback_end) = (Offset(0), Offset(0));
    }

    /// Queues the log for a round, or sets its flush timer. `urgent` overrides relaxed flushing.
    pub fn schedule(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, urgent: bool) {
        let (dir, offsets) = (data.folder().dir, &data.offsets);
        let end = offsets.filled;
        if end <= offsets.synced {
            return;
        }
        let is_due = match data.config.has_relaxed_flush() {
            true => is_flush_due(data, end),
            false => self.awaited_end.min(end) > offsets.durable,
        };
        let is_written_back = offsets.synced < self.writeback_end && self.writeback_end <= end;
        if urgent || is_due || has_rolled(data, end) {
            self.relaxed_bytes = 0;
            io.queue_urgent_sync(dir, data.id());
        } else if is_written_back || self.relaxed_bytes >= sync_ahead_bytes(data) {
            self.relaxed_bytes = 0;
            io.volumes[dir].queue_sync(data.id(), Lane::Writeback);
        } else if let (Some(delay_ms), None) = (data.config.flush_ms, self.flush_at) {
            decision!(
                cx.out,
                data.identity.records(offsets.synced..end),
                "sets its flush timer",
                "it has unsynced records and no timer",
                flush_ms = delay_ms
            );
            self.flush_at = Some(io.schedule.after(cx, delay_ms, Timer::Flush(data.id())));
        }
    }

    pub fn on_flush_timer(&mut self, mutants: &mut Mutants) {
        mutate!(mutants, Mutant::ForgetFlushTimer => return);
        self.flush_at = None;
    }

    pub fn cancel_flush_timer(&self, io: &mut Io, data: &Contents) {
        if let Some(deadline) = self.flush_at {
            io.schedule
                .timers
                .remove(&(deadline, Timer::Flush(data.id())));
        }
    }

    /// How far a round that starts now syncs the log, and which files that takes.
    pub fn target(&self, data: &Contents) -> Option<(Mark, Vec<FileId>)> {
        self.target
            .map(|mark| (mark, data.unsynced_files(mark.end)))
    }
}

/// Whether a log with relaxed flushing must be synced up to `end` now.
fn is_flush_due(data: &Contents, end: Offset) -> bool {
    let offsets = &data.offsets;
    let has_enough = data
        .config
        .flush_messages
        .is_some_and(|limit| end.0 - offsets.synced.0 >= limit);

    // These records were written before flushing was relaxed, so a producer waits for their sync.
    let is_awaited = offsets.acknowledged < end;
    has_enough || is_awaited || offsets.start_awaits_sync()
}

/// A log with relaxed flushing is synced in the background after this many bytes. Its producers wait
/// at a roll until the full segment is synced, which then leaves little to do.
fn sync_ahead_bytes(data: &Contents) -> u64 {
    u64::from(data.config.segment_bytes / 8).clamp(1 << 20, 32 << 20)
}

/// Whether a rolled segment is complete but not synced. The next segment's file waits for that.
fn has_rolled(data: &Contents, end: Offset) -> bool {
    data.next_base(data.offsets.synced)
        .is_some_and(|next| next <= end)
}

//! The operations of a tiered log.

use std::ops::Range;

use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::state::{Log, State};
use crate::disk::{Io, Signal, Task};
use crate::format::checkpoint::CheckpointKind;
use crate::format::transaction_index::AbortedTransactions;
use crate::instrumentation::Mutant;
use crate::partition::rolling;
use crate::partition::tier::{ClosedSegment, OldestCopy, RestorePoint};

impl Log {
    pub fn log_start(&self) -> Offset {
        self.data.log_start()
    }

    pub fn is_remote(&self, offset: Offset) -> bool {
        self.data.is_remote(offset) && self.is_serving()
    }

    pub fn aborted_transactions(&self) -> &AbortedTransactions {
        &self.data.aborted
    }

    pub fn note_copied(&mut self, io: &mut Io, end: Offset) {
        let had_hole = self.data.has_hole();
        if let Some(tier) = &mut self.data.tier {
            tier.copied_end = end;
            self.data.holes.copied_end = Some(end);
        }
        if self.data.has_hole() != had_hole {
            io.notify(crate::types::LogEvent::StorageChanged(self.data.id()));
        }
    }

    pub fn awaiting_copy(&self) -> Option<Range<Offset>> {
        let (tier, start) = (self.data.tier?, self.data.offsets.start);
        match tier.oldest_copy {
            OldestCopy::Awaited(end) if start < end && end <= tier.copied_end => Some(start..end),
            _ => None,
        }
    }

    pub fn note_found(&mut self, cx: &mut Cx<'_>, io: &mut Io, end: Offset) {
        if let Some(tier) = &mut self.data.tier
            && tier.oldest_copy == OldestCopy::Awaited(end)
        {
            tier.oldest_copy = OldestCopy::Found(end);
            self.apply_retention(cx, io);
        }
    }

    pub(super) fn await_copy(&mut self, io: &mut Io, end: Offset) {
        if let Some(tier) = &mut self.data.tier
            && tier.oldest_copy != OldestCopy::Awaited(end)
        {
            tier.oldest_copy = OldestCopy::Awaited(end);
            io.signal(Signal::CopyAwaited(self.data.id()));
        }
    }

    /// The copy may be gone by the time that the segment expires again.
    pub(super) fn forget_copy(&mut self) {
        if let Some(tier) = &mut self.data.tier {
            tier.oldest_copy = OldestCopy::Unneeded;
        }
    }

    pub fn closed_segment(&self, offset: Offset) -> Option<ClosedSegment> {
        let (segment, later) = self.data.segments[self.data.segment_at(offset)?..].split_first()?;
        let end = later.first()?.base;
        // An upload would claim the offsets of a hole, and the other replicas would delete them.
        (segment.sealed && end <= self.data.offsets.synced && !self.data.has_hole()).then(|| {
            ClosedSegment {
                offsets: segment.base..end,
                compacted_end: self
                    .data
                    .checkpointed
                    .or_zero(CheckpointKind::CleanerOffsets)
                    .max(self.data.gaps.limit),
                newest_ms: segment
                    .largest_timestamp()
                    .unwrap_or(i64::MAX)
                    .min(segment.modified.0),
                arrival_ms: segment.modified.0,
                bytes_after: later.iter().map(|segment| u64::from(segment.size)).sum(),
            }
        })
    }

    pub fn close_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io, offset: Offset) {
        let is_idle = self.state == State::Online
            && self.change.is_none()
            && self.truncations.is_empty()
            && self.writer.disk_full().is_none();
        if is_idle
            && io.is_running(self.dir())
            && (self.data.active().base..self.data.offsets.end).contains(&offset)
        {
            rolling::roll_in_memory(cx, io, &mut self.data);
            self.request_roll(cx, io);
        }
    }

    /// The log start may have moved without a checkpoint: segments are gone, or tiering is off.
    pub(super) fn schedule_start_checkpoint(&self, io: &mut Io) {
        if self.needs_start_checkpoint() {
            io.schedule.resume(Task::CheckpointStart(self.data.id()));
        }
    }

    pub fn checkpoint_start(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if !self.needs_start_checkpoint() || io.is_stopping() {
            return;
        }
        let kind = CheckpointKind::StartOffsets;
        mutate!(cx.mutants, Mutant::TrustFirstSegmentAsStart => {
            let start = self.data.checkpointable_log_start();
            self.data.checkpointed.set(kind, Some(start));
            return self.on_checkpointed(cx, io, kind);
        });
        io.signal(Signal::WriteCheckpoint(self.dir(), kind, self.data.id()));
    }

    fn needs_start_checkpoint(&self) -> bool {
        self.data.config.may_be_tiered
            && self.is_serving()
            && self.data.durable_log_start() < self.data.checkpointable_log_start()
    }

    pub fn prepare_restore(&mut self, point: RestorePoint) {
        self.data.restore = Some(Box::new(point));
    }
}

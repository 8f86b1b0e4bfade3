//! Takes an append from accepted to written to durable.

use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{FileId, LeaderEpoch, Offset};

use super::state::{Log, Maintenance, State};
use crate::disk::{Io, Lane, LogPlan, Signal};
use crate::format::checkpoint::CheckpointKind;
use crate::format::frontier;
use crate::instrumentation::Mutant;
use crate::partition::offsets::Offsets;
use crate::partition::rolling;
use crate::partition::writer::{WriteState, issue_write};
use crate::types::{Append, AppendError, Appended, LogEvent};

/// When the cached batches exceed their budget by this factor, writes are reported only once they are durable. Otherwise memory would
/// grow as fast as the page cache outruns the device.
const BACKLOG_FACTOR: u64 = 4;

impl Log {
    pub fn append(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        append: Append,
    ) -> Result<Appended, AppendError> {
        let failure = io.volumes[self.dir()]
            .failure
            .as_deref()
            .filter(|_| !cx.mutants.has(Mutant::AppendToFailedDirectory));
        if let Some(message) = failure.or(self.unavailable()) {
            return Err(AppendError::Offline(message.to_owned()));
        }
        if !self.truncations.is_empty() && self.state == State::Online {
            return Err(AppendError::Truncating);
        }
        if io.stopping || self.state == State::Closed {
            return Err(AppendError::Stopping);
        }
        if let Some(message) = self.writer.disk_full() {
            return Err(AppendError::Full(message.to_owned()));
        }
        if let Some(duplicate) = self.writer.check(cx, &self.data, &append)? {
            return Ok(duplicate);
        }
        let bytes = append.batch.header.size();
        let (appended, starts_epoch) = self.writer.append(cx, io, &mut self.data, append);
        self.request_commit(cx, io, bytes);
        if self.data.epochs.resume_writes() || starts_epoch {
            self.write_epochs(cx, io);
        }
        Ok(appended)
    }

    pub fn note_rejected(&mut self, header: &BatchHeader) {
        self.writer.note_rejected(&self.data, header);
    }

    pub fn note_high_watermark(&mut self, offset: Offset) {
        let offsets = &mut self.data.offsets;
        offsets.high_watermark = offsets.high_watermark.max(offset.min(offsets.end));
        // The cleaner needs the transactions whose markers a power loss could take.
        self.data
            .producers
            .note_high_watermark(offsets.high_watermark.min(offsets.durable));
    }

    /// Whether the result of the write of the batch that ends with `last` still matters.
    pub fn awaits_write(&self, io: &Io, last: Offset) -> bool {
        !io.has_failed(self.dir()) && !self.is_out_of_service() && self.writer.is_in_flight(last)
    }

    /// Whether the write that ends with `last` must not be rolled back.
    pub fn is_write_journaled(&self, last: Offset) -> bool {
        self.writer.is_journaled(&self.data, last)
    }

    /// Records the result of a write. The error is the message about the full disk.
    pub fn complete_write(&mut self, last: Offset, result: Result<(), String>) {
        self.writer.complete(
            last,
            if result.is_ok() {
                WriteState::Done
            } else {
                WriteState::Failed
            },
        );
        if let Err(message) = result {
            self.writer.note_disk_full(message);
        }
    }

    pub fn retry_write(&self, cx: &mut Cx<'_>, io: &mut Io, last: Offset) {
        if self.is_serving() {
            self.writer.retry(cx, io, &self.data, last);
        }
    }

    /// Advances the written offset over completed writes. `may_relax` decides whether a log with relaxed flushing may acknowledge them.
    pub fn advance_written(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        may_relax: impl FnOnce(&mut Cx<'_>, &mut Io) -> bool,
    ) {
        let mut written = None;
        while let Some(mark) = self.writer.pop_written() {
            written = Some(mark.end);
            self.sync.note_written(mark);
        }
        let Some(written) = written else { return };
        let (previous, end) = (self.data.offsets.filled, self.data.offsets.end);
        invariant!(
            cx.mutants,
            previous < written && written <= end,
            "{}: the filled offset moves from {previous} to {written}, and the log ends at {end}",
            self.data.identity.name()
        );
        self.data.offsets.filled = written;
        if written > self.data.offsets.written {
            self.data.offsets.written = written;
            if io.tails.bytes <= BACKLOG_FACTOR * io.config.hot_bytes {
                io.notify(LogEvent::Written(self.data.id(), written));
            }
            if (self.data.config.has_relaxed_flush() && may_relax(cx, io))
                || cx.mutants.has(Mutant::AckBeforeSync)
            {
                self.data.offsets.acknowledged = written;
                io.notify(LogEvent::Durable(self.data.id(), written));
            }
        }
        self.data.allow_eviction(io);
        self.schedule_sync(cx, io);
    }

    pub fn evict_oldest_batch(&mut self, io: &mut Io) {
        self.data.evict_oldest(io);
    }

    pub fn schedule_sync(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        // A recovered log is synced at once, so that its recovery point shows that its gaps are not a torn tail.
        let urgent = !self.is_serving()
            || io.stopping
            || !(self.truncations.is_empty() || self.data.offsets.is_drained());
        self.sync.schedule(cx, io, &self.data, urgent);
    }

    /// Requests a sync round, whatever the flush policy.
    pub(super) fn flush(&self, io: &mut Io) {
        if self.data.syncable_end() > self.data.offsets.synced {
            io.volumes[self.dir()].queue_sync(self.data.id(), Lane::Urgent);
        }
    }

    pub fn on_flush_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.sync.on_flush_timer(cx.mutants);
        self.flush(io);
    }

    /// How far a round that starts now syncs the log, and which files that takes.
    pub fn sync_target(&self) -> Option<(frontier::Mark, Vec<FileId>)> {
        self.sync.target(&self.data)
    }

    /// A round has synced the log up to `mark`. Returns false if that no longer applies; otherwise call [`Log::after_sync`].
    pub fn on_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, mark: frontier::Mark) -> bool {
        let before = self.data.offsets;
        if mark.end > before.end
            || self.is_out_of_service()
            || !self.data.offsets.apply_sync(mark, cx.mutants)
        {
            return false;
        }
        let Offsets {
            synced,
            acknowledged,
            written,
            end,
            ..
        } = self.data.offsets;
        invariant!(
            cx.mutants,
            synced <= acknowledged && acknowledged <= written && written <= end,
            "{}: synced to {synced}, acknowledged to {acknowledged}, written to {written} and appended to {end}",
            self.data.identity.name()
        );
        self.sync.note_synced(mark.end);
        self.mark_synced(io);
        self.report_durable(io, &before);
        true
    }

    /// Acts on the records that have become durable since the offsets were `before`.
    pub(super) fn report_durable(&self, io: &mut Io, before: &Offsets) {
        let offsets = &self.data.offsets;
        if before.acknowledged < offsets.acknowledged && !self.is_recovering() {
            io.notify(LogEvent::Durable(self.data.id(), offsets.acknowledged));
        }
        if before.start_awaits_sync() && !offsets.start_awaits_sync() {
            io.signal(Signal::WriteCheckpoint(
                self.dir(),
                CheckpointKind::StartOffsets,
                self.data.id(),
            ));
        }
        if before.evictable_end() < offsets.evictable_end() {
            self.data.allow_eviction(io);
        }
    }

    pub fn after_sync(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.release_durable_segments(cx, io);
        if self.data.segments.len() > 1 {
            self.apply_retention(cx, io);
        }
        self.schedule_sync(cx, io);
        self.poll_recovery(cx, io);
        self.poll_snapshot(cx, io);
    }

    pub(super) fn release_durable_segments(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.reads.is_empty() {
            rolling::release_durable_segments(cx, io, &mut self.data, self.newly_sealed.take());
        }
    }

    /// Issues the writes that waited for the segment's file, and syncs its directory entry.
    pub fn on_segment_created(&mut self, cx: &mut Cx<'_>, io: &mut Io, base: Offset) {
        // Only a segment of the metadata log waits for disk space, so only there can a later one overtake it.
        let mut later = self
            .data
            .segments
            .iter()
            .filter(|segment| segment.base > base);
        let is_late =
            self.data.identity.is_metadata() && later.any(|segment| segment.creating.is_none());
        let Some(segment) = self.data.segment_mut(base) else {
            return;
        };
        segment.is_created_late = is_late;
        let (queue, file) = (segment.creating.take().unwrap_or_default(), segment.file);
        let Some(file) = file.filter(|_| !self.is_deleted()) else {
            return;
        };
        for write in queue {
            issue_write(cx, io, self.data.id(), file, write);
        }
        let sync = self
            .data
            .folder()
            .sync_unless(Mutant::TrustNameOfNewSegment, cx.mutants);
        self.data.run(cx, io, [sync], LogPlan::EntriesSynced(base));
        self.roll_back_if_drained(cx, io);
    }

    /// The disk had no space for the segment's file, so its appends fail with `message`.
    pub fn on_segment_not_created(&mut self, base: Offset, message: String) {
        if let Some(segment) = self.data.segment_mut(base) {
            (segment.file, segment.creating) = (None, None);
        }
        self.writer.fail_segment(base);
        self.writer.note_disk_full(message);
    }

    pub fn on_entries_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, up_to: Offset) {
        self.data.epochs.on_directory_synced();
        self.data
            .recovered_segment
            .take_if(|base| *base == up_to || cx.mutants.has(Mutant::RollPastTornTail));
        for segment in &mut self.data.segments {
            segment.is_created_late &= segment.base != up_to;
            segment.entry_synced |=
                segment.base <= up_to && segment.creating.is_none() && !segment.is_created_late;
        }
        let before = self.data.durable_log_start();
        if !matches!(self.maintenance, Maintenance::DeletingSegment) {
            self.data.confirm_first_segment();
        }
        if self.data.durable_log_start() > before {
            io.notify(LogEvent::StartMoved(
                self.data.id(),
                self.data.durable_log_start(),
            ));
        }
        self.schedule_sync(cx, io);
    }

    pub fn on_sealed(&mut self, cx: &mut Cx<'_>, io: &mut Io, base: Offset) {
        if !self.data.is_active(base)
            && let Some(segment) = self.data.segment_mut(base)
        {
            segment.sealed = true;
            self.newly_sealed = Some(self.newly_sealed.map_or(base, |other| other.min(base)));
        }
        self.release_durable_segments(cx, io);
        self.apply_retention(cx, io);
    }

    pub fn roll_back_if_drained(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.writer.disk_full().is_some() {
            self.snapshotter.discard_unsynced();
        }
        self.writer.roll_back_if_drained(cx, io, &mut self.data);
    }

    /// A plan of a rollback has ended. Returns true if that completes the rollback.
    pub fn finish_rollback(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        if self.writer.has_lost_epochs
            && self.is_serving()
            && self.data.epochs.unsynced_from().is_some()
        {
            self.write_epochs(cx, io);
            return false;
        }
        self.writer.has_lost_epochs = false;
        if matches!(self.state, State::Closed | State::Offline { .. })
            || !self.writer.finish_rollback(io, self.data.id())
        {
            return false;
        }
        if !self.is_deleted() {
            let active = self.data.active();
            active.entry_synced |= active.creating.take().is_some();
        }
        self.schedule_sync(cx, io);
        true
    }

    /// A rollback or a journaled batch found no space, and shutdown cannot wait for any.
    pub fn close_uncleanly(&mut self) {
        if let Some(active) = self
            .data
            .segments
            .last_mut()
            .filter(|segment| segment.creating.is_some())
        {
            (active.file, active.creating) = (None, None);
        }
        if self.is_serving() {
            self.state = State::Closed;
        }
    }

    pub fn begin_epoch(&mut self, cx: &mut Cx<'_>, io: &mut Io, epoch: LeaderEpoch) {
        if self.is_serving() && self.data.epochs.assign(epoch, self.data.offsets.end) {
            self.write_epochs(cx, io);
        }
    }

    pub fn write_epochs(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let are_loaded = match &self.maintenance {
            Maintenance::Recovering(recovery) => recovery.is_syncing(),
            _ => self.unavailable().is_none(),
        };
        if are_loaded {
            self.data.write_epochs(cx, io);
        }
    }

    pub fn on_epochs_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, version: u64) {
        self.data.epochs.end_write(Some(version));
        self.write_epochs(cx, io);
        self.poll_recovery(cx, io);
        if self.writer.has_lost_epochs {
            self.finish_rollback(cx, io);
        }
    }

    pub fn on_epochs_not_written(&mut self) {
        self.data.epochs.end_write(None);
        if self.writer.has_lost_epochs {
            self.close_uncleanly();
        }
    }
}

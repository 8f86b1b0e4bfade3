//! Takes an append from accepted to written, durable and acknowledged.

use trialog_base::decision;
use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::{FileId, LeaderEpoch, Offset};

use super::state::{Change, Log, State};
use crate::disk::{Io, Signal};
use crate::format::checkpoint::CheckpointKind;
use crate::format::frontier;
use crate::instrumentation::Mutant;
use crate::partition::durable::DurableLog;
use crate::partition::offsets::Offsets;
use crate::partition::rolling;
use crate::partition::writer::WriteState;
use crate::types::{Append, AppendError, Appended, LogEvent, Role};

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
        let failure = io.failure(self.dir());
        mutate!(cx.mutants, Mutant::AppendToFailedDirectory => let failure = None);
        if let Some(message) = failure.or(self.unavailable()) {
            return Err(AppendError::Offline(message.to_owned()));
        }
        if !self.truncations.is_empty() && self.state == State::Online {
            return Err(AppendError::Truncating);
        }
        if io.is_stopping() || self.state == State::Closed {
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
        if self.data.config.has_relaxed_flush() {
            self.sync.note_relaxed_append(bytes);
        }
        if self.data.pending_rolls.is_empty() {
            self.request_commit(cx, io, bytes);
        } else {
            // A roll that waits for space is tried at once, so that the producer gets a result.
            self.retry_roll(cx, io);
        }
        if self.data.epochs.resume_writes() || starts_epoch {
            self.write_epochs(cx, io);
        }
        Ok(appended)
    }

    pub fn note_rejected(&mut self, header: &BatchHeader, mutants: &mut Mutants) {
        self.writer.note_rejected(&self.data, header, mutants);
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

    /// Advances the written offset over completed writes. `may_relax` decides whether a log with relaxed flushing may acknowledge them.
    pub fn advance_written(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        may_relax: impl FnOnce(&mut Cx<'_>, &mut Io) -> bool,
    ) {
        let mut written = None;
        while let Some(mark) = self.writer.pop_written(&mut self.data) {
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
            let may_acknowledge = self.data.config.has_relaxed_flush() && may_relax(cx, io);
            mutate!(cx.mutants, Mutant::AckBeforeSync => let may_acknowledge = true);
            mutate!(cx.mutants, Mutant::AckBeforeSyncOnFollower if self.data.role == Role::Follower
                => let may_acknowledge = true);
            mutate!(cx.mutants, Mutant::AckMetadataBeforeSync if self.data.identity.is_metadata()
                => let may_acknowledge = true);
            if may_acknowledge {
                decision!(
                    cx.out,
                    self.data.identity.records(previous..written),
                    "acknowledges unsynced records",
                    "flushing is relaxed",
                    relaxed_flush = self.data.config.has_relaxed_flush(),
                    synced = self.data.offsets.synced
                );
                self.data.offsets.acknowledged = written;
                io.notify(LogEvent::Acknowledged(self.data.id(), written));
            }
        }
        self.data.allow_eviction(io);
        self.data.trim_metadata_tail(io);
        self.schedule_sync(cx, io);
    }

    pub fn evict_oldest_batch(&mut self, io: &mut Io) {
        self.data.evict_oldest(io);
    }

    pub fn schedule_sync(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let urgent = !self.is_serving()
            || io.is_stopping()
            || !(self.truncations.is_empty() || self.data.offsets.is_drained());
        self.sync.schedule(cx, io, &self.data, urgent);
    }

    /// Requests a sync round, whatever the flush policy.
    pub(super) fn flush(&self, io: &mut Io) {
        if self.data.offsets.filled > self.data.offsets.synced {
            io.queue_urgent_sync(self.dir(), self.data.id());
        }
    }

    pub fn on_flush_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        decision!(
            cx.out,
            (self.data.identity).records(self.data.offsets.synced..self.data.offsets.filled),
            "flushes its log",
            "its flush timer has expired"
        );
        self.sync.on_flush_timer(cx.mutants);
        self.flush(io);
    }

    /// How far a round that starts now syncs the log, and which files that takes.
    pub fn sync_target(&self) -> Option<(frontier::Mark, Vec<FileId>)> {
        let (mark, files) = self.sync.target(&self.data)?;
        // A barrier also covers files without unsynced records, whose end recovery may have changed.
        Some((
            mark,
            if self.is_recovering() {
                self.data.open_files()
            } else {
                files
            },
        ))
    }

    /// A round has synced the log up to `mark`. Returns false if that no longer applies; otherwise call [`Log::after_sync`].
    pub fn on_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, mark: frontier::Mark) -> bool {
        let before = self.data.offsets;
        if mark.end > before.end
            || self.is_out_of_service()
            || !self.data.offsets.on_round_synced(mark, cx.mutants)
        {
            return false;
        }
        let Offsets {
            acknowledged,
            written,
            end,
            ..
        } = self.data.offsets;
        let synced = self.data.offsets.synced;
        invariant!(
            cx.mutants,
            synced <= acknowledged && acknowledged <= written && written <= end,
            "{}: synced to {synced}, acknowledged to {acknowledged}, written to {written} and appended to {end}",
            self.data.identity.name()
        );
        self.sync.note_synced(mark.end);
        if let Some(Change::Recovery(recovery)) = &mut self.change
            && mark.end == end
        {
            recovery.on_round_synced();
        }
        self.mark_synced(io);
        self.report_durable(io, &before);
        true
    }

    /// Acts on the records that have become durable since the offsets were `before`.
    pub(super) fn report_durable(&mut self, io: &mut Io, before: &Offsets) {
        let offsets = &self.data.offsets;
        if before.acknowledged < offsets.acknowledged && !self.is_recovering() {
            io.notify(LogEvent::Acknowledged(self.data.id(), offsets.acknowledged));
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
        self.start_due_change(cx, io);
        if self.data.segments.len() > 1 {
            self.apply_retention(cx, io);
        }
        self.schedule_sync(cx, io);
        self.poll_recovery(cx, io);
        self.poll_snapshot(cx, io);
    }

    pub(super) fn release_durable_segments(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        // The files of a swapped segment do not have their names yet.
        if self.reads.is_empty() && !matches!(self.change, Some(Change::Swap(_))) {
            rolling::release_durable_segments(cx, io, &mut self.data, self.newly_sealed.take());
        }
    }

    pub fn on_sealed(&mut self, cx: &mut Cx<'_>, io: &mut Io, base: Offset) {
        if !self.data.is_active(base)
            && let Some(segment) = self.data.segment_mut(base)
        {
            segment.sealed = true;
            self.note_sealed(base);
        }
        self.release_durable_segments(cx, io);
        self.apply_retention(cx, io);
    }

    pub(super) fn note_sealed(&mut self, base: Offset) {
        self.newly_sealed = Some(self.newly_sealed.map_or(base, |other| other.min(base)));
    }

    /// A rollback or a journaled batch found no space, and shutdown cannot wait for any.
    pub fn close_uncleanly(&mut self) {
        if self.is_serving() {
            self.state = State::Closed;
        }
    }

    pub fn begin_epoch(&mut self, cx: &mut Cx<'_>, io: &mut Io, epoch: LeaderEpoch) {
        self.reject_unexplained_gap(cx, io);
        self.accept_holes(cx, io, self.data.log_start());
        if self.is_serving() && self.data.epochs.begin(epoch, self.data.offsets.end) {
            self.write_epochs(cx, io);
        }
    }

    pub fn write_epochs(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let are_loaded = match &self.change {
            Some(Change::Recovery(recovery)) => recovery.is_syncing(),
            _ => self.unavailable().is_none(),
        };
        if are_loaded {
            self.data.write_epochs(cx, io);
        }
    }

    pub fn on_epochs_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io, version: u64) {
        let log = DurableLog::of(&self.data);
        let delays_retention = log.tier().is_some_and(|tier| {
            !log.has_epochs_below(tier.copied_end) || self.data.epochs.has_unsynced_trim()
        });
        self.data.epochs.end_write(Some(version));
        self.write_epochs(cx, io);
        self.poll_recovery(cx, io);
        self.resume_appends(cx, io);
        if delays_retention {
            self.apply_retention(cx, io);
        }
    }

    pub fn on_epochs_not_written(&mut self) {
        self.data.epochs.end_write(None);
        if self.writer.disk_full().is_some() {
            self.close_uncleanly();
        }
    }
}

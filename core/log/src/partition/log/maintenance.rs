//! Starts and ends the recovery of a log, its truncations, and the deletion of its segments.

use trialog_base::decision;
use trialog_base::event::Level;
use trialog_base::event::{DeletionEvent, DeletionReason};
use trialog_base::invariant;
use trialog_base::io::{Cx, DiskOp};
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, WallMs};
use trialog_extension::message::Ages;
use trialog_wire::ids::Offset;

use super::state::{Change, Cleanup, Log, State};
use crate::config::ProducerUsage;
use crate::disk::{Io, Signal, Timer};
use crate::format::checkpoint::CheckpointKind;
use crate::format::truncation::Target;
use crate::instrumentation::Mutant;
use crate::partition::arrival;
use crate::partition::cleaning::CleaningInput;
use crate::partition::durable::{DurableLog, Measurement};
use crate::partition::offsets::{DurableStart, Offsets};
use crate::partition::producer_expiry;
use crate::partition::read::Goal;
use crate::partition::recovery::{Recovery, RecoveryInput};
use crate::partition::retention::{self, Check, Decision};
use crate::partition::rolling;
use crate::partition::tier::Tier;
use crate::types::{LogEvent, ReadError, Role};

impl Log {
    pub fn recover(&mut self, cx: &mut Cx<'_>, io: &mut Io, input: RecoveryInput) {
        let is_obstructed = input.is_obstructed();
        if !io.has_failed(self.dir())
            && let Some(Change::Recovery(recovery)) = &mut self.change
            && let Err(message) = recovery.advance(cx, io, &mut self.data, input)
        {
            self.is_corrupt |= !is_obstructed;
            self.take_offline(cx, io, message);
        }
    }

    pub(super) fn on_barrier_directory_synced(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let before = self.data.durable_log_start();
        self.data.confirm_first_segment();
        let start = self.data.durable_log_start();
        if start > before {
            io.notify(LogEvent::StartMoved(self.data.id(), start));
        }
        if let Some(Change::Recovery(recovery)) = &mut self.change {
            recovery.on_directory_synced();
        }
        self.poll_recovery(cx, io);
    }

    /// Advances the barrier of a recovery. The log serves when that has ended.
    pub fn poll_recovery(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let Some(Change::Recovery(recovery)) = &mut self.change
            && !io.has_failed(self.data.folder().dir)
            && recovery.poll(cx, io, &mut self.data, &mut self.sync)
        {
            self.finish_recovery(cx, io);
        }
    }

    pub fn finish_recovery(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let Some(Change::Recovery(recovery)) = &self.change else {
            return;
        };
        let Offsets {
            start,
            high_watermark,
            end,
            ..
        } = self.data.offsets;
        let synced = self.data.offsets.synced;
        invariant!(
            cx.mutants,
            synced == end,
            "{}: recovery ends at offset {end}, but the log is synced to {synced}",
            self.data.identity.name()
        );
        invariant!(
            cx.mutants,
            start <= high_watermark && high_watermark <= end,
            "{}: recovery leaves the high watermark {high_watermark} outside the log, which spans {start} to {end}",
            self.data.identity.name()
        );
        // The checkpoint of a tiered log's start may have been the last step.
        let start = DurableLog::of(&self.data).start();
        self.data.epochs.trim(start, end);
        if self.state == State::Opening && !self.data.identity.is_metadata() {
            self.data.epochs.defer_writes(end);
        }
        self.data.write_epochs(cx, io);
        if self.state == State::Opening {
            recovery.report_opened(cx, &self.data);
            self.end_recovery(io);
            self.set_online(io);
        } else {
            self.end_recovery(io);
            self.measure_again();
            self.finish_truncation(cx, io);
        }
        self.snapshot_after_recovery(cx, io);
        self.attend_to_corruption(cx, io);
        self.schedule_start_checkpoint(io);
    }

    /// Drops the recovery, if there is one, and lets another log take its turn.
    pub(super) fn end_recovery(&mut self, io: &mut Io) {
        if !self.is_recovering() {
            return;
        }
        self.abandon_change();
        if self.state == State::Online {
            io.signal(Signal::TruncationEnded);
        } else if !self.data.identity.is_metadata() {
            io.signal(Signal::OpeningEnded(self.data.id()));
        }
    }

    pub fn request_truncation(&mut self, cx: &mut Cx<'_>, io: &mut Io, target: Target) {
        if self.state == State::Online {
            self.truncations.push_back(target);
            self.write_through(cx, io);
            self.advance_cleaning(cx, io, CleaningInput::Cancel);
        }
    }

    /// The next truncation, if nothing but a sync round uses the log's files. The result of that round is ignored. A truncation
    /// voids all of the log's journal entries, so the segments must have those batches first.
    pub fn next_truncation(&self, cx: &mut Cx<'_>, io: &Io) -> Option<Target> {
        let target = match *self.truncations.front()? {
            Target::To(offset) if offset < self.data.offsets.start => {
                // A tiered log has no producer state for that offset. It restarts earlier, and is then restored from the object store.
                Target::All(offset.min(self.data.log_start()).max(Offset(0)))
            }
            target => target,
        };
        let is_idle = self.writer.is_idle()
            && !self.is_cleaning()
            && self.change.is_none()
            && self.data.pending_rolls.is_empty()
            && !io.ops.is_busy(self.data.id())
            && self.reads.are_all_parked();
        let is_drained = self.data.offsets.is_drained();
        mutate!(cx.mutants, Mutant::TruncateBeforeDrain if is_idle => let is_drained = true);
        (self.is_serving() && is_idle && is_drained && !io.is_stopping()).then_some(target)
    }

    pub fn is_changed_by(&self, target: Target) -> bool {
        let offsets = &self.data.offsets;
        match target {
            Target::To(end) => end < offsets.end,
            Target::All(start) => {
                self.data.durable_log_start() != start
                    || offsets.end != start
                    || self.data.size_bytes() > 0
            }
        }
    }

    pub fn start_truncation(&mut self, cx: &mut Cx<'_>, io: &mut Io, target: Target) {
        let path = self.data.identity.path(io);
        invariant!(
            cx.mutants,
            self.writer.is_idle(),
            "{path}: truncating to {target:?} while the offsets {:?} are being written or rolled back",
            self.writer.in_flight_range()
        );
        invariant!(
            cx.mutants,
            !self.is_cleaning() && self.data.pending_rolls.is_empty(),
            "{path}: truncating to {target:?} during a cleaning pass or before a roll"
        );
        let message = match target {
            Target::To(end) => format!("{path} is truncated to offset {end}"),
            Target::All(start) => format!("{path} is truncated fully and starts at offset {start}"),
        };
        io.report(cx, Level::Info, message);
        decision!(
            cx.out,
            self.data
                .identity
                .records(target.offset()..self.data.offsets.end),
            match target {
                Target::To(_) => "truncates its log",
                Target::All(_) => "empties its log",
            },
            "replication requests it",
            to = target.offset(),
            high_watermark = self.data.offsets.high_watermark,
            synced = self.data.offsets.synced,
            journaled = self.data.offsets.journaled
        );
        let kept = self.data.segment_at(target.offset().previous());
        let kept = kept.filter(|_| matches!(target, Target::To(_)));
        let base = kept.map_or(Offset(0), |index| self.data.segments[index].base);
        self.truncated_from = Some(self.truncated_from.map_or(base, |other| other.min(base)));
        let first_dropped = Offset(0);
        mutate!(cx.mutants, Mutant::KeepCacheOfTruncatedSegment
            if io.blocks.block_of(self.data.id(), target.offset())
                .is_some_and(|block| block.segment < target.offset())
            => let first_dropped = target.offset());
        decision!(
            cx.out,
            self.data.identity.subject(),
            "drops cached blocks",
            "it truncates its log",
            first_segment = first_dropped,
            truncated_segment = base
        );
        self.drop_cached_from(io, first_dropped);
        self.data.epochs.resume_writes();
        self.sync.reset();
        if let Target::All(_) = target {
            self.writer.forget_rejected();
        }
        self.snapshotter.discard_unsynced();
        let recovery = Recovery::for_truncation(cx, io, &mut self.data, target);
        self.begin_change(Change::Recovery(recovery));
        self.recover(cx, io, RecoveryInput::StartTruncation);
    }

    /// Reports the first requested truncation as done. After the last one, parked reads start.
    pub fn finish_truncation(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        io.notify(LogEvent::Truncated(self.data.id(), self.data.offsets.end));
        self.truncations.pop_front();
        self.unpark_reads(cx, io);
    }

    /// Forgets the producers that have been idle for `producer.id.expiration.ms`.
    pub fn expire_producers(&mut self, cx: &mut Cx<'_>, io: &Io) {
        if self.is_serving() {
            self.writer.detach_undos(&self.data);
            producer_expiry::expire(cx, io, &mut self.data, io.producer_usage);
        }
    }

    pub fn producer_usage(&self) -> ProducerUsage {
        self.data.producers.usage()
    }

    pub fn set_role(&mut self, role: Role) {
        self.data.role = role;
    }

    pub fn ages(&self, offsets: std::ops::Range<Offset>, time: ExpiryTime) -> Ages {
        arrival::ages(&self.data, offsets, time)
    }

    pub fn backdate_last_batch(&mut self, cx: &Cx<'_>, time: WallMs) {
        arrival::date_active(cx, &mut self.data, time);
    }

    /// What must complete before the write of the batch that ends with `last` counts as complete.
    pub fn correct_file_time(&self, cx: &mut Cx<'_>, last: Offset) -> Option<DiskOp> {
        let segment = &self.data.segments[self.data.segment_at(last)?];
        let is_needed = self.data.config.retention_from_arrival;
        is_needed.then(|| arrival::correct_file(cx, segment))?
    }

    pub fn date_arrivals_again(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.data.identity.is_metadata() {
            return;
        }
        let is_idle = self.is_workable(io) && self.change.is_none();
        arrival::date_again(cx, io, &mut self.data, is_idle);
    }

    /// The periodic check, which expires producers and segments. Returns false if it waits for a read from disk.
    pub fn check_retention(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        if !self.is_serving() {
            return true;
        }
        self.expire_producers(cx, io);
        if self.cleanup != Cleanup::Unconfigured {
            self.cleanup = Cleanup::Expired(self.present_check());
        }
        self.apply_retention(cx, io)
    }

    fn present_check(&self) -> Check {
        Check {
            high_watermark: self.data.offsets.high_watermark,
            size: Measurement::of(&self.data),
        }
    }

    /// A truncation, a rollback or a cleaning pass has made the log smaller than retention measured.
    pub(super) fn measure_again(&mut self) {
        if let Cleanup::Expired(check) = &mut self.cleanup {
            check.size = Measurement::of(&self.data);
        }
    }

    /// Deletes the oldest segment if it may go. Returns false if the decision waits for a read from
    /// disk.
    pub fn apply_retention(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        let is_free = self.change.is_none() && !self.is_cleaning() && self.truncations.is_empty();
        let check = match self.cleanup {
            _ if !is_free || self.state != State::Online => return true,
            // The logs of a failed directory go offline in chunks.
            _ if !io.is_running(self.dir()) => return true,
            // The segment before a hole would take the missing offsets with it.
            _ if self.data.has_hole() => return true,
            Cleanup::Unconfigured => return true,
            Cleanup::BelowStart => None,
            Cleanup::Expired(check) => Some(check),
        };
        mutate!(cx.mutants, Mutant::ExpireAtEveryRoll
            if check.is_none() && self.data.segments.len() > 1
            => let check = Some(self.present_check()));
        let (oldest, time) = (self.data.oldest_base(), cx.expiry);
        let decision = match self.data.segments.len() {
            1 => retention::decide_active(&self.data, check, time, cx.mutants),
            _ => retention::decide(DurableLog::of(&self.data), check, time, cx.mutants),
        };
        match decision {
            Decision::Keep => {
                retention::report(cx, &self.data, &decision, check);
                self.cleanup = Cleanup::BelowStart;
                self.forget_copy();
            }
            Decision::FindCopy(end) => self.await_copy(io, end),
            Decision::Wait => {}
            Decision::Sync => {
                self.fill(cx, io);
                self.sync.note_writeback(self.data.offsets.end);
                self.schedule_sync(cx, io);
            }
            // If the start cannot advance, the next check tries again.
            Decision::AdvanceStart(to, reason) => {
                retention::report(cx, &self.data, &decision, check);
                let offsets = self.data.log_start()..to;
                if self.delete_records(cx, io, to).is_ok() {
                    let log = self.data.identity.name();
                    cx.out.event(
                        DeletionEvent::Tiered {
                            log,
                            offsets,
                            reason,
                        }
                        .into(),
                    );
                }
            }
            Decision::LoadTimestamp => {
                if self.reads.for_retention().is_none() {
                    self.start_read(cx, io, Goal::MaxTimestamp, oldest);
                }
                return false;
            }
            // The end of the rollback, or of the read, repeats the decision.
            Decision::Roll if self.writer.disk_full().is_some() => {}
            Decision::Delete(_) if self.reads.use_segments_up_to(oldest) => {}
            Decision::Delete(_) if self.awaits_trimmed_epochs(cx, io) => {}
            Decision::Roll => {
                rolling::roll_in_memory(cx, io, &mut self.data);
                self.request_roll(cx, io);
            }
            Decision::Delete(reason) => {
                retention::report(cx, &self.data, &decision, check);
                self.delete_oldest_segment(cx, io, reason);
            }
        }
        true
    }

    /// Whether the oldest segment stays until the epoch file shows that its records are deleted.
    ///
    /// They may never have been uploaded. If the checkpoint of the start is lost later, only that
    /// file distinguishes them from records that the remote metadata has lost. On a full disk, the
    /// space matters more.
    fn awaits_trimmed_epochs(&self, cx: &mut Cx<'_>, io: &Io) -> bool {
        let data = &self.data;
        let must_wait = data.tier.is_some()
            && data.epochs.is_writing_trim(data.end_of(data.oldest_base()))
            && !io.plans_of(data.id()).any(|plan| plan.waits_for_space());
        mutate!(cx.mutants, Mutant::DeleteBeforeEpochsAreTrimmed => let must_wait = false);
        must_wait
    }

    fn delete_oldest_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io, reason: DeletionReason) {
        self.begin_change(Change::Deletion(self.data.oldest_base()));
        if let Cleanup::Expired(check) = &mut self.cleanup {
            check.size.note_deleted(self.data.segments[0].size);
        }
        retention::delete_oldest(cx, io, &mut self.data, reason);
        let start = DurableLog::of(&self.data).start();
        mutate!(cx.mutants, Mutant::TrimEpochsBeforeDeletion => let start = {
            let pending = self.data.log_start();
            self.data.offsets.log_start(Some(Tier::new(pending, pending)))
        });
        self.trim_epochs(cx, io, start);
    }

    fn trim_epochs(&mut self, cx: &mut Cx<'_>, io: &mut Io, start: DurableStart) {
        if self.is_serving() && self.data.epochs.trim(start, self.data.offsets.end) {
            decision!(
                cx.out,
                self.data.identity.subject(),
                "trims its leader epochs",
                "the log start has advanced",
                log_start = self.data.log_start(),
                durable_log_start = self.data.durable_log_start()
            );
            self.write_epochs(cx, io);
        }
    }

    pub fn on_segment_deleted(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let Some(Change::Deletion(base)) = self.change {
            let delay_ms = self.data.config.file_delete_delay_ms;
            io.schedule
                .after(cx, delay_ms, Timer::Unlink(self.data.id(), base));
        }
        self.data.confirm_first_segment();
        self.schedule_start_checkpoint(io);
        self.on_start_durable(cx, io);
        self.end_change(cx, io);
    }

    pub(super) fn on_start_durable(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let durable_start = DurableLog::of(&self.data).start();
        let start = self.data.durable_log_start();
        mutate!(cx.mutants, Mutant::TellStartBeforeCheckpoint => let start = self.data.log_start());
        io.notify(LogEvent::StartMoved(self.data.id(), start));
        self.trim_epochs(cx, io, durable_start);
        self.apply_retention(cx, io);
    }

    pub fn unlink_deleted_segment(&self, cx: &mut Cx<'_>, io: &mut Io, base: Offset) {
        if self.state == State::Online {
            retention::unlink_deleted(cx, io, &self.data, base);
        }
    }

    /// Advances the log start offset.
    pub fn delete_records(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        to: Offset,
    ) -> Result<(), ReadError> {
        let obstacle = match (io.failure(self.dir()), &self.state) {
            (Some(message), _) => Some(message),
            (_, State::Offline { message, .. }) => Some(message.as_str()),
            // A write to closed files would look like a failure of the directory.
            (_, State::Closed) => Some("the log is closed: the broker is shutting down"),
            _ => self
                .truncations
                .front()
                .map(|_| "the log is being truncated"),
        };
        if let Some(message) = obstacle {
            return Err(ReadError::Offline(message.to_owned()));
        }
        let durable_start = self.data.durable_log_start();
        let (id, offsets) = (self.data.id(), &mut self.data.offsets);
        if to > offsets.high_watermark || to < Offset(0) {
            return Err(ReadError::OutOfRange {
                start: offsets.start,
                end: offsets.high_watermark,
            });
        }
        if to <= durable_start {
            io.notify(LogEvent::StartMoved(id, durable_start));
            return Ok(());
        }
        decision!(
            cx.out,
            self.data.identity.records(durable_start..to),
            "advances the log start",
            "a client, the leader or retention requests it",
            to,
            high_watermark = offsets.high_watermark,
            synced = offsets.synced
        );
        let deleted = offsets.start..offsets.start.max(to);
        offsets.start = deleted.end;
        if let Some(tier) = &mut self.data.tier {
            tier.start = tier.start.max(to);
        }
        match self.data.offsets.start_awaits_sync() {
            true => self.schedule_sync(cx, io),
            false => io.signal(Signal::WriteCheckpoint(
                self.dir(),
                CheckpointKind::StartOffsets,
                id,
            )),
        }
        // A segment has one finding, which may hide later ones.
        if self.data.corruption.is_found_in(deleted.clone()) {
            self.data.corruption.suspect(vec![deleted.end]);
            self.attend_to_corruption(cx, io);
            self.probe_start(cx, io);
        }
        Ok(())
    }
}

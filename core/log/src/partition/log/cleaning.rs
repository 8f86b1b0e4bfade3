//! Starts and ends a log's cleaning passes. Of a pass, only each swap is a structural change.

use std::time::Duration;

use trialog_base::event::{CleanerEvent, Event};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::state::{Change, Cleanup, Log, State};
use crate::disk::{Io, LogPlan, Purpose, Signal};
use crate::format::checkpoint::CheckpointKind;
use crate::instrumentation::Mutant;
use crate::partition::cleaning::{CleaningInput, Outcome, Pass, dirty_section, exceeds_max_lag};
use crate::partition::durable::DurableLog;
use crate::partition::rolling;

/// A failed pass is retried after this many `log.cleaner.backoff.ms`. The disk may have space by then, or retention may have removed the damage.
const BACKOFFS_AFTER_FAILURE: u64 = 20;

impl Log {
    pub fn is_cleaning(&self) -> bool {
        self.cleaning.is_some()
    }

    fn may_be_cleaned(&self, cx: &mut Cx<'_>, io: &Io) -> bool {
        let is_ready = self.state == State::Online
            && !self.is_cleaning()
            && matches!(self.change, None | Some(Change::Roll | Change::Rollback))
            && self.cleanup != Cleanup::Unconfigured
            && self.truncations.is_empty()
            && !self.data.has_hole()
            && !self.is_recording_corruption(io)
            && self.cleaning_retry.is_none_or(|at| at <= cx.now.mono)
            && io.is_running(self.dir());
        mutate!(cx.mutants, Mutant::CleanDuringMove if is_ready && self.is_moving => return true);
        is_ready && !self.is_moving
    }

    /// Rolls the active segment once it exceeds `max.compaction.lag.ms`. No pass touches it before
    /// the roll, and an idle partition has no write that would roll it. KIP-354.
    ///
    /// A backfill exceeds the lag as it arrives. So this rolls at most once within that time, or
    /// each of the cleaner's checks would start a pass over the entire log.
    pub fn roll_overdue_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let config = &self.data.config;
        let is_overdue = config.compact
            && (self.data.segments.last()).is_some_and(|active| {
                active.size > 0 && exceeds_max_lag(config, active, cx.expiry)
            });
        mutate!(cx.mutants, Mutant::KeepOverdueSegmentActive => let is_overdue = false);
        let lag = Duration::from_millis(config.max_compaction_lag_ms.unsigned_abs());
        if is_overdue
            && self.overdue_roll.is_none_or(|at| cx.now.mono - at >= lag)
            && self.change.is_none()
            && self.writer.disk_full().is_none()
            && self.may_be_cleaned(cx, io)
        {
            self.overdue_roll = Some(cx.now.mono);
            rolling::roll_in_memory(cx, io, &mut self.data);
            self.request_roll(cx, io);
        }
    }

    /// The dirty ratio in millionths, if the log needs a pass and could start one now.
    pub fn dirty_ratio(&self, cx: &mut Cx<'_>, io: &Io) -> Option<u32> {
        self.may_be_cleaned(cx, io)
            .then(|| dirty_section(DurableLog::of(&self.data), cx.expiry, cx.mutants))?
            .map(|section| section.ratio_ppm)
    }

    /// Starts a pass, if the log still needs one. [`Signal::CleaningEnded`] follows.
    pub fn start_cleaning(&mut self, cx: &mut Cx<'_>, io: &mut Io, replicated: Offset) {
        if self.may_be_cleaned(cx, io)
            && let Some(section) = dirty_section(DurableLog::of(&self.data), cx.expiry, cx.mutants)
        {
            let pass = Pass::start(cx, io, &self.data, section, replicated);
            self.cleaning = Some(pass);
        }
    }

    pub fn advance_cleaning(&mut self, cx: &mut Cx<'_>, io: &mut Io, input: CleaningInput) {
        let Some(pass) = &mut self.cleaning else {
            return;
        };
        let had_pending_swap = pass.pending_swap().is_some();
        if let Some(outcome) = pass.advance(cx, io, &mut self.data, input) {
            self.end_cleaning(cx, io, outcome);
        }
        if let Some(Change::Swap(base)) = self.change
            && !self
                .cleaning
                .as_ref()
                .is_some_and(|pass| pass.is_swapping())
        {
            self.note_sealed(base);
            self.end_change(cx, io);
            self.release_durable_segments(cx, io);
        }
        self.start_due_change(cx, io);
        if had_pending_swap {
            self.unpark_reads(cx, io);
        }
    }

    /// Starts the swap that a pass waits for, once no read uses its segments and no rebuilt index is
    /// being written.
    pub(super) fn start_swap_if_ready(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let id = self.data.id();
        let is_rebuilding = |purpose| matches!(purpose, Purpose::Log(_, LogPlan::IndexRebuilt(_)));
        let Some(swap) = self.imminent_swap() else {
            return;
        };
        let has_readers = self.reads.conflict_with(&swap);
        mutate!(cx.mutants, Mutant::SwapUnderReaders => let has_readers = false);
        if !has_readers && !io.plans_of(id).any(|plan| is_rebuilding(plan.purpose)) {
            self.begin_change(Change::Swap(swap.start));
            self.advance_cleaning(cx, io, CleaningInput::ReadersDone);
        }
    }

    fn end_cleaning(&mut self, cx: &mut Cx<'_>, io: &mut Io, outcome: Outcome) {
        self.cleaning = None;
        self.measure_again();
        io.signal(Signal::CleaningEnded {
            dir: self.dir(),
            progressed: matches!(outcome, Outcome::Cleaned(_)),
        });
        let path = self.data.identity.path(io);
        if matches!(outcome, Outcome::Corrupt(_)) {
            self.on_corrupt_batch(cx, io);
        }
        match outcome {
            Outcome::Cleaned(end) => {
                self.cleaning_retry = None;
                let checkpointed = &mut self.data.checkpointed;
                checkpointed.set(CheckpointKind::CleanerOffsets, Some(end));
            }
            Outcome::Skipped => {}
            Outcome::Failed(cause) | Outcome::Corrupt(cause) => {
                let delay_ms =
                    (io.config.cleaner.backoff_ms).saturating_mul(BACKOFFS_AFTER_FAILURE);
                let retry = Duration::from_millis(delay_ms.min(3_600_000));
                self.cleaning_retry = Some(cx.now.mono + retry);
                cx.out.event(Event::Cleaner(CleanerEvent::Failed {
                    log: self.data.identity.name(),
                    message: format!("{path}: {cause}"),
                    retry,
                }));
            }
            Outcome::SwapFailed(cause) => {
                let message = format!(
                    "{path}: a compacted segment could not replace the old ones: {cause}. Restart the node to complete this"
                );
                self.take_offline(cx, io, message);
            }
        }
        self.apply_retention(cx, io);
    }

    /// Whether a replicated batch may start at `base`, above the log end. If not, starts to permit gaps up to `limit`.
    pub fn permit_gap(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        base: Offset,
        limit: Offset,
    ) -> bool {
        let is_permitted = base <= self.data.gaps.limit;
        if !is_permitted && self.is_workable(io) {
            self.data.permit_gaps(cx, io, limit.max(base));
        }
        is_permitted
    }

    /// `limit` is `None` if the file could not be written.
    pub fn on_gaps_recorded(&mut self, cx: &mut Cx<'_>, io: &mut Io, limit: Option<Offset>) {
        self.data.gaps.on_written(limit);
        self.advance_cleaning(cx, io, CleaningInput::GapsRecorded);
    }
}

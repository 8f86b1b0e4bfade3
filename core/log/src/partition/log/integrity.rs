//! Damage that a log survives online: its holes, and its corrupt batches. The store's caller decides
//! whether another replica can replace this one.

use std::ops::Range;

use trialog_base::decision;
use trialog_base::event::Level;
use trialog_base::io::{Cx, Name};
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::state::{Cleanup, Log};
use crate::disk::{FileUse, Io, LogPlan, Purpose, Timer, files};
use crate::format::compacted;
use crate::format::journal_check::REMEDY;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::read::Goal;
use crate::types::LogEvent;

const CORRUPTION_RETRY_MS: u64 = 200;

/// The result of [`Log::scrub`].
pub enum Scrubbing {
    /// A read of about so many bytes has started.
    Started(u64),
    /// The previous read, or a change of the files, is in progress.
    Busy,
    Done,
}

impl Log {
    /// No replica has the records of the holes that end at or below `end`, so readers skip them.
    pub fn accept_holes(&mut self, cx: &mut Cx<'_>, io: &mut Io, end: Offset) {
        if !self.is_workable(io) {
            return;
        }
        let (data, mut inner_end) = (&mut self.data, None);
        for hole in data.holes.accept(end) {
            cx.out.mark(Mark::HoleAccepted);
            decision!(
                cx.out,
                data.identity.records(hole.offsets.clone()),
                "accepts a hole in its log",
                "no in-sync replica has these records",
                accepted_below = end,
                log_start = data.log_start()
            );
            if let Some(marker) = hole.marker() {
                io.ops.detach(cx, data.folder().unlink(marker.name()).op);
            }
            let (level, result) = if hole.offsets.end > data.log_start() {
                inner_end = inner_end.max(Some(hole.offsets.end));
                (
                    Level::Error,
                    "consumers skip them. If they had transaction markers, aborted records before them may be visible",
                )
            } else {
                (Level::Warn, "they count as deleted")
            };
            let lack = data.describe_hole(io, &hole.offsets);
            let message = format!("{lack}. No in-sync replica has them, so {result}");
            io.report(cx, level, message);
        }
        if let Some(end) = inner_end.filter(|end| *end > data.gaps.limit) {
            data.permit_gaps(cx, io, end);
        }
    }

    /// Takes the log offline if it lacks old records that another replica, which starts at
    /// `other_start`, still has. As a leader it would make that replica delete them.
    pub fn compare_start(&mut self, cx: &mut Cx<'_>, io: &mut Io, other_start: Offset) {
        let head = self.data.holes.head(self.data.log_start());
        if let Some(head) = head.filter(|head| other_start < head.end) {
            let lack = self.data.describe_hole(io, head);
            cx.out.mark(Mark::RotDetected);
            let message = format!("{lack}, and another replica has them. {REMEDY}");
            self.on_corruption(cx, io, message);
        }
    }

    /// A read or background work has met a corrupt batch. The log keeps serving its other records.
    ///
    /// The caller is notified each time, because another replica may have become able to lead.
    pub(super) fn on_corrupt_batch(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        mutate!(cx.mutants, Mutant::ReportDeletedCorruption => self.is_corrupt = true);
        io.notify(LogEvent::StorageChanged(self.data.id()));
        self.attend_to_corruption(cx, io);
    }

    pub fn on_corruption_timer(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.data.corruption.is_timer_set = false;
        self.attend_to_corruption(cx, io);
    }

    /// Records the findings for the next start, and verifies those of the previous one. What cannot
    /// start now is tried again later.
    pub(super) fn attend_to_corruption(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let suspected = (self.data.corruption).first_suspected(self.data.offsets.start);
        if !(suspected.is_some() || self.data.corruption.is_record_outdated)
            || !self.is_workable(io)
        {
            return;
        }
        if !std::mem::replace(&mut self.data.corruption.is_timer_set, true) {
            let timer = Timer::Corruption(self.data.id());
            io.schedule.after(cx, CORRUPTION_RETRY_MS, timer);
        }
        self.record_corruption(cx, io);
        if let Some(index) = suspected.and_then(|offset| self.data.segment_at(offset)) {
            let segment = &mut self.data.segments[index];
            if segment.scrub.is_none() {
                segment.select_for_scrub();
            }
            self.scrub(cx, io);
        }
    }

    fn record_corruption(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        // A cleaning pass writes the same file.
        let is_free = !self.is_cleaning()
            && !self.is_recording_corruption(io)
            && !self.is_held()
            && self.truncations.is_empty();
        if is_free && std::mem::take(&mut self.data.corruption.is_record_outdated) {
            mutate!(cx.mutants, Mutant::ForgetCorruptionAtRestart => return);
            let (folder, content) = (self.data.folder(), self.data.pass_results().encode());
            let stages = files::replace(cx, io, folder, compacted::FILE, content);
            self.data.run(cx, io, stages, LogPlan::CorruptionRecorded);
        }
    }

    pub(super) fn is_recording_corruption(&self, io: &Io) -> bool {
        io.has_plan(self.data.id(), LogPlan::CorruptionRecorded)
    }

    /// Selects the segments to scrub, by their base offsets.
    pub fn select_for_scrub(&mut self, is_due: impl Fn(Offset) -> bool) {
        if self.data.identity.is_metadata() || !self.is_serving() {
            return;
        }
        for segment in &mut self.data.segments {
            if segment.size > 0 && is_due(segment.base) {
                segment.select_for_scrub();
            }
        }
    }

    /// Verifies the next block of the selected segments.
    pub fn scrub(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> Scrubbing {
        // Without its configuration, the log cannot know whether it is compacted.
        if !self.is_workable(io) || self.cleanup == Cleanup::Unconfigured {
            return Scrubbing::Done;
        }
        let mut segments = self.data.created_segments().iter();
        let Some((base, scrub)) = segments.find_map(|next| Some((next.base, next.scrub?))) else {
            return Scrubbing::Done;
        };
        if self.parks_reads() || self.change.is_some() || self.reads.is_scrubbing() {
            return Scrubbing::Busy;
        }
        decision!(
            cx.out,
            self.data.identity.subject(),
            "scrubs a block",
            "its segment is due",
            segment = base,
            position = scrub.position,
            segment_bytes = scrub.size
        );
        self.start_read(cx, io, Goal::Scrub(scrub), base);
        let remaining = scrub.size.saturating_sub(scrub.position);
        Scrubbing::Started(io.config.scrub_block_bytes.min(remaining.into()))
    }

    /// The log's directory has, or no longer has, a file with records that a follower has set aside.
    pub fn note_tail_file(&mut self, file: Option<Name>) {
        self.data.tail_file = file;
    }

    /// Finds out whether the operator has removed that file.
    pub fn check_tail_file(&self, cx: &mut Cx<'_>, io: &mut Io) {
        const FIRST_BYTE: Range<u64> = 0..1;
        if let Some(file) = &self.data.tail_file
            && self.is_workable(io)
            && !self.is_moving
            && self.change.is_none()
            && !io
                .plans_of(self.data.id())
                .any(|plan| matches!(plan.purpose, Purpose::Log(_, LogPlan::Replaced(_))))
        {
            let (folder, purpose) = (self.data.folder(), FileUse::Tail(self.data.id()));
            io.read_file_part(cx, folder, file.clone(), FIRST_BYTE, purpose);
        }
    }
}

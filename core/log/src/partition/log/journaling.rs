//! Chooses how a log's new batches become durable: through the journal, or by writing through to the segment and syncing it.
//!
//! A journal entry starts at the log's durable end, so it repeats any batch whose segment sync is still in flight. The two paths can
//! therefore complete in any order without leaving a gap.

use trialog_base::decision;
use trialog_base::io::{Cx, DiskPriority};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::Parts;
use trialog_wire::ids::Offset;

use super::state::{Disposal, Log, State};
use crate::disk::{Io, LogPlan};
use crate::format::journal::{Digest, Entry, LogEnd};
use crate::instrumentation::{Mark, Mutant};

impl Log {
    /// Call after each append.
    pub(super) fn request_commit(&mut self, cx: &mut Cx<'_>, io: &mut Io, batch_bytes: usize) {
        let path = &mut io.volumes[self.dir()].commit_path;
        path.on_append(cx.now.mono, batch_bytes as u64);
        if !self.may_use_journal(cx.mutants) {
            return self.write_through(cx, io);
        }
        if batch_bytes as u64 >= path.bypass_bytes(&io.config) {
            if !path.gather(self.data.id(), batch_bytes as u64, &io.config) {
                self.write_through(cx, io);
            }
            return;
        }
        let volume = &mut io.volumes[self.dir()];
        volume.round_spacing.on_append(batch_bytes as u64);
        if !std::mem::replace(&mut self.awaits_journal, true) {
            volume
                .journal_queue
                .push_back((self.data.id(), cx.now.mono));
        }
    }

    /// The metadata log stays complete by itself, because operators copy it to recover a quorum. So does a log that a move copies.
    fn may_use_journal(&self, mutants: &mut Mutants) -> bool {
        let is_eligible = !self.data.identity.is_metadata()
            && !self.data.config.has_relaxed_flush()
            && self.truncations.is_empty()
            // A saturated count no longer voids the entries from before a truncation.
            && self.data.offsets.truncations < u32::MAX
            && self.writer.disk_full().is_none();
        mutate!(mutants, Mutant::MoveBeforeDrain if is_eligible && self.is_moving => return true);
        is_eligible && !self.is_moving
    }

    /// Adds the batches that are not durable to the `record` of a journal round, or else writes them through.
    /// The record takes at most `capacity` more bytes.
    pub fn commit_new_batches(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        record: Option<&mut Parts>,
        capacity: u64,
    ) -> Option<Entry> {
        self.awaits_journal = false;
        let first_buffered = self.writer.first_buffered();
        let record = record.filter(|_| {
            !self.sync.is_awaited(self.data.offsets.end)
                && self.is_serving()
                && self.may_use_journal(cx.mutants)
        });
        let start = self.data.offsets.durable;
        mutate!(cx.mutants, Mutant::JournalPastUnsyncedBatch
            => let start = start.max(first_buffered.unwrap_or_default()));
        let Some((record, entry)) =
            record.and_then(|record| Some((record, self.entry_from(io, start, capacity)?)))
        else {
            self.write_through(cx, io);
            return None;
        };
        if first_buffered > Some(start) {
            cx.out.mark(Mark::JournalOvertookSync);
        }
        for batch in self.data.tail.iter_from(start) {
            batch.add_to(record);
        }
        decision!(
            cx.out,
            self.data.identity.records(start..entry.log.end),
            "journals records",
            "they follow its durable ones",
            durable = self.data.offsets.durable
        );
        self.data.offsets.journaled = entry.log.end;
        Some(entry)
    }

    /// Describes the batches from `start` on, if the journal may take them.
    fn entry_from(&self, io: &Io, start: Offset, capacity: u64) -> Option<Entry> {
        let (offsets, active) = (&self.data.offsets, self.data.segments.last()?);
        // A segment's first batch is written through. Replay then never creates a file, and recovery never takes the log for empty.
        if start <= active.base || start == offsets.end || !self.data.tail.covers(start) {
            return None;
        }
        let bypass_bytes = io.volumes[self.dir()].commit_path.bypass_bytes(&io.config);
        let (mut len, mut digest) = (0, Digest::default());
        for batch in self.data.tail.iter_from(start) {
            len += batch.parts.len() as u64;
            if len >= bypass_bytes || len > capacity {
                return None;
            }
            digest.add(batch.base, batch.epoch, batch.crc);
        }
        let len = u32::try_from(len).ok()?;
        let position = active
            .size
            .checked_sub(len)
            .filter(|_| self.data.pending_rolls.is_empty())?;
        Some(Entry {
            log: self.end_at(offsets.end),
            start,
            segment: active.base,
            position,
            len,
            digest,
        })
    }

    /// An offset of this log, in the terms of the journal.
    pub fn end_at(&self, end: Offset) -> LogEnd {
        LogEnd {
            key: self.data.identity.key(),
            truncations: self.data.offsets.truncations,
            end,
        }
    }

    /// The round with an entry of this log is durable.
    pub fn on_journaled(&mut self, cx: &mut Cx<'_>, io: &mut Io, entry: LogEnd) {
        let before = self.data.offsets;
        if self.is_serving() && entry.truncations == before.truncations && entry.end <= before.end {
            decision!(
                cx.out,
                self.data.identity.records(before.durable..entry.end),
                "counts records as durable",
                "their journal round is synced",
                synced = before.synced
            );
            self.data.offsets.on_journal_synced(entry.end);
            self.report_durable(io, &before);
            // A larger write would be no cheaper.
            if self.writer.buffered_bytes() >= io.config.journal_bypass_bytes {
                self.fill_as(cx, io, DiskPriority::Writeback);
            }
        }
    }

    /// Writes all batches to their segments, and syncs those that are not durable.
    pub fn write_through(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if self.is_serving() {
            self.fill(cx, io);
            self.sync.note_awaited(self.data.offsets.end);
            self.schedule_sync(cx, io);
        }
    }

    /// Writes all batches to their segments, unless those below `end` are on their way.
    pub fn fill_below(&mut self, cx: &mut Cx<'_>, io: &mut Io, end: Offset) {
        if self
            .writer
            .first_buffered()
            .is_some_and(|first| first < end)
        {
            self.fill_as(cx, io, DiskPriority::Writeback);
        }
    }

    /// Writes all batches to their segments, for a producer or a change that waits.
    pub(super) fn fill(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let priority = if self.data.config.has_relaxed_flush() {
            DiskPriority::Bulk
        } else {
            DiskPriority::Bypass
        };
        self.fill_as(cx, io, priority);
    }

    fn fill_as(&mut self, cx: &mut Cx<'_>, io: &mut Io, priority: DiskPriority) {
        if !self.is_serving() {
            return;
        }
        let has_failed = io.has_failed(self.dir());
        mutate!(cx.mutants, Mutant::AppendToFailedDirectory => let has_failed = false);
        let may_write = !has_failed && !self.is_held();
        mutate!(cx.mutants, Mutant::WriteDuringMove
            if self.is_held() && self.writer.first_buffered().is_some()
            => let may_write = !has_failed);
        if may_write {
            self.writer.fill(cx, io, &self.data, priority);
        }
    }

    /// Writes and syncs the journaled batches below `end` in the background. Returns their end, for [`needs_journal`](Log::needs_journal).
    pub fn write_back(&mut self, cx: &mut Cx<'_>, io: &mut Io, end: Offset) -> LogEnd {
        let end = end.min(self.data.offsets.journaled);
        if self.is_serving() {
            self.fill_below(cx, io, end);
            self.sync.note_writeback(end);
            self.schedule_sync(cx, io);
        }
        self.end_at(end)
    }

    /// Whether recovery would need the journal for a record below `end`.
    pub fn needs_journal(&self, end: LogEnd, mutants: &mut Mutants) -> bool {
        let offsets = &self.data.offsets;
        let is_needed = !matches!(self.state, State::Deleted { .. })
            && offsets.truncations == end.truncations
            && offsets.synced < end.end.min(offsets.journaled);
        mutate!(mutants, Mutant::ReuseJournalBeforeSync if offsets.filled >= end.end
            => let is_needed = false);
        is_needed
    }

    /// Whether the log's directory is renamed to `-stray`, and an operator may put it back.
    pub fn is_set_aside(&self) -> bool {
        matches!(self.state, State::Deleted { disposal, .. } if disposal == Disposal::Keep)
    }

    /// Repeats the latest mark in the journal, because the file that has it may be recycled.
    pub fn repeat_mark(&self, io: &mut Io) {
        if let Some(mark) = self.last_mark {
            io.volumes[self.dir()].marks.insert(self.data.id(), mark);
        }
    }

    /// Has the journal record the synced offset.
    pub(super) fn mark_synced(&mut self, io: &mut Io) {
        self.last_mark = Some(self.end_at(self.data.offsets.synced));
        self.repeat_mark(io);
    }

    /// Call before the log goes out of service but keeps its files: they must get the batches that only the journal has.
    pub(super) fn save_journaled(&self, cx: &mut Cx<'_>, io: &mut Io) {
        let data = &self.data;
        if self.is_writable(io) && !data.offsets.is_drained() {
            let sync = data
                .folder()
                .sync_files(data.unsynced_files(data.offsets.journaled));
            data.run(
                cx,
                io,
                [self.writer.journaled_writes(data), vec![sync]],
                LogPlan::JournaledSaved,
            );
        }
    }

    pub fn on_journaled_saved(&mut self, io: &mut Io) {
        let offsets = &mut self.data.offsets;
        offsets.filled = offsets.filled.max(offsets.journaled);
        offsets.on_segments_synced(offsets.journaled);
        if !self.is_deleted() {
            self.mark_synced(io);
        }
    }
}

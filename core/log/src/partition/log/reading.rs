//! Serves reads from memory, and passes the others to the disk reader.

use std::ops::Range;

use trialog_base::decision;
use trialog_base::io::{Component, Cx};
use trialog_base::mutate;
use trialog_wire::ids::{FileId, Offset};

use super::state::{Change, Log};
use crate::disk::{Io, Signal};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::read::{Goal, Progress, ReadInput, Reads, Search};
use crate::types::{
    BLOCK_BYTES_MAX, LogEvent, LookupOutcome, Read, ReadError, ReadId, ReadOutcome, Records,
    TimestampQuery,
};

/// [`Log::bytes_between`] adds up at most this many segments.
const SUMMED_SEGMENTS_MAX: usize = 32;

impl Log {
    fn check_readable(&self, io: &Io) -> Result<(), ReadError> {
        let reason = io.failure(self.dir()).or(self.unavailable());
        reason.map_or(Ok(()), |message| {
            Err(ReadError::Offline(message.to_owned()))
        })
    }

    /// A hole above `from` may have had the result of a lookup, or markers that abort earlier records.
    fn check_no_hole(&self, cx: &mut Cx<'_>, io: &Io, from: Offset) -> Result<(), ReadError> {
        let hole = self.data.holes.above(from).next();
        mutate!(cx.mutants, Mutant::ReadAcrossHole => let hole = None);
        hole.map_or(Ok(()), |hole| {
            Err(ReadError::Offline(self.data.describe_hole(io, hole)))
        })
    }

    pub fn read(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        mut read: Read,
    ) -> Result<ReadOutcome, ReadError> {
        self.check_readable(io)?;
        let data = &self.data;
        let requested = read.from;
        let nothing = || Ok(ReadOutcome::Ready(Records::empty(requested)));
        if !self.is_recovering() {
            // The store serves remote offsets, unless the log is closing. OFFSET_OUT_OF_RANGE would make a consumer skip them.
            if data.is_remote(read.from) {
                return Err(ReadError::Stopping);
            }
            let start = data.offsets.start;
            mutate!(cx.mutants, Mutant::ServeDeletedRecords => let start = data.oldest_base());
            if read.from < start || read.from > data.offsets.end {
                return Err(data.out_of_range());
            }
            if read.from >= read.below.min(data.offsets.end) {
                return nothing();
            }
            self.check_no_hole(cx, io, read.from)?;
            if let Some(records) = data.tail.read(read) {
                self.report_read(
                    cx,
                    read,
                    &records,
                    "they are among its newest batches in memory",
                );
                return Ok(ReadOutcome::Ready(records));
            }
            if read.max_bytes > 0 {
                io.blocks.release(data.id(), requested);
            }
            read = io.blocks.skip_empty(data.id(), read);
            if let Some(records) = (io.blocks.read_segments(cx.mutants, data.id(), read))
                .or_else(|| data.tail.read(read))
            {
                self.report_read(cx, read, &records, "its block cache has them");
                if let Some(next) = read.after(&records) {
                    self.read_ahead(cx, io, next);
                }
                return Ok(ReadOutcome::Ready(records));
            }
        }
        // A fetch that has reached its byte limit still reads its remaining partitions.
        if (read.max_bytes == 0 && !read.at_least_one) || read.block_bytes_max == 0 {
            return nothing();
        }
        if io.is_stopping() && !self.is_recovering() {
            return Err(ReadError::Stopping);
        }
        if read.component == Component::Api
            && self.has_blocked_reads(io)
            && self.would_block(io, read.from)
        {
            return Err(self.stall_error(io));
        }
        if !self.parks_reads()
            && !read.is_direct
            && let Some(id) = self.reads.join_ahead(read)
        {
            cx.out.mark(Mark::ReadAheadJoined);
            return Ok(ReadOutcome::Later(id));
        }
        let segment = data
            .segment_at(read.from)
            .map_or(data.offsets.start, |index| data.segments[index].base);
        let segment = match self.is_recovering() {
            true => segment,
            false => data.skip_empty_segments(segment, &mut read),
        };
        Ok(ReadOutcome::Later(self.start_read(
            cx,
            io,
            Goal::Records(read),
            segment,
        )))
    }

    /// Reports a read from memory, unless it has returned nothing.
    #[inline]
    fn report_read(&self, cx: &mut Cx<'_>, read: Read, records: &Records, reason: &'static str) {
        if cx.out.decisions.is_enabled() && !records.parts.is_empty() {
            let offsets = &self.data.offsets;
            decision!(
                cx.out,
                self.data.identity.records(records.first..records.next),
                "reads records",
                reason,
                from = read.from,
                bound = read.below,
                log_start = offsets.start,
                high_watermark = offsets.high_watermark,
                synced = offsets.synced,
                end = offsets.end
            );
        }
    }

    pub fn has_blocked_reads(&self, io: &Io) -> bool {
        io.volumes[self.dir()]
            .blocked_logs
            .contains(&self.data.id())
    }

    /// Whether a read from `from` has to open a file, or would join a read that has not ended.
    fn would_block(&self, io: &Io, from: Offset) -> bool {
        let data = &self.data;
        let is_open = data.segment_at(from).is_some_and(|index| {
            let (segment, id) = (&data.segments[index], data.id());
            segment.file.is_some()
                && (segment.index.is_some()
                    || io.blocks.index(id, segment.base).is_some()
                    || io.blocks.position_after(id, segment.base, from).is_some())
        });
        !is_open || self.reads.is_ahead_at(from)
    }

    fn stall_error(&self, io: &Io) -> ReadError {
        ReadError::Offline(format!("{} has stalled", io.path(self.dir())))
    }

    /// Fails the reads of fetches with a number below `first_later`. False if there are none.
    pub fn abandon_fetch_reads(&mut self, io: &mut Io, first_later: u64) -> bool {
        let abandoned = self.reads.abandon_fetches(first_later);
        for id in &abandoned {
            io.notify(LogEvent::ReadDone(*id, Err(self.stall_error(io))));
        }
        !abandoned.is_empty()
    }

    /// Starts to load the block for the `next` read, so that the disk works while the last response is sent.
    fn read_ahead(&mut self, cx: &mut Cx<'_>, io: &mut Io, next: Read) {
        let data = &self.data;
        if self.check_readable(io).is_ok()
            && !self.has_blocked_reads(io)
            && !next.is_direct
            && io.is_running(self.dir())
            && !self.parks_reads()
            && (data.offsets.start..data.offsets.end).contains(&next.from)
            && !self.is_in_memory(io, next.from)
            && !self.reads.is_ahead_at(next.from)
            && let Some(index) = data.segment_at(next.from)
            && io
                .blocks
                .reserve(data.id(), next.from, cx.now.mono, io.cold_bytes())
        {
            // The read ahead stays at its offset, so that the next request finds the block.
            let read = Read {
                skips_empty: false,
                block_bytes_max: BLOCK_BYTES_MAX as u32,
                ..next
            };
            let id = self
                .reads
                .add_ahead(io, data, read, data.segments[index].base);
            self.advance_read(cx, io, id, ReadInput::Start);
        }
    }

    /// Reads the first batch for no reader, if its segment is corrupt below the log start. The
    /// damage may reach beyond the log start, and then still counts.
    pub(super) fn probe_start(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let (from, end) = (self.data.offsets.start, self.data.offsets.end);
        if let Some(index) = self.data.segment_at(from)
            && let segment = self.data.segments[index].base
            && self.data.corruption.is_found_in(segment..from)
            && from < end
            && !io.is_stopping()
            && !self.parks_reads()
        {
            let read = Read {
                from,
                max_bytes: 1,
                below: end,
                at_least_one: true,
                skips_empty: false,
                component: Component::Log,
                block_bytes_max: u32::MAX,
                is_direct: true,
            };
            let id = self.reads.add_ahead(io, &self.data, read, segment);
            self.advance_read(cx, io, id, ReadInput::Start);
        }
    }

    pub fn lookup_timestamp(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        query: TimestampQuery,
    ) -> Result<LookupOutcome, ReadError> {
        self.check_readable(io)?;
        if self.data.offsets.start >= query.below.min(self.data.offsets.end)
            && !self.is_recovering()
        {
            return Ok(LookupOutcome::Ready(None));
        }
        if io.is_stopping() {
            return Err(ReadError::Stopping);
        }
        self.check_no_hole(cx, io, self.data.offsets.start)?;
        let goal = Goal::Timestamp(Search::new(query));
        Ok(LookupOutcome::Later(self.start_read(
            cx,
            io,
            goal,
            self.data.oldest_base(),
        )))
    }

    /// See [`LogStore::uncache_from`](crate::LogStore::uncache_from).
    pub fn uncache_from(&mut self, cx: &mut Cx<'_>, io: &mut Io, from: Offset) {
        if self.is_serving() && from < self.data.offsets.end {
            self.data.uncache_from(cx, io, from);
        }
    }

    pub fn is_in_memory(&self, io: &Io, offset: Offset) -> bool {
        !self.is_recovering()
            && (self.data.tail.covers(offset)
                || io.blocks.block_of(self.data.id(), offset).is_some())
    }

    /// See [`LogStore::bytes_between`](crate::LogStore::bytes_between).
    pub fn bytes_between(&self, offsets: Range<Offset>) -> u64 {
        let (data, from) = (&self.data, offsets.start);
        if offsets.is_empty() {
            return 0;
        } else if self.is_recovering() || data.is_remote(from) {
            return u64::MAX;
        } else if from >= data.offsets.end {
            return 0;
        } else if data.tail.covers(from) {
            return data.tail.bytes_between(offsets);
        }
        let segments = &data.segments[data.segment_at(from).unwrap_or(0)..];
        if segments.len() > SUMMED_SEGMENTS_MAX {
            return u64::MAX;
        }
        let entry =
            (segments.first()).and_then(|first| first.index.as_ref()?.entry(first.base, from));
        let total: u64 = segments.iter().map(|segment| u64::from(segment.size)).sum();
        total.saturating_sub(entry.map_or(0, |(_, position)| position.into()))
    }

    pub(super) fn start_read(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        goal: Goal,
        segment: Offset,
    ) -> ReadId {
        let parked = match self.imminent_swap() {
            Some(swap) if self.truncations.is_empty() => goal.conflicts_with(segment, &swap),
            _ => self.parks_reads(),
        };
        let id = self.reads.add(io, &self.data, goal, segment, parked);
        self.advance_read(cx, io, id, ReadInput::Start);
        id
    }

    pub fn advance_read(&mut self, cx: &mut Cx<'_>, io: &mut Io, id: ReadId, input: ReadInput) {
        let swap = self.imminent_swap();
        match self.reads.advance(cx, io, &mut self.data, id, input, swap) {
            Progress::Nothing => {}
            Progress::Ended => self.on_read_ended(cx, io),
            Progress::Served(next) => {
                self.on_read_ended(cx, io);
                self.read_ahead(cx, io, next);
            }
            Progress::MaxTimestampLoaded => {
                self.on_read_ended(cx, io);
                io.signal(Signal::TimestampLoaded);
            }
            Progress::Rebuilt(waiting) => {
                self.on_read_ended(cx, io);
                self.poll_snapshot(cx, io);
                for id in waiting {
                    io.signal(Signal::IndexRebuilt(id));
                }
            }
            Progress::Corrupt(message) => self.on_corruption(cx, io, message),
            Progress::CorruptBatch { waiting, is_ahead } => {
                self.on_corrupt_batch(cx, io);
                // A probe must not start the next one.
                if !is_ahead {
                    self.probe_start(cx, io);
                }
                self.on_read_ended(cx, io);
                for id in waiting {
                    io.signal(Signal::IndexRebuilt(id));
                }
            }
            Progress::AccessDenied => self.on_access_denied(cx, io),
        }
    }

    fn on_read_ended(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.release_durable_segments(cx, io);
        self.start_due_change(cx, io);
        self.apply_retention(cx, io);
        self.attend_to_corruption(cx, io);
    }

    /// Starts the parked reads, unless they must still wait.
    pub(super) fn unpark_reads(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if !self.parks_reads() {
            for id in self.reads.ids() {
                self.advance_read(cx, io, id, ReadInput::Unpark);
            }
        }
    }

    pub fn reads(&self) -> &Reads {
        &self.reads
    }

    pub fn fail_read(&mut self, io: &mut Io, id: ReadId, error: &ReadError) {
        self.reads.fail(io, id, error);
    }

    /// See [`Reads::adopt_file`].
    pub fn adopt_file(&mut self, io: &mut Io, id: ReadId, file: FileId) -> bool {
        self.reads.adopt_file(io, &mut self.data, id, file)
    }

    /// Closes a rolled segment that was opened for reading. No read may be in progress.
    pub fn close_read_file(&mut self, cx: &mut Cx<'_>, io: &mut Io, base: Offset) {
        if !self.data.is_active(base)
            && !matches!(self.change, Some(Change::Swap(swapped)) if swapped == base)
            && let Some(segment) = self.data.segment_mut(base).filter(|segment| segment.sealed)
            && let Some(file) = segment.file.take()
        {
            io.ops.close(cx, file);
        }
    }
}

//! One read from disk: finds a position through the index, then reads and verifies blocks until it reaches its goal.

use std::ops::Range;

use bytes::Bytes;
use trialog_base::io::{Cx, DiskOp, Token};
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::work::{Job, JobResult, ScanRest, Scanned, TimestampTarget};
use trialog_wire::ids::{LeaderEpoch, Offset};

use super::goal::Goal;
use super::lookup::Search;
use super::offset_check::{LastBatch, OffsetCheck};
use crate::batch_list::{BlockBatch, part_of};
use crate::cache::Block;
use crate::config::BATCH_MAX;
use crate::config::BLOCK_BYTES_MIN;
use crate::disk::{FileUse, Io, LogOp, Waiter};
use crate::format::index::{EntryCounts, IndexFiles, IndexKey, SegmentIndex};
use crate::format::names::{LOG, file_name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::segment::Scrub;
use crate::types::{FoundTimestamp, Read, ReadError, ReadId, Records};

/// Where a cursor stands after a step.
pub(super) enum Status {
    Waiting,
    Records(Result<Records, ReadError>),
    Found(Option<FoundTimestamp>),
    MaxTimestampLoaded,
    /// A rebuild has read all batches.
    EndOfSegment,
    /// The segment's indexes must be rebuilt first. See `Rebuild::is_wrong`.
    NeedsRebuild {
        is_wrong: bool,
    },
    /// There is no valid batch at this position, for this reason.
    Invalid(u64, &'static str),
    /// The log lacks these offsets, and nothing explains that.
    Hole(Range<Offset>),
    /// Where the scrubber continues; `None` if it has verified the segment.
    Scrubbed(Option<Scrub>),
    Failed(ReadError),
}

#[derive(Clone, Debug)]
pub(super) struct Cursor {
    id: ReadId,
    pub(super) goal: Goal,
    /// If `goal` is the [rest](Read::rest) of a read: that read, and its records so far.
    pub(super) collected: Option<(Read, Records)>,
    pub(super) segment: Offset,
    /// The position of the current block.
    pub(super) position: u64,
    /// The requested length of that block.
    requested: u64,
    block: Bytes,
    index_files: IndexFiles,
    /// The entries that are being loaded, if they are those that a partial index omits.
    loading: Option<EntryCounts>,
    /// Such entries have led to `position`.
    pub(super) used_omitted_entries: bool,
    check: OffsetCheck,
    confirmation: Option<Confirmation>,
    /// The end offset that the last batch of the block claims, if its CRC is wrong.
    pub(super) corrupt_end: Option<Offset>,
    /// No request waits for the records yet: the read only fills the cache.
    pub(super) is_ahead: bool,
    pub(super) job: Option<Token>,
    /// The read starts when the log's maintenance has ended.
    pub(super) parked: bool,
    /// The segments that the cleaner is about to replace, as of the current input.
    pub(super) swap: Option<Range<Offset>>,
}

/// The progress of the second look at a block whose last batch is [unconfirmed](LastBatch::Unconfirmed).
#[derive(Clone, Debug)]
enum Confirmation {
    /// The cursor reads the successor, and then returns to this position with this state.
    ReadingSuccessor(u64, OffsetCheck),
    /// The cursor reads the block again. The batches that end at or before this position are confirmed.
    Reached(u64),
}

impl Cursor {
    pub(super) fn new(id: ReadId, goal: Goal, segment: Offset, parked: bool) -> Cursor {
        Cursor {
            id,
            goal,
            collected: None,
            segment,
            position: 0,
            requested: 0,
            block: Bytes::new(),
            index_files: IndexFiles::default(),
            loading: None,
            used_omitted_entries: false,
            check: OffsetCheck::default(),
            confirmation: None,
            corrupt_end: None,
            is_ahead: false,
            job: None,
            parked,
            swap: None,
        }
    }

    pub(super) fn start(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> Status {
        match self.goal {
            _ if self.parked => Status::Waiting,
            Goal::MaxTimestamp
                if data
                    .segment(self.segment)
                    .is_some_and(|segment| segment.max.is_some()) =>
            {
                Status::NeedsRebuild { is_wrong: false }
            }
            Goal::MaxTimestamp => self.load_index(cx, io, data),
            Goal::Records(_) | Goal::Timestamp(_) | Goal::Rebuild(_) | Goal::Scrub(_) => {
                self.seek(cx, io, data)
            }
        }
    }

    /// Starts a parked read, on segments that may have changed.
    pub(super) fn unpark(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> Status {
        if !std::mem::take(&mut self.parked) {
            return Status::Waiting;
        }
        if let Some((read, _)) = self.collected.take() {
            self.goal = Goal::Records(read);
        }
        self.segment = match self.goal {
            Goal::Records(read) if data.is_remote(read.from) => {
                return Status::Failed(ReadError::Remote);
            }
            Goal::Records(read)
                if read.from < data.offsets.start || read.from > data.offsets.end =>
            {
                return Status::Failed(data.out_of_range());
            }
            Goal::Records(read) if read.from == data.offsets.end => {
                return Status::Records(Ok(Records::empty(read.from)));
            }
            Goal::Records(read) => data.segments[data.segment_at(read.from).unwrap_or(0)].base,
            Goal::Timestamp(_) | Goal::MaxTimestamp | Goal::Rebuild(_) => data.oldest_base(),
            Goal::Scrub(_) => return Status::Scrubbed(None),
        };
        self.seek(cx, io, data)
    }

    /// Finds the position to read. It is called again whenever an index has been loaded.
    pub(super) fn seek(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> Status {
        self.used_omitted_entries = false;
        self.check = OffsetCheck::default();
        self.confirmation = None;
        match self.goal {
            Goal::Records(read) => {
                match io.blocks.position_after(data.id(), self.segment, read.from) {
                    Some(position) => self.read_after(cx, io, data, read.from, position),
                    None => self.seek_offset(cx, io, data, read.from),
                }
            }
            Goal::Timestamp(search) => self.seek_timestamp(cx, io, data, search),
            Goal::MaxTimestamp => Status::MaxTimestampLoaded,
            Goal::Rebuild(_) => self.read_block(cx, io, data, 0, 0),
            Goal::Scrub(scrub) => {
                self.read_after(cx, io, data, scrub.next_offset, scrub.position.into())
            }
        }
    }

    /// Reads at `position`, where the preceding batch ends at offset `end`.
    fn read_after(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        end: Offset,
        position: u64,
    ) -> Status {
        self.check = OffsetCheck::after(end);
        self.read_block(cx, io, data, position, 0)
    }

    fn seek_offset(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        offset: Offset,
    ) -> Status {
        let key = IndexKey::Offset(offset.0.saturating_sub(self.segment.0));
        let Some(index) = self.index(io, data, key) else {
            return match io.blocks.position_before(data.id(), self.segment, offset) {
                Some((start, position)) => self.read_after(cx, io, data, start, position),
                None => self.load_index(cx, io, data),
            };
        };
        self.used_omitted_entries = data
            .partial_index(self.segment)
            .is_some_and(|index| index.omits(key));
        let entry = index.entry(self.segment, offset);
        self.check = OffsetCheck::at_entry(entry, offset);
        let position = entry.map_or(0, |(_, position)| u64::from(position));
        self.read_block(cx, io, data, position, 0)
    }

    fn seek_timestamp(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        mut search: Search,
    ) -> Status {
        // The high watermark may have passed the bound since the request, and the batches in between may have left memory.
        let below = search.query.below.max(data.offsets.high_watermark);
        mutate!(cx.mutants, Mutant::KeepLookupBound => let below = search.query.below);
        search.query.below = below;
        if let Some(unknown) = data.segments.iter().find(|segment| segment.max.is_none()) {
            self.segment = unknown.base;
            return self.load_index(cx, io, data);
        }
        let chosen = search.choose_segment(data);
        search.report(cx, data, &chosen);
        self.segment = match chosen {
            Ok(Some(segment)) => segment,
            Ok(None) => return Status::Found(None),
            Err(error) => return Status::Failed(error),
        };
        self.goal = Goal::Timestamp(search);
        let from = match search.query.target {
            TimestampTarget::AtLeast(timestamp) => {
                match self.index(io, data, IndexKey::Timestamp(timestamp)) {
                    Some(index) => index.offset_before(self.segment, timestamp),
                    None => return self.load_index(cx, io, data),
                }
            }
            TimestampTarget::Max => search.max_batch.unwrap_or(self.segment),
        };
        self.search_tail(cx, io, data, from)
            .unwrap_or_else(|| self.seek_offset(cx, io, data, from))
    }

    /// Continues a timestamp search in memory, if the tail reaches back to `from`.
    fn search_tail(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        from: Offset,
    ) -> Option<Status> {
        let Goal::Timestamp(search) = &mut self.goal else {
            return None;
        };
        if !data.tail.covers(from) {
            return None;
        }
        let bound = search.lower_bound(data.offsets.start);
        mutate!(cx.mutants, Mutant::FindDeletedRecord => let bound = search.lower_bound(Offset(0)));
        let Some(batch) = data
            .tail
            .iter_from(from)
            .find(|batch| search.matches(bound, batch.max_timestamp, batch.last))
        else {
            return Some(Status::Found(None));
        };
        search.examined = Some((batch.last, batch.epoch));
        let job = Job::FindTimestamp {
            block: batch.parts.to_bytes(),
            target: search.query.target,
            from: bound,
        };
        Some(self.start_job(cx, io, data, job))
    }

    /// The index entries that are best for `key`, if they are in memory.
    fn index<'a>(&self, io: &'a Io, data: &'a Contents, key: IndexKey) -> Option<&'a SegmentIndex> {
        let cached = || io.blocks.index(data.id(), self.segment);
        match &data.segment(self.segment)?.index {
            None => cached(),
            // More entries may have left memory since the files were read.
            Some(latest) if latest.omits(key) => cached()
                .filter(|cached| cached.reaches(key) || cached.counts() == latest.required()),
            Some(latest) => Some(latest),
        }
    }

    fn load_index(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> Status {
        self.loading = data.partial_index(self.segment).map(SegmentIndex::required);
        if self.loading.is_some() {
            cx.out.mark(Mark::OmittedIndexEntriesRead);
        }
        let start = EntryCounts::default();
        let end = self.loading.unwrap_or(start.map(|_| u32::MAX));
        for (suffix, part) in start.byte_ranges(end) {
            let (file, purpose) = (
                file_name(self.segment, suffix),
                FileUse::Index(self.id, suffix),
            );
            io.read_file_part(cx, data.folder(), file, part, purpose);
        }
        Status::Waiting
    }

    pub(super) fn on_index_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        suffix: &str,
        content: Option<Bytes>,
    ) -> Status {
        if !self.index_files.add(suffix, content) {
            return Status::Waiting;
        }
        // Another read has rebuilt the entries meanwhile.
        if self.loading.is_some() && data.partial_index(self.segment).is_none() {
            self.index_files = IndexFiles::default();
            return self.seek(cx, io, data);
        }
        let extent = data.end_of(self.segment).0 - self.segment.0;
        let Some(segment) = data.segment_mut(self.segment) else {
            return Status::Failed(data.out_of_range());
        };
        // The time index of a rolled segment ends with its maximum timestamp, unless its records have none.
        let is_complete = |index: &SegmentIndex| match self.loading {
            Some(entries) => index.counts() == entries,
            None => segment.size == 0 || segment.verified || index.last_time().is_some(),
        };
        let Some(index) = self
            .index_files
            .take(segment.size, extent)
            .filter(is_complete)
        else {
            return Status::NeedsRebuild { is_wrong: true };
        };
        if segment.max.is_none() {
            segment.load_max_timestamp(&index);
            mutate!(cx.mutants, Mutant::ForgetLoadedMaxTimestamp
                => segment.evicted_max = Default::default());
        }
        io.blocks
            .insert_index(data.id(), self.segment, index, io.cold_bytes());
        self.seek(cx, io, data)
    }

    /// Reads at least `len_min` bytes at `position`, opening the file first if needed. At the end of the segment, moves to the next.
    pub(super) fn read_block(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        position: u64,
        len_min: u64,
    ) -> Status {
        self.position = position;
        let new_file = io.ops.new_file();
        let Some(segment) = data.segment(self.segment) else {
            return Status::Failed(data.out_of_range());
        };
        let remaining = self.end_position(data, cx.mutants).saturating_sub(position);
        if remaining == 0 {
            return self.next_segment(cx, io, data);
        }
        let Some(file) = segment.file else {
            let open = data.folder().open(segment.name(LOG), new_file);
            io.ops
                .issue_for_log(cx, data.id(), LogOp::OpenSegment(self.id, new_file), open);
            return Status::Waiting;
        };
        // A large batch comes with its successor's base offset, which may be needed to confirm it.
        let with_successor = len_min + size_of::<Offset>() as u64;
        let block_bytes = match self.goal {
            Goal::Records(read) if len_min > read.block_bytes_max.into() => {
                return Status::Records(Err(ReadError::LargeBatch(len_min as u32)));
            }
            Goal::Records(read) => Read::block_bytes(read.max_bytes)
                .max(with_successor)
                .min(read.block_bytes_max.into()),
            Goal::Timestamp(_) | Goal::MaxTimestamp | Goal::Rebuild(_) => {
                BLOCK_BYTES_MIN.max(with_successor)
            }
            Goal::Scrub(_) => io.config.scrub_block_bytes.max(with_successor),
        };
        self.requested = remaining.min(block_bytes);
        let is_direct = self.goal.is_direct();
        mutate!(cx.mutants, Mutant::VerifyPageCache if is_direct => let is_direct = false);
        let op = DiskOp::Read {
            file,
            at: position,
            len: u32::try_from(self.requested).unwrap_or(u32::MAX),
            is_direct,
        };
        let waiter = Waiter::Log(data.id(), LogOp::Read(self.id));
        io.ops
            .issue_as(cx, self.goal.priority(), Some(data.id()), waiter, op);
        Status::Waiting
    }

    /// Where the cursor's part of the segment ends. A write in flight may be half done, so its
    /// batches are read from memory instead.
    fn end_position(&self, data: &Contents, mutants: &mut Mutants) -> u64 {
        u64::from(match (&self.goal, data.partial_index(self.segment)) {
            (Goal::Rebuild(rebuild), Some(index)) if rebuild.is_partial => index.first_position(),
            _ => data.segment(self.segment).map_or(0, |segment| {
                let size = segment.written_size();
                mutate!(mutants, Mutant::ReadWriteInFlight => let size = segment.size);
                size
            }),
        })
    }

    /// The offset at which the batches in the segment's file must end.
    fn end_offset(&self, data: &Contents) -> Offset {
        let end = data.end_of(self.segment);
        match data.segment(self.segment) {
            Some(segment) if segment.unwritten > 0 => end.min(data.offsets.filled),
            Some(_) | None => end,
        }
    }

    fn next_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> Status {
        let mut next = data.next_base(self.segment);
        let gap = self.goal.next_offset().zip(next);
        let hole = gap.map(|(from, base)| from..base).filter(|gap| {
            data.segment(self.segment)
                .is_some_and(|segment| segment.unwritten == 0)
                && data.is_hole(gap)
        });
        mutate!(cx.mutants, Mutant::ReadAcrossHole => let hole = None);
        if let Some(hole) = hole {
            return Status::Hole(hole);
        }
        if let (Some(base), Goal::Records(read)) = (&mut next, &mut self.goal) {
            *base = data.skip_empty_segments(*base, read);
        }
        let (next, from_memory) = match (next, &self.goal) {
            (_, Goal::Rebuild(_)) => return Status::EndOfSegment,
            (_, Goal::Scrub(_)) => return Status::Scrubbed(None),
            (None, Goal::Records(read)) => return Status::Records(Ok(Records::empty(read.from))),
            (None, _) => return Status::Found(None),
            (Some(next), Goal::Records(read)) => {
                let from = read.from.max(next);
                let records = data.tail.read(Read { from, ..*read });
                (next, records.map(|records| Status::Records(Ok(records))))
            }
            (Some(next), _) => (next, self.search_tail(cx, io, data, next)),
        };
        from_memory.unwrap_or_else(|| {
            // The swap has not waited for this read, which starts again afterwards.
            if let Some(swap) = &self.swap
                && !self.goal.conflicts_with(self.segment, swap)
                && swap.contains(&next)
            {
                self.parked = true;
                return Status::Waiting;
            }
            (self.segment, self.used_omitted_entries) = (next, false);
            self.check.enter_segment();
            self.confirmation = None;
            self.read_block(cx, io, data, 0, 0)
        })
    }

    pub(super) fn on_block(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        block: Bytes,
    ) -> Status {
        self.block = block.clone();
        self.start_job(cx, io, data, Job::Scan { block })
    }

    fn start_job(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, job: Job) -> Status {
        self.job = Some(io.ops.start_job(cx, data.id(), LogOp::Read(self.id), job));
        Status::Waiting
    }

    pub(super) fn on_job(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        result: JobResult,
    ) -> Status {
        self.job = None;
        match (result, &self.goal) {
            (JobResult::Scanned(scanned), _) => self.on_scanned(cx, io, data, &scanned),
            (JobResult::Found(found), &Goal::Timestamp(search)) => match found {
                Ok(Some((timestamp, offset))) => {
                    let epoch = search
                        .examined
                        .map_or(LeaderEpoch::NONE, |(_, epoch)| epoch);
                    let found = FoundTimestamp {
                        timestamp,
                        offset,
                        epoch,
                    };
                    Status::Found((offset < search.query.below).then_some(found))
                }
                Ok(None) if search.query.target == TimestampTarget::Max => Status::Found(None),
                // The batch's matching records are deleted, but a later batch may have one.
                Ok(None) => self.seek(cx, io, data),
                // The CRC is valid, so the batch arrived like this, and no other replica is better.
                Err(fault) => Status::Failed(ReadError::Damaged(fault.message)),
            },
            (
                JobResult::Found(_)
                | JobResult::ScannedEach(_)
                | JobResult::Validated(_)
                | JobResult::Unpacked(_)
                | JobResult::Listed(_)
                | JobResult::Planned(_)
                | JobResult::DeadLetters(_)
                | JobResult::Mapped(_)
                | JobResult::Matched(_)
                | JobResult::Cleaned(_),
                _,
            ) => Status::Waiting,
        }
    }

    fn on_scanned(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        scanned: &Scanned,
    ) -> Status {
        let block = std::mem::take(&mut self.block);
        let corrupt = scanned.batches.last().filter(|batch| !batch.crc_holds);
        self.corrupt_end = corrupt.map(|batch| batch.header.next_offset());
        if let Some(status) = self.verify(cx, io, data, &block, scanned) {
            return status;
        }
        let hole = self.goal.hole_in(data, scanned);
        mutate!(cx.mutants, Mutant::ReadAcrossHole => let hole = None);
        if let Some(hole) = hole {
            return Status::Hole(hole);
        }
        let valid = || scanned.batches.iter().filter(|batch| batch.crc_holds);
        if let Goal::Timestamp(search) = &mut self.goal {
            let from = search.lower_bound(data.offsets.start);
            if let Some(batch) = valid().find(|batch| {
                search.matches(from, batch.header.max_timestamp, batch.header.last_offset())
            }) {
                search.examined = Some((batch.header.last_offset(), batch.header.leader_epoch));
                let block = block.slice(batch.at as usize..batch.at as usize + batch.header.size());
                let job = Job::FindTimestamp {
                    block,
                    target: search.query.target,
                    from,
                };
                return self.start_job(cx, io, data, job);
            }
        }
        let mut consumed = 0;
        if let Some(last) = valid().next_back() {
            consumed = last.at as usize + last.header.size();
            if let Goal::Scrub(mut scrub) = self.goal {
                io.scrubbed_bytes += consumed as u64;
                mutate!(cx.mutants, Mutant::ScrubOneBlockAgain
                    if scrub.position > 0 && scrub.position + (consumed as u32) < scrub.size
                    => return Status::Scrubbed(Some(scrub)));
                scrub.position += consumed as u32;
                mutate!(cx.mutants, Mutant::ScrubOnlyFirstBlock if scrub.position < scrub.size
                    => return Status::Scrubbed(None));
                scrub.next_offset = last.header.next_offset();
                return Status::Scrubbed((scrub.position <= scrub.size).then_some(scrub));
            }
            self.goal.report_cached(cx, data, self.segment, scanned);
            self.cache_block(io, data, &block, consumed, scanned);
            if let Goal::Records(read) = &mut self.goal {
                *read = io.blocks.skip_empty(data.id(), *read);
                // The batch after the skipped ones may not be in the file yet.
                if let Some(records) = data.tail.read(*read) {
                    return Status::Records(Ok(records));
                }
            }
            if let Goal::Records(read) = self.goal
                && last.header.last_offset() >= read.from
            {
                let Some(records) = io.blocks.read(cx.mutants, data.id(), read) else {
                    return Status::Records(Err(ReadError::Damaged(
                        "the block was lost".to_owned(),
                    )));
                };
                let size = data
                    .segment(self.segment)
                    .map(|segment| u64::from(segment.size));
                if size == Some(self.position + consumed as u64)
                    && records.next == last.header.next_offset()
                {
                    return self.collect(cx, io, data, records);
                }
                return Status::Records(Ok(records));
            }
            if let Some(status) = self.search_tail(cx, io, data, last.header.next_offset()) {
                return status;
            }
        }
        let next = self.position + consumed as u64;
        let size = self.end_position(data, cx.mutants);
        if let Some(after) = corrupt.map(|batch| next + batch.header.size() as u64)
            && after < size
            && let Some(status) = self.pass_corrupt_batch(cx, io, data, after)
        {
            return status;
        }
        let has_shrunk = (block.len() as u64) < self.requested && consumed == 0;
        let defect = match scanned.rest {
            _ if corrupt.is_some() => "CRC mismatch",
            ScanRest::Damage { .. } => "expected the start of a batch",
            ScanRest::Short { need, .. } if need > u64::from(BATCH_MAX) => "invalid batch length",
            _ if has_shrunk => "the file is shorter than it was",
            ScanRest::Short { need, .. } if next + need > size => {
                "the file ends in the middle of a batch"
            }
            ScanRest::Short { need, .. } => return self.read_block(cx, io, data, next, need),
            ScanRest::Nothing => return self.read_block(cx, io, data, next, 0),
        };
        Status::Invalid(next, defect)
    }

    /// Continues at `position`, after a batch with a wrong CRC, if that is deleted, or is known and
    /// precedes the read. Its header proves nothing, so the next intact batch must confirm this.
    fn pass_corrupt_batch(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        position: u64,
    ) -> Option<Status> {
        let needed = match self.goal {
            Goal::Records(read) if data.is_damaged(self.segment) => read.from,
            Goal::Records(_) | Goal::Timestamp(_) | Goal::Scrub(_) => data.offsets.start,
            Goal::MaxTimestamp | Goal::Rebuild(_) => return None,
        };
        let end = self.corrupt_end.filter(|end| *end <= needed)?;
        if let Goal::Scrub(mut scrub) = self.goal {
            scrub.position = position as u32;
            scrub.next_offset = scrub.next_offset.max(end);
            return Some(Status::Scrubbed(Some(scrub)));
        }
        self.check = OffsetCheck::after_corrupt(end, needed, cx.mutants);
        Some(self.read_block(cx, io, data, position, 0))
    }

    /// The first offset that the cursor could not verify. If a reader fails, it is not a deleted one.
    pub(super) fn first_unreadable(&self, data: &Contents) -> Offset {
        let needed = match &self.goal {
            Goal::Rebuild(rebuild) => return rebuild.expected,
            Goal::Scrub(scrub) => return scrub.next_offset,
            Goal::Records(read) if self.position > 0 => read.from,
            Goal::Records(_) | Goal::Timestamp(_) | Goal::MaxTimestamp => self.segment,
        };
        let offset = self.check.known_end().unwrap_or(needed);
        offset.max(self.segment).max(data.offsets.start)
    }

    /// `records` end their segment. Continues in the next one if the read has a [rest](Read::rest).
    fn collect(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        records: Records,
    ) -> Status {
        let records = self.with_collected(records);
        if let Goal::Records(read) = self.goal
            && let Some(rest) = read.rest(&records)
            && self.swap.is_none()
        {
            self.collected = Some((read, records));
            self.goal = Goal::Records(rest);
            return self.next_segment(cx, io, data);
        }
        Status::Records(Ok(records))
    }

    /// Puts the collected records before `last`, and makes their read the goal again.
    pub(super) fn with_collected(&mut self, last: Records) -> Records {
        let Some((read, mut records)) = self.collected.take() else {
            return last;
        };
        self.goal = Goal::Records(read);
        records.extend(last);
        records
    }

    /// Whether it reads ahead from `from`.
    pub(super) fn is_ahead_at(&self, from: Offset) -> bool {
        self.is_ahead && matches!(self.goal, Goal::Records(ahead) if ahead.from == from)
    }

    /// Verifies the offsets of a block's intact batches. Returns `None` if the cursor may use them.
    fn verify(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        block: &[u8],
        scanned: &Scanned,
    ) -> Option<Status> {
        let (before, position) = (self.check.clone(), self.position);
        let segment = self.segment..self.end_offset(data);
        let last_batch = match self.check.verify(data, segment, scanned, cx.mutants) {
            Ok(last_batch) => last_batch,
            Err((at, defect)) => return Some(Status::Invalid(position + u64::from(at), defect)),
        };
        mutate!(cx.mutants, Mutant::TrustLastBatchOfBlock => let last_batch = LastBatch::Confirmed);
        if let Goal::Rebuild(rebuild) = &mut self.goal {
            let added = rebuild.add_block(cx, data, position, scanned);
            return added.err().map(|(at, defect)| Status::Invalid(at, defect));
        }
        if let Some(Confirmation::ReadingSuccessor(start, check)) = &self.confirmation {
            // An intact successor has passed the check above, and a corrupt one proves nothing.
            let is_incomplete =
                scanned.batches.is_empty() && matches!(scanned.rest, ScanRest::Short { .. });
            if is_incomplete && !before.fits_successor(block) {
                return None;
            }
            let start = *start;
            self.check = check.clone();
            self.confirmation = Some(Confirmation::Reached(position));
            return Some(self.read_block(cx, io, data, start, 0));
        }
        let last = scanned.batches.iter().rfind(|batch| batch.crc_holds)?;
        let len = last.at as usize + last.header.size();
        let end = position + len as u64;
        if last_batch == LastBatch::Confirmed || self.check.fits_successor(&block[len..]) {
            return None;
        }
        if matches!(self.confirmation, Some(Confirmation::Reached(confirmed)) if end <= confirmed) {
            return None;
        }
        // The end of the segment has the role of the successor for its last batch.
        if end >= self.end_position(data, cx.mutants) {
            return None;
        }
        self.confirmation = Some(Confirmation::ReadingSuccessor(position, before));
        Some(self.read_block(cx, io, data, end, 0))
    }

    /// Caches the first `len` bytes of the block, which hold at least one valid batch.
    fn cache_block(
        &self,
        io: &mut Io,
        data: &Contents,
        block: &Bytes,
        len: usize,
        scanned: &Scanned,
    ) {
        let first = scanned.batches[0].header.base_offset;
        let from = match self.goal {
            Goal::Records(read) => read.from.min(first),
            Goal::Timestamp(_) | Goal::MaxTimestamp => first,
            Goal::Rebuild(_) | Goal::Scrub(_) => return,
        };
        let batches = scanned
            .batches
            .iter()
            .filter(|batch| batch.crc_holds)
            .map(BlockBatch::from);
        let block = Block {
            id: io.ops.new_id(),
            log: data.id(),
            segment: self.segment,
            data: part_of(block, 0..len, 2),
            batches: batches.collect(),
            from,
            position: self.position,
        };
        io.blocks.insert_block(block, io.cold_bytes());
    }
}

//! The reads of one log that are in progress.
//!
//! When a read finds invalid data, the index that led there is suspected first, and rebuilt. If the batches themselves are corrupt, only
//! that read fails, as in Kafka. The metadata log goes offline instead.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_base::decision;
use trialog_base::event::Level;
use trialog_base::io::{Component, Cx, DiskDone, DiskError};
use trialog_base::mutate;
use trialog_base::work::JobResult;
use trialog_wire::ids::{FileId, Offset};

use super::cursor::{Cursor, Status};
use super::goal::Goal;
use super::rebuild::Rebuild;
use crate::disk::{DiskResult, FileError, FileResult, Io, Signal};
use crate::format::journal_check::REMEDY;
use crate::format::names::{LOG, file_name};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::holes::Cause;
use crate::partition::segment::Scrub;
use crate::types::{LogEvent, Read, ReadError, ReadId};

#[derive(Clone, Debug, Default)]
pub struct Reads(BTreeMap<ReadId, Cursor>);

/// An input that advances a read.
pub enum ReadInput {
    Start,
    Unpark,
    IndexRebuilt,
    /// An index file, by its suffix.
    IndexFile(&'static str, FileResult),
    /// A segment was opened, or a block was read.
    Disk(DiskResult),
    Job(JobResult),
    /// The result is no longer needed. A read that is using a file still runs to its end.
    Cancel,
}

/// The log's next action after a read has advanced.
pub enum Progress {
    Nothing,
    /// The read no longer uses the log's files.
    Ended,
    /// The read has ended with records. Holds the read that would continue after them.
    Served(Read),
    /// The read has ended, and retention has its timestamp.
    MaxTimestampLoaded,
    /// The rebuild of the indexes has ended, and these reads can resume.
    Rebuilt(Vec<ReadId>),
    /// The log must go offline, with this message.
    Corrupt(String),
    /// The read has ended at a corrupt batch.
    CorruptBatch {
        /// If it was a rebuild, these reads resume without the new indexes.
        waiting: Vec<ReadId>,
        is_ahead: bool,
    },
    AccessDenied,
}

impl Reads {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, id: ReadId) -> bool {
        self.0.contains_key(&id)
    }

    pub fn ids(&self) -> Vec<ReadId> {
        self.0.keys().copied().collect()
    }

    pub fn are_all_parked(&self) -> bool {
        self.0.values().all(|cursor| cursor.parked)
    }

    /// Whether a read in progress keeps the segments in `swap` from being replaced.
    pub fn conflict_with(&self, swap: &Range<Offset>) -> bool {
        let mut running = self.0.values().filter(|cursor| !cursor.parked);
        running.any(|cursor| cursor.goal.conflicts_with(cursor.segment, swap))
    }

    /// Whether a read is in segment `base` or an earlier one.
    pub fn use_segments_up_to(&self, base: Offset) -> bool {
        self.0.values().any(|cursor| cursor.segment <= base)
    }

    /// The read that loads a timestamp for retention.
    pub fn for_retention(&self) -> Option<ReadId> {
        self.0
            .iter()
            .find_map(|(id, cursor)| matches!(cursor.goal, Goal::MaxTimestamp).then_some(*id))
    }

    pub fn is_scrubbing(&self) -> bool {
        let mut goals = self.0.values().map(|cursor| &cursor.goal);
        goals.any(|goal| matches!(goal, Goal::Scrub(_)))
    }

    /// Registers a read, which then needs [`ReadInput::Start`].
    pub fn add(
        &mut self,
        io: &mut Io,
        data: &Contents,
        goal: Goal,
        segment: Offset,
        parked: bool,
    ) -> ReadId {
        let component = match goal {
            Goal::Records(read) => read.component,
            Goal::Timestamp(_) => Component::Api,
            Goal::MaxTimestamp | Goal::Rebuild(_) | Goal::Scrub(_) => Component::Log,
        };
        let id = ReadId {
            nth: io.ops.new_id(),
            component,
            log: Some(data.id()),
        };
        self.0.insert(id, Cursor::new(id, goal, segment, parked));
        id
    }

    /// Registers a read that only fills the cache. It then needs [`ReadInput::Start`].
    pub fn add_ahead(
        &mut self,
        io: &mut Io,
        data: &Contents,
        read: Read,
        segment: Offset,
    ) -> ReadId {
        let id = self.add(io, data, Goal::Records(read), segment, false);
        self.0.entry(id).and_modify(|cursor| cursor.is_ahead = true);
        id
    }

    pub fn is_ahead_at(&self, from: Offset) -> bool {
        self.0.values().any(|cursor| cursor.is_ahead_at(from))
    }

    /// Gives `read` the result of a read ahead from the same offset, if one is in progress.
    pub fn join_ahead(&mut self, read: Read) -> Option<ReadId> {
        let (id, cursor) = self
            .0
            .iter_mut()
            .find(|(id, cursor)| id.component == read.component && cursor.is_ahead_at(read.from))?;
        cursor.goal = Goal::Records(read);
        cursor.collected = None;
        cursor.is_ahead = false;
        Some(*id)
    }

    /// Turns the reads of fetches with a number below `first_later` into reads ahead, and returns them. They still use the log's files.
    pub fn abandon_fetches(&mut self, first_later: u64) -> Vec<ReadId> {
        let mut abandoned = Vec::new();
        for (id, cursor) in &mut self.0 {
            let is_awaited = matches!(cursor.goal, Goal::Records(_)) && !cursor.is_ahead;
            if is_awaited && id.component == Component::Api && id.nth < first_later {
                cursor.is_ahead = true;
                abandoned.push(*id);
            }
        }
        abandoned
    }

    /// Gives the segment a file that was opened for a read. Returns false if the file is not needed any more.
    pub fn adopt_file(&self, io: &mut Io, data: &mut Contents, id: ReadId, file: FileId) -> bool {
        let log = data.id();
        let segment = self
            .0
            .get(&id)
            .and_then(|cursor| data.segment_mut(cursor.segment));
        let Some(segment) = segment.filter(|segment| segment.file.is_none()) else {
            return false;
        };
        segment.file = Some(file);
        io.blocks.open_files.push_back((log, segment.base));
        true
    }

    /// A read of records is parked before it enters `swap`, the segments that the cleaner is replacing.
    pub fn advance(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        id: ReadId,
        input: ReadInput,
        swap: Option<Range<Offset>>,
    ) -> Progress {
        let Some(cursor) = self.0.get_mut(&id) else {
            return Progress::Nothing;
        };
        cursor.swap = swap;
        let position = cursor.position;
        let status = match input {
            ReadInput::Start => cursor.start(cx, io, data),
            ReadInput::Unpark => cursor.unpark(cx, io, data),
            ReadInput::IndexRebuilt => cursor.seek(cx, io, data),
            // The log is intact, and a retry may find a free descriptor.
            ReadInput::IndexFile(_, Err(FileError::Disk(error @ DiskError::TooManyOpen)))
            | ReadInput::Disk(Err(error @ DiskError::TooManyOpen)) => Status::Failed(
                ReadError::Offline(format!("{}: {error}", data.identity.path(io))),
            ),
            ReadInput::IndexFile(suffix, result) => {
                cursor.on_index_file(cx, io, data, suffix, result.ok().flatten())
            }
            ReadInput::Disk(Ok(DiskDone::Read(block))) => cursor.on_block(cx, io, data, block),
            ReadInput::Disk(Ok(_)) => cursor.read_block(cx, io, data, position, 0),
            ReadInput::Disk(Err(DiskError::Denied)) => return Progress::AccessDenied,
            ReadInput::Disk(Err(error)) => {
                let (base, was_damaged) = (cursor.segment, data.is_damaged(cursor.segment));
                let progress =
                    self.report_corruption(cx, io, data, id, position, &error.to_string());
                // The error may be transient, which a scrub of the segment shows.
                if !was_damaged && !data.identity.is_metadata() {
                    data.corruption.suspect(vec![base.max(data.offsets.start)]);
                }
                return progress;
            }
            ReadInput::Job(result) => cursor.on_job(cx, io, data, result),
            ReadInput::Cancel if cursor.job.is_some() => {
                self.remove(io, id);
                return Progress::Ended;
            }
            ReadInput::Cancel => Status::Waiting,
        };
        self.apply(cx, io, data, id, status)
    }

    fn apply(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        id: ReadId,
        status: Status,
    ) -> Progress {
        match status {
            Status::Waiting => Progress::Nothing,
            Status::Records(_) if self.0[&id].is_ahead => {
                self.remove(io, id);
                Progress::Ended
            }
            Status::Records(result) => {
                let cursor = self.0.get_mut(&id).expect("the read is in progress");
                let result = result.map(|last| cursor.with_collected(last));
                if let (Goal::Records(read), Ok(records)) = (&cursor.goal, &result) {
                    decision!(
                        cx.out,
                        data.identity.records(records.first..records.next),
                        "reads records from disk",
                        "no cache has them",
                        from = read.from,
                        bound = read.below,
                        bytes = records.parts.len(),
                        segment = cursor.segment,
                        log_start = data.offsets.start,
                        high_watermark = data.offsets.high_watermark
                    );
                }
                let next = match (&cursor.goal, &result) {
                    (Goal::Records(read), Ok(records)) => read.after(records),
                    _ => None,
                };
                let ended = self.finish(io, id, LogEvent::ReadDone(id, result));
                next.map_or(ended, Progress::Served)
            }
            Status::Found(found) => self.finish(io, id, LogEvent::LookupDone(id, Ok(found))),
            Status::MaxTimestampLoaded => {
                self.remove(io, id);
                Progress::MaxTimestampLoaded
            }
            Status::EndOfSegment => match self.remove(io, id) {
                Some(Goal::Rebuild(rebuild)) => Progress::Rebuilt(rebuild.install(cx, io, data)),
                _ => Progress::Ended,
            },
            Status::NeedsRebuild { .. } if data.is_damaged(self.0[&id].segment) => {
                let defect = "its indexes cannot be rebuilt";
                if !matches!(self.0[&id].goal, Goal::MaxTimestamp) {
                    return self.report_corruption(cx, io, data, id, 0, defect);
                }
                // The end of a read repeats the decision of retention, which would start this read
                // again.
                self.fail(io, id, &ReadError::Damaged(defect.to_owned()));
                Progress::Nothing
            }
            Status::Invalid(position, defect) if data.is_damaged(self.0[&id].segment) => {
                self.report_corruption(cx, io, data, id, position, defect)
            }
            Status::NeedsRebuild { is_wrong } => self.await_rebuild(cx, io, data, id, is_wrong),
            Status::Invalid(position, defect) => {
                let cursor = &self.0[&id];
                let are_entries_suspect = cursor.used_omitted_entries;
                mutate!(cx.mutants, Mutant::TrustOmittedIndexEntries
                    => let are_entries_suspect = false);
                if are_entries_suspect {
                    return match data.partial_index(cursor.segment) {
                        Some(_) => self.await_rebuild(cx, io, data, id, true),
                        // Another read has rebuilt them meanwhile.
                        None => {
                            io.signal(Signal::IndexRebuilt(id));
                            Progress::Nothing
                        }
                    };
                }
                let is_index_suspect = data
                    .segment(cursor.segment)
                    .is_some_and(|segment| segment.sealed && !segment.verified);
                if is_index_suspect && !matches!(cursor.goal, Goal::Rebuild(_) | Goal::Scrub(_)) {
                    self.await_rebuild(cx, io, data, id, true)
                } else {
                    self.report_corruption(cx, io, data, id, position, defect)
                }
            }
            Status::Scrubbed(next) => {
                let cursor = &self.0[&id];
                if let (None, Goal::Scrub(scrub)) = (next, &cursor.goal) {
                    let start = cursor.segment.max(data.offsets.start);
                    data.corruption.remove(start..scrub.next_offset);
                }
                set_scrub(data, cursor.segment, next);
                self.remove(io, id);
                Progress::Ended
            }
            Status::Hole(offsets) => {
                set_scrub(data, self.0[&id].segment, None);
                let error = ReadError::Offline(data.describe_hole(io, &offsets));
                data.add_hole(cx, io, offsets, Cause::Unknown);
                io.notify(LogEvent::StorageChanged(data.id()));
                self.fail(io, id, &error);
                Progress::Ended
            }
            Status::Failed(error) => {
                self.fail(io, id, &error);
                Progress::Nothing
            }
        }
    }

    fn rebuild_of(&mut self, segment: Offset) -> Option<&mut Rebuild> {
        self.0
            .values_mut()
            .find_map(|cursor| match &mut cursor.goal {
                Goal::Rebuild(rebuild) if cursor.segment == segment => Some(&mut **rebuild),
                _ => None,
            })
    }

    fn await_rebuild(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        id: ReadId,
        is_wrong: bool,
    ) -> Progress {
        let segment = self.0[&id].segment;
        if let Some(rebuild) = self.rebuild_of(segment) {
            rebuild.is_wrong |= is_wrong;
            rebuild.waiting.push(id);
            return Progress::Nothing;
        }
        let rebuild = Rebuild::new(cx, data, segment, id, is_wrong);
        if is_wrong {
            rebuild.warn(cx, io, data);
        }
        let rebuild = self.add(io, data, Goal::Rebuild(Box::new(rebuild)), segment, false);
        // A rebuild never leaves its segment, so it cannot enter a swap.
        self.advance(cx, io, data, rebuild, ReadInput::Start, None)
    }

    fn report_corruption(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
        id: ReadId,
        position: u64,
        defect: &str,
    ) -> Progress {
        let cursor = self.0.get_mut(&id).expect("the read is in progress");
        let (base, offset) = (cursor.segment, cursor.first_unreadable(data));
        let is_ahead = cursor.is_ahead;
        let (path, file) = (data.identity.path(io), file_name(base, LOG));
        let message = format!(
            "{path}/{file} is damaged at byte {position}, at or after offset {offset}: {defect}. Check the disk. {REMEDY}"
        );
        let error = ReadError::Damaged(message.clone());
        cx.out.mark(Mark::RotDetected);
        let goes_offline = data.identity.is_metadata();
        mutate!(cx.mutants, Mutant::TakeLogOfflineAtCorruptBatch
            if !matches!(cursor.goal, Goal::Scrub(_))
            => let goes_offline = true);
        if goes_offline {
            self.fail(io, id, &error);
            return Progress::Corrupt(message);
        }
        if let Some(offset) = data.add_corruption(cx, io, base, offset) {
            let segment_end = data.end_of(base);
            let end = (cursor.corrupt_end).filter(|end| offset < *end && *end < segment_end);
            let mut message =
                format!("{message}. Until then, only the reads that need this batch fail");
            if data.config.delete {
                let end = end.unwrap_or(segment_end);
                message += &format!(". Deleting the records below offset {end} also removes it");
            }
            io.report(cx, Level::Error, message);
        }
        match &mut cursor.goal {
            Goal::Rebuild(rebuild) => {
                let waiting = std::mem::take(&mut rebuild.waiting);
                self.remove(io, id);
                return Progress::CorruptBatch { waiting, is_ahead };
            }
            Goal::Scrub(_) => set_scrub(data, base, None),
            Goal::Records(_) if is_ahead => {}
            Goal::Records(_) | Goal::Timestamp(_) => data.corruption.note_failed_read(),
            Goal::MaxTimestamp => {}
        }
        // The records of the preceding segments are intact, and only the next read must fail.
        if let Some((_, records)) = cursor.collected.take().filter(|_| !is_ahead) {
            self.finish(io, id, LogEvent::ReadDone(id, Ok(records)));
        } else {
            self.fail(io, id, &error);
        }
        let waiting = Vec::new();
        Progress::CorruptBatch { waiting, is_ahead }
    }

    fn finish(&mut self, io: &mut Io, id: ReadId, result: LogEvent) -> Progress {
        self.remove(io, id);
        io.notify(result);
        Progress::Ended
    }

    pub fn fail(&mut self, io: &mut Io, id: ReadId, error: &ReadError) {
        let is_ahead = self.0.get(&id).is_some_and(|cursor| cursor.is_ahead);
        match self.remove(io, id).zip(id.log).filter(|_| !is_ahead) {
            Some((Goal::Records(_), _)) => io.notify(LogEvent::ReadDone(id, Err(error.clone()))),
            Some((Goal::Timestamp(_), _)) => {
                io.notify(LogEvent::LookupDone(id, Err(error.clone())))
            }
            Some((Goal::MaxTimestamp, log)) => io.signal(Signal::TimestampUnavailable(log)),
            Some((Goal::Rebuild(rebuild), _)) => {
                for waiting in rebuild.waiting {
                    self.fail(io, waiting, error);
                }
            }
            Some((Goal::Scrub(_), _)) | None => {}
        }
    }

    fn remove(&mut self, io: &mut Io, id: ReadId) -> Option<Goal> {
        let cursor = self.0.remove(&id)?;
        if let Some(job) = cursor.job {
            io.ops.cancel_job(job);
        }
        Some(cursor.goal)
    }
}

/// Sets where the scrubber continues in segment `base`; `None` if it has finished there.
fn set_scrub(data: &mut Contents, base: Offset, next: Option<Scrub>) {
    let offsets = data.span_of(base);
    if let Some(segment) = data.segment_mut(base) {
        segment.scrub = next;
    }
    if next.is_none() {
        data.corruption.resolve_suspicion(offsets);
    }
}

//! Reads one segment of a stray in excerpts, and deletes it on request once all are released.
//! Before that, it can read the later segments, whose tombstones and markers may decide about this one.
//!
//! The segment may be corrupt. The intact batches behind a corrupt one may still be the last copies
//! of their records, so the reader searches for the next batch instead of giving up on the rest.
//!
//! A deletion is not synced: a segment that returns after a power loss is examined again.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_base::io::{Cx, DiskDone, DiskError, DiskOp, Name};
use trialog_base::mutate;
use trialog_base::work::clean::{InvalidBatch, MatchKeys, Matched};
use trialog_base::work::{Job, ScanRest, Scanned, ScannedBatch};
use trialog_wire::batch::HEADER_LEN;
use trialog_wire::ids::{FileId, LeaderEpoch, Offset};

use super::listing::{Listed, Listing, SegmentFile, TEMPORARY};
use super::types::{Excerpt, Stray, StrayEvent, StrayId};
use crate::disk::{DiskResult, Io, Step, StrayOp, Waiter, files};
use crate::format::names::{SEGMENT_FILES, TAIL_FILE_PREFIX, file_name, name};
use crate::instrumentation::Mutant;
use crate::verdict::{Culprit, PossibleShift};

const BLOCK_BYTES: usize = 1 << 20;
/// A longer batch has a corrupt length.
const BATCH_BYTES_MAX: u64 = 256 << 20;
/// A longer rest of a segment is not copied to a tail file.
const TAIL_BYTES_MAX: u64 = 4 << 20;
/// The offsets that one segment can span.
const SEGMENT_OFFSETS: i64 = 1 << 31;

#[derive(Clone, Debug)]
pub(in crate::store) struct Examination {
    pub stray: StrayId,
    pub event: Option<StrayEvent>,
    /// The stray's files, without the segment once that is deleted.
    pub listed: Option<Listed>,
    pub is_cancelled: bool,
    listing: Listing,
    /// The position of the segment among those of the stray, oldest first.
    index: usize,
    /// That of the segment that `reader` reads, which is this one or a later one.
    reader_index: usize,
    /// What is in flight.
    phase: Phase,
    open_files: Vec<FileId>,
    reader: Reader,
}

#[derive(Clone, Debug)]
enum Phase {
    Idle,
    Listing,
    Opening(FileId),
    Reading,
    Scanning(Bytes),
    /// A job searches for the next batch, because a recording has no payloads to search in.
    Skipping,
    ScanningForeign,
    Matching,
    /// The bytes of the tail file with this name.
    ReadingTail(Name),
    /// One operation, which the others follow. The last ones delete the segment.
    Changing(DiskOp, VecDeque<DiskOp>),
}

/// The position in the segment.
#[derive(Clone, Debug, Default)]
struct Reader {
    len: u64,
    modified: Option<trialog_base::time::WallMs>,
    /// The first byte that is neither released nor corrupt.
    position: u64,
    /// The offset after the released batches.
    next: Offset,
    /// No batch of the segment begins at or above this offset.
    limit: Offset,
    /// Another segment begins at `limit`.
    has_successor: bool,
    /// Corrupt bytes follow the released batches.
    has_skipped: bool,
    /// The segment that was read before this one ends below its base offset.
    follows_deleted: bool,
    /// The batches of the current excerpt, which begins at `position`.
    offered: Vec<ScannedBatch>,
}

impl Examination {
    pub fn start(cx: &mut Cx<'_>, io: &mut Io, stray: &Stray, index: usize) -> Examination {
        Examination {
            stray: stray.id,
            event: None,
            listed: None,
            is_cancelled: false,
            listing: Listing::start(cx, io, stray, StrayOp::Examine),
            index,
            reader_index: index,
            phase: Phase::Listing,
            open_files: Vec::new(),
            reader: Reader::default(),
        }
    }

    /// Closes the files, unless an operation is in flight. Returns whether it did.
    pub fn cancel(&mut self, cx: &mut Cx<'_>, io: &mut Io) -> bool {
        self.is_cancelled = true;
        self.event = None;
        if !matches!(self.phase, Phase::Idle) {
            return false;
        }
        for file in self.open_files.drain(..) {
            io.ops.close(cx, file);
        }
        self.listing.close(cx, io);
        true
    }

    pub fn on_disk(&mut self, cx: &mut Cx<'_>, io: &mut Io, result: DiskResult) {
        match (std::mem::replace(&mut self.phase, Phase::Idle), result) {
            (Phase::Listing, result) => match self.listing.on_disk(cx, io, result) {
                None => self.phase = Phase::Listing,
                Some(Ok(listed)) => {
                    self.listed = Some(listed);
                    self.open_segment(cx, io);
                }
                Some(Err(error)) => self.fail(error),
            },
            (Phase::Changing(op, rest), result) => self.on_changed(cx, io, &op, rest, &result),
            (Phase::Opening(file), Ok(DiskDone::Opened { len })) => {
                self.open_files.push(file);
                self.reader.len = len;
                self.read_block(cx, io);
            }
            (Phase::Reading, Ok(DiskDone::Read(block))) if !block.is_empty() => {
                let job = Job::Scan {
                    block: block.clone(),
                };
                self.start_job(cx, io, job, Phase::Scanning(block));
            }
            (Phase::ReadingTail(file), Ok(DiskDone::Read(tail)))
                if self.reader.position + tail.len() as u64 == self.reader.len =>
            {
                self.replace_with_tail(cx, io, file, tail);
            }
            (Phase::Reading | Phase::ReadingTail(_), Err(error)) => {
                self.event = Some(StrayEvent::SegmentUnreadable(error.to_string()));
            }
            (_, result) => self.fail(result.err().unwrap_or(DiskError::Failed)),
        }
    }

    pub fn scan_foreign(&mut self, cx: &mut Cx<'_>, io: &mut Io, block: Bytes) {
        self.start_job(cx, io, Job::Scan { block }, Phase::ScanningForeign);
    }

    pub fn match_keys(&mut self, cx: &mut Cx<'_>, io: &mut Io, job: Box<MatchKeys>) {
        self.start_job(cx, io, Job::MatchKeys(job), Phase::Matching);
    }

    pub fn on_matched(&mut self, result: Result<Matched, InvalidBatch>) {
        self.phase = Phase::Idle;
        self.event = Some(StrayEvent::Matched(result));
    }

    pub fn on_scanned(&mut self, cx: &mut Cx<'_>, io: &mut Io, scanned: Scanned) {
        match (
            std::mem::replace(&mut self.phase, Phase::Idle),
            scanned.rest,
        ) {
            (Phase::Scanning(block), _) => self.on_block_scanned(cx, io, block, &scanned),
            (Phase::Skipping, ScanRest::Damage { at }) => self.on_skipped(cx, io, at),
            _ => self.event = Some(StrayEvent::Scanned(scanned)),
        }
    }

    fn on_block_scanned(&mut self, cx: &mut Cx<'_>, io: &mut Io, block: Bytes, scanned: &Scanned) {
        let reader = &mut self.reader;
        if let Some(excerpt) = reader.offer(&block, &scanned.batches) {
            self.event = Some(StrayEvent::Excerpt(excerpt));
            return;
        }
        if let ([], ScanRest::Short { need, .. }) = (&scanned.batches[..], scanned.rest)
            && need <= BATCH_BYTES_MAX.min(reader.len.saturating_sub(reader.position))
            && need > block.len() as u64
        {
            return self.read(cx, io, need, Phase::Reading);
        }
        let offsets = reader.next..reader.limit;
        let job = Job::SkipCorruption { block, offsets };
        self.start_job(cx, io, job, Phase::Skipping);
    }

    fn on_skipped(&mut self, cx: &mut Cx<'_>, io: &mut Io, count: u32) {
        let reader = &mut self.reader;
        reader.skip_corrupt_bytes(count);
        mutate!(cx.mutants, Mutant::SkipBatchesAfterCorruption => {
            reader.position = reader.len;
            reader.has_skipped = false;
        });
        self.read_block(cx, io);
    }

    pub fn release(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let reader = &mut self.reader;
        if let Some(last) = std::mem::take(&mut reader.offered).last() {
            reader.position += u64::from(last.at) + last.header.size() as u64;
            reader.next = last.header.next_offset();
        }
        reader.has_skipped = false;
        reader.follows_deleted = false;
        self.read_block(cx, io);
    }

    pub fn read_later_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.reader_index = self.later_segment().expect("the last event has named one");
        for file in self.open_files.drain(..) {
            io.ops.close(cx, file);
        }
        let end = self.reader.next;
        self.open_segment(cx, io);
        self.reader.follows_deleted = self.reader.next != end;
    }

    pub fn delete(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        self.change(cx, io, self.deletion().collect());
    }

    /// The index of the segment after the one that is read. An unfinished swap has none, and is none.
    fn later_segment(&self) -> Option<usize> {
        let segments = &self.listed.as_ref()?.segments;
        let mut later = self.reader_index + 1..segments.len();
        let index = later.find(|index| !segments[*index].is_swap)?;
        (!segments[self.reader_index].is_swap).then_some(index)
    }

    pub fn keep_from(&mut self, cx: &mut Cx<'_>, io: &mut Io, offset: Offset, epoch: LeaderEpoch) {
        let reader = &mut self.reader;
        let mut offered = reader.offered.iter();
        let Some(first) = offered.find(|batch| batch.header.last_offset() >= offset) else {
            self.event = Some(StrayEvent::SegmentKept);
            return;
        };
        let base = first.header.base_offset;
        let file = name(format!("{TAIL_FILE_PREFIX}{:020}-{epoch}", base.0));
        reader.position += u64::from(first.at);
        let bytes = reader.len.saturating_sub(reader.position);
        let mut tail_files = self.listed.iter().flat_map(|listed| &listed.tail_files);
        if reader.position == 0 || bytes > TAIL_BYTES_MAX || tail_files.any(|other| *other == file)
        {
            self.event = Some(StrayEvent::SegmentKept);
        } else {
            self.read(cx, io, bytes, Phase::ReadingTail(file));
        }
    }

    fn open_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let listed = self.listed.as_ref().expect("the stray is listed first");
        let mut segments = listed.segments.iter().skip(self.reader_index);
        let segment = segments.next().cloned();
        let successor = segments.find(|next| !next.is_swap).map(|next| next.base);
        let Some(segment) = segment else {
            self.event = Some(StrayEvent::Exhausted);
            return;
        };
        let successor = successor.filter(|_| !segment.is_swap);
        self.reader = Reader {
            modified: segment.modified,
            next: segment.base,
            limit: successor.unwrap_or(Offset(segment.base.0.saturating_add(SEGMENT_OFFSETS))),
            has_successor: successor.is_some(),
            ..Reader::default()
        };
        let file = io.ops.new_file();
        let open = self.listing.folder.open(segment.name, file);
        self.issue(cx, io, open, Phase::Opening(file));
    }

    /// Continues after the released batches.
    fn read_block(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        let reader = &self.reader;
        if reader.position < reader.len {
            let bytes = cx.chunks.bytes(BLOCK_BYTES).max(2 * HEADER_LEN);
            self.read(cx, io, bytes as u64, Phase::Reading);
        } else if reader.has_skipped && reader.has_successor && reader.next < reader.limit {
            self.event = Some(StrayEvent::Excerpt(Excerpt {
                offsets: reader.next..reader.limit,
                batches: Vec::new(),
                block: Bytes::new(),
                follows_hole: true,
                modified: reader.modified,
            }));
        } else {
            let has_later = self.later_segment().is_some();
            self.event = Some(StrayEvent::SegmentEnd { has_later });
        }
    }

    fn read(&mut self, cx: &mut Cx<'_>, io: &mut Io, bytes: u64, phase: Phase) {
        let read = DiskOp::Read {
            file: self.open_files[0],
            at: self.reader.position,
            len: u32::try_from(bytes).expect("batches and tails have limits"),
            is_direct: false,
        };
        self.issue(cx, io, read, phase);
    }

    fn start_job(&mut self, cx: &mut Cx<'_>, io: &mut Io, job: Job, phase: Phase) {
        if self.may_continue(io) {
            self.phase = phase;
            let waiter = Waiter::Stray(StrayOp::Examine);
            io.ops.start_job_for(cx, waiter, job);
        }
    }

    /// The tail file is durable before the segment is deleted.
    fn replace_with_tail(&mut self, cx: &mut Cx<'_>, io: &mut Io, target: Name, tail: Bytes) {
        let (folder, file) = (self.listing.folder, io.ops.new_file());
        let temporary = name(format!("{target}{TEMPORARY}"));
        if let Some(listed) = &mut self.listed {
            listed.bytes += tail.len() as u64;
        }
        let mut steps = vec![
            folder.unlink(temporary.clone()),
            folder.create(temporary.clone(), file),
        ];
        steps.extend(files::write_chunks(file, 0, tail));
        steps.push(folder.sync_files(vec![file]));
        steps.push(folder.rename(temporary, target));
        steps.extend(folder.sync(cx.mutants));
        let ops = steps.into_iter().map(|step: Step| step.op);
        self.change(cx, io, ops.chain(self.deletion()).collect());
    }

    fn segment(&self) -> &SegmentFile {
        let listed = self.listed.as_ref();
        &listed.expect("the stray is listed first").segments[self.index]
    }

    /// The length marker stays, so that a start notices the hole if an operator puts the log back.
    fn deletion(&self) -> impl Iterator<Item = DiskOp> + use<> {
        let (folder, segment) = (self.listing.folder, self.segment());
        let mut names = vec![segment.name.clone()];
        if !segment.is_swap {
            names = Vec::from(SEGMENT_FILES.map(|suffix| file_name(segment.base, suffix)));
        }
        names.into_iter().map(move |file| folder.unlink(file).op)
    }

    fn change(&mut self, cx: &mut Cx<'_>, io: &mut Io, mut ops: VecDeque<DiskOp>) {
        if let Some(op) = ops.pop_front() {
            return self.issue(cx, io, op.clone(), Phase::Changing(op, ops));
        }
        if let Some(listed) = &mut self.listed {
            let segment = listed.segments.remove(self.index);
            listed.bytes = listed.bytes.saturating_sub(segment.len);
        }
        self.event = Some(StrayEvent::SegmentDeleted);
    }

    fn on_changed(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        op: &DiskOp,
        rest: VecDeque<DiskOp>,
        result: &DiskResult,
    ) {
        if let Err(error) = *result {
            let is_sync = matches!(op, DiskOp::Sync { .. } | DiskOp::SyncDir { .. });
            if is_sync && error == DiskError::Failed {
                io.fail_directory(self.listing.folder.dir, format!("fsync: {error}"));
            }
            if error != DiskError::NotFound || !matches!(op, DiskOp::Unlink { .. }) {
                return self.fail(error);
            }
        } else if let DiskOp::Create { file, .. } = op {
            self.open_files.push(*file);
        }
        self.change(cx, io, rest);
    }

    fn issue(&mut self, cx: &mut Cx<'_>, io: &mut Io, op: DiskOp, phase: Phase) {
        if self.may_continue(io) {
            self.phase = phase;
            self.listing.issue(cx, io, op);
        }
    }

    /// Fails the examination if not.
    fn may_continue(&mut self, io: &Io) -> bool {
        let is_over = self.is_cancelled || !io.is_running(self.listing.folder.dir);
        if is_over {
            self.fail(DiskError::Failed);
        }
        !is_over
    }

    fn fail(&mut self, error: DiskError) {
        self.listed = None;
        self.event = Some(StrayEvent::Failed(error.to_string()));
    }
}

impl Reader {
    /// The excerpt at the start of a block; `None` if that is not an intact batch.
    fn offer(&mut self, block: &Bytes, batches: &[ScannedBatch]) -> Option<Excerpt> {
        let epoch = batches.first()?.header.leader_epoch;
        let mut end = self.next;
        self.offered.clear();
        for (index, batch) in batches.iter().enumerate() {
            // At the end of a block, a batch after a gap waits for the next block to confirm it.
            let is_suspect = PossibleShift::of(end, &batch.header).is_some_and(|shift| {
                batches.get(index + 1).map_or(index > 0, |next| {
                    let culprit = shift.culprit(next.header.base_offset, None);
                    next.crc_holds && matches!(culprit, Some(Culprit::First | Culprit::Undecided))
                })
            });
            let is_in_order = (end..self.limit).contains(&batch.header.base_offset) && !is_suspect;
            if !batch.crc_holds || !is_in_order || batch.header.leader_epoch != epoch {
                break;
            }
            end = batch.header.next_offset();
            self.offered.push(*batch);
        }
        (!self.offered.is_empty()).then(|| Excerpt {
            offsets: self.next..end,
            batches: self.offered.iter().map(|batch| batch.header).collect(),
            block: block.clone(),
            follows_hole: self.has_skipped || self.follows_deleted,
            modified: self.modified,
        })
    }

    fn skip_corrupt_bytes(&mut self, count: u32) {
        self.position += u64::from(count);
        if self.len.saturating_sub(self.position) < HEADER_LEN as u64 {
            self.position = self.len;
        }
        self.has_skipped = true;
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::batch::{BatchHeader, BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    /// The offsets of the excerpt of batches with one record each, in a segment that begins at 100.
    fn offered(bases: &[i64]) -> Option<std::ops::Range<i64>> {
        let bytes = encode_batch(BatchOptions::default(), &[RecordToWrite::default()]);
        let batches = bases.iter().map(|base| ScannedBatch {
            at: 0,
            header: BatchHeader {
                base_offset: Offset(*base),
                ..BatchHeader::decode(&bytes).unwrap()
            },
            crc_holds: true,
            marker: None,
        });
        let mut reader = Reader {
            next: Offset(100),
            limit: Offset(200),
            ..Reader::default()
        };
        let offsets = reader
            .offer(&Bytes::new(), &Vec::from_iter(batches))?
            .offsets;
        Some(offsets.start.0..offsets.end.0)
    }

    #[test]
    fn a_gap_of_compaction_is_offered_but_a_corrupt_base_offset_is_not() {
        assert_eq!(offered(&[100, 164, 165]), Some(100..166));
        assert_eq!(offered(&[100, 165, 102]), Some(100..101));
        assert_eq!(offered(&[100, 165]), Some(100..101));
        assert_eq!(offered(&[164, 101]), None);
        assert_eq!(offered(&[164]), Some(100..165));
    }
}

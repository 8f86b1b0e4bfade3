//! Writes the segment that replaces a group of segments, under temporary names. One [`LogPlan::Cleaned`] runs at a time, and one
//! [`LogPlan::CleanedSynced`] beside it.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use trialog_base::io::{Cx, DiskOp, Name};
use trialog_base::mutate;
use trialog_base::work::clean::Cleaned;
use trialog_wire::ids::{FileId, Offset};

use crate::config::BATCH_MAX;
use crate::disk::{Io, LogPlan, Stage, Step};
use crate::format::checksum_marker::ChecksumMarker;
use crate::format::names::{
    CLEANED, LOG, OFFSET_INDEX, SWAP, TIME_INDEX, TRANSACTION_INDEX, staged_name,
};
use crate::instrumentation::Mutant;
use crate::partition::contents::Contents;
use crate::partition::segment::Segment;

/// The file is synced whenever it has grown by this many `block_bytes`. One large sync at the end would delay the syncs of producers.
const SYNC_INTERVAL_BLOCKS: u32 = 4;
/// Larger blocks do not lengthen that interval.
const BLOCK_BYTES_MAX: u32 = 256 << 10;

#[derive(Clone, Debug)]
pub(super) struct Output {
    /// The offsets of the group.
    pub(super) offsets: Range<Offset>,
    pub(super) segment: Segment,
    /// The new segment differs from the group.
    pub(super) is_changed: bool,
    file: File,
    /// The batches at the end of `segment` whose write has not started.
    queued: Bytes,
    /// The size of the file after the write in flight, and before it.
    issued_size: u32,
    written_size: u32,
    /// The size of the file when its latest sync started.
    synced_size: u32,
    is_writing: bool,
    is_syncing: bool,
    /// The index files that are still to be written.
    indexes: Vec<(Name, Bytes)>,
}

#[derive(Clone, Debug)]
enum File {
    /// It is being created or opened. Holds the contents of an index file.
    Creating(FileId, Option<Bytes>),
    Open(FileId),
    Closed,
}

/// The name of one of a new segment's files. The `.swap` indexes show recovery that the segment may have been replaced.
pub(super) fn temporary_name(base: Offset, suffix: &str) -> Name {
    match suffix {
        OFFSET_INDEX | TIME_INDEX => staged_name(base, suffix, SWAP),
        _ => staged_name(base, suffix, CLEANED),
    }
}

impl Output {
    /// Creates the file that replaces the segments with these offsets.
    pub(super) fn create(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        offsets: Range<Offset>,
    ) -> Output {
        let base = offsets.start;
        let last = &data.segments[data.segment_at(offsets.end.previous()).unwrap_or(0)];
        let mut output = Output {
            offsets,
            segment: Segment {
                has_no_records: true,
                modified: last.modified,
                ..Segment::new(base, cx.now.wall)
            },
            is_changed: last.base > base,
            file: File::Closed,
            queued: Bytes::new(),
            issued_size: 0,
            written_size: 0,
            synced_size: 0,
            is_writing: false,
            is_syncing: false,
            indexes: Vec::new(),
        };
        output.create_file(cx, io, data, temporary_name(base, LOG), None);
        output
    }

    fn create_file(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        name: Name,
        content: Option<Bytes>,
    ) {
        let (folder, file) = (data.folder(), io.ops.new_file().in_background());
        self.file = File::Creating(file, content);
        let stages = [
            vec![folder.unlink(name.clone())],
            vec![folder.create(name, file)],
        ];
        self.run(cx, io, data, stages);
    }

    fn run(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        stages: impl Into<VecDeque<Stage>>,
    ) {
        self.is_writing = true;
        data.run(cx, io, stages, LogPlan::Cleaned);
    }

    /// Whether a plan is in progress. After a [`flush`](Output::flush), that includes having batches to write.
    pub(super) fn is_busy(&self) -> bool {
        self.is_writing || self.is_syncing
    }

    pub(super) fn can_append(&self) -> bool {
        self.queued.is_empty()
    }

    pub(super) fn on_sync_ended(&mut self) {
        self.is_syncing = false;
    }

    /// If the plan created an index file, returns the contents for [`write_index`](Output::write_index).
    pub(super) fn on_plan_ended(&mut self, succeeded: bool) -> Option<Bytes> {
        (self.is_writing, self.written_size) = (false, self.issued_size);
        let (File::Creating(file, content), true) = (&mut self.file, succeeded) else {
            return None;
        };
        let content = content.take();
        self.file = File::Open(*file);
        content
    }

    fn open_file(&self) -> FileId {
        match self.file {
            File::Open(file) => file,
            File::Creating(..) | File::Closed => panic!("the cleaner's file is not open"),
        }
    }

    /// Queues the batches of a job for [`flush`](Output::flush). The error is a message for the operator.
    pub(super) fn append(
        &mut self,
        cx: &mut Cx<'_>,
        data: &Contents,
        cleaned: Cleaned,
    ) -> Result<(), String> {
        assert!(self.can_append(), "the previous batches are not written");
        self.is_changed |= cleaned.is_changed;
        let segment = &mut self.segment;
        if segment.size as usize + cleaned.data.len() > i32::MAX as usize {
            return Err(format!("{} would exceed 2 GiB", segment.name(LOG)));
        }
        for header in &cleaned.headers {
            if header.size() > BATCH_MAX as usize {
                let offset = header.base_offset;
                return Err(format!(
                    "the batch at offset {offset} would grow beyond {BATCH_MAX} bytes"
                ));
            }
            segment.has_no_records &= header.count == 0;
            let (interval, modified) = (data.config.index_interval_bytes, segment.modified);
            segment.push(header, interval, modified, cx.mutants);
        }
        self.queued = cleaned.data;
        Ok(())
    }

    /// Starts the sync and the write that are due. Writes pause while a due sync waits for the previous one.
    pub(super) fn flush(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        let interval = (io.config.cleaner.block_bytes).min(BLOCK_BYTES_MAX) * SYNC_INTERVAL_BLOCKS;
        if self.written_size - self.synced_size >= interval {
            if self.is_syncing {
                return;
            }
            (self.is_syncing, self.synced_size) = (true, self.written_size);
            let sync = data.folder().sync_files(vec![self.open_file()]);
            data.run(cx, io, [vec![sync]], LogPlan::CleanedSynced);
        }
        if !self.is_writing && !self.queued.is_empty() {
            let batches = std::mem::take(&mut self.queued);
            let write = Step::write(self.open_file(), self.issued_size.into(), batches);
            self.issued_size = self.segment.size;
            self.run(cx, io, data, [vec![write]]);
        }
    }

    /// Syncs the complete segment. It keeps the group's modification time, which retention uses for records without timestamps.
    pub(super) fn finish_segment(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        let (file, Range { start, end }) = (self.open_file(), self.offsets.clone());
        self.segment.finish_index(cx.mutants);
        let contents = self.segment.index_files().into_iter();
        self.indexes = (contents.zip([OFFSET_INDEX, TIME_INDEX]))
            .map(|((_, content), suffix)| (temporary_name(start, suffix), content))
            .collect();
        if let Some(aborted) = data.aborted.encode(start, end) {
            self.segment.has_aborted = true;
            self.segment.checksums = vec![ChecksumMarker::of(start, &aborted)];
            self.indexes
                .push((temporary_name(start, TRANSACTION_INDEX), aborted));
        }
        let time = self.segment.modified;
        let mut stages = vec![
            vec![Step::new(DiskOp::SetModified { file, time })],
            vec![data.folder().sync_files(vec![file])],
        ];
        mutate!(cx.mutants, Mutant::SwapUnsyncedSegment => stages.pop());
        mutate!(cx.mutants, Mutant::CleanWithoutSyncedOffset
            => return self.run(cx, io, data, stages));
        // The journal may still have batches of the group, with their positions in the old segment.
        stages.extend(data.write_truncation_file(cx, io, None, data.offsets.synced));
        self.run(cx, io, data, stages);
    }

    /// Closes the current file, and creates the next index file. After the last, opens the segment
    /// for the log's readers. Returns false once that is done.
    pub(super) fn open_next_file(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> bool {
        if matches!(self.file, File::Open(file) if !file.is_background()) {
            return false;
        }
        self.close(cx, io);
        if let Some((name, content)) = self.indexes.pop() {
            self.create_file(cx, io, data, name, Some(content));
        } else {
            let file = io.ops.new_file();
            self.file = File::Creating(file, None);
            let open = data
                .folder()
                .open(temporary_name(self.offsets.start, LOG), file);
            self.run(cx, io, data, [vec![Step::new(open)]]);
        }
        true
    }

    /// The complete segment, with its open file and its indexes in memory.
    pub(super) fn into_segment(self) -> Segment {
        Segment {
            file: Some(self.open_file()),
            sealed: true,
            verified: true,
            evicted_max: self.segment.max.unwrap_or_default(),
            ..self.segment
        }
    }

    pub(super) fn write_index(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        content: Bytes,
    ) {
        let file = self.open_file();
        let write = (!content.is_empty()).then(|| Step::write(file, 0, content));
        let stages = [
            write.into_iter().collect(),
            vec![data.folder().sync_files(vec![file])],
        ];
        self.run(cx, io, data, stages);
    }

    fn close(&mut self, cx: &mut Cx<'_>, io: &mut Io) {
        if let File::Open(file) = std::mem::replace(&mut self.file, File::Closed) {
            io.ops.close(cx, file);
        }
    }

    /// Removes the temporary files. No plan may be in progress. The next startup removes any that remain.
    pub(super) fn discard(mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        self.close(cx, io);
        if !io.has_failed(data.folder().dir) {
            for suffix in [OFFSET_INDEX, TIME_INDEX, TRANSACTION_INDEX, LOG] {
                let unlink = data
                    .folder()
                    .unlink(temporary_name(self.offsets.start, suffix));
                io.ops.detach(cx, unlink.op);
            }
        }
    }
}

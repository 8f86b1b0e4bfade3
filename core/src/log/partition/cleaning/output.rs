//! Writes the segment that replaces a group of segments, under temporary names. Every method that writes starts one [`LogPlan::Cleaned`].

use std::ops::Range;

use bytes::Bytes;

use crate::ids::{FileId, Offset};
use crate::io::{Cx, DiskOp, Name};
use crate::log::config::BATCH_MAX;
use crate::log::disk::{Io, LogPlan, Step};
use crate::log::format::index::{TIME_ENTRY, relative};
use crate::log::format::names::{
    CLEANED, LOG, OFFSET_INDEX, SWAP, TIME_INDEX, TRANSACTION_INDEX, staged_name,
};
use crate::log::partition::contents::Contents;
use crate::log::partition::segment::Segment;
use crate::mutant::Mutant;
use crate::work::clean::Cleaned;

/// The file is synced whenever it has grown by this much. One large sync at the end would delay the syncs of producers.
const SYNC_INTERVAL_BYTES: u32 = 2 << 20;

#[derive(Clone, Debug)]
pub(super) struct Output {
    /// The offsets of the group.
    pub(super) offsets: Range<Offset>,
    pub(super) segment: Segment,
    /// The new segment differs from the group.
    pub(super) is_changed: bool,
    file: File,
    synced_size: u32,
    /// The index files that are still to be written.
    indexes: Vec<(Name, Bytes)>,
}

#[derive(Clone, Debug)]
enum File {
    /// Holds the contents of an index file.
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
    /// Groups the segment `base` with the following ones that start below `end` and fit into one segment, and creates the new file.
    pub(super) fn create(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        base: Offset,
        end: Offset,
    ) -> Output {
        let config = &data.config;
        let indexable = u64::from(config.segment_index_bytes) / TIME_ENTRY as u64
            * (u64::from(config.index_interval_bytes) + 1);
        let bytes_max = indexable.min(config.segment_bytes.into());
        let first = data.segment_at(base).unwrap_or(0);
        let (mut last, mut bytes) = (&data.segments[first], 0);
        for segment in data.segments[first..].iter().take_while(|s| s.base < end) {
            bytes += u64::from(segment.size);
            let last_offset = Offset(data.end_of(segment.base).0 - 1);
            if segment.base > base && (bytes > bytes_max || relative(base, last_offset).is_none()) {
                break;
            }
            last = segment;
        }
        let mut output = Output {
            offsets: base..data.end_of(last.base),
            segment: Segment {
                file: None,
                creating: None,
                has_no_records: true,
                modified: last.modified,
                ..Segment::new(base, FileId(0), cx.now.wall)
            },
            is_changed: last.base > base,
            file: File::Closed,
            synced_size: 0,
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
        let (folder, file) = (data.folder(), io.ops.new_file());
        self.file = File::Creating(file, content);
        let stages = [
            vec![folder.unlink(name.clone())],
            vec![folder.create(name, file)],
        ];
        data.run(cx, io, stages, LogPlan::Cleaned);
    }

    /// Call when a plan has succeeded. If it created an index file, returns the contents for [`write_index`](Output::write_index).
    pub(super) fn on_plan_done(&mut self) -> Option<Bytes> {
        let File::Creating(file, content) = &mut self.file else {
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

    /// Appends the batches of a job, of which there is at least one. The error is a message for the operator.
    pub(super) fn append(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        cleaned: Cleaned,
    ) -> Result<(), String> {
        let (file, segment) = (self.open_file(), &mut self.segment);
        let position = segment.size;
        if position as usize + cleaned.data.len() > i32::MAX as usize {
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
        let mut stages = vec![vec![Step::write(file, position.into(), cleaned.data)]];
        if segment.size - self.synced_size >= SYNC_INTERVAL_BYTES {
            self.synced_size = segment.size;
            stages.push(vec![data.folder().sync_files(vec![file])]);
        }
        data.run(cx, io, stages, LogPlan::Cleaned);
        Ok(())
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
            self.indexes
                .push((temporary_name(start, TRANSACTION_INDEX), aborted));
        }
        let time = self.segment.modified;
        let mut stages = vec![vec![Step::new(DiskOp::SetModified { file, time })]];
        if !cx.mutants.has(Mutant::SwapUnsyncedSegment) {
            stages.push(vec![data.folder().sync_files(vec![file])]);
        }
        data.run(cx, io, stages, LogPlan::Cleaned);
    }

    /// Closes the current file and creates the next index file. Returns false if all files are written.
    pub(super) fn create_index(&mut self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) -> bool {
        self.close(cx, io);
        let Some((name, content)) = self.indexes.pop() else {
            return false;
        };
        self.create_file(cx, io, data, name, Some(content));
        true
    }

    pub(super) fn write_index(
        &self,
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
        data.run(cx, io, stages, LogPlan::Cleaned);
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

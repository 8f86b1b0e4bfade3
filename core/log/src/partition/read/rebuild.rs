//! Rebuilds the indexes of a rolled segment, or the omitted entries of a partial index, while the log is online. Kafka does this only at startup.

use trialog_base::event::Level;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::work::Scanned;
use trialog_wire::ids::Offset;

use crate::disk::{Io, LogPlan, files};
use crate::format::index::relative;
use crate::format::names::LOG;
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::segment::Segment;
use crate::types::ReadId;

#[derive(Clone, Debug)]
pub struct Rebuild {
    /// Indexes the batches that have been read so far.
    segment: Segment,
    /// The lowest valid base offset of the next batch.
    pub(super) expected: Offset,
    /// Reads that resume when the indexes are ready.
    pub(super) waiting: Vec<ReadId>,
    /// A read has found the index files wrong. Otherwise retention only verifies the maximum timestamp.
    pub(super) is_wrong: bool,
    /// Only the omitted entries of a partial index are rebuilt.
    pub(super) is_partial: bool,
}

impl Rebuild {
    pub(super) fn new(
        cx: &Cx<'_>,
        data: &Contents,
        base: Offset,
        waiting: ReadId,
        is_wrong: bool,
    ) -> Rebuild {
        Rebuild {
            segment: Segment::new(base, cx.now.wall),
            expected: base,
            waiting: vec![waiting],
            is_wrong,
            is_partial: is_wrong && data.partial_index(base).is_some(),
        }
    }

    pub(super) fn warn(&self, cx: &mut Cx<'_>, io: &Io, data: &Contents) {
        let (path, file) = (data.identity.path(io), self.segment.name(LOG));
        let message = format!(
            "{path}/{file}: the indexes are missing or wrong, and are rebuilt from the segment"
        );
        io.report(cx, Level::Warn, message);
        cx.out.mark(Mark::IndexRebuilt);
    }

    /// Indexes the block at `position`. The error has the position and the defect of the first corrupt batch.
    pub(super) fn add_block(
        &mut self,
        cx: &mut Cx<'_>,
        data: &Contents,
        position: u64,
        scanned: &Scanned,
    ) -> Result<(), (u64, &'static str)> {
        let base = self.segment.base;
        let end = data.end_of(base);
        for batch in &scanned.batches {
            let (header, position) = (&batch.header, position + u64::from(batch.at));
            if !batch.crc_holds {
                return Err((position, "CRC mismatch"));
            }
            if header.base_offset < self.expected
                || header.next_offset() > end
                || relative(base, header.last_offset()).is_none()
            {
                return Err((position, "a batch has invalid offsets"));
            }
            let position = u32::try_from(position).unwrap_or(u32::MAX);
            self.segment.note(
                header,
                position,
                data.config.index_interval_bytes,
                cx.mutants,
            );
            self.expected = header.next_offset();
        }
        Ok(())
    }

    /// Caches the new indexes, and replaces the files if they were wrong. Returns the waiting reads.
    pub(super) fn install(
        mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &mut Contents,
    ) -> Vec<ReadId> {
        if self.is_partial {
            // The next flush writes the files again. If the seal has already begun, a later read repairs them.
            if let Some(segment) = data.segment_mut(self.segment.base)
                && let Some((index, rebuilt)) = segment.index.as_mut().zip(self.segment.index)
            {
                index.complete_with(rebuilt);
            }
            io.blocks.remove_index(data.id(), self.segment.base);
            return self.waiting;
        }
        self.segment.finish_index(cx.mutants);
        let (base, max) = (self.segment.base, self.segment.max);
        let mut differs = false;
        if let Some(segment) = data.segment_mut(base) {
            differs = segment.max.map(|max| max.timestamp) != max.map(|max| max.timestamp);
            segment.max = max;
            segment.producer_max = self.segment.producer_max;
            segment.max_is_from_index = false;
            segment.evicted_max = max.unwrap_or_default();
            segment.verified = true;
            segment.index.take_if(|index| index.is_partial());
        }
        if differs && !self.is_wrong {
            self.warn(cx, io, data);
        }
        // Reads find the old files until the new ones are written, which may wait for space. The
        // segment cannot change meanwhile, so that write has the same content.
        let plan = LogPlan::IndexRebuilt(base);
        let is_being_written = io.has_plan(data.id(), plan);
        mutate!(cx.mutants, Mutant::WriteRebuiltIndexTwiceAtOnce => let is_being_written = false);
        if (differs || self.is_wrong) && !is_being_written {
            let stages = files::replace_all(cx, io, data.folder(), self.segment.index_files());
            data.run(cx, io, stages, plan);
        }
        let index = self.segment.index.take().unwrap_or_default();
        io.blocks
            .insert_index(data.id(), base, index, io.cold_bytes());
        self.waiting
    }
}

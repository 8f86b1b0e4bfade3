//! Completes or undoes the interrupted swap of a compacted segment, whether Trialog or Apache Kafka began it.
//!
//! `.swap` files show that the segment with their base offset may have been replaced. Its batches show which later segments it covers.
//! Those are removed, its indexes are rebuilt, and the `.swap` files go last, so another crash only repeats this.

use std::collections::BTreeSet;

use trialog_base::io::{Cx, Entry, Name};
use trialog_base::mutate;
use trialog_base::work::Scanned;
use trialog_wire::ids::Offset;

use crate::disk::{DiskResult, Io, LogOp, LogPlan};
use crate::format::names::{
    CLEANED, LOG, OFFSET_INDEX, SEGMENT_FILES, SWAP, TIME_INDEX, TRANSACTION_INDEX, file_name,
    parse_file_name, staged_name,
};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::segment_reader::SegmentReader;

const BLOCK_BYTES: u32 = 256 * 1024;

#[derive(Clone, Debug)]
pub(super) struct InterruptedSwap {
    base: Offset,
    /// Kafka's `.swap` files are complete. Trialog renames no segment or transaction index to `.swap`.
    is_committed: bool,
    /// The base offsets of all segments.
    segments: BTreeSet<Offset>,
    reader: Option<SegmentReader>,
}

impl InterruptedSwap {
    /// Starts on the first interrupted swap in a directory listing, if there is one. [`LogPlan::SwapRecovered`] follows.
    pub(super) fn start(
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        entries: &[Entry],
    ) -> Option<InterruptedSwap> {
        let files = || {
            let files = entries.iter().filter(|entry| !entry.dir);
            files.filter_map(|entry| parse_file_name(entry.name.as_str()))
        };
        let first_with = |stage: &str| {
            let is_staged = |suffix: &str| {
                let plain = suffix.strip_suffix(stage);
                plain.is_some_and(|plain| SEGMENT_FILES.contains(&plain))
            };
            let staged = files().filter(|(_, suffix)| is_staged(suffix));
            staged.map(|(base, _)| base).min()
        };
        let base = first_with(SWAP)?;
        cx.out.mark(Mark::SwapRecovered);
        // KAFKA-6264: a `.swap` file at or above a `.cleaned` one belongs to an incomplete operation.
        let is_committed = first_with(CLEANED).is_none_or(|cleaned| base < cleaned);
        let exists = |name: &Name| entries.iter().any(|entry| entry.name == *name);
        let staged = is_committed.then(|| staged_name(base, LOG, SWAP));
        let source = staged
            .into_iter()
            .chain([file_name(base, LOG)])
            .find(exists);
        let segments = files().filter(|(_, suffix)| *suffix == LOG);
        let swap = InterruptedSwap {
            base,
            is_committed,
            segments: segments.map(|(base, _)| base).collect(),
            reader: source
                .map(|name| SegmentReader::open(cx, io, data, (name, base), LogOp::Recovery)),
        };
        if swap.reader.is_none() {
            swap.finish(cx, io, data, base);
        }
        Some(swap)
    }

    pub(super) fn on_disk(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        result: DiskResult,
    ) -> Result<(), String> {
        if let Some(reader) = &mut self.reader
            && reader.on_disk(cx, io, data, result)?.is_none()
        {
            self.read_block(cx, io, data);
        }
        Ok(())
    }

    pub(super) fn on_scanned(
        &mut self,
        cx: &mut Cx<'_>,
        io: &mut Io,
        data: &Contents,
        scanned: Scanned,
    ) -> Result<(), String> {
        if let Some(reader) = &mut self.reader {
            reader.on_scanned(scanned)?;
            self.read_block(cx, io, data);
        }
        Ok(())
    }

    fn read_block(&self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents) {
        match &self.reader {
            Some(reader) if reader.is_at_end() => {
                reader.close(cx, io);
                self.finish(cx, io, data, reader.end);
            }
            Some(reader) => _ = reader.read(cx, io, data, cx.chunks.bytes(BLOCK_BYTES)),
            None => {}
        }
    }

    fn finish(&self, cx: &mut Cx<'_>, io: &mut Io, data: &Contents, end: Offset) {
        let (folder, base) = (data.folder(), self.base);
        // The active segment is never compacted, so a corrupt offset cannot remove it.
        let rolled = self.segments.iter().rev().skip(1);
        let covered = rolled.filter(|other| {
            let is_covered = base < **other && **other < end;
            mutate!(cx.mutants, Mutant::KeepSegmentsOfInterruptedSwap => let is_covered = false);
            is_covered
        });
        let mut obsolete: Vec<Name> = covered
            .flat_map(|other| SEGMENT_FILES.map(|suffix| file_name(*other, suffix)))
            .collect();
        obsolete.extend([OFFSET_INDEX, TIME_INDEX].map(|suffix| file_name(base, suffix)));
        let install = [LOG, TRANSACTION_INDEX].map(|suffix| {
            let staged = staged_name(base, suffix, SWAP);
            match self.is_committed {
                true => folder.rename(staged, file_name(base, suffix)).if_exists(),
                false => folder.unlink(staged),
            }
        });
        let staged = [OFFSET_INDEX, TIME_INDEX].map(|suffix| staged_name(base, suffix, SWAP));
        // A killed process may have replaced the segment without syncing the directory.
        let mut stages = vec![folder.sync(cx.mutants)];
        for stage in [
            folder.unlink_all(obsolete),
            install.into(),
            folder.unlink_all(staged),
        ] {
            stages.extend([stage, folder.sync(cx.mutants)]);
        }
        data.run(cx, io, stages, LogPlan::SwapRecovered);
    }
}

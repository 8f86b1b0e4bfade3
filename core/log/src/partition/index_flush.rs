//! Appends the active segment's index entries to its index files, so that only the latest ones stay in memory.
//!
//! An entry leaves memory once it and its batch are synced. So no rollback removes an omitted entry, and a recovery snapshot can rely on
//! them. What follows them in the files means nothing until the segment is sealed or closed.

use bytes::Bytes;
use trialog_base::io::{Cx, DiskOp};
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::contents::{Contents, IndexFlush};
use crate::disk::{Folder, Io, LogPlan, Stage, Step, files};
use crate::format::index::{EntryCounts, SegmentIndex};
use crate::format::names::file_name;
use crate::instrumentation::{Mark, Mutant};

pub fn start_if_due(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let (Some(active), None) = (data.segments.last(), &data.index_flush) else {
        return;
    };
    let (base, Some(index)) = (active.base, &active.index) else {
        return;
    };
    let is_enough =
        |end: EntryCounts| end.offsets - index.omitted().offsets >= io.config.index_flush_entries();
    // This runs after each sync, and the search would miss the CPU's caches.
    if !is_enough(index.counts()) || data.identity.is_metadata() {
        return;
    }
    let end = index.counts_below(data.offsets.synced.0 - base.0);
    mutate!(cx.mutants, Mutant::FlushIndexOfUnsyncedBatches => let end = index.counts());
    if !is_enough(end) {
        return;
    }
    let mut stages = write_entries(cx, io, data.folder(), base, index, end);
    mutate!(cx.mutants, Mutant::OmitUnsyncedIndexEntries
        => stages = files::without_file_syncs(&stages));
    if !index.is_partial() {
        // Before the writes, so that a rejected recovery snapshot cannot return and find its entries half overwritten.
        stages.insert(1, data.folder().sync(cx.mutants));
    }
    data.index_flush = Some(Box::new(IndexFlush {
        segment: base,
        entries: index.omitted()..end,
        deferred_seal: None,
    }));
    data.run(cx, io, stages, LogPlan::IndexFlushed(base));
}

/// Drops the entries of a successful flush from memory, unless a read has rebuilt the index meanwhile.
pub fn finish(cx: &mut Cx<'_>, data: &mut Contents, flush: &IndexFlush) {
    if let Some(segment) = data.segment_mut(flush.segment)
        && let Some(index) = &mut segment.index
        && index.omitted() == flush.entries.start
    {
        if !index.is_partial() {
            // The last snapshot has a complete index, or describes earlier files.
            segment.snapshot_size = 0;
        }
        index.omit(flush.entries.end);
        segment.verified = false;
        cx.out.mark(Mark::IndexFlushed);
    }
}

/// The stages that complete the files of segment `base`, if its index is partial.
pub fn write_remaining(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, base: Offset) -> Vec<Stage> {
    data.partial_index(base).map_or_else(Vec::new, |index| {
        write_entries(cx, io, data.folder(), base, index, index.counts())
    })
}

/// Writes the entries in memory up to `end`. A file that was deleted gets zeros for the omitted ones, so a read rebuilds it.
fn write_entries(
    cx: &mut Cx<'_>,
    io: &mut Io,
    folder: Folder,
    base: Offset,
    index: &SegmentIndex,
    end: EntryCounts,
) -> Vec<Stage> {
    let [mut creates, mut opens, mut writes, mut truncates]: [Stage; 4] = Default::default();
    let mut ids = Vec::new();
    let contents = [index.encode_offsets(), index.encode_times()];
    for ((suffix, part), mut content) in index.omitted().byte_ranges(end).into_iter().zip(contents)
    {
        let (file, [create, open]) = files::open_or_create(io, folder, file_name(base, suffix));
        creates.push(create);
        opens.push(open);
        content.truncate((part.end - part.start) as usize);
        writes.extend(files::write_chunks(file, part.start, Bytes::from(content)));
        // A crash, a truncation or a rollback may have left entries of batches that are gone.
        truncates.push(Step::new(DiskOp::Truncate {
            file,
            len: part.end,
        }));
        mutate!(cx.mutants, Mutant::KeepOutdatedIndexEntries => truncates.pop());
        ids.push(file);
    }
    vec![
        creates,
        opens,
        writes,
        truncates,
        vec![folder.sync_files(ids)],
    ]
}

//! Replaces a group of segments with the cleaned one, on disk and in memory. No read may be using the group's files.
//!
//! Memory changes first. From then on, reads use the new segment's open file and its indexes in
//! memory, so they need no name and wait for no sync. A crash may bring the old segments back, which
//! only have more records.
//!
//! The directory is synced after each step, and no step relies on an atomic rename:
//!
//! 1. The new transaction index replaces the old one. After a crash, recovery rebuilds it if it covers later segments.
//!    The group loses its length markers.
//! 2. The new segment replaces the group's first. From here on, `recovery/swap` completes the swap after a crash.
//! 3. The other segments of the group are removed.
//! 4. The `.swap` indexes get their final names, and the new segment its length marker.

use trialog_base::decision;
use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::mutate;

use super::output::{Output, temporary_name};
use crate::disk::{Io, LogPlan};
use crate::format::length_marker::LengthMarker;
use crate::format::names::{
    LOG, OFFSET_INDEX, PRODUCER_SNAPSHOT, TIME_INDEX, TRANSACTION_INDEX, file_name,
};
use crate::instrumentation::{Mark, Mutant};
use crate::partition::contents::Contents;
use crate::partition::durable::DurableLog;
use crate::partition::segment::Segment;

/// Starts [`LogPlan::Swapped`], and returns the size of the old segments.
pub(super) fn start(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &mut Contents,
    output: Output,
    removed_marker: bool,
) -> u64 {
    let (folder, base, end) = (data.folder(), output.offsets.start, output.offsets.end);
    invariant!(
        cx.mutants,
        end <= DurableLog::of(data).synced_committed_end(),
        "{}: compacting the offsets below {end}, but the high watermark is {} and the log is synced to {}",
        data.identity.name(),
        data.offsets.high_watermark,
        data.offsets.synced
    );
    invariant!(
        cx.mutants,
        data.segments
            .last()
            .is_some_and(|active| end <= active.base),
        "{}: compacting the offsets {base} to {end}, which include the active segment",
        data.identity.name()
    );
    invariant!(
        cx.mutants,
        !output.is_busy() && output.can_append(),
        "{}: replacing segment {base} before its replacement is written and synced",
        data.identity.name()
    );
    let install = |suffix| folder.rename(temporary_name(base, suffix), file_name(base, suffix));
    let unlink = |suffix| folder.unlink(file_name(base, suffix));

    let mut prepare = vec![match output.segment.has_aborted {
        true => install(TRANSACTION_INDEX),
        false => unlink(TRANSACTION_INDEX),
    }];
    // A replay from an earlier snapshot could leave a transaction open whose marker is gone.
    let snapshots = data
        .snapshots
        .extract_if(..end, |offset| *offset > base || removed_marker);
    prepare.extend(folder.unlink_all(snapshots.map(|offset| file_name(offset, PRODUCER_SNAPSHOT))));
    let markers = data.length_markers();
    let markers = markers.filter(|marker| output.offsets.contains(&marker.base));
    prepare.extend(folder.unlink_all(markers.map(LengthMarker::name)));
    let mark = data.create_marker(io, output.segment.length_marker().name());
    let checksums = &output.segment.checksums;
    prepare.extend(
        checksums
            .iter()
            .map(|new| data.create_marker(io, new.name())),
    );
    let outdated = data
        .segment(base)
        .into_iter()
        .flat_map(|old| &old.checksums);
    let outdated = outdated.filter(|old| !checksums.contains(old));
    let mut replace = vec![install(LOG), unlink(OFFSET_INDEX), unlink(TIME_INDEX)];
    replace.extend(folder.unlink_all(outdated.map(|old| old.name())));

    let others = data.segments.iter();
    let others = others.filter(|segment| base < segment.base && segment.base < end);
    let remove = folder.unlink_all(others.flat_map(Segment::file_names));
    let mut stages = vec![prepare, folder.sync(cx.mutants), replace];
    mutate!(cx.mutants, Mutant::SwapBeforeEvidenceSync => stages.remove(1));
    if !remove.is_empty() {
        cx.out.mark(Mark::SegmentsMerged);
        stages.push(folder.sync(cx.mutants));
        mutate!(cx.mutants, Mutant::RemoveSegmentsBeforeSwap => stages.pop());
        stages.push(remove);
    }
    stages.extend([
        folder.sync(cx.mutants),
        vec![install(OFFSET_INDEX), install(TIME_INDEX), mark],
        folder.sync(cx.mutants),
    ]);
    mutate!(cx.mutants, Mutant::EndSwapBeforeSync => stages.remove(stages.len() - 3));
    data.run(cx, io, stages, LogPlan::Swapped);
    replace_in_memory(cx, io, data, output)
}

/// Drops everything in memory that refers to the old segments, and returns their size.
fn replace_in_memory(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, output: Output) -> u64 {
    let offsets = output.offsets.clone();
    while data.tail.covers(offsets.end.previous()) {
        data.evict_oldest(io);
    }
    data.corruption.remove(offsets.clone());
    let segment = output.into_segment();
    let index_of = |offset| data.segments.partition_point(|old| old.base < offset);
    let (group, dir) = (
        index_of(offsets.start)..index_of(offsets.end),
        data.folder().dir,
    );
    let base_at = |index| data.segments.get(index).map(|old: &Segment| old.base);
    let bounds = (base_at(group.start), base_at(group.end));
    invariant!(
        cx.mutants,
        bounds == (Some(offsets.start), Some(offsets.end)),
        "{}: a compacted segment with the offsets {offsets:?} replaces the segments between {bounds:?}",
        data.identity.name()
    );
    let mut bytes = 0;
    for old in data.segments.splice(group, [segment]) {
        bytes += u64::from(old.size);
        if let Some(file) = old.file {
            io.close_segment(cx, dir, file);
        }
    }
    mutate!(cx.mutants, Mutant::KeepCacheAfterSwap => return bytes);
    // The new segment has the same base offset, by which the cache knows blocks and indexes.
    decision!(
        cx.out,
        data.identity.records(offsets.clone()),
        "drops cached blocks",
        "the cleaner has replaced their segments"
    );
    io.blocks.invalidate(data.id(), offsets);
    bytes
}

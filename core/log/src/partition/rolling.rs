//! Ends the active segment: rolls and seals it, or closes it for a clean shutdown.

use bytes::Bytes;
use trialog_base::decision;
use trialog_base::invariant;
use trialog_base::io::Cx;
use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_wire::ids::Offset;

use super::arrival;
use super::contents::{Contents, PendingRoll};
use super::index_flush;
use super::segment::Segment;
use crate::disk::{Io, LogPlan, Stage, Step, files};
use crate::format::checkpoint::LEADER_EPOCHS;
use crate::format::names::{LOG, PRODUCER_SNAPSHOT, file_name};
use crate::instrumentation::{Mark, Mutant};

/// Starts a new segment at the log end. It gets its file later, from [`create_file`].
pub fn roll_in_memory(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let base = data.offsets.end;
    finish_active_index(data, cx.mutants);
    cx.out.mark(Mark::SegmentRolled);
    decision!(
        cx.out,
        data.identity.subject(),
        "rolls its segment",
        "the active one has reached a limit",
        base,
        synced = data.offsets.synced
    );
    data.segments.push(Segment::new(base, cx.now.wall));
    data.pending_rolls.push_back(PendingRoll {
        base,
        producers: data.producer_snapshot(),
        awaits_space: false,
    });
    mutate!(cx.mutants, Mutant::SealTwiceAtOnce => {
        let previous = data.segments[data.segments.len() - 2].base;
        let producers = data.pending_rolls.back().map(|roll| roll.producers.clone());
        seal(cx, io, data, previous, producers);
    });
}

fn finish_active_index(data: &mut Contents, mutants: &mut Mutants) {
    mutate!(mutants, Mutant::LeaveLastTimeOut => return);
    data.active().finish_index(mutants);
}

/// Whether the next segment may get its file: its predecessor is synced, so no power loss can leave
/// a gap between the two.
pub fn can_create_next(data: &Contents, mutants: &mut Mutants) -> bool {
    let Some(roll) = data.pending_rolls.front().filter(|roll| !roll.awaits_space) else {
        return false;
    };
    let is_synced = roll.base <= data.offsets.synced;
    mutate!(mutants, Mutant::RollBeforeSync if roll.base <= data.offsets.filled
        => let is_synced = true);
    mutate!(mutants, Mutant::SyncNewestSegmentAlone if roll.base <= data.offsets.filled
        => let is_synced = true);
    is_synced
}

/// Runs `preparation`, and then creates the file of segment `base`. [`LogPlan::SegmentCreated`]
/// follows.
pub fn create_file(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &Contents,
    base: Offset,
    mut preparation: Vec<Stage>,
) {
    let file = io.ops.new_file();
    preparation.push(vec![data.folder().create(file_name(base, LOG), file)]);
    data.run(cx, io, preparation, LogPlan::SegmentCreated(base, file));
}

/// Marks the length of the segment before the new file `base`, and makes both names durable.
/// [`LogPlan::DirectorySynced`] follows.
pub fn sync_name(cx: &mut Cx<'_>, io: &mut Io, data: &Contents, base: Offset) {
    let closed = data.segment_at(base.previous());
    let marker = closed.map(|index| data.segments[index].length_marker());
    let mark = Vec::from_iter(marker.map(|marker| data.create_marker(io, marker.name())));
    let sync = data.folder().sync(cx.mutants);
    mutate!(cx.mutants, Mutant::TrustNameOfNewSegment => let sync = Vec::new());
    data.run(cx, io, [mark, sync], LogPlan::DirectorySynced);
}

/// The name of the first pending segment is durable. Starts to seal its predecessor.
pub fn finish_roll(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let previous = data.created_segments().last().map(|segment| segment.base);
    let Some((previous, roll)) = previous.zip(data.pending_rolls.pop_front()) else {
        return;
    };
    let snapshot = Some(roll.producers);
    match &mut data.index_flush {
        Some(flush) if flush.segment == previous => {
            mutate!(cx.mutants, Mutant::SealDuringIndexFlush
                => return seal(cx, io, data, previous, snapshot));
            cx.out.mark(Mark::SealAwaitedIndexFlush);
            flush.deferred_seal = snapshot;
        }
        _ => seal(cx, io, data, previous, snapshot),
    }
}

/// Writes the indexes of a rolled segment and, if given, the producer snapshot at its end.
pub fn seal(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &mut Contents,
    base: Offset,
    snapshot: Option<Bytes>,
) {
    let (folder, next) = (data.folder(), data.next_base(base));
    let aborted = data.aborted.encode(base, data.end_of(base));
    let Some(segment) = data
        .segment_mut(base)
        .filter(|segment| segment.index.is_some())
    else {
        return;
    };
    let mut contents = segment.index_files();
    let stale = segment.add_transaction_index(aborted.clone(), &mut contents);
    let [mark, unmark] = data.replace_checksum(io, base, aborted.as_deref());
    if let Some((end, snapshot)) = next.zip(snapshot) {
        data.snapshots.insert(end);
        contents.push((file_name(end, PRODUCER_SNAPSHOT), snapshot));
    }
    // A rebuilt segment may be below the recovery point, where a torn index would be trusted. One with a partial index never is.
    let mut stages = files::replace_all(cx, io, folder, contents);
    stages[0].extend(folder.unlink_all(stale));
    stages[0].extend(mark);
    stages.push(unmark);
    stages.splice(1..1, index_flush::write_remaining(cx, io, data, base));
    stages.extend(arrival::date_file(io, data, base));
    data.run(cx, io, stages, LogPlan::Sealed(base));
}

/// Closes the files and drops the indexes of rolled segments that have become durable. No read may be in progress.
///
/// Seals may complete in any order. `sealed` is the oldest segment that was sealed since the last call.
pub fn release_durable_segments(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &mut Contents,
    sealed: Option<Offset>,
) {
    let dir = data.folder().dir;
    for next in (1..data.segments.len()).rev() {
        let is_synced = data.segments[next].base <= data.offsets.synced;
        let segment = &mut data.segments[next - 1];
        if segment.sealed && is_synced {
            if segment.index.is_some() {
                // The cache may have the start of the files.
                io.blocks.remove_index(data.identity.id, segment.base);
            }
            match (segment.file.take(), segment.index.take()) {
                (None, None) if sealed.is_none_or(|base| segment.base <= base) => break,
                (Some(file), _) => io.close_segment(cx, dir, file),
                (None, _) => {}
            }
        }
    }
}

/// Writes the active segment's indexes and a producer snapshot, and closes all files.
pub fn close(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let (folder, end) = (data.folder(), data.offsets.end);
    invariant!(
        cx.mutants,
        data.offsets.synced == end,
        "{}: closing cleanly at offset {end}, but the log is synced to {}",
        data.identity.name(),
        data.offsets.synced
    );
    let mut contents = Vec::new();
    if end > data.snapshots.last().copied().unwrap_or_default() {
        contents.push((file_name(end, PRODUCER_SNAPSHOT), data.producer_snapshot()));
        data.snapshots.insert(end);
    }
    let base = data.active().base;
    let aborted = data.aborted.encode(base, end);
    let [mark, unmark] = data.replace_checksum(io, base, aborted.as_deref());
    let active = data.active();
    active.finish_index(cx.mutants);
    let stale = active.add_transaction_index(aborted, &mut contents);
    contents.extend(active.index_files());

    let mut stages = files::write(io, folder, contents);
    stages[0].extend(folder.unlink_all(stale));
    // Until the shutdown is clean, recovery trusts no index of the active segment.
    stages[0].extend(mark.into_iter().chain(unmark));
    stages.extend(index_flush::write_remaining(cx, io, data, base));
    stages.extend(arrival::date_file(io, data, base));
    if data.epochs.resume_writes()
        && let Some((_, epochs)) = data.epochs.start_write()
    {
        stages.extend(files::replace(cx, io, folder, LEADER_EPOCHS, epochs));
        // The directory is synced below.
        stages.pop();
    }
    let open = data
        .segments
        .iter_mut()
        .filter_map(|segment| segment.file.take());
    stages.push(folder.sync(cx.mutants));
    mutate!(cx.mutants, Mutant::TrustNamesAtStop => stages.pop());
    stages.extend([
        open.map(Step::close).collect(),
        vec![Step::new(folder.close())],
    ]);
    data.run(cx, io, stages, LogPlan::Closed);
}

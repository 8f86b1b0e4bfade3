//! When the records of a segment have arrived, from which retention counts if their timestamps are
//! older. It is the segment's modification time, so it needs no file of its own.
//!
//! A new replica copies records long after their arrival, and timestamps cannot tell a backfill
//! from ordinary records. So the leader reports their [`Ages`] with each fetch response, and the
//! follower backdates its segment. Without a report, records count as arriving with the copy.
//!
//! Each write gives the file the time of the machine's clock. If that is behind, the write counts as
//! complete only once the file has the right time again. So the time is right for all synced
//! batches, and after a crash the others count as arriving with the recovery.
//!
//! Batches arrive in the order of their offsets, so the last one of a segment dates all of it.

use std::ops::Range;

use trialog_base::io::{Cx, DiskOp};
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, WallMs};
use trialog_extension::message::Ages;
use trialog_wire::ids::Offset;

use super::contents::Contents;
use super::segment::Segment;
use crate::disk::{Io, LogPlan, Stage, Step, files};
use crate::format::names::LOG;
use crate::instrumentation::Mutant;

/// Times that differ by less need no report, and no change of a file.
const PRECISION_MS: i64 = 1000;
/// A recovery keeps the modification time of a file if that time is at most this much too early.
const OUTDATED_MS: i64 = 60_000;

/// The ages of the segments that hold `offsets`, as far as they are not fresh.
pub fn ages(data: &Contents, offsets: Range<Offset>, time: ExpiryTime) -> Ages {
    let first = data.segment_at(offsets.start);
    let Some(first) = first.filter(|_| data.config.retention_from_arrival) else {
        return Ages::default();
    };
    let segments = &data.segments[first..];
    let ends = segments[1..].iter().map(|next| next.base);
    let ages = (segments.iter().zip(ends.chain([data.offsets.end])))
        .take_while(|(segment, _)| segment.base < offsets.end)
        .map(|(segment, end)| (end, time.written_age_ms(segment.modified.0)))
        .take_while(|(_, age_ms)| *age_ms >= PRECISION_MS);
    Ages::new(ages)
}

/// Dates the active segment by the `arrival` of the batch that was just appended.
///
/// The file gets the time of the machine's clock. That differs for a copied batch, and on a node
/// that has replaced a wrong clock with the others' time.
pub fn date_active(cx: &Cx<'_>, data: &mut Contents, arrival: WallMs) {
    let differs = arrival.0.abs_diff(cx.machine_wall.0) >= PRECISION_MS.unsigned_abs();
    let needs_file_time = differs && data.config.retention_from_arrival;
    let segment = data.active();
    segment.modified = arrival;
    segment.is_dated_since_start = true;
    segment.needs_file_time = needs_file_time;
}

/// The operation that must follow a change to the open file of `segment`, if the machine's clock
/// has made that file look older than it is.
pub fn correct_file(cx: &mut Cx<'_>, segment: &Segment) -> Option<DiskOp> {
    let lag_ms = segment.modified.0.saturating_sub(cx.machine_wall.0);
    mutate!(cx.mutants, Mutant::DateFileOnlyAtSeal if lag_ms > 86_400_000 => return None);
    let (file, time) = (segment.file?, segment.modified);
    (lag_ms >= PRECISION_MS).then_some(DiskOp::SetModified { file, time })
}

/// Dates the segments that a recovery has opened, and returns the stages that date their files.
/// The batches from `unsynced` on may have come from the journal, or have been written just before
/// a crash, so the listed time of their file proves nothing.
pub fn date_recovered(
    cx: &mut Cx<'_>,
    io: &mut Io,
    data: &mut Contents,
    unsynced: Offset,
) -> [Stage; 2] {
    let (mut open, mut date) = (Stage::new(), Stage::new());
    let (folder, mut end) = (data.folder(), data.offsets.end);
    for segment in data.segments.iter_mut().rev() {
        let (listed, has_unsynced) = (segment.modified, end > unsynced.max(segment.base));
        end = segment.base;
        if segment.file.is_none() {
            continue;
        }
        if has_unsynced {
            let arrival = listed.max(cx.now.wall);
            mutate!(cx.mutants, Mutant::KeepArrivalAtReplay => let arrival = listed);
            segment.modified = arrival;
            segment.is_dated_since_start = true;
        }
        let time = segment.modified;
        let is_outdated = time.0.saturating_sub(listed.0) > OUTDATED_MS;
        if is_outdated || correct_file(cx, segment).is_some() {
            // The seal of a rebuilt segment may close its file meanwhile.
            let (file, step) = files::open(io, folder, segment.name(LOG));
            open.push(step);
            date.push(Step::new(DiskOp::SetModified { file, time }));
        }
    }
    [open, date]
}

/// The node's time has been too early since its start, so the segments that it has dated count as
/// arriving now. Their files get the new time at once only if the log `is_idle`.
pub fn date_again(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents, is_idle: bool) {
    let (folder, created) = (data.folder(), data.created_segments().len());
    let (mut open, mut date, mut sync) = (Stage::new(), Stage::new(), Vec::new());
    for (index, segment) in data.segments.iter_mut().enumerate() {
        if !segment.is_dated_since_start {
            continue;
        }
        let time = segment.modified.max(cx.now.wall);
        segment.modified = time;
        segment.needs_file_time = true;
        if is_idle && index < created {
            let (file, steps) = files::open(io, folder, segment.name(LOG));
            open.push(steps);
            date.push(Step::new(DiskOp::SetModified { file, time }));
            sync.push(file);
        }
    }
    if !sync.is_empty() {
        let stages = [open, date, vec![folder.sync_files(sync)]];
        data.run(cx, io, stages, LogPlan::Dated);
    }
}

/// The stages that give the complete file of segment `base` its time, if the file lacks that time.
pub fn date_file(io: &mut Io, data: &Contents, base: Offset) -> Vec<Stage> {
    let Some(segment) = data.segment(base).filter(|segment| segment.needs_file_time) else {
        return Vec::new();
    };
    let (file, time) = (io.ops.new_file(), segment.modified);
    let (dir, name) = (data.folder().handle, segment.name(LOG));
    vec![
        vec![Step::new(DiskOp::Open { dir, name, file }).scoped()],
        vec![Step::new(DiskOp::SetModified { file, time })],
    ]
}

/// How long ago the records of the first of `segments` have arrived at least.
///
/// These records have arrived before the records of any later segment. If a wrong clock has dated
/// them, this order bounds their age even across restarts.
pub fn first_age_ms(segments: &[Segment], time: ExpiryTime) -> i64 {
    let mut ages = segments.iter().map(|it| time.age_ms(it.modified.0));
    let by_order = ages.find(|age_ms| *age_ms >= 0).unwrap_or(0);
    let own = segments
        .first()
        .map(|it| time.written_age_ms(it.modified.0));
    own.map_or(by_order, |age_ms| age_ms.max(by_order))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_segment_dates_one_that_a_wrong_clock_has_written() {
        let segments = [900, 800, 30, 40].map(|ms| Segment::new(Offset(0), WallMs(ms)));
        let at = |ms| ExpiryTime::trusting(WallMs(ms));
        assert_eq!(first_age_ms(&segments, at(1000)), 100);
        assert_eq!(first_age_ms(&segments, at(50)), 20);
        assert_eq!(first_age_ms(&segments[..2], at(50)), 0);
    }
}

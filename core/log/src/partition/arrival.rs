//! When the records of a segment have arrived, from which retention counts if their timestamps are
//! older. It is the segment's modification time, so it needs no file of its own.
//!
//! A new replica copies records long after their arrival, and no RPC reports that time. It goes by
//! what its leader's log proves. With a retention of 7 days, for example:
//!
//! 1. A batch is 5 days old by its timestamp. It is taken for an ordinary one, which arrived then.
//!    The segment is backdated, and expires in 2 days as on the leader.
//! 2. A batch is 8 days old, and the leader still has it. So it arrived late, and now at the latest.
//!
//! Batches arrive in the order of their offsets, so the last one of a segment dates all of it.

use trialog_base::io::{Cx, DiskOp};
use trialog_base::mutate;
use trialog_base::time::WallMs;
use trialog_wire::batch::BatchHeader;
use trialog_wire::ids::Offset;

use super::contents::Contents;
use super::segment::Segment;
use crate::disk::{Io, Stage, Step};
use crate::format::names::LOG;
use crate::instrumentation::Mutant;
use crate::types::Origin;

/// A leader keeps expired records for up to this many retention checks.
const CHECKS_UNTIL_DELETION: i64 = 2;

/// Whether a log is being filled with records that other replicas had before it existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialCopy {
    /// The log was created or emptied, and has since received only batches that its leader had
    /// committed. This is the leader's high watermark.
    Below(Offset),
    /// Its batches count as arriving when they are appended, even if it lags.
    Ended,
}

impl InitialCopy {
    pub const START: InitialCopy = InitialCopy::Below(Offset(0));

    pub fn note_leader_high_watermark(&mut self, offset: Offset) {
        if let InitialCopy::Below(end) = self {
            *end = offset;
        }
    }
}

/// Dates the active segment, to which the batch with `header` was just appended.
pub fn note_append(
    cx: &mut Cx<'_>,
    io: &Io,
    data: &mut Contents,
    header: &BatchHeader,
    origin: Origin,
) {
    let is_copy = origin == Origin::Leader
        && matches!(data.initial_copy, InitialCopy::Below(end) if header.last_offset() < end);
    if !is_copy {
        data.initial_copy = InitialCopy::Ended;
    }
    let (config, timestamp) = (&data.config, header.max_timestamp);
    let interval_ms = i64::try_from(io.config.retention_check_interval_ms).unwrap_or(i64::MAX);
    let age_max_ms =
        (config.retention_ms).saturating_add(interval_ms.saturating_mul(CHECKS_UNTIL_DELETION));
    let is_late = config.delete
        && config.retention_ms >= 0
        && cx.now.wall.0.saturating_sub(timestamp) > age_max_ms;
    let may_backdate =
        config.retention_from_arrival && is_copy && (0..cx.now.wall.0).contains(&timestamp);
    mutate!(cx.mutants, Mutant::BackdateCopiedBackfill if may_backdate => let is_late = false);
    let is_backdated = may_backdate && !is_late;
    mutate!(cx.mutants, Mutant::RestartRetentionOfCopies => let is_backdated = false);
    let segment = data.active();
    segment.is_backdated = is_backdated;
    if is_backdated {
        segment.modified = WallMs(timestamp);
    }
}

/// The stages that give the complete file of segment `base` its time, if that is backdated. If a
/// crash prevents that, the records only stay longer.
pub fn backdate_file(io: &mut Io, data: &Contents, base: Offset) -> Vec<Stage> {
    let Some(segment) = data.segment(base).filter(|segment| segment.is_backdated) else {
        return Vec::new();
    };
    let (file, time) = (io.ops.new_file(), segment.modified);
    let (dir, name) = (data.folder().handle, segment.name(LOG));
    vec![
        vec![Step::new(DiskOp::Open { dir, name, file }).scoped()],
        vec![Step::new(DiskOp::SetModified { file, time })],
    ]
}

/// When the records of the first of `segments` have arrived.
///
/// A time after `now_ms` is from a wrong clock, and must not stop retention for good. The records
/// have arrived before those of any later segment.
pub fn of_first(segments: &[Segment], now_ms: i64) -> i64 {
    let mut times = segments.iter().map(|segment| segment.modified.0);
    times.find(|ms| *ms <= now_ms).unwrap_or(now_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_segment_dates_one_that_a_wrong_clock_has_written() {
        let segments = [900, 800, 30, 40].map(|ms| Segment::new(Offset(0), WallMs(ms)));
        assert_eq!(of_first(&segments, 1000), 900);
        assert_eq!(of_first(&segments, 50), 30);
        assert_eq!(of_first(&segments[..2], 50), 50);
    }
}

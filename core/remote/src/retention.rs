//! Decides the log start offset of a tiered partition. Objects are deleted only below a durable start, so this decides their retention too.

use std::ops::Range;

use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::config::topic_key;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{DeletionEvent, DeletionReason};
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, Now};
use trialog_log::Epochs;
use trialog_wire::ids::{LogId, Offset};

use crate::catalog::{Catalog, RemoteLog};
use crate::context::Context;
use crate::instrumentation::Mutant;
use crate::segment::Segment;

/// See [`arrival_to_store`].
const BROKER_STEP_MS: i64 = 10;

/// The start after the offsets in `range` that are known to be deleted. A start is too low if a
/// former leader's start was not replicated, or if its checkpoint is outdated or damaged.
///
/// An offset without a copy proves nothing, because the catalog may be outdated or may have lost
/// records. It takes a recorded deletion, or leader epochs that were trimmed.
pub fn surviving_start(
    log: &RemoteLog,
    epochs: &Epochs,
    lost_start: Option<Offset>,
    range: Range<Offset>,
) -> Offset {
    let mut start = range.start;
    while let Some(hole) = first_hole(log, start..range.end) {
        let is_deleted = epochs.before_start(hole.end).is_some()
            || lost_start.is_some_and(|lost| lost >= hole.end);
        if hole.start < log.deleted_end {
            start = hole.end.min(log.deleted_end);
        } else if hole.start == start && is_deleted {
            start = hole.end;
        } else {
            break;
        }
    }
    start
}

/// The first offsets in `range` that no finished segment has, in any history.
fn first_hole(log: &RemoteLog, range: Range<Offset>) -> Option<Range<Offset>> {
    let mut start = range.start;
    while start < range.end {
        match log
            .covering(start)
            .filter(|segment| segment.is_finished())
            .last()
        {
            Some(segment) => start = segment.end,
            None => return Some(start..next_copy(log, start..range.end)),
        }
    }
    None
}

/// The start of the first finished segment that begins inside `range`, or else the range's end.
fn next_copy(log: &RemoteLog, range: Range<Offset>) -> Offset {
    log.above(range.start)
        .filter(|segment| segment.is_finished() && segment.start > range.start)
        .map(|segment| segment.start)
        .fold(range.end, Offset::min)
}

/// The segments that retention decides about. A hole at the start expires with the segment after
/// it: otherwise nothing would ever expire.
pub fn retained<'a>(
    log: &'a RemoteLog,
    epochs: &Epochs,
    range: Range<Offset>,
) -> Vec<(&'a Segment, Range<Offset>)> {
    let start = if log.covering(range.start).any(Segment::is_finished) {
        range.start
    } else {
        next_copy(log, range.clone())
    };
    log.chain(epochs, start..range.end).collect()
}

/// The arrival to store for a segment, from which retention later learns who has chosen its newest
/// timestamp. A producer's timestamp in the future keeps the segment, and a broker's does not.
///
/// Kafka's record has no field for that. Nor does the order of the two times tell: a record for
/// tomorrow may arrive while a wrong clock shows next week. So a broker's timestamp is marked by an
/// arrival that is later by a multiple of [`BROKER_STEP_MS`], and the arrival is rounded up to fit.
/// A segment gets no mark if an earlier timestamp of a producer may be in the future too.
pub fn arrival_to_store(
    time: ExpiryTime,
    arrival_ms: i64,
    newest_ms: i64,
    newest_of_producers_ms: i64,
) -> i64 {
    if newest_ms <= newest_of_producers_ms || time.may_be_future(newest_of_producers_ms) {
        return arrival_ms + i64::from(is_dated_by_broker(newest_ms, arrival_ms));
    }
    if arrival_ms < newest_ms {
        return newest_ms;
    }
    arrival_ms + (newest_ms - arrival_ms).rem_euclid(BROKER_STEP_MS)
}

fn is_dated_by_broker(newest_ms: i64, arrival_ms: i64) -> bool {
    newest_ms <= arrival_ms && arrival_ms.saturating_sub(newest_ms) % BROKER_STEP_MS == 0
}

/// The end of the leading segments that are older than `retention_ms`.
///
/// A time of arrival after the present is from a wrong clock, and must not stop retention. The
/// segment is at least as old as the next one, whose records have arrived later. For a timestamp
/// in the future, see [`arrival_to_store`].
fn expired_by_age(
    chain: &[(&Segment, Range<Offset>)],
    (now, time): (Now, ExpiryTime),
    retention_ms: i64,
    counts_from_arrival: bool,
) -> Option<Offset> {
    let (mut arrival_age_ms, mut end) = (i64::MIN, None);
    for (segment, offsets) in chain.iter().rev() {
        let (arrival_ms, newest_ms) = (segment.arrival_ms, segment.max_timestamp);
        let time = time.known_for(now.mono.since(segment.since));
        if arrival_ms <= now.wall.0 {
            arrival_age_ms = i64::MIN;
        }
        arrival_age_ms = arrival_age_ms.max(time.written_age_ms(arrival_ms));
        let age_ms = if time.is_future(newest_ms) && is_dated_by_broker(newest_ms, arrival_ms) {
            arrival_age_ms
        } else if counts_from_arrival {
            arrival_age_ms.min(time.age_ms(newest_ms))
        } else {
            time.age_ms(newest_ms)
        };
        end = (age_ms > retention_ms).then(|| end.unwrap_or(offsets.end));
    }
    end
}

/// The end of the last segment that at least `limit` bytes follow. A segment that overlaps bytes
/// which are counted already counts as empty.
pub fn expired_by_size(
    chain: &[(&Segment, Range<Offset>)],
    (mut counted_from, mut bytes): (Offset, u64),
    limit: u64,
) -> Option<Offset> {
    for (segment, offsets) in chain.iter().rev() {
        if bytes >= limit {
            return Some(offsets.end.min(counted_from));
        }
        if segment.end <= counted_from && segment.end == offsets.end {
            (counted_from, bytes) = (segment.start, bytes + u64::from(segment.size));
        }
    }
    None
}

/// Advances the start of a partition that this broker leads.
pub fn apply(ctx: &mut Context, catalog: &Catalog, log: LogId) -> Option<()> {
    let store = &*ctx.logs.store;
    let (view, epochs) = (
        store.view(log).filter(|view| view.log_start < view.start)?,
        store.epochs(log)?,
    );
    let unknown = RemoteLog::default();
    let remote = catalog.of(&view).unwrap_or(&unknown);
    let skip_deleted = |from| surviving_start(remote, epochs, view.lost_start, from..view.start);
    let start = skip_deleted(view.log_start);
    mutate!(ctx.cx.mutants, Mutant::KeepStartOfDeletedObjects => let start = view.log_start);
    let chain = if view.config.delete {
        retained(remote, epochs, start..view.start)
    } else {
        Vec::new()
    };
    let local_bytes = view.size_bytes();
    mutate!(ctx.cx.mutants, Mutant::CountBothTiersTwice => let local_bytes = {
        let copies = remote.above(view.start).map(|segment| u64::from(segment.size));
        local_bytes + copies.sum::<u64>()
    });
    let local = (view.start, local_bytes);
    let by_size = u64::try_from(view.config.retention_bytes)
        .ok()
        .and_then(|limit| expired_by_size(&chain, local, limit));
    let ms = Some(view.config.retention_ms).filter(|ms| *ms >= 0);
    let by_time = ms.and_then(|ms| {
        let (times, from_arrival) = (
            (ctx.cx.now, ctx.cx.expiry),
            view.config.retention_from_arrival,
        );
        let end = expired_by_age(&chain, times, ms, from_arrival);
        mutate!(ctx.cx.mutants, Mutant::ExpirePastUnexpiredRemoteSegment if !from_arrival
            => let end = chain.iter()
                .rfind(|(segment, _)| times.1.age_ms(segment.max_timestamp) > ms)
                .map(|(_, offsets)| offsets.end));
        mutate!(ctx.cx.mutants, Mutant::ExpireRemoteBackfillByTimestamp if from_arrival
            => let end = expired_by_age(&chain, times, ms, false));
        end
    });
    let start = by_size
        .max(by_time)
        .map_or(start, |end| skip_deleted(end.max(start)));
    if start > view.log_start {
        decision!(
            ctx.cx.out,
            Subject::records(view.topic, view.partition, view.log_start..start),
            "expires remote records",
            "they exceed the retention, or their objects are deleted",
            by_size,
            by_time,
            deleted_end = remote.deleted_end,
            local_start = view.start,
            local_bytes = view.size_bytes(),
            remote_ends = Vec::from_iter(chain.iter().map(|(_, offsets)| offsets.end)),
            remote_bytes = Vec::from_iter(chain.iter().map(|(segment, _)| segment.size)),
            retention_bytes = view.config.retention_bytes,
            retention_ms = ms
        );
        let reason = if by_size > by_time {
            DeletionReason::Retention(topic_key::RETENTION_BYTES.name, view.config.retention_bytes)
        } else if by_time.is_some() {
            DeletionReason::Retention(topic_key::RETENTION_MS.name, view.config.retention_ms)
        } else {
            DeletionReason::LogStart
        };
        let event = DeletionEvent::Tiered {
            log: format!("{}-{}", view.topic, view.partition),
            offsets: view.log_start..start,
            reason,
        };
        ctx.logs.store.delete_records(ctx.cx, log, start).ok()?;
        ctx.cx.out.event(event.into());
    }
    Some(())
}

/// Reports offsets that the leader has in neither tier, and that no deletion explains.
pub fn report_hole(ctx: &mut Context, catalog: &Catalog, log: LogId) -> Option<()> {
    let view = ctx.view(log)?;
    let unknown = RemoteLog::default();
    let remote = catalog.of(&view).unwrap_or(&unknown);
    let Range { start, end } = unreadable(
        remote,
        ctx.logs.store.epochs(log)?,
        view.log_start..view.start,
    )?;
    let (topic, partition) = (view.topic.to_owned(), view.partition);
    ctx.report_damage(format_args!(
        "the offsets {start} to {} of {topic}-{partition} are neither on this broker nor listed in {METADATA_TOPIC}. Let another replica lead, so that it uploads its records. If none has them, `trialog topic delete-records {topic} --partition {partition} --before {end}` skips them, and deletes all earlier records",
        end.0 - 1
    ));
    Some(())
}

/// The first offsets in `range` at which a reader stops.
fn unreadable(log: &RemoteLog, epochs: &Epochs, range: Range<Offset>) -> Option<Range<Offset>> {
    let last = log.chain(epochs, range.clone()).last();
    let start = last.map_or(range.start, |(_, offsets)| offsets.end);
    (start < range.end).then(|| start..next_copy(log, start..range.end))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use trialog_base::time::{Instant, WallMs};

    use std::fmt::Display;

    use super::*;
    use crate::segment::State;
    use crate::tests::{change, epochs, log_of};

    /// The start of a log whose file of leader epochs begins with the offset `first`, and whose
    /// local records begin at 30.
    fn start(log: &RemoteLog, first: impl Display, checkpoint: Option<i64>) -> i64 {
        let from = Offset(checkpoint.unwrap_or(0));
        let mut epochs = Epochs::decode(format!("0\n1\n0 {first}").as_bytes()).expect("intact");
        let lost_start = checkpoint.is_none().then_some(epochs.entries()[0].1);
        epochs.truncate_start(from);
        surviving_start(log, &epochs, lost_start, from..Offset(30)).0
    }

    #[test]
    fn the_start_passes_deleted_segments_but_not_unknown_ones() {
        let mut log = log_of(&[(0, 10, 0), (10, 20, 0), (25, 30, 0)]);
        assert_eq!(start(&log, 0, Some(0)), 0);
        for (id, expected) in [(0, 10), (1, 20)] {
            change(&mut log, id, State::DeleteStarted);
            assert_eq!(start(&log, 0, Some(0)), expected);
        }
    }

    #[test]
    fn an_incomplete_catalog_is_reported_and_moves_no_start() {
        for (log, hole) in [
            (log_of(&[]), 0..30),
            (log_of(&[(20, 30, 0)]), 0..20),
            (log_of(&[(0, 10, 0)]), 10..30),
            (log_of(&[(0, 10, 0), (20, 30, 0)]), 10..20),
        ] {
            assert_eq!(start(&log, 0, None), 0);
            // The epochs are intact, or were rebuilt from the records that were local at some time.
            for first in [0, 10, 19, 20, 29, 30, 35] {
                assert_eq!(start(&log, first, Some(0)), 0, "{hole:?}, {first}");
                let reported = unreadable(&log, &epochs(&[(0, first)]), Offset(0)..Offset(30));
                assert_eq!(reported, Some(Offset(hole.start)..Offset(hole.end)));
            }
        }
    }

    #[test]
    fn trimmed_epochs_move_the_start_past_records_that_were_never_uploaded() {
        for checkpoint in [None, Some(5)] {
            assert_eq!(start(&log_of(&[]), "+29", checkpoint), 30);
            assert_eq!(start(&log_of(&[(20, 30, 0)]), "+19", checkpoint), 20);
        }
        assert_eq!(start(&log_of(&[]), "+33", None), 30);
        assert_eq!(start(&log_of(&[(20, 30, 0)]), "+23", None), 20);
        assert_eq!(start(&log_of(&[(1, 30, 0)]), "+0", None), 1);
        assert_eq!(start(&log_of(&[]), "+29", Some(29)), 30);
        for first in ["+28", "29"] {
            assert_eq!(
                start(&log_of(&[]), first, Some(29)),
                29,
                "its copy may be unknown"
            );
        }
    }

    #[test]
    fn trimmed_epochs_move_the_start_past_no_copy() {
        let mut log = log_of(&[(0, 10, 0)]);
        assert_eq!(start(&log, "+29", None), 0);
        change(&mut log, 0, State::DeleteStarted);
        assert_eq!(start(&log, "+29", None), 30);
    }

    #[test]
    fn a_later_segment_dates_one_that_a_wrong_clock_has_uploaded() {
        let log = log_of(&[(0, 10, 0), (10, 20, 0), (20, 30, 0)]);
        let mut chain = retained(&log, &epochs(&[(0, 0)]), Offset(0)..Offset(30));
        let misdated = Segment {
            arrival_ms: 9000,
            ..chain[0].0.clone()
        };
        assert_eq!(expired_at(&chain, 200, 89, true), Some(Offset(10)));
        chain[0].0 = &misdated;
        assert_eq!(expired_at(&chain, 200, 80, true), None);
        assert_eq!(expired_at(&chain, 200, 79, true), Some(Offset(20)));
    }

    #[test]
    fn only_a_timestamp_of_a_producer_in_the_future_keeps_a_segment() {
        const YEAR: i64 = 365 * 86_400_000;
        let log = log_of(&[(0, 10, 0)]);
        let chain = retained(&log, &epochs(&[(0, 0)]), Offset(0)..Offset(10));
        for counts_from_arrival in [false, true] {
            let expires = |arrival_ms, retention_ms| {
                let segment = Segment {
                    max_timestamp: YEAR,
                    arrival_ms,
                    ..chain[0].0.clone()
                };
                let chain = [(&segment, Offset(0)..Offset(10))];
                expired_at(&chain, 200, retention_ms, counts_from_arrival).is_some()
            };
            assert!(expires(YEAR, 199) && !expires(YEAR, 200) && !expires(100, 0));
            assert!(!expires(2 * YEAR + 1, 0), "a clock was further ahead");
        }
    }

    #[test]
    fn an_upload_with_a_disputed_clock_records_who_has_chosen_the_timestamp() {
        const DAY: i64 = 86_400_000;
        let (present, wrong) = (10 * DAY, 18 * DAY);
        let time = ExpiryTime::new(WallMs(present), WallMs(wrong), Duration::ZERO);
        let means_broker = |newest_ms, of_producers_ms| {
            let stored = arrival_to_store(time, wrong, newest_ms, of_producers_ms);
            assert!((0..BROKER_STEP_MS).contains(&(stored - wrong.max(stored.min(newest_ms)))));
            is_dated_by_broker(newest_ms, stored)
        };
        for planned in [12 * DAY, wrong - 5, wrong, wrong + 5, 30 * DAY] {
            assert!(!means_broker(planned, planned));
            assert!(!means_broker(planned.max(wrong - 1), planned));
        }
        for stamped in [wrong - DAY - 3, wrong - 1, wrong, 30 * DAY] {
            assert!(means_broker(stamped, present));
        }
    }

    /// The node has run for `now_ms`, since 1970.
    fn expired_at(
        chain: &[(&Segment, Range<Offset>)],
        now_ms: u32,
        retention_ms: i64,
        counts_from_arrival: bool,
    ) -> Option<Offset> {
        let (wall, uptime) = (WallMs(now_ms.into()), Duration::from_millis(now_ms.into()));
        let mono = Instant(0) + uptime;
        let times = (Now { mono, wall }, ExpiryTime::new(wall, wall, uptime));
        expired_by_age(chain, times, retention_ms, counts_from_arrival)
    }

    #[test]
    fn a_hole_at_the_start_expires_with_the_next_segment() {
        let log = log_of(&[(10, 20, 0), (20, 30, 0)]);
        let chain = retained(&log, &epochs(&[(0, 0)]), Offset(0)..Offset(30));
        assert_eq!(expired_at(&chain, 20, 0, false), None);
        assert_eq!(expired_at(&chain, 21, 0, false), Some(Offset(20)));
    }
}

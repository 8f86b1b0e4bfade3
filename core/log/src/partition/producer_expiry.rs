//! Decides when a log forgets an idle producer: once both the timestamp and the arrival of its last
//! batch are older than `producer.id.expiration.ms`. Kafka goes by the timestamp alone, and so
//! appends the retry of a backfilled batch again.
//!
//! Batches arrive in the order of their offsets, so one offset separates the old arrivals from the
//! recent ones. The [arrival](super::arrival) of the segments gives a first value, which survives a
//! restart. A segment may stay active for a week, so each check also notes how far the log has come.
//!
//! A restart or a copy dates all batches of a segment by its last one, and may so bring back a week
//! of producers. They must not lock out new ones, so arrivals count only within a
//! [budget](crate::producer_budget).

use std::collections::VecDeque;
use std::time::Duration;

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::{ExpiryTime, WallMs};
use trialog_wire::ids::Offset;

use super::contents::Contents;
use crate::disk::Io;
use crate::instrumentation::Mutant;
use crate::producer_budget::ProducerUsage;

/// A log keeps about so many samples. A producer stays that fraction of the expiration longer.
const SAMPLES: i64 = 64;

/// The high watermark at earlier checks, oldest first. The batches below it had arrived by then.
#[derive(Clone, Debug, Default)]
pub struct ArrivalSamples(VecDeque<(Offset, WallMs)>);

/// Forgets the idle ones among the producers that a recovery has loaded, and counts the others.
pub fn after_recovery(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let broker = io.producer_usage.plus(data.producers.usage());
    expire(cx, io, data, broker);
    io.producer_usage = io.producer_usage.plus(data.producers.usage());
}

/// Forgets the idle producers of a log. `broker` includes its own.
pub fn expire(cx: &mut Cx<'_>, io: &Io, data: &mut Contents, broker: ProducerUsage) {
    let (budget, expiration_ms) = (
        io.config.producer_budget,
        io.config.producer_id_expiration_ms,
    );
    let has_space = broker.fits(budget.broker) && data.producers.usage().fits(budget.log);
    data.arrival_samples.truncate(data.offsets.end);
    // Only its arrival shows for how long this node has known a timestamp in the future.
    let (old_end, time) = if has_space {
        (old_arrivals_end(data, cx.expiry, expiration_ms), cx.expiry)
    } else {
        (data.offsets.end, cx.expiry.known_for(Duration::ZERO))
    };
    mutate!(cx.mutants, Mutant::ExpireProducerByTimestamp if data.producers.len() > 0
        => let old_end = data.offsets.end);
    let known = (cx.out.decisions.is_enabled()).then(|| data.producers.last_writes());
    (data.producers).expire(time, expiration_ms, old_end, cx.mutants);
    for (producer, written_ms) in known.into_iter().flatten() {
        if !data.producers.knows(producer) {
            decision!(
                cx.out,
                data.identity.subject(),
                "forgets a producer",
                "its id has expired",
                producer,
                idle_ms = cx.expiry.age_ms(written_ms),
                expiration_ms,
                old_arrivals_end = old_end
            );
        }
    }
    if data.producers.len() == 0 {
        data.arrival_samples = ArrivalSamples::default();
    } else {
        let sample = (data.offsets.high_watermark, cx.now.wall);
        data.arrival_samples.add(sample, expiration_ms / SAMPLES);
    }
}

/// The end of the batches that have certainly arrived `age_ms` ago. The search runs backwards, so
/// a time from a clock that was ahead delays nothing once a later batch has a right one.
fn old_arrivals_end(data: &mut Contents, time: ExpiryTime, age_ms: i64) -> Offset {
    let mut segments = data.segments.iter();
    let segment = segments.rfind(|segment| time.written_age_ms(segment.modified.0) >= age_ms);
    let by_segment = segment.map_or(Offset(0), |segment| data.end_of(segment.base));
    // A sample from before a step of the clock may have any time.
    let is_old = |at: WallMs| time.written_age_ms(at.0).min(time.steady_ms()) >= age_ms;
    let samples = &mut data.arrival_samples.0;
    let Some(index) = samples.iter().rposition(|(_, at)| is_old(*at)) else {
        return by_segment;
    };
    samples.drain(..index);
    by_segment.max(samples[0].0)
}

impl ArrivalSamples {
    /// Other batches get the offsets from `end` on.
    fn truncate(&mut self, end: Offset) {
        for (offset, _) in &mut self.0 {
            *offset = end.min(*offset);
        }
    }

    fn add(&mut self, (offset, time): (Offset, WallMs), interval_ms: i64) {
        let is_due = self.0.back().is_none_or(|(last_offset, last_time)| {
            offset > *last_offset && time.0.abs_diff(last_time.0) >= interval_ms.unsigned_abs()
        });
        if is_due {
            self.0.push_back((offset, time));
        }
    }
}

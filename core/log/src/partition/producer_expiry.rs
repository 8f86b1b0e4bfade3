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
//! [budget](crate::config::ProducerBudget).

use std::time::Duration;

use trialog_base::decision;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::ExpiryTime;
use trialog_wire::ids::Offset;

use super::arrival_samples::ArrivalSamples;
use super::contents::Contents;
use crate::config::ProducerUsage;
use crate::disk::Io;
use crate::instrumentation::Mutant;

/// Forgets the idle producers that a recovery has loaded, and counts the remaining producers.
pub fn after_recovery(cx: &mut Cx<'_>, io: &mut Io, data: &mut Contents) {
    let broker = io.producer_usage.plus(data.producers.usage());
    expire(cx, io, data, broker);
    io.producer_usage = io.producer_usage.plus(data.producers.usage());
}

/// Forgets the idle producers of a log. `broker` is the usage of all logs, including this log.
pub fn expire(cx: &mut Cx<'_>, io: &Io, data: &mut Contents, broker: ProducerUsage) {
    let (budget, expiration_ms) = (
        io.config.producer_budget,
        io.config.producer_id_expiration_ms,
    );
    let has_space = broker.fits(budget.broker) && data.producers.usage().fits(budget.log);
    data.arrival_samples.truncate(data.offsets.end);
    // Only the arrival of a batch shows for how long this node has known a timestamp in the future.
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
        data.arrival_samples.add(sample, expiration_ms);
    }
}

/// The end of the batches that have certainly arrived `age_ms` ago. The search runs backwards, so
/// a time from a clock that was ahead delays nothing once a later batch has a right one.
fn old_arrivals_end(data: &mut Contents, time: ExpiryTime, age_ms: i64) -> Offset {
    let mut segments = data.segments.iter();
    let segment = segments.rfind(|segment| time.written_age_ms(segment.modified.0) >= age_ms);
    let by_segment = segment.map_or(Offset(0), |segment| data.end_of(segment.base));
    by_segment.max(data.arrival_samples.old_end(time, age_ms))
}

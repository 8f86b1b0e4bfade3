//! Decides from a replica's files and its node's clock whether segments have expired.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_log::LogConfig;
use trialog_sim_base::text::plain;

use super::Replica;
use super::arrivals::Arrivals;
use crate::retained::newest;

/// What the properties of a log permit it to remove.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    pub total: Limits,
    /// For the local segments of a tiered log.
    pub local: Limits,
    pub is_compacted: bool,
}

/// A negative value is no limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    ms: i64,
    bytes: i64,
    counts_from_arrival: bool,
}

const UNLIMITED: Limits = Limits {
    ms: -1,
    bytes: -1,
    counts_from_arrival: false,
};

impl Policy {
    pub fn of(config: &LogConfig) -> Policy {
        let total = Limits {
            ms: config.retention_ms,
            bytes: config.retention_bytes,
            counts_from_arrival: config.retention_from_arrival,
        };
        Policy {
            total: if config.delete { total } else { UNLIMITED },
            local: config.tiering.map_or(UNLIMITED, |tiering| Limits {
                ms: tiering.local_retention_ms,
                bytes: tiering.local_retention_bytes,
                counts_from_arrival: false,
            }),
            is_compacted: config.compact,
        }
    }
}

/// Checks that the `removed` offsets exceed either of two limits. The error says why they do not.
pub(super) fn check(
    replica: &Replica<'_>,
    removed: &Range<i64>,
    [previous, current]: [Limits; 2],
    arrivals: &Arrivals,
    model: &trialog_sim_model::Model,
) -> Result<(), String> {
    if removed.is_empty() {
        return Ok(());
    }
    let step = replica.step;
    let wall_ms = step.machines[step.machine].clock.expiry_ms_max(step.now);
    let segments = replica.segments();
    let kept = segments.range(removed.end..);
    let kept_bytes = kept.map(|(_, segment)| segment.len() as u64).sum();
    let key = replica.key();
    let arrival_ms = |segment: &[u8]| arrivals.earliest_ms(key, segment, model);
    let check = |limits: Limits| limits.check(&segments, removed, kept_bytes, wall_ms, arrival_ms);
    check(previous).or_else(|_| check(current))
}

impl Limits {
    /// A follower leaves the age of records to its leader.
    pub fn of_follower(self) -> Limits {
        Limits { ms: -1, ..self }
    }

    fn check(
        self,
        segments: &BTreeMap<i64, &[u8]>,
        removed: &Range<i64>,
        kept_bytes: u64,
        wall_ms: i64,
        arrival_ms: impl Fn(&[u8]) -> Option<i64>,
    ) -> Result<(), String> {
        let first = segments.range(..=removed.start).next_back();
        let Some((&first, _)) = first.filter(|_| segments.contains_key(&removed.end)) else {
            let bases = Vec::from_iter(segments.keys());
            return Err(format!(
                "retention removes only entire segments, which begin at {}",
                plain(&bases)
            ));
        };
        if (0..=kept_bytes.cast_signed()).contains(&self.bytes) {
            return Ok(());
        }
        for (base, segment) in segments.range(first..removed.end) {
            // A segment without timestamps is as old as its file, which the checker does not know.
            let arrival_ms = arrival_ms(segment).filter(|_| self.counts_from_arrival);
            let age_ms = wall_ms - newest(segment, wall_ms).max(arrival_ms).unwrap_or(0).max(0);
            if !(0..age_ms).contains(&self.ms) {
                return Err(format!(
                    "segment {base} is {age_ms} ms old and {kept_bytes} synced bytes remain, with a retention of {} ms and {} bytes",
                    self.ms, self.bytes
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use trialog_wire::wire::batch::{BatchOptions, RecordToWrite, encode_batch};

    use super::*;

    #[test]
    fn only_entire_segments_beyond_a_limit_expire() {
        let record = RecordToWrite {
            timestamp: 100,
            ..RecordToWrite::default()
        };
        let batch = encode_batch(BatchOptions::default(), &[record]);
        let segments = BTreeMap::from([(0, &batch[..]), (5, &batch[..])]);
        let expires = |ms, bytes, end| {
            let limits = Limits {
                ms,
                bytes,
                ..UNLIMITED
            };
            (limits.check(&segments, &(2..end), 70, 150, |_| Some(140))).is_ok()
        };
        assert!(expires(49, -1, 5));
        assert!(!expires(50, -1, 5));
        assert!(expires(-1, 70, 5));
        assert!(!expires(-1, 71, 5));
        assert!(!expires(0, 0, 4));
    }
}

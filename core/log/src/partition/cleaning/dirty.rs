//! Decides whether a log needs cleaning, and how far. Kafka's `LogCleanerManager`; KIP-58, KIP-354.

use trialog_base::mutant::Mutants;
use trialog_base::mutate;
use trialog_base::time::ExpiryTime;
use trialog_wire::ids::Offset;

use crate::config::LogConfig;
use crate::instrumentation::Mutant;
use crate::partition::durable::DurableLog;
use crate::partition::segment::Segment;

/// The records that the next pass may map.
#[derive(Clone, Copy, Debug)]
pub struct DirtySection {
    /// Earlier passes have mapped the records below this offset.
    pub start: Offset,
    /// The base of a segment. The records below it are committed and synced, and their transactions have ended.
    pub end: Offset,
    /// The section's share of the bytes below `end`, in millionths.
    pub ratio_ppm: u32,
}

/// Returns `None` unless the section exceeds `min.cleanable.dirty.ratio`, or has a record older than `max.compaction.lag.ms`.
pub fn dirty_section(
    log: DurableLog<'_>,
    now: ExpiryTime,
    mutants: &mut Mutants,
) -> Option<DirtySection> {
    let config = log.config();
    if !config.compact {
        return None;
    }
    let (start, stable) = (log.cleaned_end(mutants), log.stable_end(mutants));
    let (mut end, mut clean_bytes, mut dirty_bytes, mut is_overdue) = (start, 0, 0, false);
    for (index, (segment, next_base)) in log.sealed_segments().enumerate() {
        if next_base <= start {
            clean_bytes += u64::from(segment.size);
            continue;
        }
        // After a restart the timestamps are not loaded. The estimate only delays the pass, which checks the batches themselves.
        let newest = segment.largest_timestamp().unwrap_or(segment.modified.0);
        let newest = if now.is_future(newest) {
            let arrival_ms = log.arrival_ms(index, now);
            segment
                .producer_max
                .map_or(arrival_ms, |ms| ms.max(arrival_ms))
        } else {
            newest
        };
        let arrival = (config.retention_from_arrival && config.min_compaction_lag_ms > 0)
            .then(|| log.arrival_ms(index, now));
        mutate!(mutants, Mutant::CompactBackfillByTimestamp => let arrival = None::<i64>);
        let newest = arrival.map_or(newest, |arrival| arrival.max(newest));
        // KAFKA-13194: an uncommitted record may be truncated after it has replaced a committed one.
        let is_unstable = next_base > stable;
        mutate!(mutants, Mutant::CleanAboveHighWatermark => let is_unstable = false);
        if is_unstable || is_too_young(config, newest, now, mutants) {
            break;
        }
        is_overdue |= exceeds_max_lag(config, segment, now);
        dirty_bytes += u64::from(segment.size);
        end = next_base;
    }
    let ratio_ppm = (u128::from(dirty_bytes) * 1_000_000)
        .div_ceil(u128::from(clean_bytes + dirty_bytes).max(1)) as u32;
    (dirty_bytes > 0 && (is_overdue || ratio_ppm > config.min_cleanable_ratio_ppm)).then_some(
        DirtySection {
            start,
            end,
            ratio_ppm,
        },
    )
}

/// Whether the first record of a segment may be older than `max.compaction.lag.ms`.
///
/// That lag is a deadline for erasing data, so this age errs the other way. A record is no newer
/// than the last write to its segment, whatever its timestamp says.
pub fn exceeds_max_lag(config: &LogConfig, segment: &Segment, now: ExpiryTime) -> bool {
    let first_ms = match segment.first_timestamp {
        Some(first @ 1..) => first,
        Some(_) => segment.created.0,
        // A restart does not load the first timestamp of a rolled segment.
        None => return config.max_compaction_lag_ms < i64::MAX,
    };
    let idle_ms = now.written_age_ms(segment.modified.0);
    now.age_ms(first_ms).max(idle_ms) > config.max_compaction_lag_ms
}

/// Whether `min.compaction.lag.ms` protects a record with this timestamp.
pub(super) fn is_too_young(
    config: &LogConfig,
    timestamp: i64,
    now: ExpiryTime,
    mutants: &mut Mutants,
) -> bool {
    let lag_ms = config.min_compaction_lag_ms;
    let is_protected = lag_ms > 0 && timestamp > now.cutoff_ms(lag_ms);
    mutate!(mutants, Mutant::IgnoreMinCompactionLag => let is_protected = false);
    is_protected
}

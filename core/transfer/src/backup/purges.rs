//! Tells a purge from ordinary retention, so that a restore can name the point before it.
//!
//! A purge deletes records that the topic's usual retention would have kept. A lowered retention
//! becomes the usual one after a day.

use serde::{Deserialize, Serialize};
use trialog_wire::batch::BatchHeader;

use super::point::History;
use crate::topic::Topic;

const USUAL_AFTER_MS: i64 = 24 * 3_600_000;
/// Purges with shorter pauses count as one.
const SERIES_PAUSE_MS: i64 = 3_600_000;
/// The broker's clock may differ from ours.
const CLOCK_SLACK_MS: i64 = 60_000;
/// A history has so many samples within the retention time.
const SAMPLES: i64 = 8;

/// The usual retention of a topic. `i64::MAX` is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Retention {
    ms: i64,
    bytes: i64,
    /// Since when the topic has a lower one.
    lowered_ms: Option<i64>,
    purged_ms: Option<i64>,
}

/// The offsets of a few batches of a history, oldest first, each with the start of its retention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ages(Vec<(i64, i64)>);

impl Retention {
    pub fn of(topic: &Topic) -> Retention {
        Retention {
            ms: topic.limit("retention.ms").unwrap_or(i64::MAX),
            bytes: topic.limit("retention.bytes").unwrap_or(i64::MAX),
            lowered_ms: None,
            purged_ms: None,
        }
    }

    /// Takes the present properties.
    pub fn follow(&mut self, topic: &Topic, now_ms: i64) {
        let present = Retention {
            purged_ms: self.purged_ms,
            ..Retention::of(topic)
        };
        let lowered_ms = self.lowered_ms.unwrap_or(now_ms).min(now_ms);
        let is_lower = present.ms < self.ms || present.bytes < self.bytes;
        if is_lower && now_ms.saturating_sub(lowered_ms) < USUAL_AFTER_MS {
            self.ms = self.ms.max(present.ms);
            self.bytes = self.bytes.max(present.bytes);
            self.lowered_ms = Some(lowered_ms);
        } else {
            *self = present;
        }
    }

    /// Whether it would not have moved the log start of `history` to `start`.
    pub fn is_purge(&self, history: &History, start: i64, now_ms: i64) -> bool {
        let mut deleted = history.ages.0.iter().filter(|(offset, _)| *offset < start);
        let is_early = self.ms == i64::MAX || deleted.any(|(_, ms)| self.is_young(*ms, now_ms));
        let end = i128::from(history.cursor.end());
        let copied = (end - i128::from(history.start)).max(1);
        let remaining_bytes =
            i128::from(history.bytes).saturating_mul(end - i128::from(start)) / copied;
        is_early && remaining_bytes < i128::from(self.bytes / 2)
    }

    /// Notes a purge. Returns whether it is the first of its series.
    pub fn on_purge(&mut self, now_ms: i64) -> bool {
        let previous = self.purged_ms.replace(now_ms);
        !previous.is_some_and(|ms| (0..SERIES_PAUSE_MS).contains(&now_ms.saturating_sub(ms)))
    }

    fn is_young(&self, timestamp: i64, now_ms: i64) -> bool {
        now_ms.saturating_sub(timestamp)
            < (self.ms - self.ms / SAMPLES).saturating_sub(CLOCK_SLACK_MS)
    }
}

impl Ages {
    /// `arrival_ms` is the earliest arrival of the batch, if its retention counts from that.
    pub fn on_batch(
        &mut self,
        header: &BatchHeader,
        arrival_ms: Option<i64>,
        retention: &Retention,
        now_ms: i64,
    ) {
        let timestamp = header.max_timestamp.max(arrival_ms.unwrap_or(i64::MIN));
        let timestamp = timestamp.min(now_ms);
        let last = self.0.last();
        let is_due =
            last.is_none_or(|(_, ms)| timestamp.saturating_sub(*ms) >= retention.ms / SAMPLES);
        if is_due && header.count > 0 && retention.is_young(timestamp, now_ms) {
            self.0.retain(|(_, ms)| retention.is_young(*ms, now_ms));
            self.0.push((header.base_offset.0, timestamp));
        }
    }

    /// Drops the samples that a clock which was ahead has dated.
    pub fn on_restart(&mut self, now_ms: i64) {
        self.0.retain(|(_, ms)| *ms <= now_ms);
    }
}

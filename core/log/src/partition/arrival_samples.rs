//! Dates the batches within a segment, for the [expiry of producers](super::producer_expiry).

use std::collections::VecDeque;

use trialog_base::time::{ExpiryTime, WallMs};
use trialog_wire::ids::Offset;

/// A log keeps about so many samples. A producer stays that fraction of the expiration longer.
const SAMPLES: i64 = 64;

/// The high watermark at earlier checks, oldest first. The batches below each sample had arrived by
/// then.
#[derive(Clone, Debug, Default)]
pub struct ArrivalSamples(VecDeque<(Offset, WallMs)>);

impl ArrivalSamples {
    pub fn add(&mut self, (offset, time): (Offset, WallMs), expiration_ms: i64) {
        let interval_ms = (expiration_ms / SAMPLES).unsigned_abs();
        let is_due = self.0.back().is_none_or(|(last_offset, last_time)| {
            offset > *last_offset && time.0.abs_diff(last_time.0) >= interval_ms
        });
        if is_due {
            self.0.push_back((offset, time));
        }
    }

    /// Other batches get the offsets from `end` on.
    pub fn truncate(&mut self, end: Offset) {
        for (offset, _) in &mut self.0 {
            *offset = end.min(*offset);
        }
    }

    /// The offset of the last sample that is `age_ms` old, or 0. Forgets the earlier ones.
    pub fn old_end(&mut self, time: ExpiryTime, age_ms: i64) -> Offset {
        // A sample from before a step of the clock may have any time.
        let is_old = |at: WallMs| time.written_age_ms(at.0).min(time.steady_ms()) >= age_ms;
        let Some(index) = self.0.iter().rposition(|(_, at)| is_old(*at)) else {
            return Offset(0);
        };
        self.0.drain(..index);
        self.0[0].0
    }
}

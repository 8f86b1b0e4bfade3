//! Latency quantiles in bounded memory. Values are rounded up by less than 1 %.

use std::collections::BTreeMap;
use std::time::Duration;

const SIGNIFICANT_BITS: u32 = 8;

/// Counts by the bucket's highest value, in microseconds.
#[derive(Default)]
pub struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    pub fn record(&mut self, latency: Duration) {
        let micros = latency.as_micros() as u64;
        let dropped_bits = u64::MAX.unbounded_shr(micros.leading_zeros() + SIGNIFICANT_BITS);
        *self.0.entry(micros | dropped_bits).or_default() += 1;
    }

    pub fn merge(&mut self, other: Histogram) {
        for (micros, count) in other.0 {
            *self.0.entry(micros).or_default() += count;
        }
    }

    /// The milliseconds that `percent` of the values do not exceed. `None` without values.
    pub fn percentile_ms(&self, percent: u64) -> Option<f64> {
        let rank = (self.0.values().sum::<u64>() * percent).div_ceil(100);
        let mut seen = 0;
        self.0.iter().find_map(|(micros, count)| {
            seen += count;
            (seen >= rank).then(|| *micros as f64 / 1e3)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_at_most_one_percent_high() {
        let [mut even, mut odd] = [Histogram::default(), Histogram::default()];
        assert_eq!(even.percentile_ms(50), None);
        for ms in 0..500 {
            even.record(Duration::from_millis(2 * ms));
            odd.record(Duration::from_millis(2 * ms + 1));
        }
        even.merge(odd);
        for (percent, exact) in [(0, 0.0), (1, 9.0), (50, 499.0), (99, 989.0), (100, 999.0)] {
            let found = even.percentile_ms(percent).unwrap();
            assert!(
                (exact..=exact * 1.01).contains(&found),
                "{percent}: {found}"
            );
        }
    }
}

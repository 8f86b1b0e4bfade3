//! The size of a seed.
//!
//! Most bugs need one feature and a fault or two, so a cheap seed finds them sooner than a rich one.
//! A seed with themes is *tiny* if its faults last 10 s or less. It has the clients of one feature,
//! few partitions, and periods and timeouts that expire within its run. It keeps the recovery, the
//! restart and the final read, because many bugs show only there, but it seldom has a lasting fault.

use trialog_sim_base::clock::SECOND;

/// The longest fault phase of a tiny seed, in nanoseconds.
const TINY_DURATION_MAX: u64 = 10 * SECOND;
/// A tiny seed can expect a period of this length to end.
const SHORT_MS_MAX: u64 = 3000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::plan) enum Scale {
    Tiny,
    #[default]
    Full,
}

impl Scale {
    /// The scale of a seed with themes, whose faults last `duration` nanoseconds.
    pub fn of(duration: u64) -> Scale {
        if duration <= TINY_DURATION_MAX {
            Scale::Tiny
        } else {
            Scale::Full
        }
    }

    pub fn choose<T>(self, tiny: T, full: T) -> T {
        match self {
            Scale::Tiny => tiny,
            Scale::Full => full,
        }
    }

    /// The `values` from which the property `name` is drawn. A tiny seed leaves out the long times,
    /// if there are short ones. Zero does not count as one, since it often turns a feature off.
    pub(super) fn values<T: Copy + ToString>(self, name: &str, values: &[T]) -> Vec<T> {
        let ms = |value: &T| value.to_string().parse::<u64>().unwrap_or(u64::MAX);
        let has_short = (values.iter()).any(|value| (1..=SHORT_MS_MAX).contains(&ms(value)));
        let mut values = values.to_vec();
        if self == Scale::Tiny && name.ends_with(".ms") && has_short {
            values.retain(|value| ms(value) <= SHORT_MS_MAX);
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tiny_seed_leaves_out_only_long_times_that_have_a_short_alternative() {
        let times = [0, 2000, 15_000];
        assert_eq!(Scale::Tiny.values("retention.ms", &times), [0, 2000]);
        assert_eq!(Scale::Full.values("retention.ms", &times), times);
        assert_eq!(Scale::Tiny.values("retention.bytes", &times), times);
        assert_eq!(Scale::Tiny.values("period.ms", &[0, 8000]), [0, 8000]);
    }
}

//! The size of a connection's fetch responses, which follows the rate at which its client reads.

use std::time::Duration;

/// A response should take about this long to send. That is long enough to hide a round trip between
/// continents, and short enough that a waiting fetch soon gets the memory.
const SEND_TIME: Duration = Duration::from_millis(500);

/// The size at which a fetch of one connection stops reading further partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Window(pub u64);

impl Window {
    /// The window after `sent_bytes` took `elapsed`. `tried_bytes` is the size that this response
    /// has tested, so small responses prove nothing about large ones.
    pub fn after(self, sent_bytes: u64, tried_bytes: u64, elapsed: Duration) -> Window {
        let grown = self.0.max(2 * tried_bytes);
        if elapsed <= SEND_TIME / 2 {
            return Window(grown);
        }
        let sustained = u128::from(sent_bytes) * SEND_TIME.as_nanos() / elapsed.as_nanos();
        Window(grown.min(sustained as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_settles_at_half_a_second_of_the_rate() {
        for bytes_per_ms in [100, 2_000, 100_000] {
            let window = (0..10).fold(Window(1_000_000), |window, _| {
                let elapsed = Duration::from_millis(window.0 / bytes_per_ms);
                window.after(window.0, window.0, elapsed)
            });
            assert_eq!(window, Window(500 * bytes_per_ms));
        }
    }

    #[test]
    fn a_quick_small_response_changes_nothing() {
        assert_eq!(Window(900).after(10, 10, Duration::ZERO), Window(900));
    }
}

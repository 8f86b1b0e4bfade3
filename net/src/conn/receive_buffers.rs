//! Bounds the kernel's receive buffers, which the node's cgroup pays for.
//!
//! Linux grows the buffer of a fast connection to several megabytes, and a producer that outpaces
//! the node keeps it full. So the connections that are sending large requests share a budget. While
//! they are few, no buffer reaches its share, and the kernel keeps tuning each.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::halves::Source;
use crate::pool::lock;

/// Kafka's default of 100 KiB, which Linux doubles.
const SHARE_BYTES_MIN: usize = 200 << 10;
/// A check is a system call.
const CHECK_INTERVAL_BYTES: usize = 256 << 10;
/// A connection counts as a sender in the period of its check, and in the next.
const PERIOD: Duration = Duration::from_secs(5);

/// The budget of a node.
#[derive(Debug)]
pub(crate) struct ReceiveBuffers {
    bytes: usize,
    senders: Mutex<Senders>,
}

#[derive(Debug)]
struct Senders {
    period_start: Instant,
    current: usize,
    previous: usize,
}

/// The part of one connection.
#[derive(Debug, Default)]
pub(super) struct Share {
    unchecked_bytes: usize,
    /// The start of the last period that has counted it.
    counted_in: Option<Instant>,
}

impl ReceiveBuffers {
    pub(crate) fn new(bytes: usize) -> ReceiveBuffers {
        let senders = Mutex::new(Senders {
            period_start: Instant::now(),
            current: 0,
            previous: 0,
        });
        ReceiveBuffers { bytes, senders }
    }

    /// Counts the connection of `share` as a sender, and returns the size of its buffer.
    fn share_bytes(&self, share: &mut Share, now: Instant) -> usize {
        let mut senders = lock(&self.senders);
        let age = now.saturating_duration_since(senders.period_start);
        if age >= PERIOD {
            *senders = Senders {
                period_start: now,
                current: 0,
                previous: if age < 2 * PERIOD { senders.current } else { 0 },
            };
        }
        if share.counted_in.replace(senders.period_start) != Some(senders.period_start) {
            senders.current += 1;
        }
        (self.bytes / senders.current.max(senders.previous)).max(SHARE_BYTES_MIN)
    }
}

impl Share {
    /// The connection has read `bytes` of a large request. Only reading makes the kernel grow a buffer.
    pub fn on_read(&mut self, all: &ReceiveBuffers, bytes: usize, socket: &impl Source) {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes >= CHECK_INTERVAL_BYTES {
            self.unchecked_bytes = 0;
            socket.limit_buffer(all.share_bytes(self, Instant::now()));
        }
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn only_the_recent_senders_divide_the_budget() {
        let all = ReceiveBuffers::new(8 << 20);
        let start = Instant::now();
        let mut shares = [(); 4].map(|()| Share::default());
        let sizes = shares
            .each_mut()
            .map(|share| all.share_bytes(share, start) >> 20);
        assert_eq!(sizes, [8, 4, 2, 2]);
        let later = [0, 1, 2].map(|periods| start + PERIOD * periods);
        let sizes = later.map(|now| all.share_bytes(&mut shares[0], now) >> 20);
        assert_eq!(sizes, [2, 2, 8]);
    }
}

//! Sets the rate of the link, and notices when a limit of the run holds the application back.
//!
//! Records that wait in a client's queue never reach the wire, so no check covers them.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use trialog_net::machine;
use trialog_net::machine::peak_memory;

use super::args::Args;
use super::link::Link;

/// The bytes a second before the first fault, so that a short input lasts until then.
const SLOW_RATE: u64 = 512 << 10;
/// The memory for each byte that three replicas store, where the system does not report it.
const MEMORY_PER_BYTE: u64 = 12;
const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// A limit counts if it applies over this many samples.
const SAMPLES: usize = 3;

pub struct Load {
    link: Link,
    bandwidth: u64,
    memory: u64,
    is_memory_spent: bool,
    total: Totals,
    /// The totals at the end of the latest samples, the oldest first.
    samples: VecDeque<(Instant, Totals)>,
}

#[derive(Clone, Copy, Default)]
struct Totals {
    bytes: u64,
    /// The time for which the cluster had nothing to do.
    idle: Duration,
    /// The time for which bytes waited for the link.
    throttled: Duration,
}

/// The bytes that all runs of this command may use together.
pub fn memory(args: &Args) -> u64 {
    args.memory
        .unwrap_or_else(|| machine::memory_bytes().unwrap_or(8 << 30) / 2)
}

impl Load {
    pub fn new(args: &Args) -> Load {
        Load {
            link: Link::new(args.bandwidth.min(SLOW_RATE)),
            bandwidth: args.bandwidth,
            memory: memory(args),
            is_memory_spent: false,
            total: Totals::default(),
            samples: VecDeque::new(),
        }
    }

    pub fn link(&self) -> Link {
        self.link.clone()
    }

    pub fn on_bytes(&mut self, len: usize) {
        self.total.bytes += len as u64;
    }

    pub fn on_idle(&mut self, time: Duration) {
        self.total.idle += time;
    }

    /// Fails once, when the memory is spent. The link is slow from then on.
    pub fn advance(&mut self, has_faults: bool) -> Result<(), String> {
        self.total.throttled = self.link.throttled();
        if self
            .samples
            .back()
            .is_none_or(|(at, _)| at.elapsed() >= SAMPLE_TIME)
        {
            self.samples.push_back((Instant::now(), self.total));
            if self.samples.len() > SAMPLES + 1 {
                self.samples.pop_front();
            }
        }
        if self.is_memory_spent {
            return Ok(());
        }
        let used = peak_memory().map_or(self.total.bytes * MEMORY_PER_BYTE, |mib| mib << 20);
        if used > self.memory {
            self.is_memory_spent = true;
            self.link.set_rate(self.bandwidth.min(SLOW_RATE));
            return Err(format!(
                "the run ended early: after {} from the application, it reached its memory limit of {}; lower the load, or raise --memory",
                size(self.total.bytes),
                size(self.memory)
            ));
        }
        if has_faults {
            self.link.set_rate(self.bandwidth);
        }
        Ok(())
    }

    /// The limit that has held the application back during the last seconds.
    pub fn limit(&self, now: Instant) -> Option<String> {
        let (since, before) = self
            .samples
            .front()
            .filter(|_| self.samples.len() > SAMPLES)?;
        let elapsed = now - *since;
        let rate = ((self.total.bytes - before.bytes) as f64 / elapsed.as_secs_f64()) as u64;
        // On a busy machine, a throttled application stays well below the rate of the link.
        let has_waited = self.total.throttled - before.throttled >= elapsed / 3;
        if has_waited || rate >= self.bandwidth / 10 * 9 {
            Some(format!(
                "the application was still throttled at the end, to the limit of {} a second; lower the load, or raise --bandwidth",
                size(self.bandwidth)
            ))
        } else if rate >= SLOW_RATE / 2 && self.total.idle - before.idle < elapsed / 20 {
            Some(format!(
                "the application was still throttled at the end, to the {} a second that the cluster had the CPU time for; lower the load",
                size(rate)
            ))
        } else {
            None
        }
    }
}

fn size(bytes: u64) -> String {
    match bytes {
        ..10_000_000 => format!("{} kB", bytes / 1000),
        _ => format!("{} MB", bytes / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_link_or_a_busy_cluster_is_a_limit() {
        let window = Duration::from_secs(3);
        let limit = |bytes_per_second: u64, idle, throttled| {
            let start = Instant::now();
            let load = Load {
                link: Link::new(SLOW_RATE),
                bandwidth: 2_000_000,
                memory: u64::MAX,
                is_memory_spent: false,
                total: Totals {
                    bytes: bytes_per_second * window.as_secs(),
                    idle,
                    throttled,
                },
                samples: [(start, Totals::default()); SAMPLES + 1].into(),
            };
            load.limit(start + window).unwrap_or_default()
        };
        assert!(limit(2_000_000, window / 2, Duration::ZERO).contains("limit of 2000 kB a second"));
        assert!(limit(1_000_000, Duration::ZERO, Duration::ZERO).contains("CPU time"));
        assert!(limit(1_000_000, window / 2, window / 2).contains("--bandwidth"));
        assert_eq!(limit(1_000_000, window / 2, Duration::ZERO), "");
        assert_eq!(limit(1000, Duration::ZERO, Duration::ZERO), "");
    }
}

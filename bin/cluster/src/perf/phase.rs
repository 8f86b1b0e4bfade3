//! One phase of a run, such as the warm-up. It starts and ends with nothing in flight, so each batch counts in exactly one phase.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use trialog_wire::wire::batch::BatchHeader;

use super::histogram::Histogram;

/// How much the producers send.
#[derive(Clone, Copy)]
pub enum Extent {
    /// Each producer sends one batch to each of its partitions.
    OneBatchEach,
    /// `bytes` and `rate`, in bytes a second, apply to all producers together.
    Timed {
        duration: Duration,
        bytes: Option<u64>,
        rate: Option<u64>,
    },
}

/// The state that the threads of a phase share.
pub struct Phase {
    pub extent: Extent,
    started: Instant,
    consumed_records: AtomicU64,
    is_stopped: AtomicBool,
}

impl Phase {
    pub fn start(extent: Extent) -> Phase {
        Phase {
            extent,
            started: Instant::now(),
            consumed_records: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        }
    }

    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    pub fn duration(&self) -> Duration {
        match self.extent {
            Extent::OneBatchEach => Duration::MAX,
            Extent::Timed { duration, .. } => duration,
        }
    }

    pub fn add_consumed(&self, records: u64) {
        self.consumed_records.fetch_add(records, Ordering::Relaxed);
    }

    pub fn consumed_records(&self) -> u64 {
        self.consumed_records.load(Ordering::Relaxed)
    }

    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }
}

/// The batches that were acknowledged, or consumed.
#[derive(Default)]
pub struct Tally {
    pub records: u64,
    /// Of entire batches, with their headers.
    pub bytes: u64,
    /// From the start of the phase to the last batch.
    pub elapsed: Duration,
    /// End to end, so only fetchers record them.
    pub latencies: Histogram,
}

impl Tally {
    pub fn add(&mut self, header: &BatchHeader, now: Duration) {
        self.records += u64::try_from(header.count).unwrap_or(0);
        self.bytes += header.size() as u64;
        self.elapsed = now;
    }

    pub fn merge(&mut self, other: Tally) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.elapsed = self.elapsed.max(other.elapsed);
        self.latencies.merge(other.latencies);
    }
}

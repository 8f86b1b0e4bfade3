//! Counts the requests to the object store, and decides whether it is failing.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::object::{ObjectDone, ObjectResult};
use trialog_base::time::Instant;

/// The state of tiered storage on one broker, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreGauges {
    /// A step has failed or was slow, and has not succeeded since.
    pub is_failing: bool,
    /// Requests that have ended.
    pub requests: u64,
    /// Those that have failed.
    pub errors: u64,
    /// Bytes that were written.
    pub uploaded_bytes: u64,
    /// Bytes that were read.
    pub downloaded_bytes: u64,
    /// Partitions of the metadata topic that this broker cannot read to their end.
    pub lagging_metadata_partitions: usize,
    /// The remote segments of the cluster.
    pub segments: usize,
}

/// A request to the object store that is in flight.
#[derive(Clone, Debug)]
pub struct SentRequest {
    pub key: String,
    pub operation: &'static str,
    pub bytes: u64,
    /// A later result shows that the store is slow.
    pub slow_at: Instant,
}

#[derive(Clone, Debug, Default)]
pub struct Health {
    pub gauges: StoreGauges,
    /// The operations whose last request failed, and when. A store may serve one kind and deny another.
    failed: BTreeMap<&'static str, Instant>,
}

impl Health {
    pub fn note(
        &mut self,
        now: Instant,
        &SentRequest {
            operation,
            bytes,
            slow_at,
            ..
        }: &SentRequest,
        result: &ObjectResult,
    ) {
        self.gauges.requests += 1;
        self.set(operation, now, result.is_ok() && now > slow_at);
        match result {
            Ok(ObjectDone::Read(read)) => self.gauges.downloaded_bytes += read.len() as u64,
            Ok(ObjectDone::Done | ObjectDone::Id(_)) => self.gauges.uploaded_bytes += bytes,
            Ok(ObjectDone::Size(_)) => {}
            // It is never retried, and the upload may be gone already.
            Err(_) if operation == "abort-upload" => {}
            Err(_) => {
                self.gauges.errors += 1;
                self.failed.insert(operation, now);
            }
        }
    }

    pub fn set(&mut self, operation: &'static str, now: Instant, has_failed: bool) {
        match has_failed {
            true => self.failed.insert(operation, now),
            false => self.failed.remove(operation),
        };
    }

    /// Forgets the failures that were not retried within `window`. Returns whether others remain.
    pub fn review(&mut self, now: Instant, window: Duration) -> bool {
        self.failed.retain(|_, at| now.since(*at) < window);
        self.gauges.is_failing = !self.failed.is_empty();
        self.gauges.is_failing
    }
}

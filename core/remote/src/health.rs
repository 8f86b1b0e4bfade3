//! Counts the requests to the object store, and decides whether it is failing.

use std::collections::BTreeMap;
use std::time::Duration;

use trialog_base::object::{ObjectDone, ObjectResult};
use trialog_base::time::Instant;

/// The state of tiered storage on one broker, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreGauges {
    /// The last write, read or deletion has failed, and is being retried.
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
        (operation, bytes): (&'static str, u64),
        result: &ObjectResult,
    ) {
        self.gauges.requests += 1;
        self.failed.remove(operation);
        match result {
            Ok(ObjectDone::Read(read)) => self.gauges.downloaded_bytes += read.len() as u64,
            Ok(ObjectDone::Done | ObjectDone::Id(_)) => self.gauges.uploaded_bytes += bytes,
            // It is never retried, and the upload may be gone already.
            Err(_) if operation == "abort-upload" => {}
            Err(_) => {
                self.gauges.errors += 1;
                self.failed.insert(operation, now);
            }
        }
    }

    /// Forgets the failures that were not retried within `window`. Returns whether others remain.
    pub fn review(&mut self, now: Instant, window: Duration) -> bool {
        self.failed.retain(|_, at| now.since(*at) < window);
        self.gauges.is_failing = !self.failed.is_empty();
        self.gauges.is_failing
    }
}

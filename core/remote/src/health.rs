//! Counts the requests to the object store, and decides whether it is failing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_base::object::{ObjectDone, ObjectError, ObjectResult};
use trialog_base::time::Instant;

use crate::checks::bytes_of;

/// The state of tiered storage on one broker, for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreGauges {
    /// The broker's report has a problem.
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
    /// It checks the store or writes a marker, and transfers no part of a segment.
    pub is_check: bool,
}

impl SentRequest {
    /// Whether the store works, and has reported that the object to read is missing.
    pub fn is_miss(&self, result: &ObjectResult) -> bool {
        matches!(self.operation, "get" | "head") && *result == Err(ObjectError::NotFound)
    }

    /// The success of a check must not hide the failure of an upload or a read.
    fn kind(&self) -> &'static str {
        match self.operation {
            "put" if self.is_check => "check-put",
            _ if self.is_check => "check",
            operation => operation,
        }
    }
}

#[derive(Clone, Debug, Default)]
pub struct Health {
    pub gauges: StoreGauges,
    /// The operations whose last request failed, and when. A store may serve one kind and deny another.
    failed: BTreeMap<&'static str, Instant>,
    /// The last damage that was found, and when.
    damage: Option<(String, Instant)>,
    /// The end of the longest backoff of an upload. Failures age from then on.
    retry_at: Instant,
    /// The objects of the binding whose last write by this broker has failed.
    contended: BTreeMap<String, Contended>,
}

/// All brokers write the few objects of the binding. A store such as R2 or GCS allows one write a
/// second for each name, so the same broker may lose every time. The store is failing only if a
/// write fails again while no other broker has changed the object.
#[derive(Clone, Debug, Default)]
struct Contended {
    /// As last read; empty before that.
    content: Bytes,
    /// A write has failed since the content last changed.
    has_failed: bool,
}

impl Health {
    pub fn note(&mut self, now: Instant, request: &SentRequest, result: &ObjectResult) {
        self.gauges.requests += 1;
        self.set(request.kind(), now, result.is_ok() && now > request.slow_at);
        if request.is_check && self.may_have_lost_race(request, result) {
            return;
        }
        match result {
            Ok(_) if request.is_check => {}
            Ok(ObjectDone::Read(read)) => self.gauges.downloaded_bytes += read.len() as u64,
            Ok(_) => self.gauges.uploaded_bytes += request.bytes,
            // It is never retried, and the upload may be gone already.
            Err(_) if request.operation == "abort-upload" => {}
            // An audit reports the offsets that have no other copy.
            Err(_) if request.is_miss(result) => self.gauges.errors += u64::from(!request.is_check),
            Err(_) => {
                self.gauges.errors += 1;
                self.failed.insert(request.kind(), now);
            }
        }
    }

    /// Tracks the [`Contended`] objects.
    fn may_have_lost_race(&mut self, request: &SentRequest, result: &ObjectResult) -> bool {
        match (request.operation, result) {
            ("put", Err(ObjectError::Failed)) => {
                let object = self.contended.entry(request.key.clone()).or_default();
                return !std::mem::replace(&mut object.has_failed, true);
            }
            ("put", Ok(_)) => _ = self.contended.remove(&request.key),
            ("get", Ok(_)) => {
                if let Some(object) = self.contended.get_mut(&request.key)
                    && object.content != bytes_of(result)
                {
                    object.content = Bytes::copy_from_slice(bytes_of(result));
                    object.has_failed = false;
                }
            }
            _ => {}
        }
        false
    }

    pub fn expect_retry(&mut self, at: Instant) {
        self.retry_at = self.retry_at.max(at);
    }

    pub fn note_damage(&mut self, now: Instant, problem: String) {
        self.damage = Some((problem, now));
    }

    pub fn damage(&self) -> Option<&str> {
        self.damage.as_ref().map(|(problem, _)| problem.as_str())
    }

    pub fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    pub fn set(&mut self, operation: &'static str, now: Instant, has_failed: bool) {
        match has_failed {
            true => self.failed.insert(operation, now),
            false => self.failed.remove(operation),
        };
    }

    /// Forgets the problems that have not recurred within `window`.
    pub fn expire(&mut self, now: Instant, window: Duration) {
        self.failed
            .retain(|_, at| now < self.retry_at.max(*at) + window);
        self.damage.take_if(|(_, at)| now.since(*at) >= window);
    }
}

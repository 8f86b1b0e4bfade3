//! Log lines about deleted topics, replicas and records. Every `end` is exclusive.

use tokio::time::Instant;
use trialog_base::event::{DeletionEvent, DeletionReason, Level};

use super::CHANGES;
use super::limiter::Limiter;

pub(super) fn log(limiter: &mut Limiter, event: &DeletionEvent) {
    match event {
        DeletionEvent::Topic {
            topic,
            id,
            partitions,
        } => {
            // Logged by each running node, once the deletion is committed.
            log!(limiter, CHANGES, topic; Level::Info, "topic_deleted", topic = topic.as_str(),
                topic_id = id.to_string(), partitions, "A topic is deleted, with all its records.");
        }
        DeletionEvent::Replica { log } => {
            // Logged by a broker from which a partition was reassigned.
            log!(limiter, CHANGES, log; Level::Info, "replica_deleted", log,
                "Deleted a replica, because its partition was reassigned to other brokers.");
        }
        DeletionEvent::Segment {
            log,
            offsets,
            bytes,
            reason,
        } => {
            let (reason, limit) = fields(*reason);
            // Logged by each replica, for a local segment.
            log!(limiter, CHANGES, log; Level::Info, "segment_deleted", log,
                start = offsets.start.0, end = offsets.end.0, bytes, reason, limit,
                "Deleted a local segment.");
        }
        DeletionEvent::Tiered {
            log,
            offsets,
            reason,
        } => {
            let (reason, limit) = fields(*reason);
            // Logged by the broker that advances the start of a tiered partition. The objects are deleted later.
            log!(limiter, CHANGES, log; Level::Info, "tiered_records_expired", log,
                start = offsets.start.0, end = offsets.end.0, reason, limit,
                "Records of a tiered partition have expired, and are deleted from both tiers.");
        }
    }
}

fn fields(reason: DeletionReason) -> (&'static str, Option<i64>) {
    match reason {
        DeletionReason::Retention(property, value) => (property, Some(value)),
        DeletionReason::LogStart => ("log.start", None),
    }
}

//! Log lines about deleted topics, replicas and records. Every `end` is exclusive.

use tokio::time::Instant;
use trialog_core::event::{DeletionEvent, DeletionReason, Level};

use super::limiter::{Limiter, Quota};
use super::{CHANGES, shorten};

/// For deletions that a client has requested. The subject is the client, because an application
/// that purges its topics all the time must not hide the deletions of others.
const REQUESTED: Quota = Quota {
    per_subject: 200,
    total: 1_000,
};

pub(super) fn log(limiter: &mut Limiter, event: &DeletionEvent) {
    match event {
        DeletionEvent::TopicRequested { topic, id, by } => {
            log!(limiter, REQUESTED, (&by.user, &by.address); Level::Info,
                "topic_deletion_requested", topic = topic.as_str(), topic_id = id.to_string(),
                user = shorten(&by.user), address = by.address.as_str(),
                client_id = shorten(&by.client_id), "Accepted a request to delete a topic.");
        }
        DeletionEvent::Topic {
            topic,
            id,
            partitions,
        } => {
            log!(limiter, CHANGES, topic; Level::Info, "topic_deleted", topic = topic.as_str(),
                topic_id = id.to_string(), partitions, "A topic is deleted, with all its records.");
        }
        DeletionEvent::Replica { log } => {
            log!(limiter, CHANGES, log; Level::Info, "replica_deleted", log,
                "Deleted a replica, because its partition was reassigned to other brokers.");
        }
        DeletionEvent::Records { log, offsets, by } => {
            log!(limiter, REQUESTED, (&by.user, &by.address); Level::Info, "records_deleted", log,
                start = offsets.start.0, end = offsets.end.0, user = shorten(&by.user),
                address = by.address.as_str(), client_id = shorten(&by.client_id),
                "Deleted records at a client's request.");
        }
        DeletionEvent::Segment {
            log,
            offsets,
            bytes,
            reason,
        } => {
            let (reason, limit) = fields(*reason);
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

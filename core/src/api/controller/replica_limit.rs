//! Makes the controller's rejections at `trialog.max.replicas` visible, in the log and to the
//! clients of automatic creations.

use std::collections::BTreeSet;
use std::time::Duration;

use trialog_base::config::limits::Limit;
use trialog_base::event::{Event, Requester};
use trialog_base::io::Cx;
use trialog_base::time::Instant;
use trialog_controller::{is_at_replica_limit, is_limited};
use trialog_wire::metadata_response::MetadataResponseTopic;
use trialog_wire::{ErrorCode, Str};

/// Longer than clients wait before they request a missing topic again.
const REJECTION_VALIDITY: Duration = Duration::from_secs(2);

/// Logs and counts the `error` of a creation on the active controller, if the limit is its cause.
pub fn report_limit(
    cx: &mut Cx,
    topic: &Str,
    (code, message): (ErrorCode, Option<&str>),
    client: impl FnOnce() -> Requester,
) {
    if is_at_replica_limit(code, message) {
        cx.out.event(Event::LimitReached {
            property: Limit::Replicas.property(),
            resource: topic.detached(),
            client: Some(Box::new(client())),
        });
    }
}

/// When the limit has rejected this broker's latest automatic creation, if it has.
///
/// No Metadata response waits for its creation, so it can only report the result of an earlier one.
/// Otherwise a producer would wait for its timeout, and learn no cause.
#[derive(Clone, Copy, Debug, Default)]
pub struct LatestRejection(Option<Instant>);

impl LatestRejection {
    /// Notes the result of an automatic creation.
    pub fn note(&mut self, now: Instant, topic: &str, code: ErrorCode, message: Option<&str>) {
        if is_limited(topic) {
            self.0 = is_at_replica_limit(code, message).then_some(now);
        }
    }

    /// Forgets the rejection, because the limit or the topics have changed.
    pub fn clear(&mut self) {
        self.0 = None;
    }

    /// Gives the `topics` that are `missing` the error that their creation is about to get.
    pub fn predict(self, now: Instant, missing: &[Str], topics: &mut [MetadataResponseTopic]) {
        if self.0.is_none_or(|at| now.since(at) > REJECTION_VALIDITY) {
            return;
        }
        let missing = BTreeSet::from_iter(missing.iter().filter(|name| is_limited(name)));
        for topic in topics {
            if topic
                .name
                .as_ref()
                .is_some_and(|name| missing.contains(name))
            {
                topic.error_code = ErrorCode::POLICY_VIOLATION;
            }
        }
    }
}

//! The configuration of a consumer group: a group-level override within the broker's bounds, or else the broker's default.

use std::time::Duration;

use trialog_metadata::Resource;
use trialog_wire::Str;

use crate::CoordinatorContext;

/// The property names of one setting.
pub(super) struct Setting {
    /// The name of the group-level property.
    group: &'static str,
    broker: &'static str,
    min: &'static str,
    max: &'static str,
}

/// How long a member may go without a heartbeat.
pub(super) const SESSION_TIMEOUT: Setting = Setting {
    group: "consumer.session.timeout.ms",
    broker: "group.consumer.session.timeout.ms",
    min: "group.consumer.min.session.timeout.ms",
    max: "group.consumer.max.session.timeout.ms",
};

/// How often a member should send a heartbeat.
pub(super) const HEARTBEAT_INTERVAL: Setting = Setting {
    group: "consumer.heartbeat.interval.ms",
    broker: "group.consumer.heartbeat.interval.ms",
    min: "group.consumer.min.heartbeat.interval.ms",
    max: "group.consumer.max.heartbeat.interval.ms",
};

/// The minimum time between two target assignments.
pub(super) const ASSIGNMENT_INTERVAL: Setting = Setting {
    group: "consumer.assignment.interval.ms",
    broker: "group.consumer.assignment.interval.ms",
    min: "group.consumer.min.assignment.interval.ms",
    max: "group.consumer.max.assignment.interval.ms",
};

impl Setting {
    /// The group's effective value, in milliseconds.
    pub(super) fn ms(&self, ctx: &CoordinatorContext, group: &Str) -> i64 {
        let resource = Resource {
            kind: Resource::GROUP,
            name: group.clone(),
        };
        let value = ctx.image.config(&resource).get(self.group);
        match value.and_then(|value| value.trim().parse::<i64>().ok()) {
            // The bounds of the broker may have changed since the property was set.
            Some(value) => value
                .min(ctx.config.int(self.max))
                .max(ctx.config.int(self.min)),
            None => ctx.config.int(self.broker),
        }
    }
}

/// Converts a timeout from a request or a property. A negative one becomes zero.
pub(super) fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

//! The configuration of a consumer group: a group-level override within the broker's bounds, or else the broker's default.

use std::time::Duration;

use trialog_base::config::{BrokerKey, GroupKey, broker_key, group_key};
use trialog_metadata::Resource;
use trialog_wire::Str;

use crate::CoordinatorContext;

/// The properties of one setting.
pub(super) struct Setting {
    /// The group-level property.
    group: GroupKey<i64>,
    broker: BrokerKey<i64>,
    min: BrokerKey<i64>,
    max: BrokerKey<i64>,
}

/// How long a member may go without a heartbeat.
pub(super) const SESSION_TIMEOUT: Setting = Setting {
    group: group_key::CONSUMER_SESSION_TIMEOUT_MS,
    broker: broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
    min: broker_key::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
    max: broker_key::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
};

/// How often a member should send a heartbeat.
pub(super) const HEARTBEAT_INTERVAL: Setting = Setting {
    group: group_key::CONSUMER_HEARTBEAT_INTERVAL_MS,
    broker: broker_key::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
    min: broker_key::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
    max: broker_key::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
};

/// The minimum time between two target assignments.
pub(super) const ASSIGNMENT_INTERVAL: Setting = Setting {
    group: group_key::CONSUMER_ASSIGNMENT_INTERVAL_MS,
    broker: broker_key::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
    min: broker_key::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
    max: broker_key::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
};

impl Setting {
    /// The group's effective value, in milliseconds.
    pub(super) fn ms(&self, ctx: &CoordinatorContext, group: &Str) -> i64 {
        let resource = Resource {
            kind: Resource::GROUP,
            name: group.clone(),
        };
        let value = ctx.image.config(&resource).get(self.group.name);
        match value.and_then(|value| value.trim().parse::<i64>().ok()) {
            // The bounds of the broker may have changed since the property was set.
            Some(value) => value
                .min(ctx.config.get(self.max))
                .max(ctx.config.get(self.min)),
            None => ctx.config.get(self.broker),
        }
    }
}

/// Converts a timeout from a request or a property. A negative one becomes zero.
pub(super) fn millis(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

//! The settings of a consumer group.

use trialog_base::config::{broker_key, group_key};

use crate::epochs::Setting;

/// How long a member may go without a heartbeat.
pub(super) const SESSION_TIMEOUT: Setting = Setting {
    group: group_key::CONSUMER_SESSION_TIMEOUT_MS,
    broker: broker_key::GROUP_CONSUMER_SESSION_TIMEOUT_MS,
    min: Some(broker_key::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS),
    max: Some(broker_key::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS),
};

/// How often a member should send a heartbeat.
pub(super) const HEARTBEAT_INTERVAL: Setting = Setting {
    group: group_key::CONSUMER_HEARTBEAT_INTERVAL_MS,
    broker: broker_key::GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS,
    min: Some(broker_key::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS),
    max: Some(broker_key::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS),
};

/// The minimum time between two target assignments.
pub(super) const ASSIGNMENT_INTERVAL: Setting = Setting {
    group: group_key::CONSUMER_ASSIGNMENT_INTERVAL_MS,
    broker: broker_key::GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
    min: Some(broker_key::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS),
    max: Some(broker_key::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS),
};

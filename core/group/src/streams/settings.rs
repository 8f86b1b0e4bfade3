//! The settings of a streams group.

use trialog_base::config::{Config, broker_key, group_key};
use trialog_wire::Str;
use trialog_wire::streams_group_metadata_value::LastAssignmentConfig;

use crate::CoordinatorContext;
use crate::epochs::{Setting, group_property};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "sticky";
const ASSIGNOR_CLASS: &str =
    "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor";

/// How long a member may go without a heartbeat.
pub(super) const SESSION_TIMEOUT: Setting = Setting {
    group: group_key::STREAMS_SESSION_TIMEOUT_MS,
    broker: broker_key::GROUP_STREAMS_SESSION_TIMEOUT_MS,
    min: Some(broker_key::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS),
    max: Some(broker_key::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS),
};

/// How often a member should send a heartbeat.
pub(super) const HEARTBEAT_INTERVAL: Setting = Setting {
    group: group_key::STREAMS_HEARTBEAT_INTERVAL_MS,
    broker: broker_key::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS,
    min: Some(broker_key::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS),
    max: Some(broker_key::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS),
};

/// The minimum time between two target assignments.
pub(super) const ASSIGNMENT_INTERVAL: Setting = Setting {
    group: group_key::STREAMS_ASSIGNMENT_INTERVAL_MS,
    broker: broker_key::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
    min: Some(broker_key::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS),
    max: Some(broker_key::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS),
};

/// How long an empty group waits for more members after the first.
pub(super) const INITIAL_DELAY: Setting = Setting {
    group: group_key::STREAMS_INITIAL_REBALANCE_DELAY_MS,
    broker: broker_key::GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS,
    min: None,
    max: None,
};

/// The number of standby tasks for each stateful task.
pub(super) const STANDBY_REPLICAS: Setting = Setting {
    group: group_key::STREAMS_NUM_STANDBY_REPLICAS,
    broker: broker_key::GROUP_STREAMS_NUM_STANDBY_REPLICAS,
    min: None,
    max: Some(broker_key::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
};

/// How often a member should report the offsets of its state.
pub(super) const TASK_OFFSET_INTERVAL: Setting = Setting {
    group: group_key::STREAMS_TASK_OFFSET_INTERVAL_MS,
    broker: broker_key::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS,
    min: Some(broker_key::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS),
    max: None,
};

/// The lag within which a member considers its state caught up.
pub(super) const RECOVERY_LAG: Setting = Setting {
    group: group_key::STREAMS_ACCEPTABLE_RECOVERY_LAG,
    broker: broker_key::GROUP_STREAMS_ACCEPTABLE_RECOVERY_LAG,
    min: None,
    max: None,
};

/// The entries of `group.streams.assignors` that name a custom Java class.
pub fn unknown_assignors(config: &Config) -> impl Iterator<Item = &String> {
    let names = config.group_streams_assignors().iter();
    names.filter(|name| ![ASSIGNOR, ASSIGNOR_CLASS].contains(&name.as_str()))
}

/// The client tags that every member should have.
pub(super) fn required_tags<'a>(ctx: &CoordinatorContext<'a>, group: &Str) -> Vec<&'a str> {
    match group_property(
        ctx,
        group,
        group_key::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS.name,
    ) {
        Some(list) => list
            .split(',')
            .map(str::trim)
            .filter(|tag| !tag.is_empty())
            .collect(),
        None => ctx
            .config
            .group_streams_rack_aware_assignment_tags()
            .iter()
            .map(String::as_str)
            .collect(),
    }
}

/// The settings whose change starts a new group epoch, as Kafka stores them.
pub(super) fn assignment_configs(
    ctx: &CoordinatorContext,
    group: &Str,
) -> Vec<LastAssignmentConfig> {
    let configs = [
        (
            "num.standby.replicas",
            STANDBY_REPLICAS.of(ctx, group).to_string(),
        ),
        (
            "rack.aware.assignment.tags",
            required_tags(ctx, group).join(","),
        ),
    ];
    let configs = configs.into_iter().filter(|(_, value)| !value.is_empty());
    configs
        .map(|(key, value)| LastAssignmentConfig {
            key: key.into(),
            value: Str::sentence(value),
            ..Default::default()
        })
        .collect()
}

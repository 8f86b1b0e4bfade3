//! Validates the complete set of properties of a topic, a broker, a group or a client-metrics subscription.
//!
//! Reads no other resource, and writes no record.

use std::collections::{BTreeMap, BTreeSet};

use trialog_base::config::log::{check_topic, inherited};
use trialog_base::config::table::{self, Property};
use trialog_base::config::{BrokerKey, Config, GroupKey, Value, broker_key, group_key};
use trialog_metadata::Resource;
use trialog_wire::ErrorCode;

use super::{ApiError, check_topic_name};

type Properties = BTreeMap<String, String>;
/// The broker property that limits a group property, if there is one.
type Bound = Option<BrokerKey<i64>>;

/// Time between two pushes of a client's metrics, in ms.
const PUSH_INTERVAL: std::ops::RangeInclusive<i64> = 100..=3_600_000;
/// The client attributes that a client-metrics subscription can match on.
const MATCHED: [&str; 6] = [
    "client_id",
    "client_instance_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// Group properties, each with the broker properties for its minimum and maximum. They are checked in Kafka's order, and the first error is
/// returned.
const GROUP_BOUNDS: [(GroupKey<i64>, Bound, Bound); 15] = [
    (
        group_key::CONSUMER_HEARTBEAT_INTERVAL_MS,
        Some(broker_key::GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS),
        Some(broker_key::GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS),
    ),
    (
        group_key::CONSUMER_SESSION_TIMEOUT_MS,
        Some(broker_key::GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS),
        Some(broker_key::GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS),
    ),
    (
        group_key::CONSUMER_ASSIGNMENT_INTERVAL_MS,
        Some(broker_key::GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS),
        Some(broker_key::GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS),
    ),
    (
        group_key::SHARE_HEARTBEAT_INTERVAL_MS,
        Some(broker_key::GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS),
        Some(broker_key::GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS),
    ),
    (
        group_key::SHARE_SESSION_TIMEOUT_MS,
        Some(broker_key::GROUP_SHARE_MIN_SESSION_TIMEOUT_MS),
        Some(broker_key::GROUP_SHARE_MAX_SESSION_TIMEOUT_MS),
    ),
    (
        group_key::SHARE_RECORD_LOCK_DURATION_MS,
        Some(broker_key::GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS),
        Some(broker_key::GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS),
    ),
    (
        group_key::SHARE_DELIVERY_COUNT_LIMIT,
        Some(broker_key::GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT),
        Some(broker_key::GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT),
    ),
    (
        group_key::SHARE_PARTITION_MAX_RECORD_LOCKS,
        Some(broker_key::GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS),
        Some(broker_key::GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS),
    ),
    (
        group_key::SHARE_ASSIGNMENT_INTERVAL_MS,
        Some(broker_key::GROUP_SHARE_MIN_ASSIGNMENT_INTERVAL_MS),
        Some(broker_key::GROUP_SHARE_MAX_ASSIGNMENT_INTERVAL_MS),
    ),
    (
        group_key::STREAMS_HEARTBEAT_INTERVAL_MS,
        Some(broker_key::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS),
        Some(broker_key::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS),
    ),
    (
        group_key::STREAMS_SESSION_TIMEOUT_MS,
        Some(broker_key::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS),
        Some(broker_key::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS),
    ),
    (
        group_key::STREAMS_NUM_STANDBY_REPLICAS,
        None,
        Some(broker_key::GROUP_STREAMS_MAX_STANDBY_REPLICAS),
    ),
    (
        group_key::STREAMS_ASSIGNMENT_INTERVAL_MS,
        Some(broker_key::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS),
        Some(broker_key::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS),
    ),
    (
        group_key::STREAMS_TASK_OFFSET_INTERVAL_MS,
        Some(broker_key::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS),
        None,
    ),
    (
        group_key::STREAMS_NUM_WARMUP_REPLICAS,
        None,
        Some(broker_key::GROUP_STREAMS_MAX_WARMUP_REPLICAS),
    ),
];

/// Validates `properties` as the complete set of overrides of `resource`.
pub(super) fn check(
    config: &Config,
    resource: &Resource,
    properties: &Properties,
) -> Result<(), ApiError> {
    let name = resource.name.as_str();
    match resource.kind {
        Resource::TOPIC if name.is_empty() => {
            Err(malformed("Default topic resources are not allowed."))
        }
        Resource::TOPIC => {
            check_topic_name(name)
                .map_err(|why| ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why))?;
            check_topic(config, properties).map_err(|error| invalid(error.message))
        }
        Resource::BROKER if name.is_empty() => Ok(()),
        Resource::BROKER => match name.parse::<i32>() {
            Err(_) => Err(malformed(
                "Unable to parse broker name as a base 10 number.",
            )),
            Ok(..0) => Err(malformed("Invalid negative broker ID.")),
            Ok(_) => Ok(()),
        },
        Resource::CLIENT_METRICS if name.is_empty() => {
            Err(malformed("Subscription name can't be empty"))
        }
        Resource::CLIENT_METRICS => check_client_metrics(properties),
        Resource::GROUP if name.is_empty() => {
            Err(malformed("Default group resources are not allowed."))
        }
        Resource::GROUP => check_group(config, properties),
        Resource::BROKER_LOGGER => Err(malformed("Unknown resource type BROKER_LOGGER")),
        kind => Err(malformed(format!("Unknown resource type {kind}"))),
    }
}

fn malformed(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, why)
}

fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::INVALID_CONFIG, why)
}

fn check_client_metrics(properties: &Properties) -> Result<(), ApiError> {
    let row = |name: &str| {
        table::position(&table::CLIENT_METRICS, name).map(|at| &table::CLIENT_METRICS[at])
    };
    if let Some(name) = properties.keys().find(|name| row(name).is_none()) {
        let why = format!("Unknown client metrics configuration: {name}");
        return Err(malformed(why));
    }
    for (name, text) in properties {
        let Some(row) = row(name) else { continue };
        match row.parse(text).map_err(|error| invalid(error.message))? {
            Value::Int(interval) if !PUSH_INTERVAL.contains(&interval) => {
                return Err(malformed(format!(
                    "Invalid value {interval} for {name}, interval must be between 100 and 3600000 (1 hour)"
                )));
            }
            Value::List(patterns) if name == "match" => {
                if let Some(wrong) = patterns.iter().find(|pattern| !is_match(pattern)) {
                    let why = format!("Illegal client matching pattern: {wrong}");
                    return Err(invalid(why));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Whether `text` has a form such as `client_id=PATTERN`. The regular expression itself is not validated here.
fn is_match(text: &str) -> bool {
    let mut parts = text.trim_end_matches('=').split('=');
    let what = parts
        .next()
        .is_some_and(|what| MATCHED.contains(&what.trim()));
    what && parts.next().is_some() && parts.next().is_none()
}

fn check_group(config: &Config, properties: &Properties) -> Result<(), ApiError> {
    let row = |name: &str| table::position(&table::GROUP, name).map(|at| &table::GROUP[at]);
    if let Some(name) = properties.keys().find(|name| row(name).is_none()) {
        return Err(invalid(format!("Unknown group config name: {name}")));
    }
    let mut values = BTreeMap::new();
    for row in table::GROUP.iter() {
        let value = match properties.get(row.name) {
            Some(text) => row.parse(text).map_err(|error| invalid(error.message))?,
            None => inherited(config, row),
        };
        if let Value::Int(number) = value {
            values.insert(row.name, number);
        }
    }
    let assignor = group_key::STREAMS_ASSIGNOR_NAME;
    if properties
        .get(assignor.name)
        .is_some_and(|name| name.trim() != "sticky")
    {
        return Err(invalid(format!("{assignor} must be sticky")));
    }
    let tags = group_key::STREAMS_RACK_AWARE_ASSIGNMENT_TAGS;
    if properties
        .get(tags.name)
        .is_some_and(|list| has_duplicates(list))
    {
        return Err(invalid(format!("{tags} names a tag twice")));
    }
    let dead_letters = group_key::ERRORS_DEADLETTERQUEUE_TOPIC_NAME;
    if properties
        .get(dead_letters.name)
        .is_some_and(|topic| topic.trim().starts_with("__"))
    {
        let why = format!("{dead_letters} must not start with __, which marks internal topics");
        return Err(invalid(why));
    }
    for (key, min, max) in GROUP_BOUNDS {
        // A default may change later, and is bounded then.
        let Some(value) = values
            .get(key.name)
            .filter(|_| properties.contains_key(key.name))
        else {
            continue;
        };
        if let Some(min) = min.filter(|min| *value < config.get(*min)) {
            let why = format!("{key} must be greater than or equal to {min}");
            return Err(invalid(why));
        }
        if let Some(max) = max.filter(|max| *value > config.get(*max)) {
            let why = format!("{key} must be less than or equal to {max}");
            return Err(invalid(why));
        }
    }
    for (session, heartbeat) in [
        (
            group_key::CONSUMER_SESSION_TIMEOUT_MS,
            group_key::CONSUMER_HEARTBEAT_INTERVAL_MS,
        ),
        (
            group_key::SHARE_SESSION_TIMEOUT_MS,
            group_key::SHARE_HEARTBEAT_INTERVAL_MS,
        ),
        (
            group_key::STREAMS_SESSION_TIMEOUT_MS,
            group_key::STREAMS_HEARTBEAT_INTERVAL_MS,
        ),
    ] {
        if values.get(session.name) <= values.get(heartbeat.name) {
            return Err(invalid(format!(
                "{session} must be greater than {heartbeat}"
            )));
        }
    }
    Ok(())
}

fn has_duplicates(list: &str) -> bool {
    let mut seen = BTreeSet::new();
    !list.split(',').all(|item| seen.insert(item.trim()))
}

/// The definition of a topic or broker property. Only these resources support APPEND and SUBTRACT.
pub(super) fn row(kind: i8, name: &str) -> Option<&'static Property> {
    let rows = match kind {
        Resource::TOPIC => &table::TOPIC,
        Resource::BROKER => &table::BROKER,
        _ => return None,
    };
    table::position(rows, name).map(|at| &rows[at])
}

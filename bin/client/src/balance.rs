//! Reads the broker properties of self-healing.

use std::collections::BTreeSet;

use trialog_base::config::broker_key;
use trialog_extension::Owner;
use trialog_extension::balance::{Move, Reason, State};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::metadata_response::MetadataResponsePartition;
use trialog_wire::wire::{DescribeConfigsRequest, DescribeConfigsResponse, Str};

use super::cluster::Client;
use super::configs::{self, RESOURCE_BROKER};
use super::error::{Error, Result};

/// The property that lists the brokers that the balancer excludes.
pub const EXCLUDE: &str = broker_key::TRIALOG_BALANCE_EXCLUDE.name;
/// The property that holds the end of the balancer's pause.
pub const PAUSE_UNTIL: &str = broker_key::TRIALOG_BALANCE_PAUSE_UNTIL.name;
/// The throttle rates of a leader and of a follower (KIP-73).
pub const RATES: [&str; 2] = ["leader.replication.throttled.rate", FOLLOWER_RATE];
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const ENABLED: &str = broker_key::TRIALOG_BALANCE.name;
const STATE: &str = broker_key::TRIALOG_BALANCE_STATE.name;

/// Apache Kafka hides these values, so they seem unset there.
#[derive(Default)]
#[allow(missing_docs)]
pub struct Settings {
    /// `trialog.balance`. The active controller's file may have another value.
    pub enabled: BTreeSet<Reason>,
    pub state: State,
    pub excluded: BTreeSet<i32>,
    pub pause_until_ms: i64,
    /// A follower rate is set, and not by the controller.
    pub has_operator_rate: bool,
    /// The follower rate in bytes a second, whether an operator or the controller has set it.
    pub follower_rate: Option<u64>,
}

/// The dynamic defaults of all brokers. Does not retry.
pub fn of_cluster(client: &mut Client) -> Result<Settings> {
    read(&client.call_any(&request(None))?)
}

/// Whether these are the replicas of a partition during `step`.
pub fn is_in_move(replicas: &[i32], step: &Move) -> bool {
    replicas
        .split_last()
        .is_some_and(|(last, others)| step.removed() == Some(*last) && step.to == others)
}

/// The broker to which self-healing is adding a replica of this partition. No commit depends on it.
pub fn target_of(
    state: &State,
    topic_id: Uuid,
    partition: &MetadataResponsePartition,
) -> Option<i32> {
    let mut steps = state.running.iter().map(|running| &running.step);
    // Kafka's controller leaves completed moves in the state.
    let step = steps.find(|step| {
        (step.topic_id, step.index) == (topic_id, partition.partition_index)
            && is_in_move(&partition.replica_nodes, step)
    })?;
    step.added()
}

/// The request for the values in effect on `broker`, or for the dynamic defaults of all.
pub fn request(broker: Option<i32>) -> DescribeConfigsRequest {
    let resource = |broker, names: &[&'static str]| DescribeConfigsResource {
        resource_type: RESOURCE_BROKER,
        resource_name: configs::resource_name(broker),
        configuration_keys: Some(names.iter().copied().map(Str::from).collect()),
        ..Default::default()
    };
    let names = [ENABLED, STATE, EXCLUDE, PAUSE_UNTIL, FOLLOWER_RATE];
    let mut resources = vec![resource(broker, &names)];
    // The state is no setting of a broker, so only the defaults have it.
    if broker.is_some() {
        resources.push(resource(None, &[STATE]));
    }
    configs::describe_request(resources)
}

/// Interprets the response to a [`request`].
pub fn read(response: &DescribeConfigsResponse) -> Result<Settings> {
    if response.results.is_empty() {
        return Err(Error::omitted("the broker's properties"));
    }
    for result in &response.results {
        let action = "describe the broker properties";
        Error::check(result.error_code, result.error_message.as_ref(), action)?;
    }
    let mut settings = Settings::default();
    for config in response.results.iter().flat_map(|result| &result.configs) {
        // A synonym has the text as it was set, with any leading zeros.
        let Some(text) = config.synonyms.first().and_then(|set| set.value.as_deref()) else {
            continue;
        };
        let items = text.split(',').map(str::trim);
        match config.name.as_str() {
            ENABLED => settings.enabled = items.filter_map(Reason::parse).collect(),
            STATE => settings.state = State::parse(text),
            EXCLUDE => settings.excluded = items.filter_map(|id| id.parse().ok()).collect(),
            PAUSE_UNTIL => settings.pause_until_ms = text.trim().parse().unwrap_or(0),
            FOLLOWER_RATE => {
                settings.has_operator_rate = Owner::of_throttle(text) != Owner::Controller;
                settings.follower_rate = text.trim().parse().ok();
            }
            _ => {}
        }
    }
    Ok(settings)
}

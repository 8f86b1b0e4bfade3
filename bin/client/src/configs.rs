//! Reads and changes the dynamic properties of brokers, and of many topics at once. Every function retries.

use std::collections::BTreeMap;

use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::describe_configs_response::DescribeConfigsResult;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{DescribeConfigsRequest, ErrorCode, IncrementalAlterConfigsRequest, Str};

use super::admin::{self, Configs};
use super::cluster::Client;
use super::error::{Error, Result};

const RESOURCE_TOPIC: i8 = 2;
pub(super) const RESOURCE_BROKER: i8 = 4;
const RESOURCE_GROUP: i8 = 32;
const SOURCE_TOPIC: i8 = 1;
const SOURCE_BROKER: i8 = 2;
const SOURCE_ALL_BROKERS: i8 = 3;
const SOURCE_GROUP: i8 = 8;
const TOPICS_PER_REQUEST: usize = 500;

/// An operation of IncrementalAlterConfigs. The last two change a list atomically, and take comma-separated elements.
#[derive(Clone)]
#[allow(missing_docs)]
pub enum Operation {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

/// Operations by property name.
pub type Changes = BTreeMap<String, Operation>;

/// The properties among `names` that each of `topics` overrides. Omits the topics that no longer exist.
pub fn of_topics(
    client: &mut Client,
    topics: &[Str],
    names: &[&'static str],
) -> Result<BTreeMap<Str, Configs>> {
    let mut overrides = BTreeMap::new();
    for chunk in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = chunk.iter().map(|topic| DescribeConfigsResource {
            resource_type: RESOURCE_TOPIC,
            resource_name: topic.clone(),
            configuration_keys: Some(names.iter().copied().map(Str::from).collect()),
            ..Default::default()
        });
        let request = describe_request(resources.collect());
        client.retry(|client| {
            for result in client.call_any(&request)?.results {
                if result.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                    let configs = values(&result, SOURCE_TOPIC, "topic")?;
                    overrides.insert(result.resource_name, configs);
                }
            }
            Ok(())
        })?;
    }
    Ok(overrides)
}

/// The dynamic properties of one broker, or the dynamic defaults of all. Returns `None` if that broker is not live.
pub fn of_broker(client: &mut Client, broker: Option<i32>) -> Result<Option<Configs>> {
    client.retry(|client| {
        let address = address_of(client, broker)?;
        let configs = address.map(|address| describe_broker(client, &address, broker));
        configs.transpose()
    })
}

/// Whether `broker`, or else the first live broker, knows the property `name`. Brokers describe an
/// unknown property as sensitive or not at all, so a password also gives false.
pub fn broker_knows(client: &mut Client, broker: Option<i32>, name: &str) -> Result<bool> {
    client.retry(|client| {
        let mut brokers = client.brokers()?.into_iter();
        let Some((id, address)) = brokers.find(|(id, _)| broker.is_none_or(|it| it == *id)) else {
            return Ok(false);
        };
        let request = describe_request(vec![DescribeConfigsResource {
            resource_type: RESOURCE_BROKER,
            resource_name: resource_name(Some(id)),
            configuration_keys: Some(vec![Str::from(name.to_owned())]),
            ..Default::default()
        }]);
        let results = client.call(&address, &request)?.results;
        let mut configs = results.iter().flat_map(|result| &result.configs);
        Ok(configs.any(|config| !config.is_sensitive))
    })
}

/// Changes the properties of topics. Skips the topics that no longer exist.
pub fn alter_topics(client: &mut Client, changes: &BTreeMap<Str, Changes>) -> Result<()> {
    for chunk in Vec::from_iter(changes).chunks(TOPICS_PER_REQUEST) {
        let resources = chunk
            .iter()
            .map(|(topic, changes)| resource(RESOURCE_TOPIC, (*topic).clone(), changes));
        let request = alter_request(resources.collect());
        client.retry(|client| {
            for result in client.call_any(&request)?.responses {
                if result.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
                    let action = format_args!("alter topic {}", result.resource_name);
                    Error::check(result.error_code, result.error_message.as_ref(), action)?;
                }
            }
            Ok(())
        })?;
    }
    Ok(())
}

/// Changes the properties of one broker, or the defaults of all, and waits until that is visible. Returns false if that broker is not live.
pub fn alter_broker(client: &mut Client, broker: Option<i32>, changes: &Changes) -> Result<bool> {
    alter_broker_until(client, broker, changes, |configs| {
        has_changes(configs, changes)
    })
}

/// As [`alter_broker`], for properties that the controller may change again at once.
pub fn alter_broker_until(
    client: &mut Client,
    broker: Option<i32>,
    changes: &Changes,
    is_visible: impl Fn(&Configs) -> bool,
) -> Result<bool> {
    let name = resource_name(broker);
    let request = alter_request(vec![resource(RESOURCE_BROKER, name, changes)]);
    let address = client.retry(|client| {
        let Some(address) = address_of(client, broker)? else {
            return Ok(None);
        };
        let result = client.call(&address, &request)?.responses.pop();
        let result = result.ok_or_else(|| Error::omitted("the result"))?;
        let action = "alter the broker properties";
        Error::check(result.error_code, result.error_message.as_ref(), action)?;
        Ok(Some(address))
    })?;
    let Some(address) = address else {
        return Ok(false);
    };
    admin::await_on_all_brokers(client, |client, other| {
        if broker.is_some() && other != address {
            return Ok(true);
        }
        let configs = describe_broker(client, other, broker)?;
        Ok(is_visible(&configs))
    });
    Ok(true)
}

/// The properties that a group sets.
pub fn of_group(client: &mut Client, group: &Str) -> Result<Configs> {
    client.retry(|client| {
        let address = client.any_broker()?;
        describe_group(client, &address, group)
    })
}

/// Changes the properties of a group, and waits until that is visible.
pub fn alter_group(client: &mut Client, group: &Str, changes: &Changes) -> Result<()> {
    let request = alter_request(vec![resource(RESOURCE_GROUP, group.clone(), changes)]);
    client.retry(|client| {
        let result = client
            .call_any(&request)?
            .responses
            .pop()
            .ok_or_else(|| Error::omitted(group))?;
        Error::check(
            result.error_code,
            result.error_message.as_ref(),
            format_args!("alter group {group}"),
        )
    })?;
    admin::await_on_all_brokers(client, |client, address| {
        Ok(has_changes(
            &describe_group(client, address, group)?,
            changes,
        ))
    });
    Ok(())
}

fn describe_group(client: &mut Client, address: &str, group: &Str) -> Result<Configs> {
    let request = describe_request(vec![DescribeConfigsResource {
        resource_type: RESOURCE_GROUP,
        resource_name: group.clone(),
        configuration_keys: None,
        ..Default::default()
    }]);
    let result = client.call(address, &request)?.results.pop();
    values(
        &result.ok_or_else(|| Error::omitted(group))?,
        SOURCE_GROUP,
        "group",
    )
}

fn has_changes(configs: &Configs, changes: &Changes) -> bool {
    let is_visible = |(name, operation): (&String, &Operation)| match operation {
        Operation::Set(requested) => configs
            .get(name)
            .is_some_and(|value| value.as_ref().is_none_or(|value| value == requested)),
        Operation::Delete => !configs.contains_key(name),
        Operation::Append(_) | Operation::Subtract(_) => true,
    };
    changes.iter().all(is_visible)
}

/// Only a broker itself describes and validates its properties.
fn address_of(client: &mut Client, broker: Option<i32>) -> Result<Option<String>> {
    match broker {
        Some(id) => Ok(client.brokers()?.remove(&id)),
        None => client.any_broker().map(Some),
    }
}

pub(super) fn resource_name(broker: Option<i32>) -> Str {
    broker.map(|id| id.to_string()).unwrap_or_default().into()
}

/// The dynamic properties of `broker`, or the defaults of all brokers, as the broker at `address`
/// reports them. Does not retry.
pub fn describe_broker(client: &mut Client, address: &str, broker: Option<i32>) -> Result<Configs> {
    let request = describe_request(vec![DescribeConfigsResource {
        resource_type: RESOURCE_BROKER,
        resource_name: resource_name(broker),
        configuration_keys: None,
        ..Default::default()
    }]);
    let result = client.call(address, &request)?.results.pop();
    let result = result.ok_or_else(|| Error::omitted("the broker's properties"))?;
    let source = broker.map_or(SOURCE_ALL_BROKERS, |_| SOURCE_BROKER);
    values(&result, source, "broker")
}

/// The values that come from `source`. A synonym has the text as it was set, while the entry itself may be normalized.
fn values(result: &DescribeConfigsResult, source: i8, kind: &str) -> Result<Configs> {
    let action = format_args!("describe {kind} {}", result.resource_name);
    Error::check(result.error_code, result.error_message.as_ref(), action)?;
    let mut configs = Configs::new();
    for config in &result.configs {
        let (name, value) = match config.synonyms.first() {
            Some(synonym) => (&synonym.name, &synonym.value),
            None => (&config.name, &config.value),
        };
        if config.config_source == source {
            configs.insert(name.to_string(), value.as_ref().map(Str::to_string));
        }
    }
    Ok(configs)
}

pub(super) fn describe_request(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources,
        include_synonyms: true,
        ..Default::default()
    }
}

fn alter_request(resources: Vec<AlterConfigsResource>) -> IncrementalAlterConfigsRequest {
    IncrementalAlterConfigsRequest {
        resources,
        ..Default::default()
    }
}

fn resource(resource_type: i8, resource_name: Str, changes: &Changes) -> AlterConfigsResource {
    let configs = changes.iter().map(|(name, operation)| {
        let (config_operation, value) = match operation.clone() {
            Operation::Set(value) => (0, Some(value)),
            Operation::Delete => (1, None),
            Operation::Append(elements) => (2, Some(elements)),
            Operation::Subtract(elements) => (3, Some(elements)),
        };
        AlterableConfig {
            name: name.clone().into(),
            config_operation,
            value: value.map(Str::from),
            ..Default::default()
        }
    });
    AlterConfigsResource {
        resource_type,
        resource_name,
        configs: configs.collect(),
        ..Default::default()
    }
}

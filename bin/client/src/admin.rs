//! Creates, alters and deletes topics, and reads configurations.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use trialog_wire::wire::create_partitions_request::CreatePartitionsTopic;
use trialog_wire::wire::create_topics_request::CreatableTopic;
use trialog_wire::wire::describe_configs_request::DescribeConfigsResource;
use trialog_wire::wire::describe_configs_response::DescribeConfigsResourceResult;
use trialog_wire::wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use trialog_wire::wire::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    ErrorCode, IncrementalAlterConfigsRequest, Str,
};

use super::cluster::Client;
use super::error::{Error, Result};

const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;
const SOURCE_TOPIC_OVERRIDE: i8 = 1;
const OPERATION_SET: i8 = 0;
const OPERATION_DELETE: i8 = 1;
/// How long to wait for a committed change to appear in a broker's metadata.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Topic properties. In a change, `None` removes the override; in a description, it is a null or hidden value.
pub type Configs = BTreeMap<String, Option<String>>;

/// Creates a topic. Returns false if it already exists.
pub fn create_topic(client: &mut Client, topic: CreatableTopic) -> Result<bool> {
    let name = topic.name.clone();
    if client.find_topic(&name)?.is_some() {
        return Ok(false);
    }
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    };
    let result = change(
        client,
        &format!("create topic {name}"),
        ErrorCode::TOPIC_ALREADY_EXISTS,
        |client| {
            let result = client.call_controller(&request)?.topics.pop();
            Ok(result.map(|result| (result.error_code, result.error_message)))
        },
    );
    let is_new = match result {
        Err(error) if error.code == ErrorCode::TOPIC_ALREADY_EXISTS => false,
        result => result.map(|()| true)?,
    };
    await_propagation(|| Ok(client.find_topic(&name)?.is_some()));
    Ok(is_new)
}

/// Triggers the automatic creation of a missing topic, if the brokers allow it. Returns whether the topic is new.
pub fn auto_create_topic(client: &mut Client, name: &Str) -> Result<bool> {
    if client.find_topic(name)?.is_some() || is_auto_creation_disabled(client).unwrap_or(false) {
        return Ok(false);
    }
    client.retry(|client| {
        let response = client.metadata(Some(std::slice::from_ref(name)), true)?;
        let topic = response
            .topics
            .first()
            .ok_or_else(|| Error::omitted(name))?;
        Error::check(
            topic.error_code,
            None,
            format_args!("create topic {name} automatically"),
        )
    })?;
    Ok(true)
}

/// Deletes a topic that exists.
pub fn delete_topic(client: &mut Client, name: &Str) -> Result<()> {
    let request = DeleteTopicsRequest {
        topic_names: vec![name.clone()],
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    };
    let id = client.topic(name)?.topic_id;
    change(
        client,
        &format!("delete topic {name}"),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        |client| {
            // A retry must not delete a new topic of the same name.
            if client
                .find_topic(name)?
                .is_some_and(|topic| topic.topic_id != id)
            {
                return Ok(Some((ErrorCode::NONE, None)));
            }
            let result = client.call_controller(&request)?.responses.pop();
            Ok(result.map(|result| (result.error_code, result.error_message)))
        },
    )?;
    await_propagation(|| {
        Ok(client
            .find_topic(name)?
            .is_none_or(|topic| topic.topic_id != id))
    });
    Ok(())
}

/// Raises the partition count of a topic to `count`.
pub fn add_partitions(client: &mut Client, name: &Str, count: i32) -> Result<()> {
    let topic = CreatePartitionsTopic {
        name: name.clone(),
        count,
        assignments: None,
        ..Default::default()
    };
    let request = CreatePartitionsRequest {
        topics: vec![topic],
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    };
    change(
        client,
        &format!("add partitions to {name}"),
        ErrorCode::INVALID_PARTITIONS,
        |client| {
            let result = client.call_controller(&request)?.results.pop();
            Ok(result.map(|result| (result.error_code, result.error_message)))
        },
    )?;
    await_propagation(|| Ok(client.topic(name)?.partitions.len() >= count as usize));
    Ok(())
}

/// Applies all `changes` to the properties of a topic, or none.
pub fn alter_configs(client: &mut Client, name: &Str, changes: &Configs) -> Result<()> {
    let configs = changes.iter().map(|(name, value)| AlterableConfig {
        name: name.clone().into(),
        config_operation: if value.is_some() {
            OPERATION_SET
        } else {
            OPERATION_DELETE
        },
        value: value.clone().map(Str::from),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type: RESOURCE_TOPIC,
        resource_name: name.clone(),
        configs: configs.collect(),
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let before = topic_configs(client, name, false)?;
    change(
        client,
        &format!("alter topic {name}"),
        ErrorCode::NONE,
        |client| {
            let result = client.call_any(&request)?.responses.pop();
            Ok(result.map(|result| (result.error_code, result.error_message)))
        },
    )?;
    if changes
        .iter()
        .any(|(name, value)| before.get(name).unwrap_or(&None) != value)
    {
        await_propagation(|| Ok(topic_configs(client, name, false)? != before));
    }
    Ok(())
}

/// The properties that a topic overrides, and optionally those that it inherits.
pub fn topic_configs(client: &mut Client, name: &Str, with_defaults: bool) -> Result<Configs> {
    let configs = client.retry(|client| describe_configs(client, None, name))?;
    Ok(configs
        .into_iter()
        .filter(|config| with_defaults || config.config_source == SOURCE_TOPIC_OVERRIDE)
        .map(|config| {
            (
                config.name.to_string(),
                config.value.map(|value| value.to_string()),
            )
        })
        .collect())
}

/// Metadata returns the same error while a topic is being created as when it never will be, so read the property.
fn is_auto_creation_disabled(client: &mut Client) -> Option<bool> {
    let (id, broker) = client.brokers().ok()?.pop_first()?;
    let configs = describe_configs(client, Some(&broker), &id.to_string().into()).ok()?;
    let config = configs
        .iter()
        .find(|config| config.name == "auto.create.topics.enable")?;
    Some(config.value.as_deref() == Some("false"))
}

/// Describes the broker `name` at the address `broker`, or else the topic `name`.
fn describe_configs(
    client: &mut Client,
    broker: Option<&str>,
    name: &Str,
) -> Result<Vec<DescribeConfigsResourceResult>> {
    let resource = DescribeConfigsResource {
        resource_type: broker.map_or(RESOURCE_TOPIC, |_| RESOURCE_BROKER),
        resource_name: name.clone(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    };
    let mut response = match broker {
        Some(broker) => client.call(broker, &request)?,
        None => client.call_any(&request)?,
    };
    let result = response.results.pop().ok_or_else(|| Error::omitted(name))?;
    Error::check(
        result.error_code,
        result.error_message.as_ref(),
        format_args!("describe {name}"),
    )?;
    Ok(result.configs)
}

/// Retries a change. `send` returns the error code and message of the response's only entry.
///
/// A failed attempt may still have been applied, so a retry that returns `already_applied` counts as a success.
pub fn change(
    client: &mut Client,
    action: &str,
    already_applied: ErrorCode,
    mut send: impl FnMut(&mut Client) -> Result<Option<(ErrorCode, Option<Str>)>>,
) -> Result<()> {
    let mut may_be_applied = false;
    let result = client.retry(|client| {
        let result = send(client).and_then(|response| {
            let (code, message) = response.ok_or_else(|| Error::omitted("the result"))?;
            if may_be_applied && code == already_applied {
                return Ok(());
            }
            Error::check(code, message.as_ref(), action)
        });
        may_be_applied = result.as_ref().is_err_and(|error| error.is_retriable);
        result
    });
    result.map_err(|mut error| {
        if may_be_applied {
            error.message += &format!(". The request to {action} may still take effect");
        }
        error
    })
}

/// Waits until every live broker shows a change. Clients connect to any of them.
pub fn await_on_all_brokers(
    client: &mut Client,
    mut is_visible: impl FnMut(&mut Client, &str) -> Result<bool>,
) {
    for broker in client.brokers().unwrap_or_default().values() {
        await_propagation(|| is_visible(client, broker));
    }
}

/// Waits until a change is visible, so that the next command sees it. The change is committed, so errors are ignored.
fn await_propagation(mut is_visible: impl FnMut() -> Result<bool>) {
    let started = Instant::now();
    while matches!(is_visible(), Ok(false)) && started.elapsed() < PROPAGATION_TIMEOUT {
        std::thread::sleep(Duration::from_millis(20));
    }
}

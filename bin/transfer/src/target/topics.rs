//! Creates the topics of imports, and gives them the properties of their sources.

use std::collections::BTreeMap;

use trialog_client::configs::{self, Changes, Operation};
use trialog_client::{Client, Error, Result, admin};
use trialog_transfer_core::Blueprint;
use trialog_transfer_core::topic::{Listing, Topic};
use trialog_wire::wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_wire::wire::{CreateTopicsRequest, DescribeClusterRequest, ErrorCode};

use crate::report::Reporter;
use crate::topics;

/// Creates the topic, whose import must have started. A client may have created it since then.
pub fn create(
    blueprint: &Blueprint,
    client: &mut Client,
    name: &str,
    reporter: &Reporter,
) -> Result<()> {
    let replication_factor = match blueprint.replication_factor {
        Some(chosen) => chosen,
        None => derive_factor(blueprint, client, name, reporter)?,
    };
    let configs = blueprint
        .initial_properties()
        .into_iter()
        .map(|(name, value)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        });
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.to_owned().into(),
            num_partitions: blueprint.topic.partitions,
            replication_factor,
            configs: configs.collect(),
            ..Default::default()
        }],
        timeout_ms: client.broker_timeout_ms(),
        ..Default::default()
    };
    client
        .retry(|client| {
            let result = client.call_controller(&request)?.topics.pop();
            let result = result.ok_or_else(|| Error::omitted(name))?;
            if result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS {
                reporter.warn(&format!(
                    "another request has just created topic {name}. Check its replication factor"
                ));
                return Ok(());
            }
            Error::check(
                result.error_code,
                result.error_message.as_ref(),
                format_args!("create topic {name}"),
            )
        })
        .map_err(|mut error| {
            if error.code == ErrorCode::INVALID_CONFIG {
                error.message +=
                    ". --set replaces a property, as in --set remote.storage.enable=false";
            }
            error
        })
}

/// Gives the `existing` topic the partitions and properties that it lacks.
pub fn apply(
    blueprint: &Blueprint,
    client: &mut Client,
    name: &str,
    existing: &Topic,
) -> Result<()> {
    let (name, partitions) = (name.to_owned().into(), blueprint.topic.partitions);
    if existing.partitions > partitions {
        return Err(Error::fatal(format_args!(
            "topic {name} has {} partitions here, but {partitions} at its source",
            existing.partitions
        )));
    }
    if existing.partitions < partitions {
        admin::add_partitions(client, &name, partitions)?;
    }
    let changes = Changes::from_iter(
        blueprint
            .changes(existing)
            .into_iter()
            .map(|(name, value)| (name, value.map_or(Operation::Delete, Operation::Set))),
    );
    if changes.is_empty() {
        return Ok(());
    }
    configs::alter_topics(client, &BTreeMap::from([(name, changes)]))
}

/// Describes topics that exist, although the broker may not know them yet.
pub fn await_listing<T>(client: &mut Client, names: &BTreeMap<String, T>) -> Result<Listing> {
    client.retry(|client| {
        let listing = topics::read(client, &|name| names.contains_key(name))?;
        match names
            .keys()
            .find(|name| !listing.topics.contains_key(*name))
        {
            Some(name) => Err(Error::retriable(format_args!(
                "topic {name} does not exist"
            ))),
            None => Ok(listing),
        }
    })
}

fn derive_factor(
    blueprint: &Blueprint,
    client: &mut Client,
    name: &str,
    reporter: &Reporter,
) -> Result<i16> {
    let brokers = client.retry(registered_brokers)?;
    if brokers < blueprint.topic.replicas {
        reporter.warn(&format!(
            "topics get {brokers} instead of {} replicas, because the cluster has no more brokers",
            blueprint.topic.replicas
        ));
    }
    let default = client.retry(|client| default_factor(client, name))?;
    Ok(blueprint.replicas(brokers, default))
}

/// The factor that the controller would give the topic, or 0 if it does not say. Unlike a broker's
/// properties, a dry run of the creation shows the controller's own, and needs no further right.
fn default_factor(client: &mut Client, name: &str) -> Result<i16> {
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.to_owned().into(),
            num_partitions: 1,
            replication_factor: -1,
            ..Default::default()
        }],
        timeout_ms: client.broker_timeout_ms(),
        validate_only: true,
        ..Default::default()
    };
    let result = client.call_controller(&request)?.topics.pop();
    let result = result.ok_or_else(|| Error::omitted(name))?;
    let message = result.error_message.as_deref().unwrap_or_default();
    match result.error_code {
        // The default exceeds the brokers. The code alone may also mean that all are fenced.
        ErrorCode::INVALID_REPLICATION_FACTOR if message.contains("cannot be reached") => {
            Ok(i16::MAX)
        }
        // The creation reports this error.
        ErrorCode::TOPIC_ALREADY_EXISTS => Ok(0),
        code => {
            let action = format_args!("create topic {name}");
            Error::check(code, result.error_message.as_ref(), action)?;
            Ok(result.replication_factor.max(0))
        }
    }
}

/// A broker that is restarting counts, or new topics would keep too few replicas.
fn registered_brokers(client: &mut Client) -> Result<i16> {
    let response = client.call_any(&DescribeClusterRequest {
        include_fenced_brokers: true,
        ..Default::default()
    })?;
    Error::check(
        response.error_code,
        response.error_message.as_ref(),
        "describe the cluster",
    )?;
    Ok(i16::try_from(response.brokers.len().max(1)).unwrap_or(i16::MAX))
}

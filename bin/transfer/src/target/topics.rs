//! Creates the topics of imports, and gives them the properties of their sources.
//!
//! Retention is unlimited until an import is complete. Otherwise old records would be deleted as
//! they arrive. Only the source's log start moves that of the topic meanwhile.

use std::collections::BTreeMap;

use trialog_client::configs::{self, Changes, Operation};
use trialog_client::{Client, Error, Result, admin};
use trialog_core::config::table;
use trialog_core::wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use trialog_core::wire::{CreateTopicsRequest, DescribeClusterRequest, ErrorCode};

use crate::report::Reporter;
use crate::topics::{Listing, Properties, Topic};

pub const RETENTION: [&str; 2] = ["retention.bytes", "retention.ms"];
const UNLIMITED: &str = "-1";

/// What the operator chooses for the new topics.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// The default is the source's, or the number of brokers if that is lower.
    pub replication_factor: Option<i16>,
    /// Topic properties that replace those of the source.
    pub properties: BTreeMap<String, String>,
}

/// Which properties are copied.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Another cluster chooses its own durability and tiering.
    Mirror,
    Restore,
}

/// A topic as the target should have it.
pub struct Blueprint {
    /// With its final retention.
    pub topic: Topic,
    /// The source's properties that are not copied, as `name=value`.
    pub omitted: Vec<String>,
    replication_factor: Option<i16>,
    purpose: Purpose,
}

impl Purpose {
    fn copies(self, name: &str) -> bool {
        // `flush.*` makes Kafka safer, and Trialog less safe. The throttles name brokers.
        let is_harmful = name.starts_with("flush.") || name.ends_with(".throttled.replicas");
        let is_local = name == "min.insync.replicas"
            || name.starts_with("remote.")
            || name.starts_with("local.");
        !is_harmful && (self == Purpose::Restore || !is_local)
    }
}

impl Placement {
    /// Checks the names and values of the properties.
    pub fn check(&self) -> Result<()> {
        match self
            .properties
            .iter()
            .find(|(name, value)| !is_valid(name, value))
        {
            Some((name, value)) => Err(Error::fatal(format_args!(
                "{name}={value} is no valid topic property"
            ))),
            None => Ok(()),
        }
    }
}

impl Blueprint {
    pub fn new(source: &Topic, placement: &Placement, purpose: Purpose) -> Blueprint {
        let mut topic = source.clone();
        let mut omitted = Vec::new();
        for properties in [&mut topic.overrides, &mut topic.inherited] {
            properties.retain(|name, _| !placement.properties.contains_key(name));
            let unfit = properties.extract_if(.., |name, value| {
                !purpose.copies(name) || !is_valid(name, value)
            });
            omitted.extend(unfit.map(|(name, value)| format!("{name}={value}")));
        }
        topic.overrides.extend(placement.properties.clone());
        Blueprint {
            topic,
            omitted,
            replication_factor: placement.replication_factor,
            purpose,
        }
    }

    pub fn retention(&self) -> Properties {
        let values =
            RETENTION.map(|name| Some((name.to_owned(), self.topic.property(name)?.to_owned())));
        values.into_iter().flatten().collect()
    }

    /// Creates the topic, whose import must have started. A client may have created it since then.
    pub fn create(&self, client: &mut Client, name: &str, reporter: &Reporter) -> Result<()> {
        let brokers = client.retry(registered_brokers)?;
        let replication_factor = self
            .replication_factor
            .unwrap_or(self.topic.replicas.clamp(1, brokers));
        if self.replication_factor.is_none() && brokers < self.topic.replicas {
            reporter.warn(&format!(
                "topics get {brokers} instead of {} replicas, because the cluster has no more brokers",
                self.topic.replicas
            ));
        }
        let mut properties = self.topic.overrides.clone();
        properties.extend(RETENTION.map(|name| (name.to_owned(), UNLIMITED.to_owned())));
        let configs = properties
            .into_iter()
            .map(|(name, value)| CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            });
        let request = CreateTopicsRequest {
            topics: vec![CreatableTopic {
                name: name.to_owned().into(),
                num_partitions: self.topic.partitions,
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
    pub fn apply(&self, client: &mut Client, name: &str, existing: &Topic) -> Result<()> {
        let (name, partitions) = (name.to_owned().into(), self.topic.partitions);
        if existing.partitions > partitions {
            return Err(Error::fatal(format_args!(
                "topic {name} has {} partitions here, but {partitions} at its source",
                existing.partitions
            )));
        }
        if existing.partitions < partitions {
            admin::add_partitions(client, &name, partitions)?;
        }
        let changes = self.changes(existing);
        if changes.is_empty() {
            return Ok(());
        }
        configs::alter_topics(client, &BTreeMap::from([(name, changes)]))
    }

    fn changes(&self, existing: &Topic) -> Changes {
        let overrides = self
            .topic
            .overrides
            .iter()
            .filter(|(name, value)| existing.overrides.get(*name) != Some(value));
        let inherited = self
            .topic
            .inherited
            .iter()
            .filter(|(name, value)| existing.property(name) != Some(value));
        let mut changes = Changes::from_iter(
            overrides
                .chain(inherited)
                .map(|(name, value)| (name.clone(), Operation::Set(value.clone()))),
        );
        let removed = existing
            .overrides
            .keys()
            .filter(|name| self.purpose.copies(name) && self.topic.property(name).is_none());
        changes.extend(removed.map(|name| (name.clone(), Operation::Delete)));
        // A value that is set stays, because another process may be completing the import.
        for name in RETENTION {
            changes.remove(name);
            if !existing.overrides.contains_key(name) {
                changes.insert(name.to_owned(), Operation::Set(UNLIMITED.to_owned()));
            }
        }
        changes
    }
}

/// Describes topics that exist, although the broker may not know them yet.
pub fn await_listing<T>(client: &mut Client, names: &BTreeMap<String, T>) -> Result<Listing> {
    client.retry(|client| {
        let listing = Listing::read(client, &|name| names.contains_key(name))?;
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

fn is_valid(name: &str, value: &str) -> bool {
    table::position(&table::TOPIC, name)
        .is_some_and(|index| table::TOPIC[index].parse(value).is_ok())
}

#[cfg(test)]
mod tests;

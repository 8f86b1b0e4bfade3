//! Describes the topics of a cluster.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trialog_client::offsets::{self, Isolation, Position};
use trialog_client::{Client, Error, Offsets, Result, TopicPartition};
use trialog_core::config::log::Source;
use trialog_core::config::tiering;
use trialog_core::metadata::Resource;
use trialog_core::wire::describe_configs_request::DescribeConfigsResource;
use trialog_core::wire::{DescribeConfigsRequest, Str};
use trialog_cursor::Removals;

pub const TOPICS_PER_REQUEST: usize = 200;
/// These decide which records a topic accepts and keeps, so another cluster's defaults must not.
const ESSENTIAL: [&str; 8] = [
    "cleanup.policy",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
];
/// With a shorter `delete.retention.ms`, a topic promises its tombstones to no real consumer.
const TOMBSTONE_WINDOW_MIN_MS: i64 = 300_000;

pub type Properties = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Zero before Kafka 2.8.
    pub id: String,
    pub partitions: i32,
    pub replicas: i16,
    /// The properties that the topic sets.
    pub overrides: Properties,
    /// The essential ones among the others.
    pub inherited: Properties,
}

/// Some topics of a cluster, by name.
pub struct Listing {
    pub cluster_id: String,
    pub topics: BTreeMap<String, Topic>,
}

impl Topic {
    pub fn property(&self, name: &str) -> Option<&str> {
        self.overrides
            .get(name)
            .or(self.inherited.get(name))
            .map(String::as_str)
    }

    /// The value of `retention.ms` or `retention.bytes`, if it can delete anything.
    pub fn limit(&self, name: &str) -> Option<i64> {
        let limit = self.property(name)?.parse().ok()?;
        (limit >= 0 && self.has_policy("delete")).then_some(limit)
    }

    pub fn is_compacted(&self) -> bool {
        self.has_policy("compact")
    }

    /// How far a copy may fall behind before the cleaner can remove a tombstone that it needs.
    pub fn tombstone_window_ms(&self) -> i64 {
        let value = self
            .property("delete.retention.ms")
            .filter(|_| self.is_compacted());
        let value = value.and_then(|text| text.parse().ok());
        value.unwrap_or(i64::MAX).max(TOMBSTONE_WINDOW_MIN_MS)
    }

    pub fn partitions(&self, name: &str) -> impl Iterator<Item = TopicPartition> + use<> {
        let name = Str::from(name.to_owned());
        (0..self.partitions).map(move |index| TopicPartition::new(&name, index))
    }

    fn has_policy(&self, policy: &str) -> bool {
        self.property("cleanup.policy")
            .is_some_and(|list| list.contains(policy))
    }
}

impl Listing {
    /// Describes the selected topics, except for those that brokers keep their own state in.
    pub fn read(client: &mut Client, is_selected: &dyn Fn(&str) -> bool) -> Result<Listing> {
        client.retry(|client| {
            let metadata = client.metadata(None, false)?;
            let mut topics = BTreeMap::new();
            for topic in metadata.topics {
                let name = topic.name.unwrap_or_default().to_string();
                if topic.is_internal || name == tiering::METADATA_TOPIC || !is_selected(&name) {
                    continue;
                }
                Error::check(
                    topic.error_code,
                    None,
                    format_args!("describe topic {name}"),
                )?;
                // A partition has more replicas while it moves.
                let replicas = topic
                    .partitions
                    .iter()
                    .map(|partition| partition.replica_nodes.len());
                let described = Topic {
                    id: topic.topic_id.to_string(),
                    partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
                    replicas: i16::try_from(replicas.min().unwrap_or(1)).unwrap_or(i16::MAX),
                    ..Topic::default()
                };
                topics.insert(name, described);
            }
            for chunk in Vec::from_iter(&mut topics).chunks_mut(TOPICS_PER_REQUEST) {
                read_properties(client, chunk)?;
            }
            let cluster_id = metadata.cluster_id.unwrap_or_default().to_string();
            Ok(Listing { cluster_id, topics })
        })
    }

    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.topics
            .iter()
            .flat_map(|(name, topic)| topic.partitions(name))
            .collect()
    }
}

/// What missing records mean to a copy that could be trusted until `deadline_ms`.
pub fn removals(deadline_ms: i64) -> Removals {
    if crate::now_ms() > deadline_ms {
        Removals::Suspect
    } else {
        Removals::Harmless
    }
}

pub fn partition(topic: &str, index: i32) -> TopicPartition {
    TopicPartition::new(&topic.to_owned().into(), index)
}

/// The log start offset of each partition.
pub fn starts(client: &mut Client, partitions: &[TopicPartition]) -> Result<Offsets> {
    list(
        client,
        partitions,
        Position::Start,
        Isolation::ReadUncommitted,
    )
}

/// The high watermark of each partition.
pub fn ends(client: &mut Client, partitions: &[TopicPartition]) -> Result<Offsets> {
    list(
        client,
        partitions,
        Position::End,
        Isolation::ReadUncommitted,
    )
}

pub fn list(
    client: &mut Client,
    partitions: &[TopicPartition],
    position: Position,
    isolation: Isolation,
) -> Result<Offsets> {
    let offsets = offsets::resolve(client, partitions, position, &Offsets::new(), isolation)?;
    match offsets.iter().find(|(_, offset)| **offset < 0) {
        Some((partition, _)) => Err(Error::omitted(format_args!("the offset of {partition}"))),
        None => Ok(offsets),
    }
}

/// The offsets at `timestamp` of those partitions whose leader returns one.
pub fn available(client: &mut Client, partitions: &[TopicPartition], timestamp: i64) -> Offsets {
    let mut offsets = offsets::list_available(client, partitions, timestamp);
    offsets.retain(|_, offset| *offset >= 0);
    offsets
}

fn read_properties(client: &mut Client, topics: &mut [(&String, &mut Topic)]) -> Result<()> {
    let resources = topics.iter().map(|(name, _)| DescribeConfigsResource {
        resource_type: Resource::TOPIC,
        resource_name: (*name).clone().into(),
        configuration_keys: None,
        ..Default::default()
    });
    let response = client.call_any(&DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    })?;
    for (name, topic) in topics {
        let mut results = response.results.iter();
        let result = results.find(|result| result.resource_name == name.as_str());
        let result = result.ok_or_else(|| Error::omitted(&name))?;
        Error::check(
            result.error_code,
            result.error_message.as_ref(),
            format_args!("describe topic {name}"),
        )?;
        for config in result.configs.iter().filter(|config| !config.is_sensitive) {
            let properties = if config.config_source == Source::Topic as i8 {
                &mut topic.overrides
            } else if ESSENTIAL.contains(&config.name.as_str()) {
                &mut topic.inherited
            } else {
                continue;
            };
            let value = config.value.as_ref();
            properties.extend(value.map(|value| (config.name.to_string(), value.to_string())));
        }
    }
    Ok(())
}

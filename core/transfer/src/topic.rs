//! The description of a topic, as a source gives it and a backup stores it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trialog_wire::Str;
use trialog_wire::ids::Uuid;

use crate::io::{Error, TopicPartition};

/// These decide which records a topic accepts and keeps, so another cluster's defaults must not.
pub const ESSENTIAL: [&str; 17] = [
    "cleanup.policy",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.decompressed.message.bytes",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.difference.max.ms",
    "message.timestamp.type",
    "min.compaction.lag.ms",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
];

/// Values by name.
pub type Properties = BTreeMap<String, String>;

/// One topic, without its records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    /// Zero before Kafka 2.8.
    pub id: String,
    /// The number of partitions.
    pub partitions: i32,
    /// 0 if the source lists none.
    pub replicas: i16,
    /// The properties that the topic sets.
    pub overrides: Properties,
    /// The essential ones among the others.
    pub inherited: Properties,
}

/// Some topics of a cluster, by name.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs)]
pub struct Listing {
    pub cluster_id: String,
    pub topics: BTreeMap<String, Topic>,
    /// The leader epochs of their partitions.
    pub epochs: BTreeMap<String, Vec<i32>>,
    /// The other topics that exist, but cannot be described.
    pub problems: BTreeMap<String, Error>,
    /// The cluster is known to count the retention of records from their arrival.
    pub counts_from_arrival: bool,
}

impl Topic {
    /// The value in effect.
    #[must_use]
    pub fn property(&self, name: &str) -> Option<&str> {
        let value = self.overrides.get(name).or(self.inherited.get(name));
        value.map(String::as_str)
    }

    /// The value of `retention.ms` or `retention.bytes`, if it can delete anything.
    #[must_use]
    pub fn limit(&self, name: &str) -> Option<i64> {
        let limit = self.property(name)?.parse().ok()?;
        (limit >= 0 && self.has_policy("delete")).then_some(limit)
    }

    /// Whether a cleaner removes its records.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.has_policy("compact")
    }

    /// How far a copy may fall behind before the cleaner can remove a tombstone that it needs. A
    /// negative `delete.retention.ms` means for ever, as in Redpanda.
    #[must_use]
    pub fn tombstone_window_ms(&self) -> i64 {
        let value = self.property("delete.retention.ms");
        let value = value.and_then(|text| text.parse().ok());
        value
            .filter(|ms| *ms >= 0 && self.is_compacted())
            .unwrap_or(i64::MAX)
    }

    /// Its partitions, if it has this name.
    pub fn partitions(&self, name: &str) -> impl Iterator<Item = TopicPartition> + use<> {
        let name = Str::from(name.to_owned());
        (0..self.partitions).map(move |index| TopicPartition::new(&name, index))
    }

    /// Its id, or zero.
    #[must_use]
    pub fn uuid(&self) -> Uuid {
        self.id.parse().unwrap_or(Uuid::ZERO)
    }

    pub(crate) fn has_policy(&self, policy: &str) -> bool {
        self.property("cleanup.policy")
            .is_some_and(|list| list.contains(policy))
    }
}

impl Listing {
    /// The partitions of all its topics.
    #[must_use]
    pub fn partitions(&self) -> Vec<TopicPartition> {
        let topics = self.topics.iter();
        topics
            .flat_map(|(name, topic)| topic.partitions(name))
            .collect()
    }
}

/// Partition `index` of `topic`.
#[must_use]
pub fn partition(topic: &str, index: i32) -> TopicPartition {
    TopicPartition::new(&topic.to_owned().into(), index)
}

/// Kafka Streams deletes the records of a repartition topic as soon as it has processed them. Those
/// of a foreign-key join have other names.
#[must_use]
pub fn is_purged_by_streams(topic: &str) -> bool {
    let joins = ["-subscription-registration-", "-subscription-response-"];
    let is_of_join = topic.ends_with("-topic")
        && joins
            .iter()
            .any(|part| topic.to_ascii_lowercase().contains(part));
    topic.ends_with("-repartition") || is_of_join
}

//! The names of the workload's topics, partitions and groups.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ids::{GroupNo, TopicNo, TopicPartition, name_of};
use crate::net::ClientId;
use crate::text::scalar;

/// Precedes the number in a topic name.
const TOPIC_PREFIX: &str = "topic-";

/// The name of a workload topic. A recreated topic has a new number but the same name.
#[must_use]
pub fn topic_name(topic: TopicNo) -> String {
    format!("{TOPIC_PREFIX}{}", name_of(topic))
}

/// The number in a topic name, shared by all topics that have had the name; `None` if it is not a workload topic.
#[must_use]
pub fn topic_number(name: &str) -> Option<TopicNo> {
    name.strip_prefix(TOPIC_PREFIX)?.parse().ok()
}

/// Precedes the number in a group id.
const GROUP_PREFIX: &str = "group-";

/// The group id of a workload group.
#[must_use]
pub fn group_name(group: GroupNo) -> String {
    format!("{GROUP_PREFIX}{group}")
}

/// The number in a group id; `None` if it is not a workload group.
#[must_use]
pub fn group_number(name: &str) -> Option<GroupNo> {
    name.strip_prefix(GROUP_PREFIX)?.parse().ok()
}

/// The newest of `topics` that has this name.
#[must_use]
pub fn topic_named(name: &str, topics: impl Iterator<Item = TopicNo>) -> Option<TopicNo> {
    let number = topic_number(name)?;
    topics.filter(|topic| name_of(*topic) == number).max()
}

impl TopicPartition {
    /// The name of its log's directory.
    #[must_use]
    pub fn directory(self) -> String {
        format!("{}-{}", topic_name(self.topic), self.index)
    }
}

/// Violation messages print lists and pending tasks that contain partitions.
impl std::fmt::Debug for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self}")
    }
}

impl std::fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", topic_name(self.topic), self.index)?;
        match name_of(self.topic) == self.topic {
            true => Ok(()),
            false => f.write_str(" (recreated)"),
        }
    }
}

/// Parses the name of a partition in a plan.
pub fn parse_partition(name: &str) -> Result<TopicPartition, String> {
    let tp = name.rsplit_once('-').and_then(|(topic, index)| {
        Some(TopicPartition {
            topic: topic_number(topic)?,
            index: index.parse().ok()?,
        })
    });
    tp.ok_or_else(|| {
        format!("invalid value {name:?}, expected topic-ID-PARTITION, such as \"topic-0-1\"")
    })
}

impl Serialize for TopicPartition {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.serialize_str(&self.directory())
    }
}

impl<'de> Deserialize<'de> for TopicPartition {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<TopicPartition, D::Error> {
        parse_partition(&scalar(input)?).map_err(serde::de::Error::custom)
    }
}

/// The id that a simulated client sends in its requests.
pub fn client_id(client: ClientId) -> String {
    format!("client-{client}")
}

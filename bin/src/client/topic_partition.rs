//! Partition names, and their grouping by topic in requests.

use std::collections::BTreeMap;
use std::fmt;

use trialog_core::wire::Str;

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    pub topic: Str,
    pub index: i32,
}

/// An offset for each partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;

impl TopicPartition {
    pub fn new(topic: &Str, index: i32) -> TopicPartition {
        let topic = topic.clone();
        TopicPartition { topic, index }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

/// Builds the topic list of a request, with one `topic` entry that holds the `partition` entries of each topic.
pub fn by_topic<'a, P, T>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    partition: impl Fn(&TopicPartition) -> P,
    topic: impl Fn(Str, Vec<P>) -> T,
) -> Vec<T> {
    let partitions: Vec<&TopicPartition> = partitions.into_iter().collect();
    partitions
        .chunk_by(|a, b| a.topic == b.topic)
        .map(|same| {
            topic(
                same[0].topic.clone(),
                same.iter().copied().map(&partition).collect(),
            )
        })
        .collect()
}

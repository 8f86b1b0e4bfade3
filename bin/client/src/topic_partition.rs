//! Partition names, and their grouping by topic in requests.

use std::collections::BTreeMap;

pub use trialog_base::work::placement::TopicPartition;
use trialog_wire::wire::Str;

/// An offset for each partition.
pub type Offsets = BTreeMap<TopicPartition, i64>;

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

//! Plans where replicas belong, for the `cluster` commands and for the active controller.

mod balance;
pub mod healing;
pub mod planner;

use std::fmt;

use trialog_wire::Str;

/// A partition of a topic.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Str,
    /// The partition's number.
    pub index: i32,
}

impl TopicPartition {
    /// Partition `index` of `topic`.
    #[must_use]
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

//! The names of the workload's partitions, and their declaration to the checkers, which assume no naming scheme.

use super::group::fuzzer;
use super::{group_name, topic_name};
use crate::check::{Checker, TopicNo, TopicPartition, name_of};

/// Declares the names that clients may use before any client has created the topic or joined the group.
pub(crate) fn declare_names(topics: impl Iterator<Item = TopicNo>, checker: &mut Checker) {
    for topic in topics {
        checker.name_topic(topic, &topic_name(topic));
    }
    for group in 0..=fuzzer::GROUP + 1 {
        checker.name_group(group, &group_name(group));
    }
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

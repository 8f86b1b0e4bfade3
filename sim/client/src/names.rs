//! Declares the workload's names to the checkers, which assume no naming scheme.

use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::names::{group_name, topic_name};
use trialog_sim_check::Checker;

use crate::group::fuzzer;

/// Declares the names that clients may use before any client has created the topic or joined the group.
pub fn declare_names(topics: impl Iterator<Item = TopicNo>, checker: &mut Checker) {
    for topic in topics {
        checker.topics.declare_name(topic, &topic_name(topic));
    }
    for group in 0..=fuzzer::GROUP + 1 {
        checker.name_group(group, &group_name(group));
    }
}
